"""The progress of a rolling restart. `replacing.py` chooses whose turn it is.

If a new process fails before it serves, the restart is aborted, because the other members would fail in the same way.
"""

from __future__ import annotations

from collections.abc import Container, Mapping
from dataclasses import field
from typing import Annotated

from quaestor_actors.core.member.state import HEALTHY_STATES, Member
from quaestor_actors.core.states import MemberState
from quaestor_actors.util.drafts import draftable
from quaestor_actors.util.records import Key

MANUAL_RESTART_REASON = "restarted by hand, one after the other"
_HAS_SERVED_STATES = HEALTHY_STATES | {MemberState.DEGRADED, MemberState.DRAINING}


@draftable
class Rollout:
    """An agent's current or last rolling restart. The methods change a draft."""

    reason: str = MANUAL_RESTART_REASON
    left: tuple[str, ...] = ()
    under_way: Mapping[str, int] = field(default_factory=dict)
    """Each with its incarnation before the restart."""
    abort_reason: Annotated[str, Key("aborted")] = ""
    number: int = 0
    """Counts the agent's rolling restarts."""

    @property
    def is_active(self) -> bool:
        return bool(self.left or self.under_way)

    def begin(self, names: list[str], reason: str) -> None:
        self.left, self.under_way = tuple(names), {}
        self.reason, self.abort_reason = reason, ""
        self.number += 1

    def skip(self, names: Container[str]) -> None:
        self.left = tuple(name for name in self.left if name not in names)

    def take(self, names: list[str], members: Mapping[str, Member]) -> None:
        if names:
            self.skip(names)
            self.under_way = {**self.under_way, **{name: members[name].incarnation for name in names}}

    def put_back(self, name: str) -> None:
        self.left = (name, *self.left)
        self.under_way = {other: before for other, before in self.under_way.items() if other != name}

    def drop_finished(self, members: Mapping[str, Member], unoffered: Container[str]) -> None:
        """A member is finished when its new process is offered, or it has completed, was stopped or was removed."""
        if not self.is_active:
            return
        self.left = tuple(name for name in self.left if name in members and members[name].configured)
        under_way = {}
        for name, before in self.under_way.items():
            member = members.get(name)
            if member is None or (member.incarnation == before and not member.should_run):
                continue
            awaits_offer = member.state in HEALTHY_STATES and name in unoffered
            if member.incarnation == before or member.state is MemberState.STARTING or awaits_offer:
                under_way[name] = before
            elif member.state not in _HAS_SERVED_STATES and not member.completed:
                self.abort(f"{name} did not serve after its restart: {member.reason}")
                return
        self.under_way = under_way

    def abort(self, reason: str) -> None:
        spared = f"{', '.join(self.left)} not restarted" if self.left else "it was the last one"
        self.left, self.under_way = (), {}
        self.reason, self.abort_reason = MANUAL_RESTART_REASON, f"{reason}; {spared}"
