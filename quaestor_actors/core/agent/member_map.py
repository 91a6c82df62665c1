"""The members of one agent, with queries that visit only those that have changed.

With health checks, each member's start is a decision of its own. If a decision visited all members, the start of an
agent would grow with the square of their number.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from itertools import chain
from math import inf
from typing import Any

from quaestor_actors.core.chunked_map import ChunkedMap
from quaestor_actors.core.member.state import LIVE_STATES, TERMINAL_STATES, Member
from quaestor_actors.core.states import MemberState

MemberPredicate = Callable[[Member], object]
"""It must be defined once, because its results are cached by function."""


class MemberMap(ChunkedMap[Member]):
    __slots__ = ()

    def select_by_configuration(
        self, test: Callable[[Member, Mapping[str, str]], bool], configured: Mapping[str, str]
    ) -> Iterator[Member]:
        key: Any = test, id(configured)
        # Each result holds the mapping, so that no other one gets its id.
        results = self._query(key, lambda members: (configured, [each for each in members if test(each, configured)]))
        return chain.from_iterable([selected for _, selected in results])

    def find_next_deadline(self) -> float | None:
        earliest = min(self._list_earliest_deadlines(), default=inf)
        return None if earliest == inf else earliest

    def select_due(self, now: float) -> Iterator[Member]:
        for earliest, chunk in zip(self._list_earliest_deadlines(), self._chunks, strict=True):
            if earliest <= now:
                yield from (each for each in chunk.entries.values() if get_deadline(each) <= now)

    def _list_earliest_deadlines(self) -> list[float]:
        return self._query(get_deadline, lambda members: min(map(get_deadline, members), default=inf))


def index_members(members: Mapping[str, Member]) -> MemberMap:
    """This costs nothing for the members that a decision has returned."""
    return members if type(members) is MemberMap else MemberMap(members)


def list_member_changes(before: Mapping[str, Member], after: Mapping[str, Member]) -> tuple[list[Member], list[Member]]:
    """Return the members that are new or changed, and those that were removed, each in their order."""
    if before is after:
        return [], []
    names = index_members(after).list_changed_names(index_members(before))
    return [after[name] for name in names if name in after], [before[name] for name in names if name not in after]


def list_outdated(members: Mapping[str, Member], configured: Mapping[str, str]) -> list[str]:
    outdated = index_members(members).select_by_configuration(is_outdated, configured)
    return [member.member_id for member in outdated if member.state in LIVE_STATES]


def is_outdated(member: Member, configured: Mapping[str, str]) -> bool:
    is_ours = member.process is not None and not member.foreign
    return is_ours and member.fingerprint != configured.get(member.member_id, "")


def is_gone(member: Member, configured: Mapping[str, str]) -> bool:
    return member.state in TERMINAL_STATES and member.member_id not in configured


def is_starting(member: Member) -> bool:
    return member.state is MemberState.STARTING


def is_waiting_to_start(member: Member) -> bool:
    return member.state is MemberState.PENDING and member.should_run


def get_deadline(member: Member) -> float:
    return inf if member.deadline is None else member.deadline
