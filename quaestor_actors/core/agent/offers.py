"""Which new processes the balancers have to offer before an agent goes on, and for how long it waits.

A successor is asked about at the moment at which it would prove a change or take over, and the answer counts only in
that decision. A member that has changed without such an answer is `unconfirmed` until there is one, and counts as away.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from types import MappingProxyType

from quaestor_actors.core.member.state import AT_REST, Member, MemberState, own_name

LEAST_LIMIT_S = 10.0
"""The shortest time limit. It covers the restart of a balancer, the loss of a host, and an election in etcd."""

SHOWN_AFTER_S = 1.0
"""Each new process meets objections for a moment. People see only those that last longer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Answer:
    """What the balancers say about a process."""

    member_id: str
    incarnation: int
    objection: str
    """Empty: clients find it wherever they find those that it replaces."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Objection:
    """Why a process is not confirmed."""

    incarnation: int
    since: float
    shown: str = ""
    """The last objection; empty: it has not lasted yet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Offers:
    """What an agent waits for."""

    unconfirmed: frozenset[str] = frozenset()
    """The members whose current or next process has still to be offered."""
    asked: tuple[str, ...] = ()
    """The processes, by member or successor, about which the supervisor has to ask now."""
    objections: Mapping[str, Objection] = field(default_factory=lambda: MappingProxyType({}))
    """To these processes."""


def is_separate(successor: Member, member: Member) -> bool:
    """Return whether a successor has a location of its own, and clients are sent to its member."""
    serve = successor.state is member.state is MemberState.SERVING and successor.wanted and not successor.foreign
    return serve and successor.port not in {None, member.port}


def can_be_offered(member: Member | None, fingerprint: str | None) -> bool:
    """Return whether a member is registered with this fingerprint, or will be without an operator's help."""
    if member is None or not member.wanted or member.state in AT_REST or member.drained is not None:
        return False
    is_current = member.foreign or member.fingerprint == fingerprint
    return member.state is not MemberState.SERVING or (is_current and member.port is not None)


def note(offers: Offers, answer: Answer, now: float) -> Offers:
    """Return the state after an answer about a process that was asked about."""
    name = answer.member_id
    if not answer.objection:
        return replace(offers, unconfirmed=offers.unconfirmed - {name})
    known = offers.objections.get(name)
    since = known.since if known is not None and known.incarnation == answer.incarnation else now
    shown = answer.objection if now >= since + SHOWN_AFTER_S else ""
    objection = Objection(incarnation=answer.incarnation, since=since, shown=shown)
    return replace(offers, objections=MappingProxyType({**offers.objections, name: objection}))


def ask_about(offers: Offers, asked: tuple[str, ...]) -> Offers:
    """Return the state in which exactly these processes are asked about."""
    if asked == offers.asked:
        return offers
    objections = {name: each for name, each in offers.objections.items() if name in asked}
    return replace(offers, asked=asked, objections=MappingProxyType(objections))


def list_shown(offers: Offers) -> dict[str, str]:
    """Return the lasting objections, by member."""
    return {own_name(name): each.shown for name, each in offers.objections.items() if each.shown}
