"""Saves the member counts of manually scaled agents, so that they survive a killed launcher."""

from __future__ import annotations

import json
import logging
from collections.abc import Callable
from pathlib import Path
from typing import NotRequired, TypedDict

from quaestor_actors.adapters.machine.boot_clock import read_boot_id
from quaestor_actors.core.changes import scaling
from quaestor_actors.core.changes.verdict import ConfigurationChange
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.runtime_files import RuntimeFiles
from quaestor_actors.util.json_types import Json, JsonObject

SCALE_FILE_NAME = "scaled.json"


class _ManualMemberCounts(TypedDict):
    """The member counts of the manually scaled agents, with the digest of the specification they apply to."""

    digest: str
    counts: dict[str, int]


class _ScaleDocument(_ManualMemberCounts):
    """The JSON content of the file that stores manually scaled member counts.

    During a change, `former` has the counts of the last good specification.
    """

    boot: str
    former: NotRequired[_ManualMemberCounts]


def load_saved_manual_scaling(directory: Path) -> Callable[[ClusterSpec], ClusterSpec]:
    """Load the member counts that an operator had set by scaling, and return a function that reapplies them.

    A launcher that was killed leaves these counts in a file, which this deletes. The returned function takes a
    `ClusterSpec`, and leaves it unchanged if the configuration has changed since, because a reload ends manual scaling.
    """
    document = _read_json_and_delete_file(directory / SCALE_FILE_NAME)
    parts: list[JsonObject] = []
    if isinstance(document, dict) and document.get("boot") == read_boot_id():
        parts = [each for each in (document, document.get("former")) if isinstance(each, dict)]

    def apply_saved_member_counts(spec: ClusterSpec) -> ClusterSpec:
        counts = next((each.get("counts") for each in parts if each.get("digest") == spec.digest), None)
        for agent, count in counts.items() if isinstance(counts, dict) else ():
            spec = scaling.scale_agent_if_possible(spec, agent, count) if isinstance(count, int) else spec
        return spec

    return apply_saved_member_counts


def save_scaling(spec: ClusterSpec, change: ConfigurationChange | None, files: RuntimeFiles) -> None:
    """Save the member counts of the manually scaled agents, or remove the file if there are none.

    During a change, the counts of the last good specification are saved, too.
    """
    previous = None if change is None else change.previous_spec
    if spec.scaled or (previous is not None and previous.scaled):
        current = _collect_manual_member_counts(spec)
        document = _ScaleDocument(boot=read_boot_id(), digest=current["digest"], counts=current["counts"])
        if previous is not None:
            document["former"] = _collect_manual_member_counts(previous)
        files.write_and_maintain(SCALE_FILE_NAME, json.dumps(document).encode())
    else:
        files.remove(SCALE_FILE_NAME)


def _collect_manual_member_counts(spec: ClusterSpec) -> _ManualMemberCounts:
    by_hand = dict(spec.scaled)
    counts = {agent.agent_type: agent.process_count for agent in spec.agents if agent.agent_type in by_hand}
    return {"digest": spec.digest, "counts": counts}


def _read_json_and_delete_file(path: Path) -> Json:
    try:
        content = path.read_bytes()
        path.unlink()
        document: Json = json.loads(content)
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as error:
        logging.getLogger("scale notes").warning("cannot read %s: %s", path, error)
        return None
    return document
