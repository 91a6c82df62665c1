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
from quaestor_actors.operations.queries.records import MULTI_HOST_FOLLOW_POLL_INTERVAL_S, POLL_INTERVAL_S
from quaestor_actors.operations.views.events import HostEvent
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.records import EventsReply

MAX_EVENT_DELAY_S = 5.0
"""The seconds by which requests for a host's new events overlap, to catch events that are written late."""
DEFAULT_EVENT_DISPLAY_LIMIT = 50
"""The number of newest events to show if the user gives neither a number nor a period."""
_NON_AGENT_FILE_STEMS = frozenset({"cluster", "hosts"})
"""The stems of the event files that belong to the root actor and the hosts actor instead of an agent."""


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
        """Create a reader that starts at the oldest event.

        Args:
            logs: the cluster's log directory on this host, or None if only groups have events.
            records: the access to the other hosts' records.
            selectors: members, agents, actors or groups, with or without a host. An empty sequence selects all.
        """
        self._log_directory = logs
        self._local_cluster_event_reader = None if logs is None else ClusterEventReader(logs)
        self._group_event_reader = GroupEventReader()
        self._remote_log_fetcher = records
        self._names_of_agents_with_events = [] if logs is None else list_agents_with_events(logs)
        self._selectors_by_host = {
            host: self._normalize_selectors(names) for host, names in records.split_selectors_by_host(selectors).items()
        }
        self._last_answered_at_by_host: dict[str, float] = {}
        """The monotonic time of the last request that each host has answered, by host."""
        self._recent_remote_events: dict[HostEvent, None] = {}
        """The recent events of other hosts, kept to drop duplicates because successive requests overlap."""
        self.warnings: tuple[str, ...] = ()
        self._remarks_on_cut_replies: set[str] = set()
        self.poll_interval_s = MULTI_HOST_FOLLOW_POLL_INTERVAL_S if records.has_other_hosts else POLL_INTERVAL_S
        self.has_other_hosts = records.has_other_hosts

    def read_newest_events(self, period: Period, count: int | None) -> list[HostEvent]:
        """Return the events of `select_newest_events` as a list."""
        return list(self.select_newest_events(period, count))

    def select_newest_events(self, period: Period, count: int | None) -> Iterable[HostEvent]:
        """Return the newest events within a period, in chronological order.

        The result can be iterated more than once, and does not hold the events of this host in memory.

        Args:
            period: the time range of the events.
            count: their greatest number, or None for all of this host, and as many as each other host sends.

        Raises:
            NotRunningError: this host's root has ended, or does not answer.
        """
        since, until = period.since or 0.0, period.until
        answers = self._remote_log_fetcher.fetch_events(
            self._selectors_by_host, dict.fromkeys(self._selectors_by_host, since), count, until=until
        )
        self._remote_log_fetcher.warn_about_unresponsive_hosts(self._selectors_by_host, answers)
        self._last_answered_at_by_host = dict.fromkeys(self._selectors_by_host, time.monotonic())
        self._remarks_on_cut_replies = {
            f"there are older events on {host} itself" for host, reply in answers.items() if reply.is_cut
        }
        others = _extract_events(answers)
        self._recent_remote_events = dict.fromkeys(others)
        found = self._select_local_events(since=since, until=until, count=count, others=others)
        is_complete = self._selectors_by_host.keys() <= {self._remote_log_fetcher.own_host, *answers}
        suggestions = list(self._suggest_agents_for_unknown_names()) if is_complete else []
        self.warnings = tuple(suggestions) if suggestions and next(iter(found), None) is None else ()
        return found

    def take_remarks_on_missing_events(self) -> list[str]:
        """Return, once, remarks on selected events that another host has not sent, or that were overwritten unread."""
        cut, self._remarks_on_cut_replies = sorted(self._remarks_on_cut_replies), set()
        reader = self._local_cluster_event_reader
        names = () if reader is None else reader.take_overwritten_logs()
        return cut + [f"left out: the oldest events of {name}, which were overwritten meanwhile" for name in names]

    def _normalize_selectors(self, selectors: Sequence[str]) -> tuple[str, ...]:
        """Return the selectors plus the names of the agents that they match, without duplicates.

        If one of them is `all` or `*`, return an empty tuple, which selects all events.
        """
        if any(each.lower() in ALL_SELECTORS and each not in self._names_of_agents_with_events for each in selectors):
            return ()
        # A group of services may have the name as it was typed.
        return tuple(
            dict.fromkeys((*selectors, *expand_wildcard_selectors(selectors, self._names_of_agents_with_events)))
        )

    def _suggest_agents_for_unknown_names(self) -> Iterator[str]:
        """Yield a suggestion for each selected name that has no events."""
        for name in dict.fromkeys(
            MemberName.parse(name).agent or name for names in self._selectors_by_host.values() for name in names
        ):
            if self._names_of_agents_with_events and name not in self._names_of_agents_with_events:
                near = find_nearest_name(name, self._names_of_agents_with_events)
                meant = "" if near is None else f"did you mean {near}? "
                yield (
                    f"nothing is known of {name!r}: "
                    f"{meant}the agents are {format_name_list(self._names_of_agents_with_events)}"
                )

    @property
    def group_event_path(self) -> Path:
        """The file with the events of this host's groups."""
        return self._group_event_reader.path

    def is_selected(self, host_event: HostEvent) -> bool:
        """Return whether an event is about one of the selected members, agents, actors or groups."""
        selectors = self._selectors_by_host.get(host_event.host)
        return selectors is not None and matches_event_filter(host_event.event, selectors, 0.0, None)

    def compute_read_up_to_times_by_host(self) -> dict[str, float]:
        """Return for each host the time up to which all its events have been read.

        The times are in seconds since the epoch.
        """
        ago = time.monotonic() - time.time()
        return {host: at - ago - MAX_EVENT_DELAY_S for host, at in self._last_answered_at_by_host.items()}

    def read_new_events(self) -> list[HostEvent]:
        """Return the events that were not returned yet, the oldest first."""
        return _sort_by_time([*self.read_new_local_events(), *self.fetch_new_remote_events()])

    def read_new_local_events(self, changed: Collection[Path] = ()) -> list[HostEvent]:
        """Return the new events of this host.

        Args:
            changed: the event files that have changed since the last call. If that is not known, it is empty, or has
                the log directory.
        """
        self._last_answered_at_by_host[self._remote_log_fetcher.own_host] = time.monotonic()
        return list(self._select_local_events(among=() if self._log_directory in changed else changed))

    def fetch_new_remote_events(self) -> list[HostEvent]:
        """Ask the other hosts for their new events."""
        since, asked_at = self.compute_read_up_to_times_by_host(), time.monotonic()
        answers: dict[str, EventsReply] = {}
        # The cluster replaces its actors while members keep running.
        with suppress(NotRunningError):
            answers = self._remote_log_fetcher.fetch_events(self._selectors_by_host, since)
        self._last_answered_at_by_host |= dict.fromkeys(answers, asked_at)
        # Requests overlap, so a cut reply leaves a gap only if even its oldest event is new.
        self._remarks_on_cut_replies |= {
            f"left out: some events of a burst on {host}; that host itself has them"
            for host, reply in answers.items()
            if reply.is_cut
            and reply.events
            and HostEvent(host=host, event=reply.events[0]) not in self._recent_remote_events
        }
        others = [host_event for host_event in _extract_events(answers) if host_event not in self._recent_remote_events]
        self._recent_remote_events = {
            host_event: None
            for host_event in (*self._recent_remote_events, *others)
            if host_event.event.at >= since[host_event.host]
        }
        return _sort_by_time(others)

    def _select_local_events(
        self,
        *,
        since: float = 0.0,
        until: float | None = None,
        count: int | None = None,
        among: Collection[Path] = (),
        others: Sequence[HostEvent] = (),
    ) -> _HostEvents:
        """Return the new events of this host's logs and groups, merged with those of other hosts."""
        own = self._remote_log_fetcher.own_host
        if own not in self._selectors_by_host:
            return _HostEvents(own_host=own, from_logs=(), others=others, count=count)
        selectors = self._selectors_by_host[own]
        from_logs: Iterable[Event] = ()
        rings = [path for path in among if path != self._group_event_reader.path]
        if self._local_cluster_event_reader is not None and (rings or not among):
            from_logs = self._local_cluster_event_reader.select_new_events(
                selectors, since=since, until=until, count=count, changed_rings=rings
            )
        if self._group_event_reader.path in among or not among:
            of_groups = self._group_event_reader.read_new_events(selectors, since=since, until=until, count=count)
            others = [*(HostEvent(host=own, event=event) for event in of_groups), *others]
        return _HostEvents(own_host=own, from_logs=from_logs, others=others, count=count)


def list_agents_with_events(logs: Path) -> list[str]:
    """Return the agents that have ever recorded an event in a log directory."""
    return sorted({name.removesuffix(".events") for name in list_event_log_names(logs)} - _NON_AGENT_FILE_STEMS)


def _extract_events(answers: Mapping[str, EventsReply]) -> list[HostEvent]:
    return [HostEvent(host=host, event=event) for host, reply in answers.items() for event in reply.events]


def _sort_by_time(found: Iterable[HostEvent]) -> list[HostEvent]:
    return sorted(found, key=lambda host_event: host_event.event.at)
