"""Decides about the members of an etcd that several hosts keep: who gets in, who leaves, and who leads."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

from quaestor_actors.core.etcd.founding import Host, HostReport, Silence


@dataclass(frozen=True, slots=True, kw_only=True)
class ListedMember:
    """A member in etcd's own list."""

    member_id: str
    """In the form that etcdctl uses."""
    name: str
    """Empty: the member was added, and has never run."""
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...]
    """Empty: the member has never served."""

    @property
    def host(self) -> Host:
        """The host that it is on."""
        return Host(self.name, self.peer_urls[0])

    def is_at(self, *urls: str) -> bool:
        """Return whether it has one of these URLs, with TLS or without."""
        return not {_strip_scheme(url) for url in urls}.isdisjoint(map(_strip_scheme, self.peer_urls))


def _strip_scheme(url: str) -> str:
    return url.rpartition("://")[2]


class CannotJoinError(Exception):
    """The others have a cluster without a place for this member. The text says how to correct that."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Admission:
    """The next change of the members that lets a host without data in; none: it may start."""

    removes: str = ""
    """The member to remove; empty: none."""
    adds: bool = False
    """Whether to add the host as a new member."""


def admission(
    members: Sequence[ListedMember],
    newcomer: str,
    hosts: Collection[str],
    *,
    is_expected: bool,
    serving: Collection[str] = (),
) -> Admission:
    """Return the next change that lets a host without data into the cluster.

    Args:
        members: the present ones.
        newcomer: the URL of the host's etcd.
        hosts: the URLs of all hosts, as the asked one names them.
        is_expected: whether a member with this URL was added for the ticket that this host has now.
        serving: the members that serve although the asked host does not name them. Its list may be an old one.

    Raises:
        CannotJoinError: the asked host does not name the newcomer.
    """
    if newcomer not in hosts:
        raise CannotJoinError("it does not name this host: name the same hosts everywhere")
    own = next((member for member in members if member.is_at(newcomer)), None)
    if own is not None:
        # A member that was added for another ticket may have confirmed writes before its host lost them.
        return Admission() if is_expected and not own.client_urls else Admission(removes=own.member_id)
    replaced = [each.member_id for each in members if not each.is_at(*hosts) and each.member_id not in serving]
    if replaced and len(members) >= len(hosts):
        return Admission(removes=replaced[0])
    return Admission(adds=True)


def find_unnamed(members: Iterable[ListedMember], urls: Collection[str], stay: Collection[str]) -> ListedMember | None:
    """Return a member that is at none of the hosts' URLs, and is not among those that stay."""
    return next((each for each in members if each.member_id not in stay and not each.is_at(*urls)), None)


def is_unneeded(member: ListedMember, hosts: frozenset[str], reports: Mapping[str, HostReport | Silence]) -> bool:
    """Return whether a member is to be removed, because its host is not named any more.

    Args:
        member: one that has another URL than all hosts.
        hosts: the addresses of all hosts.
        reports: those of all other hosts, and of the member's.
    """
    answers = {each: report for each, report in reports.items() if isinstance(report, HostReport)}
    others = reports.keys() - {member.name}
    # One host with a wrong list must not remove hosts that others still name.
    return all(report.hosts == hosts for report in answers.values()) and all(
        each in answers and answers[each].members is not None for each in others
    )


def needs_plain_port(own: ListedMember, members: Collection[ListedMember], url: str) -> bool:
    """Return whether a member has to listen without TLS for now, because the others know it so."""
    return len(members) > 1 and own.is_at(url) and url.startswith("https:") and own.peer_urls[0].startswith("http:")


def is_next_to_secure(own: ListedMember, members: Iterable[ListedMember], serving: Collection[str]) -> bool:
    """Return whether a member that listens without TLS changes to TLS now. That restarts it, so they take turns.

    Args:
        own: the member.
        members: all of them. A member that takes clients without TLS has no certificate, so it could not follow.
        serving: the members that serve.
    """
    others = [each for each in members if each != own]
    have_certificates = all(url.startswith("https:") for each in others for url in each.client_urls)
    earlier = (each for each in others if each.member_id < own.member_id)
    return have_certificates and all(
        each.peer_urls[0].startswith("https:") and each.member_id in serving for each in earlier
    )


def initial_cluster(members: Iterable[ListedMember], newcomer: str, name: str) -> str:
    """Return the cluster as a new member has to name it. The names of others do not count, but must be unique."""
    return ",".join(
        f"{name if url == newcomer else each.member_id}={url}" for each in members for url in each.peer_urls
    )


def better_leader(members: Iterable[ListedMember], own_url: str, leaders: Iterable[tuple[str, bool]]) -> str:
    """Return the member that is to lead etcd instead of this host's; empty: none is better.

    If a host is lost with the leader of a group and with that of etcd, the next leader of the group waits for an
    election in etcd, and then for the whole lease.

    Args:
        members: those of etcd.
        own_url: the URL of this host's etcd, which leads.
        leaders: for each member of a group, the URL of the etcd on its host, and whether it leads.
    """
    counts: Counter[str] = Counter()
    for url, leads in leaders:
        # A host without members may be lost. It has no entry here.
        counts[url] += leads
    others = [
        (counts[url], each.member_id) for each in members for url in each.peer_urls if url in counts and url != own_url
    ]
    fewest = min(others, default=None)
    return fewest[1] if fewest is not None and fewest[0] < counts[own_url] else ""
