"""The records of a cluster on one machine; a cluster on several hosts has `SeveralHostRecords`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from quaestor_actors.operations.periods import ALWAYS, Period

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.records import EventsReply, OutputReply
    from quaestor_actors.adapters.output.member_output import OutputPosition


class HostRecords:
    """The hosts that have records of a cluster: this host alone. `SeveralHostRecords` is for several hosts."""

    own = ""
    """The name of this host; empty where it is the only one."""
    names: tuple[str, ...] = (own,)
    """The names of all hosts, in the order of the configuration."""
    has_others = False

    def by_host(self, selectors: Iterable[str]) -> dict[str, tuple[str, ...]]:
        """Return the selectors for each host, without its name. Without selectors every host is meant.

        Raises:
            ConflictError: a selector names a host that there is not.
        """
        return {self.own: tuple(selectors)}

    def ask_events(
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
            count: the greatest number of events of each host; None: as many as it sends.
            until: the time of the newest event; None: now.

        Raises:
            NotRunningError: this host's root has ended, or does not answer.
        """
        return {}

    def ask_output(
        self,
        selectors: Mapping[str, tuple[str, ...]],  # noqa: ARG002 - there is no other host
        *,
        count: int | None = None,  # noqa: ARG002 - likewise
        period: Period = ALWAYS,  # noqa: ARG002 - likewise
        positions: Mapping[str, Mapping[str, OutputPosition]] | None = None,  # noqa: ARG002 - likewise
    ) -> dict[str, OutputReply]:
        """Return the last lines that members on other hosts have written, by host.

        Args:
            selectors: by host; others are not asked.
            count: the greatest number of lines of each member; None: as many as its host sends.
            period: of which the lines are. A host of an earlier version sends its last lines, without times.
            positions: by host and member; of these members only the lines after the position.

        Raises:
            NotRunningError: this host's root has ended, or does not answer.
        """
        return {}

    def report_silent(self, asked: Iterable[str], answers: Iterable[str]) -> None:
        """Name, beside the data, the other hosts that did not answer."""
