"""Answers requests for a host's events, its ended calls, and the log output of its members.

A request names members, agents and actors, but never a file, so only the cluster's own files can be read.
`MAX_REPLY_PAGE_BYTES` limits the events and the output in one reply.
"""

from __future__ import annotations

import random
import time
from collections.abc import Iterable
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path

from quaestor_actors.actors.messages.calls import CallsReply, EndedCallsRequest
from quaestor_actors.actors.messages.records import EventsReply, EventsRequest, MemberOutput, OutputReply, OutputRequest
from quaestor_actors.adapters.output.log_parts import LogLineQuery, read_lines_in_order
from quaestor_actors.adapters.output.member_output import LogTailReader, OutputPosition, TimedLine, find_log_paths
from quaestor_actors.adapters.output.newest_output import OutputSelection, collect_newest_output, find_unread_files
from quaestor_actors.adapters.output.search_process import SearchProcess
from quaestor_actors.adapters.records.call_log import encode_call, search_calls
from quaestor_actors.adapters.records.event_log import EventLogReader, list_logs_written_since
from quaestor_actors.adapters.records.event_selection import select_new_events
from quaestor_actors.core.hosts import selector
from quaestor_actors.core.member.log_search import LogPattern
from quaestor_actors.core.member.newest_lines import GapCause, NewestLines, OutputGap, measure_lines
from quaestor_actors.core.secrets.log_masking import mask_lines
from quaestor_actors.core.secrets.masking import prepare_masker

MAX_REPLY_PAGE_BYTES = 262_144
_READS_PER_PAGE = 8
"""The number of reads that fill a follower's page. The last one may overfill it."""

MAX_SELECTION_BYTES = 1 << 20
"""The most that the reply to a search may hold."""

TYPICAL_EVENT_BYTES = 256
"""It determines how many events fit into one reply."""


def answer_request(
    directory: Path, request: EventsRequest | OutputRequest, *, page_bytes: int = MAX_REPLY_PAGE_BYTES
) -> EventsReply | OutputReply:
    """Read from this host's log directory, for any host or program with the cookie.

    The reply has about `page_bytes` of events or output, for all members together.
    """
    if isinstance(request, EventsRequest):
        return _read_events(directory, request, page_bytes)
    return _read_output(directory, request, page_bytes)


def search_output(directory: Path, request: OutputRequest, secrets: frozenset[str]) -> OutputReply:
    """Search the members' output as a request asks, and return the masked lines. This may take many seconds.

    Raises:
        QuaestorError: a file cannot be read, or the search has failed.
    """
    files = find_log_paths(directory)
    chosen = selector.select_members(request.selectors, files)
    offset_s = _clock_offset_s(request.asked_at)
    wanted = OutputSelection(
        count=request.match_count,
        limit=request.limit,
        max_bytes=min(request.max_bytes or MAX_REPLY_PAGE_BYTES, MAX_SELECTION_BYTES),
        since=_shift(request.since, -offset_s),
        until=_shift(request.until, -offset_s),
        secrets=secrets | frozenset(request.secrets),
        is_following=request.is_following,
    )
    found = NewestLines(limit=wanted.limit, max_bytes=wanted.max_bytes)
    pattern = LogPattern(
        text=request.pattern or "", ignores_case=request.ignores_case, is_fixed_string=request.is_fixed_string
    )
    with nullcontext() if request.pattern is None else SearchProcess(pattern) as process:
        positions = collect_newest_output({member: files[member] for member in chosen.members}, wanted, process, found)
    timed: dict[str, list[TimedLine]] = {member: [] for member in chosen.members}
    for lines in found.list_lines():
        at = _shift(lines.written_at, offset_s)
        timed[lines.member] += [(at, text) for text in lines.texts]
    gaps: dict[str, list[tuple[str, float | None, str]]] = {member: [] for member in chosen.members}
    for gap in found.list_gaps():
        gaps[gap.member].append(_encode_gap(gap, offset_s))
    outputs = tuple(
        MemberOutput(
            member=member,
            path=str(files[member]),
            lines=tuple(text for _, text in timed[member]),
            times=tuple(at for at, _ in timed[member]),
            position=positions[member],
            gaps=tuple(gaps[member]),
        )
        for member in chosen.members
    )
    return OutputReply(request_id=request.request_id, outputs=outputs, unknown=chosen.unknown_selectors)


def search_call_log(directory: Path, request: EndedCallsRequest) -> CallsReply:
    """This may take seconds, and raises an `OSError` if the log cannot be read."""
    offset_s = _clock_offset_s(request.asked_at)
    calls, positions = search_calls(directory, request.query.shift(-offset_s), dict(request.positions))
    lines = tuple(encode_call(each._replace(at=each.at + offset_s)) for each in calls)
    return CallsReply(request_id=request.request_id, lines=lines, positions=tuple(positions.items()))


def mask_output(reply: OutputReply, secrets: Iterable[str]) -> OutputReply:
    """The host that asks does not know this host's secrets."""
    masker = prepare_masker(frozenset(secrets))
    outputs = (
        replace(each, lines=tuple(mask_lines(masker, each.lines, may_be_cut_at_start=True, may_be_cut_at_end=True)))
        for each in reply.outputs
    )
    return replace(reply, outputs=tuple(outputs))


def _read_events(directory: Path, request: EventsRequest, page_bytes: int) -> EventsReply:
    offset_s = _clock_offset_s(request.asked_at)
    since, allowed = request.since - offset_s, page_bytes // TYPICAL_EVENT_BYTES
    # One more than fits shows that there are more.
    count = allowed + 1 if request.count is None else min(request.count, allowed + 1)
    # A client that follows the events asks twice a second, and most logs have nothing new.
    logs = [EventLogReader(path) for path in list_logs_written_since(directory, since)]
    until = _shift(request.until, -offset_s)
    found = list(select_new_events(logs, request.selectors, since=since, until=until, count=count))
    events = tuple(replace(event, at=event.at + offset_s) for event in found[max(0, len(found) - allowed) :])
    return EventsReply(request_id=request.request_id, events=events, is_cut=len(found) > allowed)


def _read_output(directory: Path, request: OutputRequest, page_bytes: int) -> OutputReply:
    files = find_log_paths(directory)
    chosen = selector.select_members(request.selectors, files)
    offset_s = _clock_offset_s(request.asked_at)
    positions = dict(request.positions)
    followed = [member for member in chosen.members if member in positions]
    share_bytes = page_bytes // max(1, len(chosen.members))
    outputs = {
        member: _read_last(member, files[member], request, share_bytes)
        for member in chosen.members
        if member not in positions
    }
    if request.count is None:
        uncut = {member: files[member] for member, output in outputs.items() if not output.is_cut}
        for gap in find_unread_files(uncut, since=_shift(request.since, -offset_s)):
            outputs[gap.member] = replace(outputs[gap.member], gaps=(_encode_gap(gap, offset_s),))
    free_bytes = page_bytes - share_bytes * len(outputs)
    # Each member takes what it needs of the page. In a fixed order, one that never pauses would shut out the others.
    random.shuffle(followed)
    for member in followed:
        outputs[member], free_bytes = _read_next(
            member, files[member], positions[member], free_bytes, page_bytes=page_bytes, offset_s=offset_s
        )
    return OutputReply(
        request_id=request.request_id,
        outputs=tuple(outputs[member] for member in chosen.members),
        unknown=chosen.unknown_selectors,
    )


def _read_last(member: str, path: Path, request: OutputRequest, max_bytes: int) -> MemberOutput:
    follower = LogTailReader(path)
    offset_s = _clock_offset_s(request.asked_at)
    found = read_lines_in_order(path, _build_query(request, follower.start_offset, max_bytes, offset_s))
    timed: list[TimedLine] = [(at, line) for at, lines in found for line in lines]
    lines = [line for _, line in timed]
    kept = _keep_newest(lines, max_bytes)
    return MemberOutput(
        member=member,
        path=str(path),
        lines=tuple(kept),
        position=follower.position,
        is_cut=kept != lines,
        times=tuple(_shift(at, offset_s) for at, _ in timed[len(timed) - len(kept) :]),
    )


def _read_next(
    member: str, path: Path, position: OutputPosition, free_bytes: int, *, page_bytes: int, offset_s: int
) -> tuple[MemberOutput, int]:
    """Return the lines that follow a position, until they fill the free part of a page, and the bytes that stay free.

    Only the first and the last line can be incomplete, which masking relies on: a part of a line fills the page.
    """
    read_bytes = max(1, page_bytes // _READS_PER_PAGE)
    follower = LogTailReader(path, position, max_read_bytes=read_bytes, max_line_bytes=page_bytes)
    lines: list[bytes] = []
    has_unread_output = True
    while has_unread_output and free_bytes > 0 and not follower.has_missed_lines:
        added = follower.read_new_lines()
        lines += added
        has_unread_output = follower.has_unread_output
        free_bytes -= max(measure_lines(added), read_bytes if has_unread_output else 0)
    output = MemberOutput(
        member=member,
        path=str(path),
        lines=tuple(lines),
        position=follower.position,
        gaps=(_encode_gap(OutputGap(member, GapCause.ROTATION), 0),) if follower.has_missed_lines else (),
        times=(follower.last_write_at + offset_s,) * len(lines),
        has_unread_output=has_unread_output,
    )
    return output, free_bytes


def _encode_gap(gap: OutputGap, offset_s: int) -> tuple[str, float | None, str]:
    return gap.cause.value, _shift(gap.until, offset_s), gap.file_name


def _build_query(request: OutputRequest, end: int, max_bytes: int, offset_s: int) -> LogLineQuery:
    return LogLineQuery(
        # A page cannot have more lines than bytes.
        count=max_bytes if request.count is None else min(request.count, max_bytes),
        end=end,
        max_bytes=max_bytes,
        since=_shift(request.since, -offset_s),
        until=_shift(request.until, -offset_s),
        includes_times=True,
    )


def _shift(at: float | None, offset_s: int) -> float | None:
    return None if at is None else at + offset_s


def _clock_offset_s(asked_at: float | None) -> int:
    """Return how far the requester's clock is ahead of this one, in whole seconds.

    Rounding gives an event the same time in every reply.
    """
    return 0 if asked_at is None else round(asked_at - time.time())


def _keep_newest(lines: list[bytes], max_bytes: int) -> list[bytes]:
    """If even the last line is too long, its end is cut off."""
    kept: list[bytes] = []
    for line in reversed(lines):
        if (max_bytes := max_bytes - len(line) - 1) < 0:
            return kept[::-1] if kept else [line[: max_bytes + len(line)]]
        kept.append(line)
    return kept[::-1]
