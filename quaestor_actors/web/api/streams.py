"""The operations that send events and output: once, or as they come."""

from __future__ import annotations

import asyncio
import json
import logging
import time
import zlib
from base64 import b64decode, b64encode
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import aclosing
from contextvars import copy_context
from functools import cache
from pathlib import Path
from typing import Any, TypeVar

from starlette.concurrency import iterate_in_threadpool, run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.responses import Response, StreamingResponse

from quaestor_actors.adapters.output.changed_files import ChangedFiles, FileChanges
from quaestor_actors.adapters.output.member_output import OutputPosition
from quaestor_actors.errors import QuaestorError
from quaestor_actors.operations.periods import Period, period_of, typed_moment
from quaestor_actors.operations.queries.events_of_hosts import EVENTS, EventsOfHosts
from quaestor_actors.operations.queries.output_of_hosts import (
    FEW_LINES,
    LINES,
    Lines,
    OutputOfHosts,
    documents,
    usual_count,
)
from quaestor_actors.operations.queries.records import POLL_S, logs_in, records_in
from quaestor_actors.operations.remarks import collected_remarks, remark
from quaestor_actors.operations.views.events import HostEvent, host_events_listing
from quaestor_actors.operations.views.listing import document_of
from quaestor_actors.util import bounded
from quaestor_actors.web.api.followers import PAUSE_S, EventFeed, OutputElsewhere, events_in
from quaestor_actors.web.api.masked_output import OutputMask
from quaestor_actors.web.api.operations import JSON, Asked, Operation, Parameter, Piece, Place, Stream, truth
from quaestor_actors.web.api.received_events import ReceivedEvents, received_events
from quaestor_actors.web.api.rights import select_recorded

KEEP_ALIVE_S = 15.0
"""A stream never rests longer than this, because proxies close silent connections."""
MOST_EVENTS = 5_000
"""In one answer."""
LONGEST_LINE = 1 << 18
"""In bytes. A longer line is sent in parts."""
_LONGEST_PLACE = 1 << 20
"""In bytes, of what a client says that it has got."""
_AT_ONCE = 65536
"""Characters. One piece for each line would take most of the time."""
_RETRY_MS = 1000
"""A browser comes back after this time, instead of some seconds."""
_PROGRAMS, _BROWSERS = "application/x-ndjson", "text/event-stream"
STREAM_TYPES = (_PROGRAMS, _BROWSERS)
_HEADERS = {"Cache-Control": "no-store", "X-Accel-Buffering": "no"}
"""The second one keeps nginx from collecting the stream: https://nginx.org/en/docs/http/ngx_http_proxy_module.html"""

T = TypeVar("T")

_log = logging.getLogger("api")


@cache
def _changes() -> FileChanges:
    return FileChanges()


@cache
def _feed(directory: Path) -> EventFeed:
    return EventFeed(directory, _changes())


@cache
def _elsewhere(directory: Path) -> OutputElsewhere:
    return OutputElsewhere(directory)


# Events


async def events(asked: Asked) -> Any:
    """Return what has happened, or send it as it comes."""
    period, count = _period(asked), asked.values["lines"]
    if count is None:
        count = MOST_EVENTS if period else EVENTS
    count = min(count, MOST_EVENTS)
    if asked.values["follow"]:
        known = _place(asked, received_events)
        return Stream(_followed_events(asked, period, count, known))
    source = await run_in_threadpool(_open_events, asked)
    found = await run_in_threadpool(_newest, source, period, count)
    return document_of(host_events_listing(found, cluster=asked.directory.name))


async def _followed_events(
    asked: Asked, period: Period, count: int, received: ReceivedEvents | None
) -> AsyncGenerator[Piece, None]:
    cluster = asked.directory.name
    feed = _feed(asked.directory)
    async with feed.joined():
        source = await run_in_threadpool(_open_events, asked)
        while True:
            number = feed.end
            if received is None:
                received = feed.received.copy()
                yield await run_in_threadpool(_newest_lines, source, period, count, cluster, received.note)
            else:
                # The client comes back, or was too slow for the feed.
                since = Period(since=min(received.since.values(), default=0.0))
                yield await run_in_threadpool(_newest_lines, source, since, MOST_EVENTS, cluster, received.missed)
            yield Place(received.text())
            while (batches := await feed.after(number, KEEP_ALIVE_S)) is not None:
                number += len(batches)
                new = received.add(one for batch in batches for one in batch.events)
                for batch in batches:
                    received.move_on(batch.complete_until)
                if lines := _event_lines([one for one in new if source.selects(one)], cluster):
                    yield lines
                    yield Place(received.text())
                else:
                    yield ""


def _open_events(asked: Asked) -> EventsOfHosts:
    return events_in(asked.directory, select_recorded(asked))


def _newest(source: EventsOfHosts, period: Period, count: int) -> list[HostEvent]:
    found = source.newest(period, count)
    for note in source.notes:
        remark(note)
    return found


def _newest_lines(
    source: EventsOfHosts, period: Period, count: int, cluster: str, new: Callable[[list[HostEvent]], list[HostEvent]]
) -> str:
    with collected_remarks() as remarks:
        found = new(_newest(source, period, count))
    return _event_lines(found, cluster, remarks)


def _event_lines(found: Iterable[HostEvent], cluster: str, remarks: Iterable[str] = ()) -> str:
    """Return a document for each event, like `quaestor events --follow -o json`."""
    documents = [dict(document_of(host_events_listing([one], cluster=cluster))) for one in found]
    if remarks:
        documents.insert(0, {**document_of(host_events_listing([], cluster=cluster)), "remarks": list(remarks)})
    return "".join([f"{json.dumps(document)}\n" for document in documents])


# Output


def logs(asked: Asked) -> Stream:
    """Send the output of members: the last lines, or also those that come."""
    period, count = _period(asked), asked.values["lines"]
    selectors = select_recorded(asked)
    if count is None:
        count = usual_count(selectors, period)
    known = _place(asked, _positions) if asked.values["follow"] else None
    return Stream(_output(asked, selectors, period, count, known))


async def _output(
    asked: Asked,
    selectors: Sequence[str],
    period: Period,
    count: int | None,
    known: Mapping[str, OutputPosition] | None,
) -> AsyncGenerator[Piece, None]:
    is_followed = asked.values["follow"]

    def newest() -> tuple[OutputOfHosts, Iterable[Lines], list[str]]:
        records = records_in(asked.directory)
        with collected_remarks() as remarks:
            output = OutputOfHosts(
                log_directory,
                records,
                selectors,
                count=count,
                period=period,
                positions=known,
                optional={*selectors} - {*asked.selectors},
            )
            found = output.newest(has_times=True, is_followed=is_followed, longest_line=LONGEST_LINE)
            return output, found, remarks

    log_directory = await run_in_threadpool(logs_in, asked.directory)
    output, found, remarks = await run_in_threadpool(newest)
    mask = OutputMask(asked.directory, longest_line=LONGEST_LINE, is_followed=is_followed)
    yield _remark_lines(remarks)
    async for text in iterate_in_threadpool(_pieces(mask.apply(found))):
        yield text
    if not is_followed:
        return
    yield Place(_text_of(output.positions()))
    files = ChangedFiles(_changes(), output.own.values())
    try:
        async for text in _added_output(output, files, _elsewhere(asked.directory), mask, log_directory):
            yield text
            if text:
                yield Place(_text_of(output.positions()))
    finally:
        files.close()


async def _added_output(
    output: OutputOfHosts, files: ChangedFiles, others: OutputElsewhere, mask: OutputMask, log_directory: Path
) -> AsyncIterator[str]:
    members = {path: member for member, path in output.own.items()}
    answer: asyncio.Task[Any] | None = None
    try:
        while True:
            if output.has_others and answer is None:
                answer = asyncio.create_task(others.after(output.elsewhere))
                answer.add_done_callback(lambda _: files.wake())
            again = [*output.behind, *output.in_rotation]
            timeout_s = 0.0 if output.behind else POLL_S if again else KEEP_ALIVE_S
            changed = [members[path] for path in await files.next(timeout_s)]
            with collected_remarks() as remarks:
                added = output.added_here(dict.fromkeys([*changed, *again]))
                found: list[Lines] = bounded.write(log_directory, copy_context().run, list, added)
                if answer is not None and answer.done():
                    found += output.taken(answer.result())
                    answer = None
            # Masking many lines would hold up all other clients.
            lines = await run_in_threadpool("".join, _pieces(mask.apply(found))) if found else ""
            yield _remark_lines(remarks) + lines
            await asyncio.sleep(0.0 if output.behind else PAUSE_S)
    finally:
        if answer is not None:
            answer.cancel()


def _remark_lines(remarks: Iterable[str]) -> str:
    document = {"time": None, "member": "", "text": ""}
    return "".join([f"{json.dumps({**document, 'remarks': [each]})}\n" for each in remarks])


def _pieces(found: Iterable[Lines]) -> Iterator[str]:
    """Yield lines of JSON in pieces of a sensible size."""
    ready: list[str] = []
    length = 0
    for lines in found:
        ready.append(documents(lines))
        length += len(ready[-1])
        if length > _AT_ONCE:
            yield "".join(ready)
            ready, length = [], 0
    yield "".join(ready)


def _text_of(positions: Mapping[str, OutputPosition]) -> str:
    """Return positions as a text that `_positions` reads. Those of a thousand members must fit into a header."""
    found = {
        # A client that comes back gets an unfinished line from its beginning.
        member: [max(0, each.offset - len(each.rest)), each.rotated, each.rotated_end]
        for member, each in positions.items()
    }
    return b64encode(zlib.compress(json.dumps(found, separators=(",", ":")).encode())).decode()


def _positions(text: str) -> dict[str, OutputPosition]:
    try:
        found = json.loads(zlib.decompressobj().decompress(b64decode(text, validate=True), _LONGEST_PLACE))
        return {
            member: OutputPosition(offset=_offset(offset), rotated=rotated, rotated_end=_offset(rotated_end))
            for member, (offset, rotated, rotated_end) in found.items()
        }
    except (AttributeError, OverflowError, TypeError, ValueError, zlib.error) as error:
        raise ValueError(f"{text[:100]!r} is no id of a line") from error


def _offset(value: Any) -> int:
    if not 0 <= value < 1 << 62:
        raise ValueError(f"{value!r} is no offset in a file")
    return int(value)


# Both


def _period(asked: Asked) -> Period:
    since, until = asked.values["since"], asked.values["until"]
    if until is not None and asked.values["follow"]:
        raise HTTPException(400, "follow sends what comes, and until ends before: choose one of them")
    try:
        return period_of(since, until, time.time())
    except ValueError as error:
        raise HTTPException(400, str(error).replace("--", "")) from error


def _place(asked: Asked, read: Callable[[str], T]) -> T | None:
    """Return the place at which a client goes on that comes back; None: it is new."""
    text = asked.headers.get("Last-Event-ID")
    if not text or not asked.values["follow"]:
        return None
    try:
        return read(text)
    except ValueError as error:
        raise HTTPException(400, f"Last-Event-ID: {error}") from error


async def send_stream(asked: Asked, stream: Stream) -> Response:
    """Send a stream in the form that the client wants.

    Raises:
        QuaestorError: it cannot even begin.
    """
    # An error after the first piece can only end the stream.
    first = await anext(stream.pieces)
    is_for_browser = asked.values["follow"] and _BROWSERS in asked.headers.get("Accept", "")
    body = _sent(asked, first, stream.pieces, is_for_browser=is_for_browser)
    return StreamingResponse(body, media_type=_BROWSERS if is_for_browser else _PROGRAMS, headers=_HEADERS)


async def _sent(
    asked: Asked, first: Piece, pieces: AsyncGenerator[Piece, None], *, is_for_browser: bool
) -> AsyncIterator[str]:
    if is_for_browser:
        yield f"retry: {_RETRY_MS}\n"
    sent_at = time.monotonic()
    async with aclosing(pieces):
        try:
            async for piece in _after(first, pieces):
                if not asked.is_valid():
                    return
                if piece:
                    text = _for_browser(piece) if is_for_browser else piece if isinstance(piece, str) else ""
                elif time.monotonic() - sent_at >= KEEP_ALIVE_S:
                    # A space before a line of JSON means nothing.
                    text = ":\n" if is_for_browser else " "
                else:
                    continue
                if text:
                    yield text
                    sent_at = time.monotonic()
        except QuaestorError as error:
            _log.warning("a stream for %s ends: %s", asked.token.name, error)


async def _after(first: Piece, pieces: AsyncIterator[Piece]) -> AsyncIterator[Piece]:
    yield first
    async for piece in pieces:
        yield piece


def _for_browser(piece: Piece) -> str:
    """Return a part of a server-sent event, which an empty line ends."""
    if isinstance(piece, Place):
        return f"id: {piece.text}\n\n"
    return "".join([f"data: {line}\n" for line in piece.splitlines()])


# The operations


def _count(value: Any) -> int:
    if not str(value).isdecimal():
        raise ValueError(f"{value!r} is no number of lines")
    return int(value)


FOLLOW = Parameter(
    name="follow",
    description="Keep sending new data until the client closes the connection.",
    schema={"type": "boolean"},
    read=truth,
    default=False,
)
_TIMES = (
    Parameter(
        name="since",
        description="Send nothing before this time: `10m` (ago), `03:15`, `yesterday`, `2026-12-22 03:15`.",
        schema={"type": "string"},
        read=typed_moment,
    ),
    Parameter(
        name="until",
        description="Send nothing after this time. Same formats as `since`.",
        schema={"type": "string"},
        read=typed_moment,
    ),
    FOLLOW,
)

OPERATIONS = (
    Operation(
        method="GET",
        path="/v1/events",
        summary="The events of all hosts. `follow` streams new events.",
        answer=events,
        has_selectors=True,
        parameters=(
            Parameter(
                name="lines",
                description=f"Send only this many of the newest events. Default: {EVENTS}. With `since` or `until`, "
                f"the default is the maximum, {MOST_EVENTS}.",
                schema={"type": "integer", "minimum": 0},
                read=_count,
            ),
            *_TIMES,
        ),
        schema="events",
        media_types=(JSON, *STREAM_TYPES),
    ),
    Operation(
        method="GET",
        path="/v1/logs",
        summary="The output of members on all hosts, as JSON lines. `follow` streams new lines.",
        answer=logs,
        has_selectors=True,
        parameters=(
            Parameter(
                name="lines",
                description=f"Send only this many of each member's last lines. Default: {LINES}, or "
                f"{FEW_LINES} without `select`, or all with `since` or `until`.",
                schema={"type": "integer", "minimum": 0},
                read=_count,
            ),
            *_TIMES,
        ),
        schema="logs",
        media_types=STREAM_TYPES,
    ),
)
