"""Decides about the members of an etcd that several hosts run: who joins, who leaves, and who leads."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import chain

from quaestor_actors.core.etcd.founding import EtcdHostReport, EtcdMemberHost, MissingReportReason
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class ListedEtcdMember:
    """A member in etcd's own list."""

    member_id: str
    """In the form that etcdctl uses."""
    name: str
    """Empty if the member was added and has never run."""
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...]
    """Empty if the member has never served."""
    is_learner: bool = False
    """Whether the member gets the data, but does not count for the majority. It refuses most requests."""

    @property
    def host(self) -> EtcdMemberHost:
        return EtcdMemberHost(self.name, self.peer_urls[0])

    def has_peer_url(self, *urls: str) -> bool:
        """Return whether the member has one of these peer URLs, with TLS or without."""
        return not {_strip_scheme(url) for url in urls}.isdisjoint(map(_strip_scheme, self.peer_urls))


def _strip_scheme(url: str) -> str:
    return url.rpartition("://")[2]


class CannotJoinError(Exception):
    """The other hosts' etcd does not accept this host as a member. The message says how to correct that."""


def find_replaced(
    members: Sequence[ListedEtcdMember], newcomer: str, hosts: Collection[str], *, active_ids: Collection[str] = ()
) -> ListedEtcdMember | None:
    """Return the next member to remove before a host without data is added as a learner, or None.

    `newcomer` is the URL of its etcd. `hosts` are the URLs of all hosts, as the asked one names them, whose list may be
    old. `active_ids` are the members outside that list that serve, and the learners that may still catch up.

    Raises:
        CannotJoinError: the asked host does not name the newcomer.
    """
    if newcomer not in hosts:
        raise CannotJoinError("it does not name this host: name the same hosts everywhere")
    # Even a learner is never used again: the leader would not resend what the host has confirmed and lost.
    own = [each for each in members if each.has_peer_url(newcomer)]
    idle = [each for each in members if each.member_id not in active_ids]
    unnamed = [each for each in idle if not each.has_peer_url(*hosts) and len(members) >= len(hosts)]
    # etcd allows only one learner.
    return next(chain(own, unnamed, (each for each in idle if each.is_learner)), None)


def is_awaited_voter(members: Iterable[ListedEtcdMember], url: str) -> bool:
    """Return whether a host was added as the second voter by etcdctl, and has never started.

    There is no majority to replace that member. The other voter has every write, so the place is safe to take.
    """
    voters = [each for each in members if not each.is_learner]
    others = [each for each in voters if each.name or not each.has_peer_url(url)]
    return (len(voters), len(others)) == (2, 1)


def is_ready_to_vote(members: Iterable[ListedEtcdMember], member_id: str) -> bool:
    """Return whether a learner's own list of members shows that it has applied the log up to its start."""
    return any(each.member_id == member_id and each.is_learner and each.client_urls for each in members)


def may_advise_alone(members: Sequence[ListedEtcdMember], own_id: str, hosts: Sequence[EtcdMemberHost]) -> bool:
    """Return whether this host has served as a voter, and no voter on one of `hosts` is still to join."""
    voters = [each for each in members if not each.is_learner]
    is_joining = any(is_awaited_voter(members, host.url) for host in hosts)
    return not is_joining and any(each.member_id == own_id and each.client_urls for each in voters)


def find_unconfigured(
    members: Iterable[ListedEtcdMember], urls: Collection[str], kept_ids: Collection[str]
) -> ListedEtcdMember | None:
    return next((each for each in members if each.member_id not in kept_ids and not each.has_peer_url(*urls)), None)


def may_remove(
    member: ListedEtcdMember, hosts: frozenset[str], reports: Mapping[str, EtcdHostReport | MissingReportReason]
) -> bool:
    """Return whether to remove a member whose host is no longer among the addresses in `hosts`.

    `reports` are those of all other hosts, and of the member's.
    """
    answers = {each: report for each, report in reports.items() if isinstance(report, EtcdHostReport)}
    others = reports.keys() - {member.name}
    # One host with a wrong list must not remove hosts that others still name.
    return all(report.hosts == hosts for report in answers.values()) and all(
        each in answers and answers[each].members is not None for each in others
    )


def needs_plain_port(own: ListedEtcdMember, members: Collection[ListedEtcdMember], url: str) -> bool:
    """Return whether an etcd member must listen without TLS, since its peers still use its `http:` URL."""
    return (
        len(members) > 1 and own.has_peer_url(url) and url.startswith("https:") and own.peer_urls[0].startswith("http:")
    )


def is_next_for_tls(own: ListedEtcdMember, members: Iterable[ListedEtcdMember], serving_ids: Collection[str]) -> bool:
    """Return whether it is this etcd member's turn to switch its peer port to TLS.

    The switch restarts the member, so only one switches at a time. A member that takes clients without TLS has no
    certificate, so it could not follow.
    """
    others = [each for each in members if each != own]
    have_certificates = all(url.startswith("https:") for each in others for url in each.client_urls)
    earlier = (each for each in others if each.member_id < own.member_id)
    return have_certificates and all(
        each.peer_urls[0].startswith("https:") and each.member_id in serving_ids for each in earlier
    )


def format_initial_cluster(members: Iterable[ListedEtcdMember], newcomer: str, name: str) -> str:
    """Return the value of `--initial-cluster` for a new etcd member.

    The names of the other members do not matter, but must be unique.
    """
    return ",".join(
        f"{name if url == newcomer else each.member_id}={url}" for each in members for url in each.peer_urls
    )


def find_better_leader(members: Iterable[ListedEtcdMember], own_url: str, leaders: Iterable[tuple[str, bool]]) -> str:
    """Return the id of a member whose host has fewer group leaders than this one, which leads etcd; or "".

    If one host has both a group's leader and etcd's leader, and is lost, the next leader of the group waits for an
    election in etcd, and then for the whole lease.

    `leaders` has, for each member of a group, the URL of the etcd on its host, and whether it leads.
    """
    counts: Counter[str] = Counter()
    for url, leads in leaders:
        # A host without members may be lost. It has no entry here.
        counts[url] += leads
    voters = (each for each in members if not each.is_learner)
    others = [
        (counts[url], each.member_id) for each in voters for url in each.peer_urls if url in counts and url != own_url
    ]
    fewest = min(others, default=None)
    return fewest[1] if fewest is not None and fewest[0] < counts[own_url] else ""
