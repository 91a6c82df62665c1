"""Fetches events and member output from the other hosts of a cluster.

A single machine has no other hosts, so it loads neither the transport nor the messages.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from quaestor_actors.core.hosts.selector import split_selector
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.periods import UNLIMITED_PERIOD, Period
from quaestor_actors.operations.remarks import emit_remark

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.records import EventsReply, OutputReply
    from quaestor_actors.actors.messages.view import HostView
    from quaestor_actors.adapters.output.member_output import OutputPosition
    from quaestor_actors.adapters.output.newest_output import OutputSelection
    from quaestor_actors.core.member.log_search import LogPattern
    from quaestor_actors.operations.queries.hosts import RunningCluster

FIRST_OUTPUT_TIMEOUT_S = 3.0
"""The seconds in which a host must send its members' last lines. A thousand logs take it half a second."""
_MAX_BYTES = 3 << 20
"""The size of the lines that all other hosts may send together. Their replies reach a command in one frame."""

ReplyT = TypeVar("ReplyT")


class RemoteLogFetcher:
    """The access to the records of the other hosts.

    Each request takes selectors by host, and returns the replies of those other hosts that answer. It raises
    `NotRunningError` if this host's root has ended, or does not answer.
    """

    def __init__(self, cluster: RunningCluster | None = None) -> None:
        """Ask the cluster for its hosts. With None, there is only this host."""
        self.own_host = "" if cluster is None else cluster.own_host
        self.has_other_hosts = bool(self.own_host)
        self._hosts: dict[str, HostView] = {}
        if cluster is not None and self.has_other_hosts:
            self._cluster = cluster
            self._hosts, _ = cluster.ask_hosts({})
        self.host_names = tuple(self._hosts) or (self.own_host,)
        """The names of all hosts, in the order of the configuration."""

    def split_selectors(self, selectors: Iterable[str]) -> dict[str, tuple[str, ...]]:
        """Return the selectors that apply to each host, without `@HOST`. Without selectors, every host is meant.

        Raises:
            ConflictError: a selector names a host that does not exist.
        """
        if not self.has_other_hosts:
            return {self.own_host: tuple(selectors)}
        named = [split_selector(text, self.host_names) for text in selectors]
        if not named:
            return dict.fromkeys(self.host_names, ())
        for name, host in named:
            if host is not None and host not in self.host_names:
                there = f"there are {', '.join(self.host_names)}"
                raise ConflictError(f"there is no host {host!r}, which {f'{name}@{host}'!r} names: {there}")
        meant = {host: tuple(name for name, where in named if where in {None, host}) for host in self.host_names}
        return {host: names for host, names in meant.items() if names}

    def fetch_events(
        self,
        selectors: Mapping[str, tuple[str, ...]],
        since: Mapping[str, float],
        count: int | None = None,
        *,
        until: float | None = None,
    ) -> dict[str, EventsReply]:
        """Return the newest events, up to `count` of each host. Times are in seconds since the epoch."""
        if not self.has_other_hosts:
            return {}
        from quaestor_actors.actors.messages.records import EventsReply, EventsRequest

        request = partial(EventsRequest, request_id="", until=until, count=count, asked_at=time.time())
        requests = {host: request(selectors=names, since=since[host]) for host, names in selectors.items()}
        return self._ask(requests, EventsReply, None)

    def fetch_output(
        self,
        selectors: Mapping[str, tuple[str, ...]],
        *,
        count: int | None = None,
        period: Period = UNLIMITED_PERIOD,
        positions: Mapping[str, Mapping[str, OutputPosition]] | None = None,
    ) -> dict[str, OutputReply]:
        """Return the last `count` lines of each member, or only those after its position. These are by host."""
        if not self.has_other_hosts:
            return {}
        from quaestor_actors.actors.messages.records import OutputReply, OutputRequest

        known = positions or {}
        requests = {
            host: OutputRequest(
                request_id="",
                selectors=names,
                count=count,
                positions=tuple(known.get(host, {}).items()),
                is_paged=True,
                since=period.since,
                until=period.until,
                asked_at=time.time(),
            )
            for host, names in selectors.items()
        }
        return self._ask(requests, OutputReply, None if any(known.values()) else FIRST_OUTPUT_TIMEOUT_S)

    def fetch_selection(
        self, selectors: Mapping[str, tuple[str, ...]], wanted: OutputSelection, pattern: LogPattern | None
    ) -> dict[str, OutputReply]:
        """Have the hosts select lines of their members, and return these."""
        if not self.has_other_hosts:
            return {}
        from quaestor_actors.actors.messages.records import OutputReply, OutputRequest
        from quaestor_actors.adapters.output.log_search import KILL_DELAY_S

        requests = {
            host: OutputRequest(
                request_id="",
                selectors=names,
                count=wanted.lines_per_member if pattern is None else None,
                since=wanted.since,
                until=wanted.until,
                asked_at=time.time(),
                is_selection=True,
                pattern=None if pattern is None else pattern.text,
                ignores_case=pattern is not None and pattern.ignores_case,
                is_fixed_string=pattern is not None and pattern.is_fixed_string,
                match_count=wanted.count,
                limit=wanted.limit,
                max_bytes=_MAX_BYTES // len(selectors),
                is_following=wanted.is_following,
                secrets=() if pattern is None else tuple(wanted.secrets),
            )
            for host, names in selectors.items()
        }
        timeout_s = KILL_DELAY_S if pattern is None else wanted.time_limit_s + 2 * KILL_DELAY_S
        return self._ask(requests, OutputReply, timeout_s)

    def _ask(self, requests: Mapping[str, Any], reply_type: type[ReplyT], timeout_s: float | None) -> dict[str, ReplyT]:
        others = {host: request for host, request in requests.items() if host != self.own_host}
        if not others:
            return {}
        hosts, answers = self._cluster.ask_hosts(others, timeout_s=timeout_s)
        for name in sorted(hosts.keys() - self._hosts.keys()):
            emit_remark(f"left out: {name}, which is new; start this command again to follow it, too")
        self._hosts |= hosts
        return {host: answers[host] for host in self.host_names if isinstance(answers.get(host), reply_type)}

    def report_silent(self, asked_hosts: Iterable[str], answers: Iterable[str]) -> None:
        for host in asked_hosts:
            if host != self.own_host and host not in answers:
                from quaestor_actors.operations.queries.hosts import explain_unreachable_host

                emit_remark(f"left out: {explain_unreachable_host(self._hosts[host])}")
