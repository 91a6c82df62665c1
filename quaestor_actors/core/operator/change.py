"""A change of a cluster's configuration: what the members have to prove, and the verdict."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from math import ceil

from quaestor_actors.core.crossing import Crossing
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.core.tree.cluster_agents import AgentReport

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


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """A configuration on trial."""

    number: int
    """Its number in the history."""
    former: ClusterSpec | None
    """The last good specification; None: there is none, and every member takes on the new one at once."""
    canary: Canary | None = None
    """None: all members take it on."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """How a change has ended."""

    number: int
    fault: str = ""
    """Why it has stopped; empty: it is good."""
    is_canary: bool = False
    """Only the canaries have proven it."""


def verdict_on(change: Change, reports: Mapping[str, AgentReport]) -> Verdict | None:
    """Return the verdict on a change; None: it is still on trial.

    Args:
        change: the change.
        reports: the last report of each agent that keeps members.
    """
    current = [each for each in reports.values() if each.change == change.number]
    if fault := next((each.change_stopped for each in current if each.change_stopped), ""):
        return Verdict(number=change.number, fault=fault)
    is_over = len(current) == len(reports) and not any(each.is_changing or each.to_replace for each in current)
    return Verdict(number=change.number, is_canary=change.canary is not None) if is_over else None
