"""Decides which balancer of a cluster has the queue of a service, and finds that several have one.

The balancers share an *order* of their addresses, which they give to clients. The first is the *holder*, and has the
queue. In each *round*, a balancer gets the `Standing` of those that answer. The first of them in the order writes a new
one when that is needed, under a higher term, and all adopt the highest that they hear of.

Nothing is stored, and no call depends on the agreement: a client that finds the holder gone goes to the next balancer.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import field
from typing import NamedTuple

from quaestor_actors.core.queue_standing import Standing
from quaestor_actors.util.backoff import grow_delay
from quaestor_actors.util.drafts import draft, draftable, freeze

ROUND_S = 1.0
FAILED_ROUNDS = 2
"""In a row. A balancer that restarts is back sooner, and keeps the queue."""
FIRST_SHUN_S, MAX_SHUN_S = 10.0, 600.0
"""For so long after a failure, a balancer gets the queue only if no other can. That doubles with each failure."""
SETTLING_S = 15.0
"""After a host has left or returned, the balancers differ in the members that they reach only because some are late."""
OVERLAPS = 3
OVERLAP_GAP_RANGE_S = 1.5, 30.0
"""Between two of them. A move causes one, whose time each round gives a little differently."""


class _Failures(NamedTuple):
    rounds: int = 0
    """In a row, until now."""
    times: int = 0
    shunned_until: float = -math.inf
    was_fit: bool = False
    """A host that only starts later than this one has not failed."""


@draftable
class Place:
    own: str
    order: tuple[str, ...]
    term: int = 0
    failures: Mapping[str, _Failures] = field(default_factory=dict)
    """By address."""
    lost: frozenset[str] = frozenset()
    """The balancers that have ceased to answer."""
    settles_at: float = -math.inf
    overlaps: int = 0
    """How often this balancer and a `rival` were found to have calls at the same time."""
    overlapped_since: float = -math.inf
    overlapped_at: float = -math.inf
    rival: str = ""

    @property
    def holder(self) -> str:
        return self.order[0]

    def has_failed(self, address: str) -> bool:
        return self.failures.get(address, _Failures()).rounds >= FAILED_ROUNDS

    def is_shunned(self, address: str, now: float) -> bool:
        return now < self.failures.get(address, _Failures()).shunned_until

    def is_split(self, now: float) -> bool:
        return self.overlaps >= OVERLAPS and now < self.overlapped_at + OVERLAP_GAP_RANGE_S[1]


def adopt(before: Place, standings: Iterable[Standing]) -> Place:
    """Take the latest order. While the list of hosts changes, another balancer may have other addresses in it."""
    term, order = max(((each["term"], each["order"]) for each in standings), default=(0, ()))
    if (term, order) <= (before.term, before.order):
        return before
    place = draft(before)
    _set_order(place, term, dict.fromkeys(each for each in (*order, *before.order) if each in before.order))
    return freeze(place, before)


def review(before: Place, standings: Sequence[Standing], *, has_earlier_version: bool, now: float) -> tuple[Place, str]:
    """Take a round's standings, with this balancer's own, after `adopt`. If it moves the queue, also return why.

    A host of an earlier version tells its clients to take the addresses in their order as text, so all must.
    """
    place, reason = draft(before), ""
    heard = {each["balancer"]: each for each in standings if each["balancer"] in before.order}
    silent = (at for at, each in before.failures.items() if at not in heard and each.was_fit)
    place.lost = frozenset(at for at in silent if before.failures[at].rounds + 1 >= FAILED_ROUNDS)
    place.settles_at = before.settles_at if place.lost == before.lost else now + SETTLING_S
    most = max(each["members"] for each in heard.values()) if now >= place.settles_at else 0
    fit = [at for at in before.order if at in heard and not (heard[at]["is_cut_off"] and heard[at]["members"] < most)]
    majority = 2 * len(heard) - len(before.order)
    # A host that hears too few others blames itself. It must not take the queue, or it would have it at each return.
    blamed = {place.own} if majority < 0 else set(before.order).difference(fit)
    place.failures = {
        at: _count_round(before, at, is_fit=at in fit and at not in blamed, is_blamed=at in blamed, now=now)
        for at in before.order
    }
    _find_overlap(place, heard, now)
    writer = next(each for each in before.order if each in heard or not place.has_failed(each))
    if has_earlier_version:
        if before.order != tuple(sorted(before.order)):
            _set_order(place, before.term + 1, sorted(before.order))
            reason = "is not the first by its address, which a host with an earlier version needs"
    elif writer == place.own and majority >= 0:
        reason = _move(place, heard, fit, now)
    is_cut_in_half = majority == 0 and all(place.has_failed(each) for each in before.order if each not in heard)
    if is_cut_in_half and place.holder == place.own and heard[place.own]["called_s"] < ROUND_S:
        # The other half has a holder, too. When they meet, the one that its callers have reached stays.
        place.term += 2
    return freeze(place, before), reason


def _count_round(place: Place, address: str, *, is_fit: bool, is_blamed: bool, now: float) -> _Failures:
    known = place.failures.get(address, _Failures())
    rounds = 0 if is_fit else known.rounds + 1
    if rounds < FAILED_ROUNDS or not (is_blamed and known.was_fit):
        return known._replace(rounds=rounds, was_fit=known.was_fit or is_fit)
    times = (known.times if now < known.shunned_until + MAX_SHUN_S else 0) + (rounds == FAILED_ROUNDS)
    return _Failures(rounds, times, now + grow_delay(FIRST_SHUN_S, max_s=MAX_SHUN_S, steps=times - 1), was_fit=True)


def _move(place: Place, heard: Mapping[str, Standing], fit: Sequence[str], now: float) -> str:
    """The next in the order is preferred, because the holder's clients go there by themselves."""
    holder, able = heard.get(place.holder), [each for each in fit if each != place.holder]
    able.sort(key=lambda each: (not heard[each]["is_named"], place.is_shunned(each, now)))
    steady = [each for each in able if not place.is_shunned(each, now)]
    if holder is None or place.has_failed(place.holder):
        wanted, reason = steady or able, "does not answer" if holder is None else "reaches too few members"
    elif not holder["is_named"] and (named := [each for each in steady if heard[each]["is_named"]]):
        wanted, reason = named, "is not in queueHosts"
    elif holder["has_far_callers"] and not holder["has_members"]:
        wanted = [at for at in steady if heard[at]["has_members"] and heard[at]["is_named"] >= holder["is_named"]]
        reason = "is far from its callers, and has no members"
    else:
        return ""
    if not wanted:
        return ""
    _set_order(place, place.term + 1, dict.fromkeys((wanted[0], *able, *place.order[1:], place.holder)))
    return reason


def _set_order(place: Place, term: int, order: Collection[str]) -> None:
    if next(iter(order)) != place.holder:
        place.overlaps = 0
    place.term, place.order = term, tuple(order)


def _find_overlap(place: Place, heard: Mapping[str, Standing], now: float) -> None:
    others = ((each["used_s"], at) for at, each in heard.items() if at != place.own)
    used_s, rival = min(others, default=(math.inf, ""))
    at, (least_s, most_s) = now - max(used_s, heard[place.own]["used_s"]), OVERLAP_GAP_RANGE_S
    if at > place.overlapped_at + least_s:
        place.overlaps = 1 + (place.overlaps if at < place.overlapped_at + most_s else 0)
        place.overlapped_since = at if place.overlaps == 1 else place.overlapped_since
        place.overlapped_at, place.rival = at, rival
