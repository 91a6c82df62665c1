"""The events of a cluster on all its hosts, and of the groups of services on this host."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.adapters.records.event_log import ClusterEvents, chosen
from quaestor_actors.core.event import Event
from quaestor_actors.core.hosts.near_names import listed, nearest
from quaestor_actors.core.hosts.selector import EVERY, expanded
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.periods import Period
from quaestor_actors.operations.queries.group_events import GroupEvents
from quaestor_actors.operations.queries.host_records import HostRecords
from quaestor_actors.operations.queries.records import HOSTS_POLL_S, POLL_S
from quaestor_actors.operations.views.events import HostEvent

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.records import EventsReply

LATENESS_S = 5.0
"""Another host may record an event so long after its time, and the reader still gets it."""
EVENTS = 50
"""So many of the newest, if somebody names neither a number nor a period."""
_OF_NO_AGENT = frozenset({"cluster", "hosts"})
"""The files of events that the root and the hosts write."""


class EventsOfHosts:
    """The events of all hosts: those of this host from its files, those of others by asking.

    All times are by the clock of this host.
    """

    def __init__(self, logs: Path | None, records: HostRecords, selectors: Sequence[str]) -> None:
        """Begin with the oldest events.

        Args:
            logs: the cluster's log directory on this host; None: only groups have events.
            records: of the other hosts.
            selectors: members, agents, actors or groups, with or without a host; none: all.
        """
        self._logs = logs
        self._rings = None if logs is None else ClusterEvents(logs)
        self._groups = GroupEvents()
        self._records = records
        self._agents = [] if logs is None else agents_with_events(logs)
        self._selectors = {host: self._named(names) for host, names in records.by_host(selectors).items()}
        self._answered_at: dict[str, float] = {}
        """The time of the last request that each host has answered, in monotonic seconds."""
        self._latest: dict[HostEvent, None] = {}
        """Events that other hosts may send again: each request covers a part of the one before."""
        self.notes: tuple[str, ...] = ()
        self.poll_s = HOSTS_POLL_S if records.has_others else POLL_S
        self.has_others = records.has_others

    def newest(self, period: Period, count: int | None) -> list[HostEvent]:
        """Return the newest events of a period, the oldest of them first.

        Args:
            period: of the events.
            count: their greatest number; None: all of this host, and as many as each other host sends.

        Raises:
            NotRunningError: this host's root has ended, or does not answer.
        """
        since, until = period.since or 0.0, period.until
        answers = self._records.ask_events(self._selectors, dict.fromkeys(self._selectors, since), count, until=until)
        self._records.report_silent(self._selectors, answers)
        self._answered_at = dict.fromkeys(self._selectors, time.monotonic())
        notes = [f"there are older events on {host} itself" for host, reply in answers.items() if reply.is_cut]
        # A host of an earlier version does not know the end of the period.
        others = [one for one in _events_in(answers) if period.has(one.event.at)]
        self._latest = dict.fromkeys(others)
        found = _in_order([*self._own(since=since, until=until, count=count), *others])
        self.notes = (*notes, *(() if found else self._near_names()))
        return found if count is None else found[max(0, len(found) - count) :]

    def _named(self, selectors: Sequence[str]) -> tuple[str, ...]:
        """Return the selectors, also in the spelling of the agents; `all` and `*` mean everything, like none."""
        if any(each.lower() in EVERY and each not in self._agents for each in selectors):
            return ()
        # A group of services may have the name as it was typed.
        return tuple(dict.fromkeys((*selectors, *expanded(selectors, self._agents))))

    def _near_names(self) -> Iterator[str]:
        """Yield what somebody may have meant by a name of which there is no event."""
        for name in dict.fromkeys(name.partition("/")[0] for names in self._selectors.values() for name in names):
            if self._agents and name not in self._agents:
                near = nearest(name, self._agents)
                meant = "" if near is None else f"did you mean {near}? "
                yield f"nothing is known of {name!r}: {meant}the agents are {listed(self._agents)}"

    def paths(self) -> list[Path]:
        """Return the files of this host that change when there are new events, and the folder where more may appear."""
        rings = () if self._logs is None else (self._logs, *self._logs.glob("*.events"))
        return [*rings, self._groups.path]

    def selects(self, one: HostEvent) -> bool:
        """Return whether an event is about one of the selected members, agents, actors or groups."""
        selectors = self._selectors.get(one.host)
        return selectors is not None and bool(chosen([one.event], selectors))

    def complete_until(self) -> dict[str, float]:
        """Return the time for each host before which all events were returned, in seconds since the epoch."""
        ago = time.monotonic() - time.time()
        return {host: at - ago - LATENESS_S for host, at in self._answered_at.items()}

    def added(self) -> list[HostEvent]:
        """Return the events that were not returned yet, the oldest first."""
        return _in_order([*self.added_here(), *self.added_elsewhere()])

    def added_here(self, changed: Collection[Path] = ()) -> list[HostEvent]:
        """Return those of this host.

        Args:
            changed: of `paths`, those that have changed since the last call; none: this is not known.
        """
        self._answered_at[self._records.own] = time.monotonic()
        return self._own(among=() if self._logs in changed else changed)

    def added_elsewhere(self) -> list[HostEvent]:
        """Ask the other hosts for theirs."""
        since, asked_at = self.complete_until(), time.monotonic()
        answers: dict[str, EventsReply] = {}
        # The cluster replaces its actors while members go on.
        with suppress(NotRunningError):
            answers = self._records.ask_events(self._selectors, since)
        self._answered_at |= dict.fromkeys(answers, asked_at)
        others = [one for one in _events_in(answers) if one not in self._latest]
        self._latest = {one: None for one in (*self._latest, *others) if one.event.at >= since[one.host]}
        return _in_order(others)

    def _own(
        self,
        *,
        since: float = 0.0,
        until: float | None = None,
        count: int | None = None,
        among: Collection[Path] = (),
    ) -> list[HostEvent]:
        own = self._records.own
        if own not in self._selectors:
            return []
        selectors, found = self._selectors[own], list[Event]()
        rings = [path for path in among if path != self._groups.path]
        if self._rings is not None and (rings or not among):
            found += self._rings.added(selectors, since=since, until=until, count=count, among=rings)
        if self._groups.path in among or not among:
            found += self._groups.added(selectors, since=since, until=until, count=count)
        return [HostEvent(host=own, event=event) for event in found]


def agents_with_events(logs: Path) -> list[str]:
    """Return the agents that have ever recorded an event in a log directory."""
    return sorted(each.stem for each in logs.glob("*.events") if each.stem not in _OF_NO_AGENT)


def _events_in(answers: Mapping[str, EventsReply]) -> list[HostEvent]:
    return [HostEvent(host=host, event=event) for host, reply in answers.items() for event in reply.events]


def _in_order(found: Iterable[HostEvent]) -> list[HostEvent]:
    return sorted(found, key=lambda one: one.event.at)
