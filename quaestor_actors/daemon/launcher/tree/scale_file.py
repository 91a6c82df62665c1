"""Saves the member counts of manually scaled agents, so that they survive a killed launcher."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from pathlib import Path

from quaestor_actors.adapters.machine.boot_clock import read_boot_id
from quaestor_actors.core.changes import scaling
from quaestor_actors.core.changes.verdict import ConfigurationChange
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.tree.runtime_files import RuntimeFiles
from quaestor_actors.util import records
from quaestor_actors.util.data_classes import dataclass

SCALE_FILE_NAME = "scaled.json"


@dataclass(frozen=True, slots=True, kw_only=True)
class _Counts:
    """The counts of the agents that were scaled by hand, with the digest of their specification."""

    digest: str
    counts: Mapping[str, int]


@dataclass(frozen=True, slots=True, kw_only=True)
class _ScaleRecord(_Counts):
    boot: str
    former: _Counts | None = None
    """During a change, the counts of the last good specification."""


def take_scaling(directory: Path) -> Callable[[ClusterSpec], ClusterSpec]:
    """Delete the file that a killed launcher has left, and return a function that applies its counts.

    That leaves a specification unchanged if the configuration has changed since, because a reload ends manual scaling.
    """
    record = _take_record(directory / SCALE_FILE_NAME)
    parts = (record, record.former) if record is not None and record.boot == read_boot_id() else ()

    def rescale(spec: ClusterSpec) -> ClusterSpec:
        counts = next((each.counts for each in parts if each is not None and each.digest == spec.digest), {})
        for agent, count in counts.items():
            spec = scaling.try_to_scale(spec, agent, count)
        return spec

    return rescale


def save_scaling(spec: ClusterSpec, change: ConfigurationChange | None, files: RuntimeFiles) -> None:
    previous = None if change is None else change.previous_spec
    if spec.scaled or (previous is not None and previous.scaled):
        former = None if previous is None else _Counts(digest=previous.digest, counts=_count(previous))
        record = _ScaleRecord(boot=read_boot_id(), digest=spec.digest, counts=_count(spec), former=former)
        files.keep(SCALE_FILE_NAME, records.dumps(record).encode())
    else:
        files.remove(SCALE_FILE_NAME)


def _count(spec: ClusterSpec) -> dict[str, int]:
    by_hand = dict(spec.scaled)
    return {agent.agent_type: agent.process_count for agent in spec.agents if agent.agent_type in by_hand}


def _take_record(path: Path) -> _ScaleRecord | None:
    try:
        content = path.read_bytes()
        path.unlink()
        return records.loads(_ScaleRecord, content)
    except FileNotFoundError:
        return None
    except (OSError, *records.DAMAGED) as error:
        logging.getLogger("scale notes").warning("cannot read %s: %s", path, error)
        return None
