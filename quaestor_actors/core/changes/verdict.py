"""A change of a cluster's configuration: what the members have to prove, and the verdict."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from math import ceil

from quaestor_actors.core.hosts.selector import format_member_list
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.core.wire_message import WireMessage

_HUNDRED_PERCENT = 100
_CANARY_PATTERN = re.compile(r"([0-9]{1,4}) ?(%?)")


@dataclass(frozen=True, slots=True, kw_only=True)
class Canary(WireMessage):
    """How many members of each changed agent get a new configuration before an operator decides."""

    count: int
    is_percent: bool = False

    def count_for_agent(self, agent: AgentSpec) -> int:
        """Return the number of an agent's members that are canaries, at least one."""
        return self.count_among(agent.process_count)

    def count_among(self, members: int) -> int:
        """Return the number of canaries among a number of members, at least one."""
        return max(1, ceil(members * self.count / _HUNDRED_PERCENT)) if self.is_percent else self.count

    def __str__(self) -> str:
        """Return the canary as an operator types it."""
        return f"{self.count}%" if self.is_percent else str(self.count)


def try_parse_canary(text: str) -> Canary | None:
    """Return the canary that an operator has typed, `2` or `25%`; None: the text is no such thing."""
    found = _CANARY_PATTERN.fullmatch(text.strip())
    count = int(found[1]) if found else 0
    if found is None or not count or (found[2] and count > _HUNDRED_PERCENT):
        return None
    return Canary(count=count, is_percent=bool(found[2]))


def parse_canary(text: str) -> Canary:
    """Return the canary that an operator has typed.

    Raises:
        ValueError: the text is no such thing.
    """
    if (canary := try_parse_canary(text)) is None:
        raise ValueError(f"{text!r} is neither a number of members, such as 1, nor a share of them, such as 25%")
    return canary


class StepKind(StrEnum):
    """What the agents of a step do."""

    RUN = "run"
    """One-off steps run to their end."""
    PROVE = "prove"
    """A new process of each agent serves for the settling time."""
    REPLACE = "replace"


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeStep:
    """The part of a change that happens at the same time. The next step begins when all its agents have finished."""

    kind: StepKind
    agents: tuple[str, ...]
    released: tuple[str, ...] = ()
    """Members that stop first, because the agents need their ports or their data."""


def describe_steps(steps: Sequence[ChangeStep]) -> tuple[str, ...]:
    """Return steps for people, with the commit that follows them."""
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
    """The number of the change in the history."""
    previous_spec: ClusterSpec | None
    """The last good specification, as it is scaled; None: there is none, and every member gets the new one."""
    canary: Canary | None = None
    """How many members of each agent get the change first; None: all members get it."""
    steps: tuple[ChangeStep, ...] = ()
    failure: str = ""
    """Why the change is paused; empty: it is not."""


def edit_previous_spec(
    change: ConfigurationChange | None, edit: Callable[[ClusterSpec], ClusterSpec]
) -> ConfigurationChange | None:
    """Return a change with another last good specification, if it has one."""
    return (
        change
        if change is None or change.previous_spec is None
        else replace(change, previous_spec=edit(change.previous_spec))
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeVerdict:
    """How a change has ended."""

    number: int
    error: str = ""
    """Why the change has stopped; empty: it is good."""
    is_canary: bool = False
    """Whether only the canaries have proven the change."""
