"""Reads the output of members, from this host's files and by request from the other hosts."""

from __future__ import annotations

import heapq
import json
import resource
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import field, replace
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.adapters.output.log_parts import MAX_LINE_BYTES, LogLineQuery, read_lines_in_order
from quaestor_actors.adapters.output.member_output import MAX_READ_BYTES, LogTailReader, OutputPosition, find_log_paths
from quaestor_actors.adapters.output.newest_output import OutputSelection, collect_newest_output, find_unread_files
from quaestor_actors.core.hosts.near_names import format_name_list, suggest_names
from quaestor_actors.core.hosts.selector import append_host_to_member_name, select_members, split_selector
from quaestor_actors.core.member.newest_lines import GapCause, NewestLines, OutputGap, OutputLines
from quaestor_actors.errors import ConflictError, NotRunningError
from quaestor_actors.operations.periods import UNLIMITED_PERIOD, Period
from quaestor_actors.operations.queries.host_records import RemoteLogFetcher
from quaestor_actors.operations.queries.records import HOSTS_POLL_INTERVAL_S, POLL_INTERVAL_S, is_cluster_running
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.operations.views.output_gaps import describe_gaps
from quaestor_actors.operations.views.text import format_timestamp
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.records import MemberOutput, OutputReply
    from quaestor_actors.adapters.output.search_process import SearchProcess
    from quaestor_actors.operations.views.command_documents import LogLineMetadataFields

DEFAULT_LINE_COUNT = 100
LINE_COUNT_WITHOUT_SELECTOR = 10
"""The default number of lines of each member if the user selects no member."""
_MIN_BUFFER_BYTES, _MAX_BUFFER_BYTES, _TOTAL_BUFFER_BYTES = 4096, 65536, 2 << 20
"""The buffer sizes for merging logs: the minimum and maximum for each log, and the total for all logs."""
_ALL_MEMBERS = ("*",)
_START_OF_LOG = OutputPosition(offset=0, rotated=None)
MAX_SELECTED_BYTES = 16 << 20
"""The memory that the lines of a search, or those within a limit, may take."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OutputFilter:
    """What narrows the first lines of all members, beside their number and their time range."""

    process: SearchProcess | None = None
    """The process with the pattern that lines must match, or None for all lines."""
    limit: int | None = None
    """The greatest number of lines of all members together, or None for any number."""
    secrets: frozenset[str] = field(default=frozenset(), repr=False)
    """The values that are masked before a line is searched."""
    is_count_implicit: bool = False
    """Whether the user has not chosen the number of lines, and so must be told if it ends a search."""
    is_following: bool = False


def choose_line_count(selectors: Sequence[str], period: Period, *, is_search: bool = False) -> int | None:
    """Return the default number of lines of each member, or None for all."""
    if period:
        return None
    return DEFAULT_LINE_COUNT if selectors or is_search else LINE_COUNT_WITHOUT_SELECTOR


class AllHostsOutputReader:
    def __init__(
        self,
        logs: Path,
        records: RemoteLogFetcher,
        selectors: Sequence[str],
        *,
        count: int | None = None,
        period: Period = UNLIMITED_PERIOD,
        positions: Mapping[str, OutputPosition] | None = None,
        optional_selectors: Collection[str] = (),
        line_filter: OutputFilter | None = None,
    ) -> None:
        """Find the log files of the selected local members, and fetch the output of those on other hosts.

        Args:
            count: the greatest number of lines of each member, or None for all of this host, and as many as each other
                sends.
            positions: what `collect_positions` returned to another reader, which this one replaces.
            optional_selectors: the selectors that need not name a member.
            line_filter: what narrows the lines of `read_newest`, or None for nothing.

        Raises:
            ConflictError: a selector names no member that has ever written anything.
        """
        selected = selectors or _ALL_MEMBERS
        self._cluster, self._records, self._count, self._period = logs.name, records, count, period
        self._resumed = positions
        known: dict[str, dict[str, OutputPosition]] = {host: {} for host in records.host_names}
        for name, position in (positions or {}).items():
            member, host = split_selector(name, records.host_names)
            known.get(host or records.own_host, {})[member] = position
        by_host = records.split_selectors(selected)
        self._filter = line_filter
        if line_filter is None:
            replies = records.fetch_output(by_host, count=count, period=period, positions=known)
        else:
            pattern = None if line_filter.process is None else line_filter.process.pattern
            replies = records.fetch_selection(by_host, self._build_selection(line_filter), pattern)
        self.local_files = _find_local_files(logs, records, selected, replies, optional_selectors)
        """The log files of the selected members on this host, by member name."""
        records.report_silent(by_host, replies)
        for host, reply in replies.items():
            if reply.refusal:
                emit_remark(f"left out: {host}: {reply.refusal}")
        self._outputs = {host: _index_outputs(host, reply) for host, reply in replies.items()}
        self.remote_positions = {
            host: {output.member: output.position for output in outputs.values()}
            for host, outputs in self._outputs.items()
        }
        """The position after the last returned line of each member on other hosts, by host."""
        self._tails: dict[str, LogTailReader] = {}
        self.is_behind_hosts = False
        """Whether the last replies of the other hosts left lines unread, so that the next request should not wait."""
        self.has_other_hosts = records.has_other_hosts
        self.poll_interval_s = HOSTS_POLL_INTERVAL_S if records.has_other_hosts else POLL_INTERVAL_S

    @property
    def members(self) -> list[str]:
        """The names of all members, in the order of their hosts."""
        found = {host: list(outputs) for host, outputs in self._outputs.items()} | {
            self._records.own_host: list(self.local_files)
        }
        return [name for host in self._records.host_names for name in found.get(host, ())]

    def read_newest(
        self, *, has_times: bool, is_following: bool = False, max_line_bytes: int = MAX_LINE_BYTES
    ) -> Iterable[OutputLines]:
        """Return the last lines of all selected members, by time. A line above `max_line_bytes` comes in parts.

        With `is_following`, `read_new_lines` continues after them.
        """
        at_once = min(max_line_bytes, MAX_READ_BYTES)
        if self._filter is not None:
            return self._read_filtered(self._filter, at_once)
        if is_following:
            known = self._resumed
            self._tails = {
                member: LogTailReader(
                    path, None if known is None else known.get(member, _START_OF_LOG), max_read_bytes=at_once
                )
                for member, path in self.local_files.items()
            }
        wanted = LogLineQuery(
            count=self._count,
            since=self._period.since,
            until=self._period.until,
            includes_times=has_times,
            is_watched=is_cluster_running(self._cluster),
            max_line_bytes=max_line_bytes,
            read_block_bytes=max(
                _MIN_BUFFER_BYTES, min(_MAX_BUFFER_BYTES, _TOTAL_BUFFER_BYTES // max(1, len(self.local_files)))
            ),
        )
        self._report_first_gaps()
        found: list[Iterable[OutputLines]] = []
        for host in self._records.host_names:
            for member, path in (
                self.local_files.items() if host == self._records.own_host and self._resumed is None else ()
            ):
                end = self._tails[member].start_offset if is_following else None
                lines = _read_local_lines(member, path, replace(wanted, end=end))
                # A few lines are read at once: there may be more members than this process may open files.
                found.append(lines if self._count is None or self._count > DEFAULT_LINE_COUNT else list(lines))
            found += [_extract_lines(member, output) for member, output in self._outputs.get(host, {}).items()]
        _allow_open_files(len(self.local_files))
        return merge_by_time(found)

    def _report_first_gaps(self) -> None:
        gaps: list[OutputGap] = []
        if self._count is None and self._resumed is None:
            gaps += find_unread_files(self.local_files, since=self._period.since)
        for outputs in self._outputs.values():
            for member, output in outputs.items():
                gaps += _decode_gaps(member, output)
                if output.is_cut:
                    emit_remark(f"{member}: there is more before this, on its host")
        _report_gaps(gaps)

    def _build_selection(self, line_filter: OutputFilter) -> OutputSelection:
        return OutputSelection(
            count=self._count,
            limit=line_filter.limit,
            max_bytes=MAX_SELECTED_BYTES,
            since=self._period.since,
            until=self._period.until,
            secrets=line_filter.secrets,
            is_following=line_filter.is_following,
            is_watched=is_cluster_running(self._cluster),
        )

    def _read_filtered(self, line_filter: OutputFilter, max_read_bytes: int) -> list[OutputLines]:
        wanted = self._build_selection(line_filter)
        found = NewestLines(limit=wanted.limit, max_bytes=wanted.max_bytes)
        for outputs in self._outputs.values():
            for member, output in outputs.items():
                found.extend(reversed(_extract_lines(member, output)))
                found.extend(_decode_gaps(member, output))
        positions = collect_newest_output(self.local_files, wanted, line_filter.process, found)
        self._tails = {
            member: LogTailReader(path, positions[member], max_read_bytes=max_read_bytes)
            for member, path in self.local_files.items()
        }
        is_count_told = line_filter.is_count_implicit and wanted.count is not None
        _report_gaps(gap for gap in found.list_gaps() if is_count_told or gap.cause != GapCause.COUNT)
        return found.list_lines()

    def read_new_lines(self) -> Iterator[OutputLines]:
        yield from self.read_local(self.local_files)
        yield from self._fetch_remote()

    def read_local(self, members: Iterable[str]) -> Iterator[OutputLines]:
        for member in members:
            follower = self._tails[member]
            texts = follower.read_new_lines()
            if follower.has_missed_lines:
                emit_remark(f"lines of {member} are missing here: they were rotated away before they could be sent")
            if texts:
                yield OutputLines(member, follower.last_write_at, texts)

    def _fetch_remote(self) -> Iterator[OutputLines]:
        replies: Mapping[str, OutputReply] = {}
        # The cluster replaces its actors while members keep running.
        with suppress(NotRunningError):
            replies = fetch_output_after(self._records, self.remote_positions)
        yield from self.take_replies(replies)

    def take_replies(self, replies: Mapping[str, OutputReply]) -> Iterator[OutputLines]:
        """Yield the log lines of the selected members from other hosts' replies, and remember how far each log is read.

        Lines of other members are skipped, because one request may serve several readers.
        """
        self.is_behind_hosts = False
        for host, reply in replies.items():
            for member, output in _index_outputs(host, reply).items():
                if output.member in self.remote_positions.get(host, ()):
                    _report_gaps(_decode_gaps(member, output))
                    yield from _extract_lines(member, output)
                    self.is_behind_hosts |= output.has_unread_output
                    self.remote_positions[host][output.member] = output.position

    @property
    def members_behind(self) -> list[str]:
        """The members on this host whose logs still have unread lines after `read_new_lines`."""
        return [member for member, follower in self._tails.items() if follower.has_unread_output]

    @property
    def members_rotating(self) -> list[str]:
        """The members on this host whose logs are being rotated, and must be checked again soon."""
        return [member for member, follower in self._tails.items() if follower.position.is_rotating]

    def collect_positions(self) -> dict[str, OutputPosition]:
        """Return the position after the last returned line of each member."""
        found = {member: follower.position for member, follower in self._tails.items()}
        for host, positions in self.remote_positions.items():
            found |= {append_host_to_member_name(member, host): position for member, position in positions.items()}
        return found


def fetch_output_after(
    records: RemoteLogFetcher, positions: Mapping[str, Mapping[str, OutputPosition]]
) -> Mapping[str, OutputReply]:
    """Fetch from other hosts the lines after each member's position. `positions` is by host."""
    selectors = {host: tuple(members) for host, members in positions.items() if members}
    return records.fetch_output(selectors, positions=positions)


def select_matching(process: SearchProcess | None, found: Iterable[OutputLines]) -> Iterable[OutputLines]:
    """Without a search process, all lines match."""
    if process is None:
        return found
    matching, gaps = process.select_matching_lines(list(found))
    _report_gaps(gaps)
    return matching


def _report_gaps(gaps: Iterable[OutputGap]) -> None:
    for remark in describe_gaps(gaps):
        emit_remark(remark)


def _decode_gaps(member: str, output: MemberOutput) -> list[OutputGap]:
    return [OutputGap(member, GapCause(cause), until, file_name) for cause, until, file_name in output.gaps]


def _allow_open_files(members: int) -> None:
    """Allow this process to open the files of many members at the same time."""
    least, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    if members > DEFAULT_LINE_COUNT and least < most:
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))


def _read_local_lines(member: str, path: Path, wanted: LogLineQuery) -> Iterator[OutputLines]:
    return (OutputLines(member, at, texts) for at, texts in read_lines_in_order(path, wanted))


def _extract_lines(member: str, output: MemberOutput) -> list[OutputLines]:
    timed = groupby(zip(output.times, output.lines, strict=True), key=itemgetter(0))
    return [OutputLines(member, at, [text for _, text in some]) for at, some in timed]


def merge_by_time(members: Sequence[Iterable[OutputLines]]) -> Iterable[OutputLines]:
    """Return the lines of several members in the order of their times; each member's lines keep their order."""
    if len(members) == 1:
        return members[0]
    return (lines for _, lines in heapq.merge(*map(_add_sort_keys, members), key=itemgetter(0)))


def _add_sort_keys(found: Iterable[OutputLines]) -> Iterator[tuple[float, OutputLines]]:
    """Yield each batch of one member's lines with the time by which it is merged with other members' lines.

    A batch whose time is unknown, or earlier than that of the batch before, gets the previous time. This keeps the
    member's lines in order.
    """
    latest = 0.0
    for lines in found:
        latest = max(latest, lines.written_at or 0.0)
        yield latest, lines


def _index_outputs(host: str, reply: OutputReply) -> dict[str, MemberOutput]:
    """Return the member outputs in another host's reply by qualified member name, such as `Worker/2@a3`."""
    return {append_host_to_member_name(output.member, host): output for output in reply.outputs}


def _find_local_files(
    directory: Path,
    records: RemoteLogFetcher,
    selectors: Sequence[str],
    replies: Mapping[str, OutputReply],
    optional_selectors: Collection[str],
) -> dict[str, Path]:
    """Return the log files of the selected members on this host, by member name.

    Raises:
        ConflictError: a selector names no member that has ever written anything, here or on another host.
    """
    files = find_log_paths(directory)
    chosen = select_members(records.split_selectors(selectors).get(records.own_host, ()), files)
    if not records.has_other_hosts:
        if missing := [each for each in chosen.unknown_selectors if each not in optional_selectors]:
            if not files:
                raise ConflictError(f"no member has written anything in {directory}")
            names = format_name_list([repr(each) for each in missing])
            near = suggest_names(missing[0], files)
            raise ConflictError(f"the cluster {directory.name!r} has no output of {names}. {near}")
        return {member: files[member] for member in chosen.members}
    unknown = {records.own_host: chosen.unknown_selectors} | {host: reply.unknown for host, reply in replies.items()}
    for text in selectors:
        name, where = split_selector(text, records.host_names)
        asked = [host for host in records.host_names if where in {None, host}]
        # A host that does not answer may have such a member.
        if text not in optional_selectors and all(name in unknown.get(host, ()) for host in asked):
            raise ConflictError(f"no member {text!r} has written anything on {', '.join(asked)}")
    return {append_host_to_member_name(member, records.own_host): files[member] for member in chosen.members}


def encode_json_lines(lines: OutputLines, *, errors: Iterable[int] = ()) -> str:
    """Return log lines as JSON, one object per line with the time, the member and the text.

    For speed, the time and the member are encoded only once, because millions of lines may share them.
    The lines whose indexes are in `errors` get `is_error`.
    """
    fields: LogLineMetadataFields = {
        "time": None if lines.written_at is None else format_timestamp(lines.written_at),
        "member": lines.member,
    }
    begin = json.dumps(fields)[:-1]
    encoded = [f'{begin}, "text": {json.dumps(text.decode(errors="replace"))}}}\n' for text in lines.texts]
    for index in errors:
        encoded[index] = encoded[index].removesuffix("}\n") + ', "is_error": true}\n'
    return "".join(encoded)
