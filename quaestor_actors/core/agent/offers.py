"""Makes a rollout wait until the balancers offer each new process to clients.

For a successor, the balancers are queried when it is about to pass the trial or to take over. Their answer is used for
that one decision only.

A member that was replaced without such an answer counts as unavailable, until the balancers confirm that they offer its
new process.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field, replace
from types import MappingProxyType
from typing import Annotated

from quaestor_actors.core.member.state import TERMINAL_STATES, SupervisedMember, strip_successor_suffix
from quaestor_actors.core.states import MemberState
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import Key

MIN_OFFER_TIMEOUT_S = 10.0
"""The minimum time that a rollout waits for the balancers to offer a new process to clients.

It covers the restart of a balancer, the loss of a host, and an election in etcd.
"""

NOT_OFFERED_DISPLAY_DELAY_S = 1.0
"""The seconds for which the balancers must withhold a new process before users are shown why.

Each new process is withheld for a moment.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class BalancerOfferAnswer:
    """The balancers' answer to whether they offer a new process to clients."""

    member_id: str
    incarnation: int
    not_offered_reason: str
    """The reason why the balancers do not offer the process to clients, or an empty string if they do.

    It counts as offered if clients find it wherever they find the processes that it replaces.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class NotOfferedStatus:
    """The reason why the balancers do not offer a new process yet, and since when they have not."""

    incarnation: int
    since: float
    displayed_reason: str = ""
    """The latest reason why the process is not offered, as it is shown to users.

    It is empty until the process has been withheld for long enough.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class PendingOffers:
    """The new processes of an agent that the balancers have not yet confirmed they offer to clients."""

    members_not_yet_offered: Annotated[frozenset[str], Key("unconfirmed")] = frozenset()
    """The replaced members for which the balancers have not yet confirmed that they offer the new process."""
    process_ids_for_balancer_query: tuple[str, ...] = ()
    """The ids of the members and successors about which the supervisor must query the balancers now."""
    objections: Mapping[str, NotOfferedStatus] = field(default_factory=lambda: MappingProxyType({}))
    """The reason why each queried process is not offered to clients yet, by the process's id."""


def has_separate_location(successor: SupervisedMember, member: SupervisedMember) -> bool:
    """Return whether a member's old process and its successor both serve, each on a port of its own."""
    serve = (
        successor.state is member.state is MemberState.SERVING
        and successor.should_run
        and not successor.has_foreign_process
    )
    return serve and successor.port not in {None, member.port}


def can_be_offered(member: SupervisedMember | None, fingerprint: str | None) -> bool:
    """Return whether it is worth waiting for the balancers to offer a member to clients.

    It is if the member serves with the launch settings whose hash is `fingerprint`, or will serve without an operator's
    help. It is not for a stopped, failed or drained member.
    """
    if member is None or not member.should_run or member.state in TERMINAL_STATES or member.drained is not None:
        return False
    is_current = member.has_foreign_process or member.fingerprint == fingerprint
    return member.state is not MemberState.SERVING or (is_current and member.port is not None)


def record_balancer_answer(offers: PendingOffers, answer: BalancerOfferAnswer, now: float) -> PendingOffers:
    """Return the pending offers updated with the balancers' answer about one process."""
    name = answer.member_id
    if not answer.not_offered_reason:
        return replace(offers, members_not_yet_offered=offers.members_not_yet_offered - {name})
    known = offers.objections.get(name)
    since = known.since if known is not None and known.incarnation == answer.incarnation else now
    visible_text = answer.not_offered_reason if now >= since + NOT_OFFERED_DISPLAY_DELAY_S else ""
    objection = NotOfferedStatus(incarnation=answer.incarnation, since=since, displayed_reason=visible_text)
    return replace(offers, objections=MappingProxyType({**offers.objections, name: objection}))


def with_processes_for_balancer_query(offers: PendingOffers, processes_to_query: tuple[str, ...]) -> PendingOffers:
    """Return the pending offers with a new list of the processes to query the balancers about."""
    if processes_to_query == offers.process_ids_for_balancer_query:
        return offers
    objections = {name: each for name, each in offers.objections.items() if name in processes_to_query}
    return replace(offers, process_ids_for_balancer_query=processes_to_query, objections=MappingProxyType(objections))


def list_not_offered_reasons(offers: PendingOffers) -> dict[str, str]:
    """Return why each member's new process is not offered, if that has lasted long enough to show."""
    return {
        strip_successor_suffix(name): each.displayed_reason
        for name, each in offers.objections.items()
        if each.displayed_reason
    }
