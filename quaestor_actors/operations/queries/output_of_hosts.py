"""The output of members on all hosts: that of this host from its files, that of others by asking."""

from __future__ import annotations

import heapq
import json
import resource
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.adapters.output.log_parts import LONGEST_LINE, WantedLines, lines_in_order
from quaestor_actors.adapters.output.member_output import AT_ONCE, OutputFollower, OutputPosition, log_paths
from quaestor_actors.core.hosts.near_names import instead_of, listed
from quaestor_actors.core.hosts.selector import choose, on_host, split
from quaestor_actors.errors import ConflictError, NotRunningError
from quaestor_actors.operations.periods import ALWAYS, Period
from quaestor_actors.operations.queries.host_records import HostRecords
from quaestor_actors.operations.queries.records import HOSTS_POLL_S, POLL_S, is_running
from quaestor_actors.operations.remarks import remark
from quaestor_actors.operations.views.text import moment

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.records import MemberOutput, OutputReply

LINES = 100
FEW_LINES = 10
"""Of each member, if somebody names none."""
_LEAST_AT_ONCE, _MOST_AT_ONCE, _ALL_AT_ONCE = 4096, 65536, 2 << 20
"""Bytes of each log that are in memory while lines are put in order, and of all logs together."""
_EVERYONE = ("*",)
_BEGIN = OutputPosition(offset=0, rotated=None)
"""That of a member that another reader did not know."""


@dataclass(frozen=True, slots=True)
class Lines:
    """Lines that a member has written at the same time."""

    member: str
    at: float | None
    """Seconds since the epoch; None: not known."""
    texts: Sequence[bytes]


def usual_count(selectors: Sequence[str], period: Period) -> int | None:
    """Return how many lines of each member are shown if somebody names no number; None: all."""
    if period:
        return None
    return LINES if selectors else FEW_LINES


class OutputOfHosts:
    """The output of the selected members."""

    def __init__(
        self,
        logs: Path,
        records: HostRecords,
        selectors: Sequence[str],
        *,
        count: int | None = None,
        period: Period = ALWAYS,
        positions: Mapping[str, OutputPosition] | None = None,
        optional: Collection[str] = (),
    ) -> None:
        """Find the files of this host, and ask the others for their lines.

        Args:
            logs: the cluster's log directory on this host.
            records: of the other hosts.
            selectors: members or agents, with or without a host; none: all.
            count: the greatest number of lines of each member; None: all of this host, and as many as each other sends.
            period: of the lines.
            positions: what `positions` returned to another reader, which this one replaces.
            optional: those of the selectors that need not name a member.

        Raises:
            ConflictError: a selector names no member that has ever written anything.
            NotRunningError: this host's root has ended, or does not answer.
        """
        asked = selectors or _EVERYONE
        self._cluster, self._records, self._count, self._period = logs.name, records, count, period
        self._known = positions
        known: dict[str, dict[str, OutputPosition]] = {host: {} for host in records.names}
        for name, position in (positions or {}).items():
            member, host = split(name, records.names)
            known.get(host or records.own, {})[member] = position
        by_host = records.by_host(asked)
        replies = records.ask_output(by_host, count=count, period=period, positions=known)
        self.own = _own_files(logs, records, asked, replies, optional)
        """The files of the members on this host."""
        records.report_silent(by_host, replies)
        self._others = {host: _outputs(host, reply) for host, reply in replies.items()}
        self.elsewhere = {
            host: {output.member: output.position for output in outputs.values()}
            for host, outputs in self._others.items()
        }
        """Where the lines of members on other hosts end that were returned, by host."""
        self._followers: dict[str, OutputFollower] = {}
        self.has_others = records.has_others
        self.poll_s = HOSTS_POLL_S if records.has_others else POLL_S

    @property
    def members(self) -> list[str]:
        """The names of all members, in the order of their hosts."""
        found = {host: list(outputs) for host, outputs in self._others.items()} | {self._records.own: list(self.own)}
        return [name for host in self._records.names for name in found.get(host, ())]

    def newest(
        self, *, has_times: bool, is_followed: bool = False, longest_line: int = LONGEST_LINE
    ) -> Iterable[Lines]:
        """Return the last lines in the order of their times.

        Args:
            has_times: whether the lines need them.
            is_followed: whether `added` shall continue after these lines.
            longest_line: in bytes; a longer one is returned in parts.
        """
        if is_followed:
            known = self._known
            at_once = min(longest_line, AT_ONCE)
            self._followers = {
                member: OutputFollower(path, None if known is None else known.get(member, _BEGIN), at_once=at_once)
                for member, path in self.own.items()
            }
        wanted = WantedLines(
            count=self._count,
            since=self._period.since,
            until=self._period.until,
            has_times=has_times,
            is_watched=is_running(self._cluster),
            longest_line=longest_line,
            at_once=max(_LEAST_AT_ONCE, min(_MOST_AT_ONCE, _ALL_AT_ONCE // max(1, len(self.own)))),
        )
        found: list[Iterable[Lines]] = []
        for host in self._records.names:
            for member, path in self.own.items() if host == self._records.own and self._known is None else ():
                end = self._followers[member].begin if is_followed else None
                lines = _own_lines(member, path, replace(wanted, end=end))
                # A few lines are read at once: there may be more members than this process may open files.
                found.append(lines if self._count is None or self._count > LINES else list(lines))
            found += [lines_of(member, output, self._period) for member, output in self._others.get(host, {}).items()]
        _allow_files(len(self.own))
        return in_order(found)

    def added(self) -> Iterator[Lines]:
        """Yield the lines that were not returned yet."""
        yield from self.added_here(self.own)
        yield from self.added_elsewhere()

    def added_here(self, members: Iterable[str]) -> Iterator[Lines]:
        """Yield those of members on this host."""
        for member in members:
            follower = self._followers[member]
            texts = follower.added()
            if follower.has_missed:
                remark(f"lines of {member} are missing here: they were rotated away before they could be sent")
            if texts:
                yield Lines(member, follower.written_at, texts)

    def added_elsewhere(self) -> Iterator[Lines]:
        """Ask the other hosts, and yield those of their members."""
        # The cluster replaces its actors while members go on.
        with suppress(NotRunningError):
            yield from self.taken(ask_after(self._records, self.elsewhere))

    def taken(self, replies: Mapping[str, OutputReply]) -> Iterator[Lines]:
        """Yield the lines in answers of other hosts, which may have been asked for several readers."""
        for host, reply in replies.items():
            for member, output in _outputs(host, reply).items():
                if output.member in self.elsewhere.get(host, ()):
                    yield from lines_of(member, output, ALWAYS)
                    self.elsewhere[host][output.member] = output.position

    @property
    def behind(self) -> list[str]:
        """The members on this host of which `added` has left something to read."""
        return [member for member, follower in self._followers.items() if follower.is_behind]

    @property
    def in_rotation(self) -> list[str]:
        """The members on this host whose logs were about to be emptied: they must be looked at again soon."""
        return [member for member, follower in self._followers.items() if follower.position.is_rotating]

    def positions(self) -> dict[str, OutputPosition]:
        """Return where each member's lines end that were returned."""
        found = {member: follower.position for member, follower in self._followers.items()}
        for host, positions in self.elsewhere.items():
            found |= {on_host(member, host): position for member, position in positions.items()}
        return found


def ask_after(records: HostRecords, positions: Mapping[str, Mapping[str, OutputPosition]]) -> Mapping[str, OutputReply]:
    """Ask other hosts for the lines after these positions, by host and member.

    Raises:
        NotRunningError: this host's root has ended, or does not answer.
    """
    selectors = {host: tuple(members) for host, members in positions.items() if members}
    return records.ask_output(selectors, positions=positions)


def _allow_files(members: int) -> None:
    """Allow this process to open the files of many members at the same time."""
    least, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    if members > LINES and least < most:
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))


def _own_lines(member: str, path: Path, wanted: WantedLines) -> Iterator[Lines]:
    return (Lines(member, at, texts) for at, texts in lines_in_order(path, wanted))


def lines_of(member: str, output: MemberOutput, period: Period) -> list[Lines]:
    """Return the lines of a member on another host. A host of an earlier version does not send their times."""
    if output.is_cut:
        remark(f"{member}: there is more before this, on its host")
    if not output.times:
        if period and output.lines:
            remark(f"left out: {member}: its host is of an earlier version, and sends no times")
        return [] if period or not output.lines else [Lines(member, None, output.lines)]
    timed = groupby(zip(output.times, output.lines, strict=True), key=itemgetter(0))
    return [Lines(member, at, [text for _, text in some]) for at, some in timed]


def in_order(members: Sequence[Iterable[Lines]]) -> Iterable[Lines]:
    """Return the lines of several members in the order of their times; each member's lines keep their order."""
    if len(members) == 1:
        return members[0]
    return (lines for _, lines in heapq.merge(*map(_keyed, members), key=itemgetter(0)))


def _keyed(found: Iterable[Lines]) -> Iterator[tuple[float, Lines]]:
    """Yield lines with a time that never goes back. Lines without a time follow those before them."""
    latest = 0.0
    for lines in found:
        latest = max(latest, lines.at or 0.0)
        yield latest, lines


def _outputs(host: str, reply: OutputReply) -> dict[str, MemberOutput]:
    """Return the output of another host by the names that members have among several hosts."""
    return {on_host(output.member, host): output for output in reply.outputs}


def _own_files(
    directory: Path,
    records: HostRecords,
    selectors: Sequence[str],
    replies: Mapping[str, OutputReply],
    optional: Collection[str],
) -> dict[str, Path]:
    """Return the files of members on this host by the members' names.

    Raises:
        ConflictError: a selector names no member that has ever written anything, here or on another host.
    """
    files = log_paths(directory)
    chosen = choose(records.by_host(selectors).get(records.own, ()), files)
    if not records.has_others:
        if missing := [each for each in chosen.unknown if each not in optional]:
            if not files:
                raise ConflictError(f"no member has written anything in {directory}")
            names = listed([repr(each) for each in missing])
            near = instead_of(missing[0], files)
            raise ConflictError(f"the cluster {directory.name!r} has no output of {names}. {near}")
        return {member: files[member] for member in chosen.members}
    unknown = {records.own: chosen.unknown} | {host: reply.unknown for host, reply in replies.items()}
    for text in selectors:
        name, where = split(text, records.names)
        asked = [host for host in records.names if where in {None, host}]
        # A host that does not answer may have such a member.
        if text not in optional and all(name in unknown.get(host, ()) for host in asked):
            raise ConflictError(f"no member {text!r} has written anything on {', '.join(asked)}")
    return {on_host(member, records.own): files[member] for member in chosen.members}


def documents(lines: Lines) -> str:
    """Return lines of JSON. There may be millions with the same beginnings, so only the text is written anew."""
    at = None if lines.at is None else moment(lines.at)
    begin = json.dumps({"time": at, "member": lines.member})[:-1]
    return "".join([f'{begin}, "text": {json.dumps(text.decode(errors="replace"))}}}\n' for text in lines.texts])
