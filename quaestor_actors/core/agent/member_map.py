"""The members of one agent, with queries that visit only those that have changed.

With health checks, each member's start is a decision of its own. If a decision visited all members, the start of an
agent would grow with the square of their number.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from itertools import chain
from math import inf
from typing import Any, cast

from quaestor_actors.core.chunked_map import ChunkedMap
from quaestor_actors.core.member.state import SupervisedMember
from quaestor_actors.core.states import MemberState

MemberPredicate = Callable[[SupervisedMember], object]
"""A test of a member. It must be defined once, because its results are cached by function."""


class MemberMap(ChunkedMap[SupervisedMember]):
    """An agent's members by id, in the order of the specification."""

    __slots__ = ()

    def with_member(self, member: SupervisedMember) -> MemberMap:
        """Return a copy in which a member replaces the one with its id."""
        return cast("MemberMap", self.with_entries({member.member_id: member}))

    def select_by_configuration(
        self, test: Callable[[SupervisedMember, Mapping[str, str]], bool], configured: Mapping[str, str]
    ) -> Iterator[SupervisedMember]:
        """Iterate over the members that pass a test which also gets the agent's `configured_fingerprints`."""
        key: Any = test, id(configured)
        # Each result holds the mapping, so that no other one gets its id.
        results = self._query(key, lambda members: (configured, [each for each in members if test(each, configured)]))
        return chain.from_iterable([selected for _, selected in results])

    def find_next_deadline(self) -> float | None:
        """Return the earliest deadline of any member, or None if there is none."""
        earliest = min(self._list_earliest_deadlines(), default=inf)
        return None if earliest == inf else earliest

    def select_due(self, now: float) -> Iterator[SupervisedMember]:
        """Iterate over the members whose deadline has passed."""
        for earliest, chunk in zip(self._list_earliest_deadlines(), self._chunks, strict=True):
            if earliest <= now:
                yield from (each for each in chunk.entries.values() if get_deadline(each) <= now)

    def _list_earliest_deadlines(self) -> list[float]:
        return self._query(get_deadline, lambda members: min(map(get_deadline, members), default=inf))


def index_members(members: Mapping[str, SupervisedMember]) -> MemberMap:
    """Return members as a `MemberMap`. That costs nothing for those that a decision has returned."""
    return members if type(members) is MemberMap else MemberMap(members)


def list_member_changes(
    before: Mapping[str, SupervisedMember], after: Mapping[str, SupervisedMember]
) -> tuple[list[SupervisedMember], list[SupervisedMember]]:
    """Return the members that are new or changed, and those that were removed, each in their order."""
    if before is after:
        return [], []
    names = index_members(after).list_changed_names(index_members(before))
    return [after[name] for name in names if name in after], [before[name] for name in names if name not in after]


def get_deadline(member: SupervisedMember) -> float:
    """Return the deadline of a member's state, or infinity."""
    return inf if member.state_deadline is None else member.state_deadline


def is_starting(member: SupervisedMember) -> bool:
    """Return whether a member's process has been started, and does not serve yet."""
    return member.state is MemberState.STARTING


def is_waiting_to_start(member: SupervisedMember) -> bool:
    """Return whether a member should run, and waits for the permission to start."""
    return member.state is MemberState.PENDING and member.should_run
