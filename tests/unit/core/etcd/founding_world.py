"""Simulated hosts that find together to an etcd: their disks, what they know of each other, and a simple Raft."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import count

from quaestor_actors.core.etcd.founding import (
    EtcdDataStatus,
    EtcdDiskState,
    EtcdHostReport,
    MissingReportReason,
    StartupAction,
    build_cluster_token,
    decide_startup,
)
from quaestor_actors.core.etcd.membership import ListedEtcdMember, find_replaced


@dataclass
class SimCluster:
    """A cluster of etcd. All its members agree on who belongs to it, and a majority of them on its writes."""

    members: dict[str, str]
    """The addresses of the voters by number."""
    learners: dict[str, str] = field(default_factory=dict)
    writes: int = 0
    """Those that were acknowledged."""

    @property
    def listed(self) -> dict[str, str]:
        """The voters and the learners."""
        return self.members | self.learners


@dataclass
class SimHost:
    """A host."""

    address: str
    hosts: frozenset[str]
    """All hosts, as its services name them."""
    disk: EtcdDiskState
    writes: int = 0
    """Those that its etcd has on its disk."""
    runs: bool = False
    """Whether etcd runs."""
    is_cut: bool = False
    reports: dict[str, EtcdHostReport | MissingReportReason] | None = None
    """What it has heard from the others, perhaps some time ago; None: it has not asked since it last did something."""
    former: SimHost | None = None
    """This host with its former disk."""


class FoundingWorld:
    """Hosts, and what must always be true of them."""

    def __init__(self, hosts: int, *, has_daemons: bool = True) -> None:
        """Begin with empty disks. Without daemons, as in a cluster, a running etcd does not tell its founders."""
        self._has_daemons = has_daemons
        self._numbers = count(1)
        self.names = frozenset(f"h{number}" for number in range(hosts))
        """All hosts, as operators want them."""
        self.hosts = [SimHost(address, self.names, self._empty()) for address in sorted(self.names)]
        self.clusters: dict[str, SimCluster] = {}
        self.forgetful: set[str] = set()
        """The members whose data are lost."""

    def _empty(self) -> EtcdDiskState:
        return EtcdDiskState(status=EtcdDataStatus.EMPTY, random_bootstrap_id=f"t{next(self._numbers)}")

    # What hosts see

    def _reachable(self, host: SimHost) -> list[SimHost]:
        return [each for each in self.hosts if each is host or not (each.is_cut or host.is_cut)]

    def _voters(self, host: SimHost) -> list[SimHost]:
        """Return the hosts that are with this one in a majority of its cluster; none: there is no majority."""
        cluster = self.clusters.get(host.disk.cluster_id)
        if cluster is None or not host.runs or host.disk.member_id not in cluster.members:
            return []
        found = [each for each in self._reachable(host) if each.runs and each.disk.member_id in cluster.members]
        return found if 2 * len(found) > len(cluster.members) else []

    def _report(self, host: SimHost, asker: SimHost) -> EtcdHostReport:
        is_served = bool(self._voters(host)) and host.writes > 0
        members = frozenset(self.clusters[host.disk.cluster_id].listed) if is_served else None
        disk = host.disk
        if (
            host.runs
            and not self._has_daemons
            and disk.bootstrap_id_by_founding_host != asker.disk.bootstrap_id_by_founding_host
        ):
            disk = replace(disk, bootstrap_id_by_founding_host={})
        return EtcdHostReport(disk=disk, hosts=host.hosts, members=members)

    # What happens

    def look(self, host: SimHost) -> None:
        """Have a host ask the others."""
        reachable = self._reachable(host)
        found = {each.address: self._report(each, host) for each in reachable}
        host.reports = {
            address: found.get(address, MissingReportReason.LOST) for address in host.hosts - {host.address}
        }

    def act(self, host: SimHost, *, changes: int = 9, is_answered: bool = True) -> None:
        """Have a host do what follows from what it has heard.

        Args:
            host: the host.
            changes: how many changes of etcd's members the asked host makes before it fails.
            is_answered: whether the answer of the asked host arrives.
        """
        reports, host.reports = host.reports, None
        if reports is None:
            return
        next_ = decide_startup(host.address, host.disk, host.hosts, reports)
        if host.runs:
            # The daemon only looks whether the data are of use.
            if (
                host.disk.status is EtcdDataStatus.FOUNDING
                and not self._voters(host)
                and next_.action is StartupAction.MOVE_ASIDE
            ):
                self.stop(host)
            return
        match next_.action:
            case StartupAction.RECORD_FOUNDERS:
                host.disk = replace(host.disk, bootstrap_id_by_founding_host=dict(next_.founders))
            case StartupAction.FOUND:
                self._found(host, dict(next_.founders))
            case StartupAction.CONTINUE:
                host.runs = True
            case StartupAction.MOVE_ASIDE:
                self._forget(host)
            case StartupAction.ASK_TO_JOIN:
                reachable = {each.address: each for each in self._reachable(host)}
                if asked := [reachable[each] for each in next_.hosts_to_ask if each in reachable]:
                    self._admit(asked[0], host, changes=changes, is_answered=is_answered)

    def _found(self, host: SimHost, founders: dict[str, str]) -> None:
        token = build_cluster_token(founders)
        self.clusters.setdefault(token, SimCluster({f"{token}/{each}": each for each in founders}))
        self._start(host, token, f"{token}/{host.address}", founders)

    def _start(self, host: SimHost, cluster: str, member: str, founders: dict[str, str]) -> None:
        assert member not in self.forgetful, f"{host.address} takes part as {member}, whose data are lost"
        host.disk = EtcdDiskState(
            status=EtcdDataStatus.FOUNDING, bootstrap_id_by_founding_host=founders, member_id=member, cluster_id=cluster
        )
        host.writes, host.runs = 0, True

    def _admit(self, asked: SimHost, newcomer: SimHost, *, changes: int, is_answered: bool) -> None:
        cluster = self.clusters.get(asked.disk.cluster_id)
        if cluster is None or not asked.runs or newcomer.address not in asked.hosts:
            return
        for _ in range(changes):
            if not self.write(asked, self._voters(asked)):
                return
            listed = [
                ListedEtcdMember(
                    member_id=member, name="", peer_urls=(url,), client_urls=(), is_learner=member in cluster.learners
                )
                for member, url in cluster.listed.items()
            ]
            active = cluster.learners.keys() & {each.disk.member_id for each in self._reachable(asked) if each.runs}
            if replaced := find_replaced(listed, newcomer.address, asked.hosts, active_ids=active):
                del (cluster.learners if replaced.is_learner else cluster.members)[replaced.member_id]
            elif not cluster.learners:
                cluster.learners[own := f"m{next(self._numbers)}"] = newcomer.address
                if is_answered:
                    self._start(newcomer, asked.disk.cluster_id, own, {})
                return

    def write(self, host: SimHost, quorum: Iterable[SimHost]) -> bool:
        """Have a majority acknowledge a write, and return whether it has."""
        cluster = self.clusters.get(host.disk.cluster_id)
        chosen = list(quorum)
        voters = [each for each in self._voters(host) if each in chosen]
        if cluster is None or 2 * len(voters) <= len(cluster.members):
            return False
        known = max(each.writes for each in voters)
        assert known >= cluster.writes, f"{[each.address for each in voters]} have forgotten a write"
        others = [token for token, each in self.clusters.items() if each.writes and each is not cluster]
        assert not others, "there are two clusters"
        cluster.writes = known + 1
        for each in voters:
            each.writes = cluster.writes
            each.disk = replace(each.disk, status=EtcdDataStatus.MEMBER)
        return True

    def publish(self, host: SimHost) -> None:
        """Have a member's etcd tell the others that it serves. A learner catches up, and gets its vote."""
        cluster, member = self.clusters.get(host.disk.cluster_id), host.disk.member_id
        if cluster is not None and host.runs and member in cluster.learners:
            others = (each for each in self._reachable(host) if each.disk.cluster_id == host.disk.cluster_id)
            if any(self.write(each, self._voters(each)) for each in others):
                cluster.members[member] = cluster.learners.pop(member)
        self.write(host, self._voters(host))

    def stop(self, host: SimHost) -> None:
        """End everything on a host."""
        host.runs, host.reports = False, None

    def may_wipe(self, host: SimHost) -> bool:
        """Return whether the groups outlive it if this host loses its data now."""
        clusters = [each for each in self.clusters.values() if each.writes]
        return all(2 * len(self._lost(cluster, host)) < len(cluster.members) for cluster in clusters)

    def _lost(self, cluster: SimCluster, wiped: SimHost) -> list[str]:
        """Return the members of a cluster that can never take part again once a host has lost its data."""
        others = [each.disk for each in self.hosts if each is not wiped]
        alive = {disk.member_id for disk in others}
        tickets = {disk.random_bootstrap_id for disk in others if disk.random_bootstrap_id}
        late = {
            f"{build_cluster_token(disk.bootstrap_id_by_founding_host)}/{address}"
            for disk in others
            for address, ticket in disk.bootstrap_id_by_founding_host.items()
            if ticket in tickets
        }
        return [member for member in cluster.members if member not in alive | late]

    def wipe(self, host: SimHost) -> None:
        """Give a host a new disk."""
        self.stop(host)
        host.former = replace(host)
        self._forget(host)

    def take_former_disk(self, host: SimHost) -> None:
        """Give a host its former disk again."""
        if (former := host.former) is not None:
            self.wipe(host)
            host.disk, host.writes = former.disk, former.writes
            self.forgetful.discard(host.disk.member_id)

    def grow(self) -> None:
        """Name another host everywhere but on the present ones."""
        self.names |= {address := f"h{next(self._numbers)}"}
        self.hosts.append(SimHost(address, self.names, self._empty()))

    def replace(self, host: SimHost) -> None:
        """Name another host instead of one that is gone, but not yet on the others."""
        self.wipe(host)
        self.hosts.remove(host)
        self.names -= {host.address}
        self.grow()

    def _forget(self, host: SimHost) -> None:
        if host.disk.member_id:
            self.forgetful.add(host.disk.member_id)
        host.disk, host.writes = self._empty(), 0

    def end_removed(self) -> None:
        """End each etcd that hears from a majority that it was removed."""
        for host in self.hosts:
            cluster = self.clusters.get(host.disk.cluster_id)
            if host.runs and cluster is not None and host.disk.member_id not in cluster.listed:
                others = (each for each in self._reachable(host) if each.disk.cluster_id == host.disk.cluster_id)
                if any(map(self._voters, others)):
                    self.stop(host)

    def go_on(self) -> None:
        """Have each host do what it can."""
        for host in self.hosts:
            self.look(host)
            self.act(host)
            self.publish(host)
        self.end_removed()

    def settle(self, rounds: int) -> None:
        """Have all hosts do what they can, without faults, and expect that all serve."""
        for host in self.hosts:
            host.is_cut, host.hosts = False, self.names
        for _ in range(rounds):
            self.go_on()
        assert self.serving() == self.hosts, [(each.address, each.runs, each.disk) for each in self.hosts]

    def serving(self) -> Sequence[SimHost]:
        """Return the hosts whose etcd serves."""
        return [each for each in self.hosts if self._voters(each)]
