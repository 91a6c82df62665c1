"""A change of a cluster's configuration: what the members have to prove, and the verdict."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from math import ceil

from quaestor_actors.core.crossing import Crossing
from quaestor_actors.core.hosts.selector import named
from quaestor_actors.core.spec import AgentSpec, ClusterSpec

_WHOLE = 100
_CANARY = re.compile(r"([0-9]{1,4}) ?(%?)")


@dataclass(frozen=True, slots=True, kw_only=True)
class Canary(Crossing):
    """How many members of each changed agent take on a new configuration before an operator decides."""

    count: int
    is_percent: bool = False

    def members_of(self, agent: AgentSpec) -> int:
        """Return the number of members, at least one."""
        return self.count_among(agent.process_count)

    def count_among(self, members: int) -> int:
        """Return how many of so many members are canaries, at least one."""
        return max(1, ceil(members * self.count / _WHOLE)) if self.is_percent else self.count

    def __str__(self) -> str:
        """Return the canary as an operator types it."""
        return f"{self.count}%" if self.is_percent else str(self.count)


def canary_of(text: str) -> Canary | None:
    """Return the canary that an operator has typed, `2` or `25%`; None: the text is no such thing."""
    found = _CANARY.fullmatch(text.strip())
    count = int(found[1]) if found else 0
    if found is None or not count or (found[2] and count > _WHOLE):
        return None
    return Canary(count=count, is_percent=bool(found[2]))


def typed_canary(text: str) -> Canary:
    """Return the canary that an operator has typed.

    Raises:
        ValueError: the text is no such thing.
    """
    if (canary := canary_of(text)) is None:
        raise ValueError(f"{text!r} is neither a number of members, such as 1, nor a share of them, such as 25%")
    return canary


class StepKind(StrEnum):
    """What the agents of a step do."""

    RUN = "run"
    """One-off steps run to their end."""
    PROVE = "prove"
    """A new process of each serves for the settling time."""
    REPLACE = "replace"


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeStep:
    """What happens at the same time. The next step begins when all agents of this one have finished."""

    kind: StepKind
    agents: tuple[str, ...]
    released: tuple[str, ...] = ()
    """Members that stop first, because the agents need their ports or their data."""


def describe_steps(steps: Sequence[ChangeStep]) -> tuple[str, ...]:
    """Return steps for people, with the commit that follows them."""
    titles = [
        f"{f'stop {named(step.released)}; ' if step.released else ''}{step.kind} {named(step.agents)}" for step in steps
    ]
    return (*titles, "commit") if titles else ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """A configuration on trial."""

    number: int
    """Its number in the history."""
    former: ClusterSpec | None
    """The last good specification, as it is scaled; None: there is none, and every member takes on the new one."""
    canary: Canary | None = None
    """None: all members take it on."""
    steps: tuple[ChangeStep, ...] = ()
    failure: str = ""
    """Why it is paused; empty: it is not."""


def edit_former(change: Change | None, edit: Callable[[ClusterSpec], ClusterSpec]) -> Change | None:
    """Return a change with another last good specification, if it has one."""
    return change if change is None or change.former is None else replace(change, former=edit(change.former))


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """How a change has ended."""

    number: int
    fault: str = ""
    """Why it has stopped; empty: it is good."""
    is_canary: bool = False
    """Only the canaries have proven it."""
