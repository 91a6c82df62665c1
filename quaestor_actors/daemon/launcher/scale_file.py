"""Saves the member counts of manually scaled agents, so that they survive a killed launcher."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from pathlib import Path

from quaestor_actors.adapters.machine.boot_clock import read_boot_id
from quaestor_actors.core.changes import scaling
from quaestor_actors.core.changes.verdict import ConfigurationChange
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.runtime_files import RuntimeFiles
from quaestor_actors.util import records
from quaestor_actors.util.data_classes import dataclass

SCALE_FILE_NAME = "scaled.json"


@dataclass(frozen=True, slots=True, kw_only=True)
class _MemberCounts:
    """The member counts of the manually scaled agents, with the digest of the specification they apply to."""

    digest: str
    counts: Mapping[str, int]


@dataclass(frozen=True, slots=True, kw_only=True)
class _ScaleRecord(_MemberCounts):
    boot: str
    former: _MemberCounts | None = None
    """During a change, the counts of the last good specification."""


def load_saved_manual_scaling(directory: Path) -> Callable[[ClusterSpec], ClusterSpec]:
    """Load the member counts that an operator had set by scaling, and return a function that reapplies them.

    A launcher that was killed leaves these counts in a file, which this deletes. The returned function takes a
    `ClusterSpec`, and leaves it unchanged if the configuration has changed since, because a reload ends manual scaling.
    """
    record = _take_record(directory / SCALE_FILE_NAME)
    parts = (record, record.former) if record is not None and record.boot == read_boot_id() else ()

    def apply_saved_member_counts(spec: ClusterSpec) -> ClusterSpec:
        counts = next((each.counts for each in parts if each is not None and each.digest == spec.digest), {})
        for agent, count in counts.items():
            spec = scaling.scale_agent_if_possible(spec, agent, count)
        return spec

    return apply_saved_member_counts


def save_scaling(spec: ClusterSpec, change: ConfigurationChange | None, files: RuntimeFiles) -> None:
    """Save the member counts of the manually scaled agents, or remove the file if there are none.

    During a change, the counts of the last good specification are saved, too.
    """
    previous = None if change is None else change.previous_spec
    if spec.scaled or (previous is not None and previous.scaled):
        former = None if previous is None else _MemberCounts(digest=previous.digest, counts=_collect_counts(previous))
        record = _ScaleRecord(boot=read_boot_id(), digest=spec.digest, counts=_collect_counts(spec), former=former)
        files.write_and_maintain(SCALE_FILE_NAME, records.dumps(record).encode())
    else:
        files.remove(SCALE_FILE_NAME)


def _collect_counts(spec: ClusterSpec) -> dict[str, int]:
    by_hand = dict(spec.scaled)
    return {agent.agent_type: agent.process_count for agent in spec.agents if agent.agent_type in by_hand}


def _take_record(path: Path) -> _ScaleRecord | None:
    """Read the file, and delete it."""
    try:
        content = path.read_bytes()
        path.unlink()
        return records.loads(_ScaleRecord, content)
    except FileNotFoundError:
        return None
    except (OSError, *records.DAMAGED) as error:
        logging.getLogger("scale notes").warning("cannot read %s: %s", path, error)
        return None
