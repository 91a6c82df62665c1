"""Silences, which hold back the alerts about an agent or a host for a time, and how the hosts agree on them.

Each host keeps the latest version of the silence of each target, and passes it on. An ended silence is a version, too,
so a host that was away cannot bring back the one before.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import astuple, replace

from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

_MIN_VERSION_STEP_S = 0.001


@dataclass(frozen=True, slots=True, kw_only=True)
class SilenceView(WireMessage):
    """The latest version of the silence of one target. Times are seconds since the epoch."""

    agent: str
    """The agent or actor, or empty for all."""
    host: str
    """The host, or empty for all."""
    until: float
    """When the silence ends, or 0 if an operator has ended it."""
    by: str
    """Who has set or ended it."""
    comment: str = ""
    changed_at: float = 0.0
    """When it was set or ended. It is later than that of the version before, whatever the hosts' clocks say."""
    replaced_until: float = 0.0
    """When the last of the earlier versions would have ended. Until then, another host may still have one in force."""

    @property
    def target(self) -> str:
        """What is silenced, as an operator writes it: `Web`, `Web@a3`, `@a3` or `all`."""
        return f"{self.agent}@{self.host}" if self.host else self.agent or "all"

    @property
    def kept_until(self) -> float:
        """When this version may be forgotten."""
        return max(self.until, self.replaced_until)

    def covers(self, agent: str, host: str) -> bool:
        """Return whether it is about a failure of this agent on this host. A failure may have no agent, or no host."""
        return self.agent in {"", agent} and self.host in {"", host}


def merge_silences(versions: Iterable[SilenceView], *, at: float) -> tuple[SilenceView, ...]:
    """Return the latest version for each target, unless it may be forgotten. The order of `versions` has no effect."""
    latest: dict[tuple[str, str], SilenceView] = {}
    for each in sorted(versions, key=lambda each: (each.changed_at, astuple(each))):
        before = latest.get((each.agent, each.host))
        is_shorter = before is not None and before.kept_until > each.kept_until
        latest[each.agent, each.host] = (
            replace(each, replaced_until=before.kept_until) if before and is_shorter else each
        )
    return tuple(each for _, each in sorted(latest.items()) if each.kept_until > at)


def list_silences_in_force(versions: Iterable[SilenceView], *, at: float) -> tuple[SilenceView, ...]:
    """Return the silences that hold at a time, given the versions that any hosts have."""
    return tuple(each for each in merge_silences(versions, at=at) if each.until > at)


def build_next_version(wanted: SilenceView, known: Iterable[SilenceView], *, at: float) -> SilenceView:
    """Return a silence as a version that replaces all known ones of its target."""
    earlier = [each for each in known if (each.agent, each.host) == (wanted.agent, wanted.host)]
    return replace(
        wanted,
        changed_at=max([at, *(each.changed_at + _MIN_VERSION_STEP_S for each in earlier)]),
        replaced_until=max((each.kept_until for each in earlier), default=0.0),
    )
