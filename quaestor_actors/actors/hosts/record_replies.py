"""The answers of a host to requests for its events and for the output of its members.

A request names members, agents and actors, and never a file: the files are looked up among those that the cluster
writes. No answer is larger than a page for each of them.
"""

from __future__ import annotations

import time
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from quaestor_actors.actors.messages.records import (
    EventsReply,
    EventsRequest,
    MemberOutput,
    OutputReply,
    OutputRequest,
)
from quaestor_actors.adapters.output.log_parts import WantedLines, lines_in_order
from quaestor_actors.adapters.output.member_output import OutputFollower, OutputPosition, TimedLine, log_paths
from quaestor_actors.adapters.records import event_log
from quaestor_actors.core.hosts import selector
from quaestor_actors.core.secrets.log_masking import mask_lines
from quaestor_actors.core.secrets.masking import prepare_masker

PAGE_BYTES = 262_144

EVENT_BYTES = 256
"""The usual size of an event, from which the number of events in a page follows."""


def answer(
    directory: Path, request: EventsRequest | OutputRequest, *, page_bytes: int = PAGE_BYTES
) -> EventsReply | OutputReply:
    """Return the reply to a request.

    Args:
        directory: the log directory of this host.
        request: a request of any host or program with the cookie.
        page_bytes: how much to read of each event ring, and how much output to return for all members together.
    """
    if isinstance(request, EventsRequest):
        return _events(directory, request, page_bytes)
    return _outputs(directory, request, page_bytes)


def mask_output(reply: OutputReply, secrets: Iterable[str]) -> OutputReply:
    """Return a reply without this host's secrets in its lines. The host that asks does not know them."""
    masker = prepare_masker(frozenset(secrets))
    outputs = (
        replace(each, lines=tuple(mask_lines(masker, each.lines, may_lack_start=True, may_lack_end=True)))
        for each in reply.outputs
    )
    return replace(reply, outputs=tuple(outputs))


def _events(directory: Path, request: EventsRequest, page_bytes: int) -> EventsReply:
    ahead_s = _ahead_s(request.asked_at)
    found, complete_since = event_log.latest(directory, at_most=page_bytes, since=request.since - ahead_s)
    if ahead_s:
        found = [replace(event, at=event.at + ahead_s) for event in found]
        complete_since += ahead_s
    wanted = event_log.chosen(found, request.selectors, since=request.since, until=request.until)
    allowed = page_bytes // EVENT_BYTES
    most = allowed if request.count is None else min(request.count, allowed)
    events = tuple(wanted[max(0, len(wanted) - most) :])
    has_too_many = most != request.count and len(wanted) > most
    # The request reaches further back than the events that were read.
    lacks_some = complete_since > request.since and sum(event.at >= complete_since for event in events) < most
    return EventsReply(request_id=request.request_id, events=events, is_cut=has_too_many or lacks_some)


def _outputs(directory: Path, request: OutputRequest, page_bytes: int) -> OutputReply:
    files = log_paths(directory)
    chosen = selector.choose(request.selectors, files)
    positions = dict(request.positions)
    room = page_bytes // max(1, len(chosen.members))
    outputs = tuple(_output(member, files[member], request, positions.get(member), room) for member in chosen.members)
    return OutputReply(request_id=request.request_id, outputs=outputs, unknown=chosen.unknown)


def _output(
    member: str, path: Path, request: OutputRequest, position: OutputPosition | None, room: int
) -> MemberOutput:
    follower = OutputFollower(path, position)
    ahead_s = _ahead_s(request.asked_at)
    if position is None:
        found = lines_in_order(path, _wanted(request, follower.begin, room, ahead_s))
    else:
        added = follower.added()
        found = iter([(follower.written_at, added)])
    timed: list[TimedLine] = [(at, line) for at, lines in found for line in lines]
    lines = [line for _, line in timed]
    kept = _newest(lines, room)
    return MemberOutput(
        member=member,
        path=str(path),
        lines=tuple(kept),
        position=follower.position,
        is_cut=kept != lines,
        times=tuple(None if at is None else at + ahead_s for at, _ in timed[len(timed) - len(kept) :]),
    )


def _wanted(request: OutputRequest, end: int, room: int, ahead_s: int) -> WantedLines:
    return WantedLines(
        # A page cannot have more lines than bytes.
        count=room if request.count is None else min(request.count, room),
        end=end,
        at_most=room,
        since=None if request.since is None else request.since - ahead_s,
        until=None if request.until is None else request.until - ahead_s,
        has_times=True,
    )


def _ahead_s(asked_at: float | None) -> int:
    """Return how far the clock of the machine that asks is ahead, in whole seconds.

    So an event has the same time in every reply.
    """
    return 0 if asked_at is None else round(asked_at - time.time())


def _newest(lines: list[bytes], room: int) -> list[bytes]:
    """Return as many of the last lines as fit. If even the last one is too long, its end is cut off."""
    kept: list[bytes] = []
    for line in reversed(lines):
        if (room := room - len(line) - 1) < 0:
            return kept[::-1] if kept else [line[: room + len(line)]]
        kept.append(line)
    return kept[::-1]
