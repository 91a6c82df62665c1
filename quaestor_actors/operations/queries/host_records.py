"""Defines how commands fetch events and member output from the other hosts of a cluster.

The base class here serves clusters on one host. `RemoteEventAndOutputReader` implements the fetching for several hosts.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from quaestor_actors.operations.periods import UNLIMITED_PERIOD, Period

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.records import EventsReply, OutputReply
    from quaestor_actors.adapters.output.member_output import OutputPosition
    from quaestor_actors.adapters.output.newest_output import OutputSelection
    from quaestor_actors.core.member.log_pattern import LogPattern


class RemoteLogFetcher:
    """The interface for fetching events and member output from a cluster's other hosts.

    This base class is used if there are no other hosts, so its methods fetch nothing. The subclass
    `RemoteEventAndOutputReader`

    is for clusters with several hosts.
    """

    own_host = ""
    """The name of this host, or an empty string if it is the only host."""
    host_names: tuple[str, ...] = (own_host,)
    """The names of all hosts, in the order of the configuration."""
    has_other_hosts = False

    def split_selectors_by_host(self, selectors: Iterable[str]) -> dict[str, tuple[str, ...]]:
        """Group selectors by the host that they apply to, with the `@host` suffix removed.

        Without selectors, every host is meant.

        Raises:
            ConflictError: a selector names a host that does not exist.
        """
        return {self.own_host: tuple(selectors)}

    def fetch_events(
        self,
        selectors: Mapping[str, tuple[str, ...]],  # noqa: ARG002 - there is no other host
        since: Mapping[str, float],  # noqa: ARG002 - likewise
        count: int | None = None,  # noqa: ARG002 - likewise
        *,
        until: float | None = None,  # noqa: ARG002 - likewise
    ) -> dict[str, EventsReply]:
        """Return the newest events of the other hosts, by host; hosts that do not answer are missing.

        Args:
            selectors: by host; others are not asked.
            since: the time of the oldest event for each host, in seconds since the epoch.
            count: the greatest number of events of each host, or None for as many as it sends.
            until: the time of the newest event, or None for now.

        Raises:
            NotRunningError: this host's root has ended, or does not answer.
        """
        return {}

    def fetch_output(
        self,
        selectors: Mapping[str, tuple[str, ...]],  # noqa: ARG002 - there is no other host
        *,
        count: int | None = None,  # noqa: ARG002 - likewise
        period: Period = UNLIMITED_PERIOD,  # noqa: ARG002 - likewise
        positions: Mapping[str, Mapping[str, OutputPosition]] | None = None,  # noqa: ARG002 - likewise
    ) -> dict[str, OutputReply]:
        """Return the last lines that members on other hosts have written, by host.

        Args:
            selectors: by host; others are not asked.
            count: the greatest number of lines of each member, or None for as many as its host sends.
            period: the time range of the lines.
            positions: by host and member; of these members only the lines after the position.

        Raises:
            NotRunningError: this host's root has ended, or does not answer.
        """
        return {}

    def fetch_selected_output(
        self,
        selectors: Mapping[str, tuple[str, ...]],  # noqa: ARG002 - there is no other host
        wanted: OutputSelection,  # noqa: ARG002 - likewise
        pattern: LogPattern | None,  # noqa: ARG002 - likewise
    ) -> dict[str, OutputReply]:
        """Have the other hosts select lines, and return them by host.

        Raises:
            NotRunningError: this host's root has ended, or does not answer.
        """
        return {}

    def warn_about_unresponsive_hosts(self, asked_hosts: Iterable[str], answers: Iterable[str]) -> None:
        """Emit a remark for the other hosts that did not answer."""
