"""The state file of manually scaled agents, for the launcher that takes over if this one is killed."""

from __future__ import annotations

import json
import logging
from collections.abc import Callable
from pathlib import Path
from typing import Any

from quaestor_actors.adapters.machine.boot_clock import read_boot_id
from quaestor_actors.core.changes import scaling
from quaestor_actors.core.changes.verdict import ConfigurationChange
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.runtime_files import RuntimeFiles

FILE_NAME = "scaled.json"


def load_scaling(directory: Path) -> Callable[[ClusterSpec], ClusterSpec]:
    """Read and delete a killed launcher's state file; return a function that applies its member counts to a spec.

    The counts hold until the configuration is read again. So they do not count if it has changed meanwhile.
    """
    document = _read_and_delete(directory / FILE_NAME)
    is_valid = isinstance(document, dict) and document.get("boot") == read_boot_id()
    parts = [each for each in (document, document.get("former")) if isinstance(each, dict)] if is_valid else []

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
        document = {
            "boot": read_boot_id(),
            **_to_document(spec),
            **({} if previous is None else {"former": _to_document(previous)}),
        }
        files.add(FILE_NAME, json.dumps(document).encode())
    else:
        files.remove(FILE_NAME)


def _to_document(spec: ClusterSpec) -> dict[str, Any]:
    by_hand = dict(spec.scaled)
    counts = {agent.agent_type: agent.process_count for agent in spec.agents if agent.agent_type in by_hand}
    return {"digest": spec.digest, "counts": counts}


def _read_and_delete(path: Path) -> Any:
    try:
        content = path.read_bytes()
        path.unlink()
        return json.loads(content)
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as error:
        logging.getLogger("scale notes").warning("cannot read %s: %s", path, error)
        return None
