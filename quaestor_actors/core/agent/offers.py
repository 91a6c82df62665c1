"""Tracks which new processes the balancers must offer before an agent continues, and how long it waits.

A successor is asked about at the moment at which it would prove a change or take over, and the answer counts only in
that decision. A member that has changed without such an answer is `unconfirmed` until there is one, and counts as away.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from types import MappingProxyType

from quaestor_actors.core.member.state import TERMINAL_STATES, SupervisedMember, strip_successor_suffix
from quaestor_actors.core.states import MemberState

MIN_OFFER_TIMEOUT_S = 10.0
"""The shortest time limit. It covers the restart of a balancer, the loss of a host, and an election in etcd."""

OBJECTION_DISPLAY_DELAY_S = 1.0
"""The seconds that an objection must last before users see it. Each new process meets some for a moment."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OfferAnswer:
    """The balancers' answer to whether they offer a process."""

    member_id: str
    incarnation: int
    objection: str
    """The reason why the process is not offered; empty if clients find it wherever they find those it replaces."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OfferObjection:
    """The reason why a process is not confirmed, and since when."""

    incarnation: int
    since: float
    visible_text: str = ""
    """The text of the last objection; empty until the objection has lasted long enough."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PendingOffers:
    """The offers of new processes that an agent waits for."""

    unconfirmed_members: frozenset[str] = frozenset()
    """The members whose current or next process has still to be offered."""
    processes_to_query: tuple[str, ...] = ()
    """The processes, by member or successor, about which the supervisor has to ask now."""
    objections: Mapping[str, OfferObjection] = field(default_factory=lambda: MappingProxyType({}))
    """The objection to each process that is asked about."""


def has_separate_location(successor: SupervisedMember, member: SupervisedMember) -> bool:
    """Return whether a successor has a location of its own, and clients are sent to its member."""
    serve = successor.state is member.state is MemberState.SERVING and successor.wanted and not successor.foreign
    return serve and successor.port not in {None, member.port}


def can_be_offered(member: SupervisedMember | None, fingerprint: str | None) -> bool:
    """Return whether a member is registered with this fingerprint, or will be without an operator's help."""
    if member is None or not member.wanted or member.state in TERMINAL_STATES or member.drained is not None:
        return False
    is_current = member.foreign or member.fingerprint == fingerprint
    return member.state is not MemberState.SERVING or (is_current and member.port is not None)


def record_answer(offers: PendingOffers, answer: OfferAnswer, now: float) -> PendingOffers:
    """Return the state after an answer about a process that was asked about."""
    name = answer.member_id
    if not answer.objection:
        return replace(offers, unconfirmed_members=offers.unconfirmed_members - {name})
    known = offers.objections.get(name)
    since = known.since if known is not None and known.incarnation == answer.incarnation else now
    visible_text = answer.objection if now >= since + OBJECTION_DISPLAY_DELAY_S else ""
    objection = OfferObjection(incarnation=answer.incarnation, since=since, visible_text=visible_text)
    return replace(offers, objections=MappingProxyType({**offers.objections, name: objection}))


def set_processes_to_query(offers: PendingOffers, processes_to_query: tuple[str, ...]) -> PendingOffers:
    """Return the state in which exactly these processes are asked about."""
    if processes_to_query == offers.processes_to_query:
        return offers
    objections = {name: each for name, each in offers.objections.items() if name in processes_to_query}
    return replace(offers, processes_to_query=processes_to_query, objections=MappingProxyType(objections))


def list_visible_objections(offers: PendingOffers) -> dict[str, str]:
    """Return the lasting objections, by member."""
    return {
        strip_successor_suffix(name): each.visible_text for name, each in offers.objections.items() if each.visible_text
    }
