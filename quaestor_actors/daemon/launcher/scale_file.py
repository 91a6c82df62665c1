"""The state file of manually scaled agents, for the launcher that takes over if this one is killed."""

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

FILE_NAME = "scaled.json"


class _ScaledCounts(TypedDict):
    """The number of members of each manually scaled agent, and the digest of the specification that they are for."""

    digest: str
    counts: dict[str, int]


class _ScaleDocument(_ScaledCounts):
    """The content of the file; `former` has the counts of the last good specification during a change."""

    boot: str
    former: NotRequired[_ScaledCounts]


def load_scaling(directory: Path) -> Callable[[ClusterSpec], ClusterSpec]:
    """Read and delete a killed launcher's state file; return a function that applies its member counts to a spec.

    The counts hold until the configuration is read again. So they do not count if it has changed meanwhile.
    """
    document = _read_and_delete(directory / FILE_NAME)
    parts: list[JsonObject] = []
    if isinstance(document, dict) and document.get("boot") == read_boot_id():
        parts = [each for each in (document, document.get("former")) if isinstance(each, dict)]

    def apply(spec: ClusterSpec) -> ClusterSpec:
        counts = next((each.get("counts") for each in parts if each.get("digest") == spec.digest), None)
        for agent, count in counts.items() if isinstance(counts, dict) else ():
            spec = scaling.scale_if_possible(spec, agent, count) if isinstance(count, int) else spec
        return spec

    return apply


def save_scaling(spec: ClusterSpec, change: ConfigurationChange | None, files: RuntimeFiles) -> None:
    """Save the member counts of a spec, and of the last good one during a change; remove the file if none is scaled."""
    previous = None if change is None else change.previous_spec
    if spec.scaled or (previous is not None and previous.scaled):
        current = _collect_counts(spec)
        document = _ScaleDocument(boot=read_boot_id(), digest=current["digest"], counts=current["counts"])
        if previous is not None:
            document["former"] = _collect_counts(previous)
        files.add(FILE_NAME, json.dumps(document).encode())
    else:
        files.remove(FILE_NAME)


def _collect_counts(spec: ClusterSpec) -> _ScaledCounts:
    by_hand = dict(spec.scaled)
    counts = {agent.agent_type: agent.process_count for agent in spec.agents if agent.agent_type in by_hand}
    return {"digest": spec.digest, "counts": counts}


def _read_and_delete(path: Path) -> Json:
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
