"""Reads the events of a cluster on all its hosts, and of the groups of services on this host."""

from __future__ import annotations

import heapq
import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.adapters.records.event_log import list_event_log_names, matches_event_filter
from quaestor_actors.adapters.records.event_selection import ClusterEventReader
from quaestor_actors.core.event import Event
from quaestor_actors.core.hosts.near_names import find_nearest_name, format_name_list
from quaestor_actors.core.hosts.selector import ALL_SELECTORS, expand_wildcard_selectors
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.periods import Period
from quaestor_actors.operations.queries.group_events import GroupEventReader
from quaestor_actors.operations.queries.host_records import RemoteLogFetcher
from quaestor_actors.operations.queries.records import HOSTS_POLL_INTERVAL_S, POLL_INTERVAL_S
from quaestor_actors.operations.views.events import HostEvent
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.records import EventsReply

MAX_EVENT_DELAY_S = 5.0
"""The seconds by which requests for a host's new events overlap, to catch events that are written late."""
DEFAULT_EVENT_COUNT = 50
"""The number of newest events to show if the user gives neither a number nor a period."""
_ACTOR_FILES = frozenset({"cluster", "hosts"})
"""The event files of the root and of the hosts actor."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _HostEvents:
    """Events by time, of which those in the cluster's logs on this host may be read at each iteration."""

    own_host: str
    from_logs: Iterable[Event]
    others: Sequence[HostEvent]
    count: int | None = None
    """The number of newest events to keep. `from_logs` has at most as many."""

    def __iter__(self) -> Iterator[HostEvent]:
        own = (HostEvent(host=self.own_host, event=event) for event in self.from_logs)
        if not self.others:
            return own
        surplus = 0 if self.count is None else sum(1 for _ in self.from_logs) + len(self.others) - self.count
        merged = heapq.merge(own, _sort_by_time(self.others), key=lambda host_event: host_event.event.at)
        return islice(merged, max(0, surplus), None)


class AllHostsEventReader:
    """Reads a cluster's events, from this host's files and by request from the other hosts.

    All times are by the clock of this host.
    """

    def __init__(self, logs: Path | None, records: RemoteLogFetcher, selectors: Sequence[str]) -> None:
        """`logs` is None if only groups have events. Selectors may name members, agents, actors or groups."""
        self._logs = logs
        self._cluster_reader = None if logs is None else ClusterEventReader(logs)
        self._group_reader = GroupEventReader()
        self._records = records
        self._agents = [] if logs is None else list_agents_with_events(logs)
        self._selectors = {host: self._expand(names) for host, names in records.split_selectors(selectors).items()}
        self._answered_at: dict[str, float] = {}
        """The monotonic time of the last request that each host has answered, by host."""
        self._recent: dict[HostEvent, None] = {}
        """The recent events of other hosts, kept to drop duplicates because successive requests overlap."""
        self.warnings: tuple[str, ...] = ()
        self._cuts: set[str] = set()
        self.poll_interval_s = HOSTS_POLL_INTERVAL_S if records.has_other_hosts else POLL_INTERVAL_S
        self.has_other_hosts = records.has_other_hosts

    def read_newest(self, period: Period, count: int | None) -> list[HostEvent]:
        return list(self.select_newest(period, count))

    def select_newest(self, period: Period, count: int | None) -> Iterable[HostEvent]:
        """Return the newest events within a period, in chronological order.

        The result can be iterated more than once, and does not hold the events of this host in memory.
        With no `count`, it has all of this host, and as many as each other host sends.
        """
        since, until = period.since or 0.0, period.until
        answers = self._records.fetch_events(self._selectors, dict.fromkeys(self._selectors, since), count, until=until)
        self._records.report_silent(self._selectors, answers)
        self._answered_at = dict.fromkeys(self._selectors, time.monotonic())
        self._cuts = {f"there are older events on {host} itself" for host, reply in answers.items() if reply.is_cut}
        others = _extract_events(answers)
        self._recent = dict.fromkeys(others)
        found = self._select_local(since=since, until=until, count=count, others=others)
        is_complete = self._selectors.keys() <= {self._records.own_host, *answers}
        suggestions = list(self._suggest_agents()) if is_complete else []
        self.warnings = tuple(suggestions) if suggestions and next(iter(found), None) is None else ()
        return found

    def take_gaps(self) -> list[str]:
        """Return, once, remarks on selected events that another host has not sent, or that were overwritten unread."""
        cut, self._cuts = sorted(self._cuts), set()
        reader = self._cluster_reader
        names = () if reader is None else reader.take_overwritten_logs()
        return cut + [f"left out: the oldest events of {name}, which were overwritten meanwhile" for name in names]

    def _expand(self, selectors: Sequence[str]) -> tuple[str, ...]:
        """Add the names of the agents that the selectors match. `all` gives an empty tuple, which selects all."""
        if any(each.lower() in ALL_SELECTORS and each not in self._agents for each in selectors):
            return ()
        # A group of services may have the name as it was typed.
        return tuple(dict.fromkeys((*selectors, *expand_wildcard_selectors(selectors, self._agents))))

    def _suggest_agents(self) -> Iterator[str]:
        """Yield a suggestion for each selected name that has no events."""
        for name in dict.fromkeys(
            MemberName.parse(name).agent or name for names in self._selectors.values() for name in names
        ):
            if self._agents and name not in self._agents:
                near = find_nearest_name(name, self._agents)
                meant = "" if near is None else f"did you mean {near}? "
                yield (f"nothing is known of {name!r}: {meant}the agents are {format_name_list(self._agents)}")

    @property
    def group_event_path(self) -> Path:
        """The file with the events of this host's groups."""
        return self._group_reader.path

    def is_selected(self, host_event: HostEvent) -> bool:
        selectors = self._selectors.get(host_event.host)
        return selectors is not None and matches_event_filter(host_event.event, selectors, 0.0, None)

    def find_complete_times(self) -> dict[str, float]:
        """Return for each host the time since the epoch up to which all its events have been read."""
        ago = time.monotonic() - time.time()
        return {host: at - ago - MAX_EVENT_DELAY_S for host, at in self._answered_at.items()}

    def read_new_events(self) -> list[HostEvent]:
        """Return the events that were not returned yet, the oldest first."""
        return _sort_by_time([*self.read_local(), *self.fetch_remote()])

    def read_local(self, changed: Collection[Path] = ()) -> list[HostEvent]:
        """If it is not known which files have changed, `changed` is empty or has the log directory."""
        self._answered_at[self._records.own_host] = time.monotonic()
        return list(self._select_local(among=() if self._logs in changed else changed))

    def fetch_remote(self) -> list[HostEvent]:
        since, asked_at = self.find_complete_times(), time.monotonic()
        answers: dict[str, EventsReply] = {}
        # The cluster replaces its actors while members keep running.
        with suppress(NotRunningError):
            answers = self._records.fetch_events(self._selectors, since)
        self._answered_at |= dict.fromkeys(answers, asked_at)
        # Requests overlap, so a cut reply leaves a gap only if even its oldest event is new.
        self._cuts |= {
            f"left out: some events of a burst on {host}; that host itself has them"
            for host, reply in answers.items()
            if reply.is_cut and reply.events and HostEvent(host=host, event=reply.events[0]) not in self._recent
        }
        others = [each for each in _extract_events(answers) if each not in self._recent]
        self._recent = {each: None for each in (*self._recent, *others) if each.event.at >= since[each.host]}
        return _sort_by_time(others)

    def _select_local(
        self,
        *,
        since: float = 0.0,
        until: float | None = None,
        count: int | None = None,
        among: Collection[Path] = (),
        others: Sequence[HostEvent] = (),
    ) -> _HostEvents:
        """Return the new events of this host's logs and groups, merged with those of other hosts."""
        own = self._records.own_host
        if own not in self._selectors:
            return _HostEvents(own_host=own, from_logs=(), others=others, count=count)
        selectors = self._selectors[own]
        from_logs: Iterable[Event] = ()
        rings = [path for path in among if path != self._group_reader.path]
        if self._cluster_reader is not None and (rings or not among):
            from_logs = self._cluster_reader.select_new_events(
                selectors, since=since, until=until, count=count, changed_rings=rings
            )
        if self._group_reader.path in among or not among:
            of_groups = self._group_reader.read_new_events(selectors, since=since, until=until, count=count)
            others = [*(HostEvent(host=own, event=event) for event in of_groups), *others]
        return _HostEvents(own_host=own, from_logs=from_logs, others=others, count=count)


def list_agents_with_events(logs: Path) -> list[str]:
    return sorted({name.removesuffix(".events") for name in list_event_log_names(logs)} - _ACTOR_FILES)


def _extract_events(answers: Mapping[str, EventsReply]) -> list[HostEvent]:
    return [HostEvent(host=host, event=event) for host, reply in answers.items() for event in reply.events]


def _sort_by_time(found: Iterable[HostEvent]) -> list[HostEvent]:
    return sorted(found, key=lambda each: each.event.at)
