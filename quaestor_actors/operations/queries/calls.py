"""Collects the calls of all hosts: the ended ones from their logs, and the others from their balancers."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import datetime

from quaestor_actors.actors.messages.calls import (
    CALLS_PROTOCOL_VERSION,
    CallsReply,
    EndedCallsRequest,
    LiveCallsRequest,
)
from quaestor_actors.adapters.records.call_log import LogPositions, decode_calls, search_calls
from quaestor_actors.core.call_query import CallQuery
from quaestor_actors.core.hosts.near_names import format_name_list
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.queries.hosts import RunningCluster, explain_unreachable_host
from quaestor_actors.operations.queries.records import find_log_directory, require_log_directory
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.operations.views.calls import HostCall

DEFAULT_CALL_COUNT = 50
MAX_CALLS = 5_000
"""In a response of the API, in one poll of a follower, and for a period without a number."""
MAX_CALLS_OF_HOST = 1_000
"""In one reply. Those of all hosts reach a command in one frame."""
LIVE_TIMEOUT_S, SEARCH_TIMEOUT_S = 1.0, 10.0
_QUEUE_REMEDY = "only the calls of a service with `queue: true` are recorded"


class AllHostsCallReader:
    """Reads the calls that a query wants, and then those that have ended since. What is missing gets a remark."""

    def __init__(self, name: str, cluster: RunningCluster | None, query: CallQuery) -> None:
        """`cluster` is None if the cluster of this name does not run."""
        self._name, self._cluster, self._query = name, cluster, query
        self._own_host = "" if cluster is None else cluster.own_host
        self.positions: dict[str, LogPositions] = {}
        """By host. A reader that gets those of another one continues its work."""
        self._has_read = False
        self._remarks: set[str] = set()

    def read(self) -> list[HostCall]:
        """Return the ended calls. The first time, those that wait or run follow them."""
        is_first, self._has_read = not self._has_read and not self.positions, True
        ended, live = self._read_own_log(), list[HostCall]()
        try:
            hosts = self._list_hosts()
            live = self._fetch_live(hosts, self._query.count if is_first else 0)
            ended += self._fetch_ended([host for host in hosts if host != self._own_host])
        except NotRunningError as error:
            self._remark(f"these are only the ended calls of this host ({error})")
        ended.sort(key=lambda each: self._query.rank(each.call))
        live.sort(key=lambda each: self._query.rank(each.call), reverse=True)
        surplus = max(0, len(ended) - self._query.count) if is_first else 0
        return ended[surplus:] + live[: self._query.count]

    def _list_hosts(self) -> list[str]:
        """Return the hosts that can answer now."""
        if self._cluster is None:
            raise NotRunningError(f"the cluster {self._name!r} does not run")
        hosts, usable = self._cluster.fetch_hosts(), []
        for name, host in hosts.items():
            if host.tree is None or not host.is_current:
                self._remark(f"left out: {explain_unreachable_host(host)}")
            elif host.tree.protocol >= CALLS_PROTOCOL_VERSION:
                usable.append(name)
            elif name == self._own_host:
                raise NotRunningError("an earlier version has launched the cluster; launch it again with this one")
            else:
                self._remark(f"left out: {name}, whose version of quaestor records no calls")
        return usable

    def _read_own_log(self) -> list[HostCall]:
        host = self._own_host
        if not self._query.wants_ended:
            return []
        try:
            logs = require_log_directory(self._cluster.directory) if self._cluster else find_log_directory(self._name)
            query = self._limit_query(host, None)
            calls, positions = search_calls(logs, query, self.positions.get(host, {}))
        except OSError as error:
            self._remark(f"left out: the ended calls of this host: {error}")
            return []
        self._record_progress(host, positions, query, len(calls))
        return [HostCall(host, call) for call in calls]

    def _fetch_ended(self, hosts: Iterable[str]) -> list[HostCall]:
        requests = {
            host: EndedCallsRequest(
                request_id="",
                query=self._limit_query(host, MAX_CALLS_OF_HOST),
                asked_at=time.time(),
                positions=tuple(self.positions.get(host, {}).items()),
            )
            for host in hosts
            if self._query.wants_ended
        }
        replies = self._ask(requests, SEARCH_TIMEOUT_S, "ended calls")
        for host, reply in replies.items():
            self._record_progress(host, dict(reply.positions), requests[host].query, len(reply.lines))
        return [HostCall(host, call) for host, reply in replies.items() for call in decode_calls(reply.lines)]

    def _limit_query(self, host: str, limit: int | None) -> CallQuery:
        count = MAX_CALLS if host in self.positions else self._query.count
        return replace(self._query, count=min(count, limit or count))

    def _record_progress(self, host: str, positions: LogPositions, query: CallQuery, found: int) -> None:
        is_cut = found == query.count and (found != self._query.count or found == MAX_CALLS)
        if is_cut:
            self._remark(f"left out: all but {found} ended calls{_locate(host)}; a narrower filter shows others")
        self.positions[host] = positions

    def _fetch_live(self, hosts: list[str], count: int) -> list[HostCall]:
        query, now = self._query, time.time()
        count = min(count, MAX_CALLS_OF_HOST) if now <= query.until else 0
        request = LiveCallsRequest(request_id="", query=replace(query, count=count, since=0.0, until=float("inf")))
        replies = self._ask(dict.fromkeys(hosts, request), LIVE_TIMEOUT_S, "waiting and running calls")
        queued = {service for reply in replies.values() for service in reply.queued_services}
        if len(replies) == len(hosts) and (lacking := [each for each in query.services if each not in queued]):
            self._remark(f"there is no queue for {format_name_list(lacking)}; {_QUEUE_REMEDY}")
        elif len(replies) == len(hosts) and not queued:
            self._remark(f"no service has a queue; {_QUEUE_REMEDY}")
        for host, reply in replies.items():
            for service, first, last, reason in reply.losses:
                if service in (query.services or queued) and first <= query.until and last >= query.since:
                    period = f"from {_format_minute(first)} to {_format_minute(last)}"
                    self._remark(f"the log{_locate(host)} lacks calls of {service} {period}: {reason}")
        found = ((host, call) for host, reply in replies.items() for call in decode_calls(reply.lines))
        return [HostCall(host, call._replace(at=now)) for host, call in found]

    def _ask(self, requests: Mapping[str, object], timeout_s: float, subject: str) -> dict[str, CallsReply]:
        answers: dict[str, CallsReply] = {}
        if self._cluster is not None and requests:
            # On a single machine, a silent balancer looks like a silent cluster.
            with suppress(NotRunningError):
                _, answers = self._cluster.ask_hosts(requests, timeout_s=timeout_s)
        for host in requests:
            if reason := answers[host].refusal if host in answers else f"no answer within {timeout_s:g} s":
                self._remark(f"left out: the {subject}{_locate(host)}: {reason}")
        return {host: reply for host, reply in answers.items() if not reply.refusal}

    def _remark(self, text: str) -> None:
        """A follower says each thing once."""
        if text not in self._remarks:
            self._remarks.add(text)
            emit_remark(text)


def _locate(host: str) -> str:
    return host and f" on {host}"


def _format_minute(at: float) -> str:
    return f"{datetime.fromtimestamp(at).astimezone():%b %d %H:%M}"
