"""Decides which release a cluster wants, and which hosts have missed it. etcd holds the record.

A deploy to all hosts names the wanted release when it has succeeded. Where hosts are changed by other means, a release
is wanted as soon as all online hosts run it, if they are the majority. Only a host that was away at that moment is
*behind*, and catches up. Any other difference is an operator's doing, so it is only reported.
"""

from __future__ import annotations

from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from dataclasses import field, replace
from functools import lru_cache

from quaestor_actors.core.hosts.grants import HostRelease
from quaestor_actors.util import records
from quaestor_actors.util.data_classes import dataclass

MAX_KEPT_RELEASES = 20
_ON_TRIAL = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReleaseRecord:
    """The releases of a cluster, each as in `Configuration.release`."""

    number: int = 0
    """How often a wanted release was named."""
    releases: tuple[str, ...] = ()
    """The wanted release, after its predecessors."""
    is_rollback: bool = False
    """Whether the cluster has gone back to the wanted release, so that a newer one may have migrated the data."""
    running: Mapping[str, str] = field(default_factory=dict)
    """The release of each host, which is empty during a trial."""
    behind: frozenset[str] = frozenset()

    @property
    def wanted(self) -> str:
        """The release that all hosts should run, or an empty string until most of them have run the same one."""
        return self.releases[-1] if self.releases else ""

    @property
    def differing_hosts(self) -> frozenset[str]:
        """The hosts that are behind, or have settled on another release."""
        others = (host for host, each in self.running.items() if self.wanted and each not in {self.wanted, _ON_TRIAL})
        return self.behind.union(others)


def declare_release(
    record: ReleaseRecord,
    host: str,
    own: HostRelease,
    *,
    listed: AbstractSet[str],
    online: AbstractSet[str],
    unseen: AbstractSet[str] = frozenset(),
) -> ReleaseRecord:
    """Return the record with what one host knows. `unseen` are the listed hosts that have never reached etcd."""
    if not own.release or host not in listed:
        return record
    running = {name: each for name, each in record.running.items() if name in listed}
    running[host] = _ON_TRIAL if own.is_on_trial else own.release
    voters = listed - record.behind - (unseen if record.wanted else set())
    agreeing = {name for name in voters if running.get(name) == own.release}
    has_spread = host in agreeing and 2 * len(agreeing) > len(voters) and voters & online & running.keys() <= agreeing
    if own.deploy is not None and own.deploy.number == record.number:
        record = _want(record, own.deploy.release, own.deploy.absent_hosts, is_rollback=own.deploy.is_rollback)
    elif has_spread and own.release != record.wanted:
        # A host that has always had files of its own has missed nothing.
        missed = {name for name, each in running.items() if record.wanted and each in {record.wanted, _ON_TRIAL}}
        record = _want(record, own.release, record.behind | missed, is_rollback=own.is_rollback)
    behind = frozenset(name for name in record.behind & listed if running.get(name) != record.wanted)
    return replace(record, running=running, behind=behind)


def _want(record: ReleaseRecord, release: str, behind: frozenset[str], *, is_rollback: bool) -> ReleaseRecord:
    if release != record.wanted:
        record = replace(record, releases=(*record.releases, release)[-MAX_KEPT_RELEASES:], is_rollback=False)
    return replace(record, number=record.number + 1, behind=behind, is_rollback=record.is_rollback or is_rollback)


@lru_cache(maxsize=2)
def parse_release_record(text: str) -> ReleaseRecord:
    """Read the record. Invalid text gives an empty one, which the hosts fill again, and by which none is behind."""
    try:
        return records.loads(ReleaseRecord, text)
    except records.DAMAGED:
        return ReleaseRecord()
