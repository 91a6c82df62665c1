"""Fetches events and member output from the other hosts of a multi-host cluster."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from quaestor_actors.actors.messages.records import EventsReply, EventsRequest, OutputReply, OutputRequest
from quaestor_actors.adapters.output.log_search import KILL_DELAY_S
from quaestor_actors.adapters.output.member_output import OutputPosition
from quaestor_actors.adapters.output.newest_output import OutputSelection
from quaestor_actors.core.hosts.selector import split_selector
from quaestor_actors.core.member.log_pattern import LogPattern
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.periods import UNLIMITED_PERIOD, Period
from quaestor_actors.operations.queries.host_records import RemoteLogFetcher
from quaestor_actors.operations.queries.hosts import explain_unreachable_host, send_requests_to_hosts
from quaestor_actors.operations.remarks import emit_remark

FIRST_OUTPUT_TIMEOUT_S = 3.0
"""The seconds in which a host must send its members' last lines. A thousand logs take it half a second."""

_MAX_BYTES_OF_ALL_REPLIES = 3 << 20
"""The size of the lines that all other hosts may send together. Their replies reach a command in one frame."""


class RemoteEventAndOutputReader(RemoteLogFetcher):
    """The reader of other hosts' events and member output in a multi-host cluster."""

    has_other_hosts = True

    def __init__(self, directory: Path, own_host: str) -> None:
        """Ask the local root actor for the cluster's hosts.

        Args:
            directory: the cluster's runtime directory.
            own_host: the name of this host.

        Raises:
            NotRunningError: this host's root has ended, or does not answer.
        """
        self._runtime_directory = directory
        self._hosts, _ = send_requests_to_hosts(directory, {})
        self.own_host = own_host
        self.host_names = tuple(self._hosts)

    def split_selectors_by_host(self, selectors: Iterable[str]) -> dict[str, tuple[str, ...]]:
        """Return the selectors that apply to each host. One without `@HOST` applies to every host."""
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
        """Ask the other hosts for the newest events that match their selectors, and return the replies by host."""
        now = time.time()
        requests = {
            host: EventsRequest(
                request_id="", selectors=names, since=since[host], until=until, count=count, asked_at=now
            )
            for host, names in selectors.items()
        }
        return {
            host: reply
            for host, reply in self._send_requests_to_other_hosts(requests).items()
            if isinstance(reply, EventsReply)
        }

    def fetch_output(
        self,
        selectors: Mapping[str, tuple[str, ...]],
        *,
        count: int | None = None,
        period: Period = UNLIMITED_PERIOD,
        positions: Mapping[str, Mapping[str, OutputPosition]] | None = None,
    ) -> dict[str, OutputReply]:
        """Ask the other hosts for the last output lines of the selected members, and return the replies by host."""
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
        timeout_s = None if any(known.values()) else FIRST_OUTPUT_TIMEOUT_S
        return {
            host: reply
            for host, reply in self._send_requests_to_other_hosts(requests, timeout_s).items()
            if isinstance(reply, OutputReply)
        }

    def fetch_selected_output(
        self, selectors: Mapping[str, tuple[str, ...]], wanted: OutputSelection, pattern: LogPattern | None
    ) -> dict[str, OutputReply]:
        """Ask the other hosts to select lines of their members, and return the replies by host."""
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
                max_bytes=_MAX_BYTES_OF_ALL_REPLIES // len(selectors),
                is_following=wanted.is_following,
                secrets=() if pattern is None else tuple(wanted.secrets),
            )
            for host, names in selectors.items()
        }
        timeout_s = KILL_DELAY_S if pattern is None else wanted.time_limit_s + 2 * KILL_DELAY_S
        return {
            host: reply
            for host, reply in self._send_requests_to_other_hosts(requests, timeout_s).items()
            if isinstance(reply, OutputReply)
        }

    def _send_requests_to_other_hosts(
        self, requests: Mapping[str, Any], timeout_s: float | None = None
    ) -> dict[str, Any]:
        others = {host: request for host, request in requests.items() if host != self.own_host}
        if not others:
            return {}
        hosts, answers = send_requests_to_hosts(self._runtime_directory, others, others_timeout_s=timeout_s)
        for name in sorted(hosts.keys() - self._hosts.keys()):
            emit_remark(f"left out: {name}, which is new; start this command again to follow it, too")
        self._hosts |= hosts
        return {host: answers[host] for host in self.host_names if host in answers}

    def warn_about_unresponsive_hosts(self, asked_hosts: Iterable[str], answers: Iterable[str]) -> None:
        """Tell the user about each remote host that was asked but did not answer."""
        for host in asked_hosts:
            if host != self.own_host and host not in answers:
                emit_remark(f"left out: {explain_unreachable_host(self._hosts[host])}")
