"""A note of agents that were scaled by hand, for the launcher that takes over if this one is killed."""

from __future__ import annotations

import json
import logging
from collections.abc import Callable
from pathlib import Path
from typing import Any

from quaestor_actors.adapters.machine.boot_clock import boot_id
from quaestor_actors.core.changes import scaling
from quaestor_actors.core.changes.verdict import Change
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.runtime_files import RuntimeFiles

NAME = "scaled.json"


def read(directory: Path) -> Callable[[ClusterSpec], ClusterSpec]:
    """Return a function that gives a specification the numbers in the note of a killed launcher; delete the note.

    The numbers hold until the configuration is read again. So they do not count if it has changed meanwhile.
    """
    document = _read_and_delete(directory / NAME)
    is_valid = isinstance(document, dict) and document.get("boot") == boot_id()
    parts = [each for each in (document, document.get("former")) if isinstance(each, dict)] if is_valid else []

    def apply(spec: ClusterSpec) -> ClusterSpec:
        counts = next((each.get("counts") for each in parts if each.get("digest") == spec.digest), None)
        for agent, count in counts.items() if isinstance(counts, dict) else ():
            spec = scaling.scale_if_possible(spec, agent, count) if isinstance(count, int) else spec
        return spec

    return apply


def keep(spec: ClusterSpec, change: Change | None, files: RuntimeFiles) -> None:
    """Write the note for a specification, and the last good one during a change; remove it if no agent is scaled."""
    former = None if change is None else change.former
    if spec.scaled or (former is not None and former.scaled):
        document = {"boot": boot_id(), **_part(spec), **({} if former is None else {"former": _part(former)})}
        files.add(NAME, json.dumps(document).encode())
    else:
        files.remove(NAME)


def _part(spec: ClusterSpec) -> dict[str, Any]:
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
