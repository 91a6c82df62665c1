"""The records of a cluster on several hosts: the other hosts are asked for theirs."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from quaestor_actors.actors.messages.records import EventsReply, EventsRequest, OutputReply, OutputRequest
from quaestor_actors.adapters.output.member_output import OutputPosition
from quaestor_actors.core.hosts.selector import split
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.periods import ALWAYS, Period
from quaestor_actors.operations.queries.host_records import HostRecords
from quaestor_actors.operations.queries.hosts import ask_hosts, why_not
from quaestor_actors.operations.remarks import remark


class SeveralHostRecords(HostRecords):
    """The hosts that have records of a cluster on several hosts."""

    has_others = True

    def __init__(self, directory: Path, own: str) -> None:
        """Find out which hosts there are.

        Args:
            directory: the cluster's runtime directory.
            own: the name of this host.

        Raises:
            NotRunningError: this host's root has ended, or does not answer.
        """
        self._directory = directory
        self._hosts, _ = ask_hosts(directory, {})
        self.own = own
        self.names = tuple(self._hosts)

    def by_host(self, selectors: Iterable[str]) -> dict[str, tuple[str, ...]]:
        """Return the selectors for each host, see `HostRecords`."""
        named = [split(text, self.names) for text in selectors]
        if not named:
            return dict.fromkeys(self.names, ())
        for name, host in named:
            if host is not None and host not in self.names:
                there = f"there are {', '.join(self.names)}"
                raise ConflictError(f"there is no host {host!r}, which {f'{name}@{host}'!r} names: {there}")
        meant = {host: tuple(name for name, where in named if where in {None, host}) for host in self.names}
        return {host: names for host, names in meant.items() if names}

    def ask_events(
        self,
        selectors: Mapping[str, tuple[str, ...]],
        since: Mapping[str, float],
        count: int | None = None,
        *,
        until: float | None = None,
    ) -> dict[str, EventsReply]:
        """Return the newest events of the other hosts, see `HostRecords`."""
        now = time.time()
        requests = {
            host: EventsRequest(
                request_id="", selectors=names, since=since[host], until=until, count=count, asked_at=now
            )
            for host, names in selectors.items()
        }
        return {host: reply for host, reply in self._ask(requests).items() if isinstance(reply, EventsReply)}

    def ask_output(
        self,
        selectors: Mapping[str, tuple[str, ...]],
        *,
        count: int | None = None,
        period: Period = ALWAYS,
        positions: Mapping[str, Mapping[str, OutputPosition]] | None = None,
    ) -> dict[str, OutputReply]:
        """Return the last lines that members on other hosts have written, see `HostRecords`."""
        known = positions or {}
        requests = {
            host: OutputRequest(
                request_id="",
                selectors=names,
                count=count,
                positions=tuple(known.get(host, {}).items()),
                since=period.since,
                until=period.until,
                asked_at=time.time(),
            )
            for host, names in selectors.items()
        }
        return {host: reply for host, reply in self._ask(requests).items() if isinstance(reply, OutputReply)}

    def _ask(self, requests: Mapping[str, Any]) -> dict[str, Any]:
        others = {host: request for host, request in requests.items() if host != self.own}
        if not others:
            return {}
        self._hosts, answers = ask_hosts(self._directory, others)
        return {host: answers[host] for host in self.names if host in answers}

    def report_silent(self, asked: Iterable[str], answers: Iterable[str]) -> None:
        """Name, beside the data, the other hosts that did not answer."""
        for host in asked:
            if host != self.own and host not in answers:
                remark(f"left out: {why_not(self._hosts[host])}")
