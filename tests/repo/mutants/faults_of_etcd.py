"""Faults in the care for etcd: what it has confirmed is lost, or damaged data spread."""

from __future__ import annotations

from repo.mutants.planting import Fault

_CARE = ("tests/unit/core/etcd/test_etcd_known_bugs.py",)
_UPKEEP = ("tests/unit/core/etcd/test_etcd_upkeep.py",)
_DAMAGE = ("tests/unit/core/etcd/test_etcd_damage.py",)

FAULTS_OF_ETCD = (
    Fault(
        name="etcd: a timer saves the database in the midst of a change",
        file="core/etcd/known_bugs.py",
        old="return _DAEMON_WORKAROUND_ARGUMENTS if is_attended else STANDALONE_WORKAROUND_ARGUMENTS",
        new="return ()",
        tests=_CARE,
    ),
    Fault(
        name="etcd: a change counts as confirmed before it is on the disk",
        file="adapters/etcd/store.py",
        old="is_old and await self._read_raft_term_if_single_server() is not None",
        new="False and await self._read_raft_term_if_single_server() is not None",
        tests=("tests/unit/adapters/etcd/test_store_etcd_stale_leader.py",),
    ),
    Fault(
        name="etcd: many changes are forgotten at once",
        file="core/etcd/upkeep.py",
        old=(
            "return (*range(state.compacted_revision + COMPACTION_BATCH_REVISIONS, oldest, COMPACTION_B"
            "ATCH_REVISIONS), oldest)"
        ),
        new="return (oldest,)",
        tests=_UPKEEP,
    ),
    Fault(
        name="etcd: the history is limited by count alone",
        file="core/etcd/upkeep.py",
        old=(
            "is_large = status.revision > state.compacted_revision and (growth > rules.max_history_byte"
            "s or status.is_full)"
        ),
        new="is_large = status.revision > state.compacted_revision and status.is_full",
        tests=_UPKEEP,
    ),
    Fault(
        name="etcd: a host gives up its data for those of a minority",
        file="core/etcd/damage.py",
        old="if count < compute_majority(1 + len(others)):",
        new="if count < 2:",
        tests=_DAMAGE,
    ),
    Fault(
        name="etcd: a host that has forgotten less than others has damaged data",
        file="core/etcd/damage.py",
        old="if each is not None and each[1] == own[1]",
        new="if each is not None",
        tests=_DAMAGE,
    ),
    Fault(
        name="etcd: changes are taken again while a host has other data",
        file="core/etcd/damage.py",
        old="return DataComparisonVerdict.CONTINUE if len(known) == 1 else DataComparisonVerdict.WAIT",
        new="return DataComparisonVerdict.CONTINUE",
        tests=_DAMAGE,
    ),
)
