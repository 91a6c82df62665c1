"""The data types of a configuration change: its canary, its steps and its verdict."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from enum import StrEnum
from math import ceil

from quaestor_actors.core.hosts.selector import format_member_list
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

_ALL = 100
_CANARY = re.compile(r"([0-9]{1,4}) ?(%?)")


@dataclass(frozen=True, slots=True, kw_only=True)
class Canary(WireMessage):
    """The number or percentage of each changed agent's members that try a new configuration first.

    An operator then decides whether the others get it.
    """

    count: int
    is_percent: bool = False

    def count_for(self, agent: AgentSpec) -> int:
        return self.count_canaries_among(agent.process_count)

    def count_canaries_among(self, members: int) -> int:
        return max(1, ceil(members * self.count / _ALL)) if self.is_percent else self.count

    def __str__(self) -> str:
        """As an operator types it: `2` or `25%`."""
        return f"{self.count}%" if self.is_percent else str(self.count)


def try_parse_canary(text: str) -> Canary | None:
    found = _CANARY.fullmatch(text.strip())
    count = int(found[1]) if found else 0
    if found is None or not count or (found[2] and count > _ALL):
        return None
    return Canary(count=count, is_percent=bool(found[2]))


def parse_canary(text: str) -> Canary:
    """Raise a ValueError if the text is neither like `2` nor like `25%`."""
    if (canary := try_parse_canary(text)) is None:
        raise ValueError(f"{text!r} is neither a number of members, such as 1, nor a share of them, such as 25%")
    return canary


class ChangeStepKind(StrEnum):
    RUN = "run"
    """The step runs one-off agents, such as migrations, until they complete."""
    PROVE = "prove"
    """The step starts a new process of each agent, which must serve for the settle time."""
    REPLACE = "replace"


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeStep:
    """One step of a configuration change, which its agents perform at the same time.

    The next step begins when all of them have finished.
    """

    kind: ChangeStepKind
    agents: tuple[str, ...]
    released: tuple[str, ...] = ()
    """The old members that must stop before this step, because its agents need their ports or data."""
    resting: tuple[str, ...] = ()
    """The agents whose member is woken for this step, and rests again before the next."""


def describe_steps(steps: Sequence[ChangeStep]) -> tuple[str, ...]:
    """Return a readable title for each step of a change, and for the commit that follows them."""
    titles = [
        f"{f'stop {format_member_list(step.released)}; ' if step.released else ''}{step.kind} "
        f"{format_member_list(step.agents)}"
        for step in steps
    ]
    return (*titles, "commit") if titles else ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationChange:
    """A configuration on trial."""

    number: int
    """In the history."""
    previous_spec: ClusterSpec | None
    """The last good configuration, with the current member counts, or None if there is none.

    Without one, no rollback is possible, and every member gets the new configuration.
    """
    canary: Canary | None = None
    """None if all members get the change."""
    steps: tuple[ChangeStep, ...] = ()
    failure_reason: str = ""
    """Why the change has failed and is paused, or "" if it has not."""
    is_rollback: bool = False


def edit_previous(
    change: ConfigurationChange | None, edit: Callable[[ClusterSpec], ClusterSpec]
) -> ConfigurationChange | None:
    return (
        change
        if change is None or change.previous_spec is None
        else replace(change, previous_spec=edit(change.previous_spec))
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeVerdict:
    number: int
    error: str = ""
    """Empty if the configuration is good."""
    is_canary: bool = False
    """Whether only the canaries have proven the change."""
