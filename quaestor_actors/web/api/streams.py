"""Declares and handles `/v1/events` and `/v1/logs`, which return or stream events and members' output."""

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
from functools import cache, lru_cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from starlette.concurrency import iterate_in_threadpool, run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect
from starlette.responses import Response, StreamingResponse

from quaestor_actors.adapters.output.changed_files import FileChangeDispatcher, FileChangeSubscription
from quaestor_actors.adapters.output.member_output import OutputPosition
from quaestor_actors.adapters.output.search_process import SearchProcess, TooManySearchesError
from quaestor_actors.core.member.log_search import MAX_PATTERN_CHARS, InvalidPatternError, LogPattern
from quaestor_actors.core.member.newest_lines import OutputLines
from quaestor_actors.errors import QuaestorError
from quaestor_actors.operations.periods import Period, build_period, parse_time_argument
from quaestor_actors.operations.queries.events_of_hosts import DEFAULT_EVENT_COUNT, AllHostsEventReader
from quaestor_actors.operations.queries.host_records import RemoteLogFetcher
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.queries.output_of_hosts import (
    DEFAULT_LINE_COUNT,
    LINE_COUNT_WITHOUT_SELECTOR,
    AllHostsOutputReader,
    OutputFilter,
    choose_line_count,
    select_matching,
)
from quaestor_actors.operations.queries.records import POLL_INTERVAL_S, require_log_directory
from quaestor_actors.operations.remarks import collect_remarks, emit_remark
from quaestor_actors.operations.views.events import HostEvent, build_host_events_listing
from quaestor_actors.operations.views.listing import resolve_document
from quaestor_actors.util import bounded
from quaestor_actors.web.api.followers import MIN_READ_INTERVAL_S, EventFeed, RemoteOutputPoller, open_events
from quaestor_actors.web.api.operations import (
    JSON_MEDIA_TYPE,
    ApiOperation,
    ApiParameter,
    ApiRequest,
    ResumePoint,
    StreamChunk,
    StreamResult,
    define_flag,
)
from quaestor_actors.web.api.output import MAX_MARKED_LINES, OutputMasker, OutputStyle, encode_styled_lines
from quaestor_actors.web.api.received_events import ReceivedEvents, parse_received_events
from quaestor_actors.web.api.rights import limit_to_logs

if TYPE_CHECKING:
    from quaestor_actors.util.json_types import Json
    from quaestor_actors.web.documents import LogStreamRemarkDocument

KEEP_ALIVE_S = 15.0
"""The seconds of silence after which a stream sends a keep-alive, since proxies close idle connections."""
MAX_EVENTS = 5_000
"""In one response."""
MAX_LINE_BYTES = 1 << 18
"""A longer line is sent in parts."""
_MAX_TOKEN_BYTES = 1 << 20
"""Of a resume token, after decompression."""
_CHUNK_CHARS = 65536
"""Sending each line as a chunk of its own would cost more time than everything else."""
_BROWSER_RETRY_MS = 1000
"""When a browser reconnects to a broken stream. Its default is some seconds."""
_NDJSON_MEDIA_TYPE, _SSE_MEDIA_TYPE = "application/x-ndjson", "text/event-stream"
STREAM_MEDIA_TYPES = (_NDJSON_MEDIA_TYPE, _SSE_MEDIA_TYPE)
_STREAM_HEADERS = {"Cache-Control": "no-store", "X-Accel-Buffering": "no"}
"""`X-Accel-Buffering` is for nginx: https://nginx.org/en/docs/http/ngx_http_proxy_module.html"""

T = TypeVar("T")

_log = logging.getLogger("api")


@cache
def _get_dispatcher() -> FileChangeDispatcher:
    return FileChangeDispatcher()


@lru_cache(maxsize=1)
def _get_event_feed(cluster: RunningCluster, _hosts: tuple[str, ...]) -> EventFeed:
    return EventFeed(cluster, _get_dispatcher())


@cache
def _get_poller(cluster: RunningCluster) -> RemoteOutputPoller:
    return RemoteOutputPoller(cluster)


# Events


async def _get_events(request: ApiRequest) -> Mapping[str, object] | StreamResult:
    period, count = parse_period(request), request.values["lines"]
    if count is None:
        count = MAX_EVENTS if period else DEFAULT_EVENT_COUNT
    count = min(count, MAX_EVENTS)
    if request.values["follow"]:
        known = parse_resume_point(request, parse_received_events)
        return StreamResult(_stream_events(request, period, count, known))
    source = await run_in_threadpool(_open_reader, request)
    found = await run_in_threadpool(_read_newest, source, period, count)
    return resolve_document(build_host_events_listing(found, cluster=request.directory.name))


async def _stream_events(
    request: ApiRequest, period: Period, count: int, received: ReceivedEvents | None
) -> AsyncGenerator[StreamChunk]:
    cluster = request.directory.name
    feed = _get_event_feed(request.cluster, request.hosts)
    async with feed.subscribe() as position:
        source = await run_in_threadpool(_open_reader, request)
        while True:
            position.next_batch = feed.next_batch
            if received is None:
                received = feed.received.copy()
                yield await run_in_threadpool(_encode_newest, source, period, count, cluster, received.add_all)
            else:
                # The client has reconnected, or was too slow for the feed.
                since = Period(since=min(received.since.values(), default=0.0))
                yield await run_in_threadpool(_encode_newest, source, since, MAX_EVENTS, cluster, received.add_missed)
            yield ResumePoint(received.to_token())
            while (batches := await feed.wait(position, KEEP_ALIVE_S)) is not None:
                new = received.add(one for batch in batches for one in batch.events)
                for batch in batches:
                    received.forget_before(batch.complete_until)
                if lines := _encode_events([one for one in new if source.is_selected(one)], cluster):
                    yield lines
                    yield ResumePoint(received.to_token())
                else:
                    yield ""


def _open_reader(request: ApiRequest) -> AllHostsEventReader:
    return open_events(request.cluster, limit_to_logs(request))


def _read_newest(source: AllHostsEventReader, period: Period, count: int) -> list[HostEvent]:
    found = source.read_newest(period, count)
    for warning in (*source.take_gaps(), *source.warnings):
        emit_remark(warning)
    return found


def _encode_newest(
    source: AllHostsEventReader,
    period: Period,
    count: int,
    cluster: str,
    select_new: Callable[[list[HostEvent]], list[HostEvent]],
) -> str:
    with collect_remarks() as remarks:
        found = select_new(_read_newest(source, period, count))
    return _encode_events(found, cluster, remarks)


def _encode_events(found: Iterable[HostEvent], cluster: str, remarks: Iterable[str] = ()) -> str:
    """Encode each event as a line of JSON, like `quaestor events --follow -o json`."""
    documents = [dict(resolve_document(build_host_events_listing([one], cluster=cluster))) for one in found]
    if remarks:
        documents.insert(
            0, {**resolve_document(build_host_events_listing([], cluster=cluster)), "remarks": list(remarks)}
        )
    return "".join([f"{json.dumps(document)}\n" for document in documents])


# Output


def _get_logs(request: ApiRequest) -> StreamResult:
    period, count = parse_period(request), request.values["lines"]
    selectors = limit_to_logs(request)
    pattern = _parse_pattern(request)
    if count is None and request.values["limit"] is None:
        count = choose_line_count(selectors, period, is_search=pattern is not None)
    known = parse_resume_point(request, _decode_positions) if request.values["follow"] else None
    stream = partial(_stream_output, request, selectors, period, count, known)
    return StreamResult(stream(None) if pattern is None else _stream_search(pattern, request.token.name, stream))


def _parse_pattern(request: ApiRequest) -> LogPattern | None:
    values = request.values
    if values["grep"] is None:
        return None
    return LogPattern(text=values["grep"], ignores_case=values["ignore_case"], is_fixed_string=values["fixed_strings"])


async def _stream_search(
    pattern: LogPattern, token_name: str, stream: Callable[[SearchProcess], AsyncGenerator[StreamChunk]]
) -> AsyncGenerator[StreamChunk]:
    """Yield the chunks of a stream that has a search process for as long as it lasts."""
    try:
        with SearchProcess(pattern, token_name=token_name) as process:
            await run_in_threadpool(process.check_pattern)
            async with aclosing(stream(process)) as chunks:
                async for chunk in chunks:
                    yield chunk
    except InvalidPatternError as error:
        raise HTTPException(400, f"grep: {error}") from error
    except TooManySearchesError as error:
        raise HTTPException(503, str(error)) from error


async def _run_while_connected(request: ApiRequest, function: Callable[[], T]) -> T:
    """Run a function on a thread, but stop waiting for it if the client leaves, so that its search is ended."""
    call = asyncio.create_task(run_in_threadpool(function))
    while not (await asyncio.wait([call], timeout=POLL_INTERVAL_S))[0]:
        if await request.is_disconnected():
            # Nobody is left to be told that the call has failed.
            call.add_done_callback(asyncio.Task.exception)
            raise ClientDisconnect
    return call.result()


async def _stream_output(
    request: ApiRequest,
    selectors: Sequence[str],
    period: Period,
    count: int | None,
    known: Mapping[str, OutputPosition] | None,
    process: SearchProcess | None,
) -> AsyncGenerator[StreamChunk]:
    is_following, limit = request.values["follow"], request.values["limit"]
    masker = OutputMasker(request.directory, max_line_bytes=MAX_LINE_BYTES, is_following=is_following)
    encode = partial(_encode_chunks, style=request.values["style"])
    line_filter = None
    # A client that has reconnected gets all that it has missed.
    if known is None and (process is not None or limit is not None):
        line_filter = OutputFilter(
            process=process,
            limit=limit,
            secrets=masker.read_secrets(),
            is_count_implicit=request.values["lines"] is None,
            is_following=is_following,
        )

    def encode_new(found: list[OutputLines]) -> str:
        with collect_remarks() as remarks:
            lines = "".join(encode(select_matching(process, masker.mask(found))))
        return _encode_remarks(remarks) + lines

    def read_newest() -> tuple[AllHostsOutputReader, Iterable[OutputLines], list[str]]:
        records = RemoteLogFetcher(request.cluster)
        with collect_remarks() as remarks:
            output = AllHostsOutputReader(
                log_directory,
                records,
                selectors,
                count=count,
                period=period,
                positions=known,
                optional_selectors={*selectors} - {*request.selectors},
                line_filter=line_filter,
            )
            found = output.read_newest(has_times=True, is_following=is_following, max_line_bytes=MAX_LINE_BYTES)
            found = masker.mask(found)
            return output, found if known is None else select_matching(process, found), remarks

    log_directory = await run_in_threadpool(require_log_directory, request.directory)
    output, found, remarks = await _run_while_connected(request, read_newest)
    yield _encode_remarks(remarks)
    async for text in iterate_in_threadpool(encode(found)):
        yield text
    if not is_following:
        return
    yield ResumePoint(_encode_positions(output.collect_positions()))
    files = FileChangeSubscription(_get_dispatcher(), output.local_files.values())
    try:
        async for added in _stream_new(output, files, _get_poller(request.cluster), encode_new, log_directory):
            yield added or ""
            if added is not None:
                yield ResumePoint(_encode_positions(output.collect_positions()))
    finally:
        files.close()


async def _stream_new(
    output: AllHostsOutputReader,
    files: FileChangeSubscription,
    others: RemoteOutputPoller,
    encode: Callable[[list[OutputLines]], str],
    log_directory: Path,
) -> AsyncIterator[str | None]:
    """Yield the JSON of new lines, which is empty if none of them matches; or None if there are no new lines."""
    members = {path: member for member, path in output.local_files.items()}
    answer: asyncio.Task[Any] | None = None
    try:
        while True:
            if output.has_other_hosts and answer is None:
                answer = asyncio.create_task(
                    others.fetch_after(output.remote_positions, is_behind=output.is_behind_hosts)
                )
                answer.add_done_callback(lambda _: files.wake_reader())
            again = [*output.members_behind, *output.members_rotating]
            timeout_s = 0.0 if output.members_behind else POLL_INTERVAL_S if again else KEEP_ALIVE_S
            changed = [members[path] for path in await files.wait_for_changes(timeout_s)]
            with collect_remarks() as remarks:
                added = output.read_local(dict.fromkeys([*changed, *again]))
                found: list[OutputLines] = bounded.write_with_timeout(log_directory, copy_context().run, list, added)
                if answer is not None and answer.done():
                    found += output.take_replies(answer.result())
                    answer = None
            # Masking many lines would hold up all other clients.
            lines = await run_in_threadpool(encode, found) if found else ""
            yield _encode_remarks(remarks) + lines if found or remarks else None
            is_behind = output.members_behind or (answer is None and output.is_behind_hosts)
            await asyncio.sleep(0.0 if is_behind else MIN_READ_INTERVAL_S)
    finally:
        if answer is not None:
            answer.cancel()


def _encode_remarks(remarks: Iterable[str]) -> str:
    lines: list[LogStreamRemarkDocument] = [
        {"time": None, "member": "", "text": "", "remarks": [each]} for each in remarks
    ]
    return "".join([f"{json.dumps(line)}\n" for line in lines])


def _encode_chunks(found: Iterable[OutputLines], style: OutputStyle) -> Iterator[str]:
    ready: list[str] = []
    length = 0
    for lines in found:
        ready.append(encode_styled_lines(lines, style))
        length += len(ready[-1])
        if length > _CHUNK_CHARS:
            yield "".join(ready)
            ready, length = [], 0
    yield "".join(ready)


def _encode_positions(positions: Mapping[str, OutputPosition]) -> str:
    """Return a resume token. It is compressed, because it must fit into an HTTP header even with a thousand members."""
    found = {
        # A client that reconnects gets an unfinished line from its beginning.
        # Hosts of 0.4.0 expect a third number.
        member: [max(0, each.offset - len(each.rest)), each.rotated, 0]
        for member, each in positions.items()
    }
    return b64encode(zlib.compress(json.dumps(found, separators=(",", ":")).encode())).decode()


def _decode_positions(text: str) -> dict[str, OutputPosition]:
    try:
        found = json.loads(zlib.decompressobj().decompress(b64decode(text, validate=True), _MAX_TOKEN_BYTES))
        return {
            member: OutputPosition(offset=parse_offset(offset), rotated=rotated)
            for member, (offset, rotated, _) in found.items()
        }
    except (AttributeError, OverflowError, TypeError, ValueError, zlib.error) as error:
        raise ValueError(f"{text[:100]!r} is no id of a line") from error


def parse_offset(value: float) -> int:
    if not 0 <= value < 1 << 62:
        raise ValueError(f"{value!r} is no offset in a file")
    return int(value)


# Shared by events and output


def parse_period(request: ApiRequest) -> Period:
    since, until = request.values["since"], request.values["until"]
    if until is not None and request.values["follow"]:
        raise HTTPException(400, "follow and until exclude each other: give only one of them")
    try:
        return build_period(since, until, time.time())
    except ValueError as error:
        raise HTTPException(400, str(error).replace("--", "")) from error


def parse_resume_point(request: ApiRequest, read: Callable[[str], T]) -> T | None:
    """Parse the Last-Event-ID header of a reconnecting client, or return None for a new client."""
    text = request.headers.get("Last-Event-ID")
    if not text or not request.values["follow"]:
        return None
    try:
        return read(text)
    except ValueError as error:
        raise HTTPException(400, f"Last-Event-ID: {error}") from error


async def send_stream(request: ApiRequest, stream: StreamResult) -> Response:
    """Send server-sent events or JSON lines, whichever the client accepts. An error of the first chunk is raised."""
    # An error after the first chunk can only end the stream.
    first = await anext(stream.chunks)
    is_for_browser = request.values["follow"] and _SSE_MEDIA_TYPE in request.headers.get("Accept", "")
    body = _write_body(request, first, stream.chunks, is_for_browser=is_for_browser)
    return StreamingResponse(
        body, media_type=_SSE_MEDIA_TYPE if is_for_browser else _NDJSON_MEDIA_TYPE, headers=_STREAM_HEADERS
    )


async def _write_body(
    request: ApiRequest, first: StreamChunk, chunks: AsyncGenerator[StreamChunk], *, is_for_browser: bool
) -> AsyncIterator[str]:
    if is_for_browser:
        yield f"retry: {_BROWSER_RETRY_MS}\n"
    sent_at = time.monotonic()
    async with aclosing(chunks):
        try:
            async for chunk in _prepend(first, chunks):
                if not request.may_continue():
                    return
                if chunk:
                    text = _format_event(chunk) if is_for_browser else chunk if isinstance(chunk, str) else ""
                elif time.monotonic() - sent_at >= KEEP_ALIVE_S:
                    # A space before a line of JSON means nothing.
                    text = ":\n" if is_for_browser else " "
                else:
                    continue
                if text:
                    yield text
                    sent_at = time.monotonic()
        except QuaestorError as error:
            _log.warning("a stream for %s ends: %s", request.token.name, error)


async def _prepend(first: StreamChunk, chunks: AsyncIterator[StreamChunk]) -> AsyncIterator[StreamChunk]:
    yield first
    async for chunk in chunks:
        yield chunk


def _format_event(chunk: StreamChunk) -> str:
    if isinstance(chunk, ResumePoint):
        return f"id: {chunk.token}\n\n"
    return "".join([f"data: {line}\n" for line in chunk.splitlines()])


# The operations


def parse_count(value: Json) -> int:
    if not str(value).isdecimal():
        raise ValueError(f"{value!r} is no number of lines")
    return int(str(value))


def _parse_style(value: Json) -> OutputStyle:
    if value not in list(OutputStyle):
        raise ValueError(f"{value!r} is none of {', '.join(OutputStyle)}")
    return OutputStyle(str(value))


FOLLOW_PARAMETER = define_flag("follow", "Keep sending new data until the client closes the connection.")
TIME_PARAMETERS = (
    ApiParameter(
        name="since",
        description="Send nothing before this time: `10m` (ago), `03:15`, `yesterday`, `2026-12-22 03:15`.",
        parse=parse_time_argument,
    ),
    ApiParameter(
        name="until", description="Send nothing after this time. Same formats as `since`.", parse=parse_time_argument
    ),
    FOLLOW_PARAMETER,
)

OPERATIONS = (
    ApiOperation(
        method="GET",
        path="/v1/events",
        summary="The events of all hosts. `follow` streams new events.",
        handler=_get_events,
        accepts_selectors=True,
        parameters=(
            ApiParameter(
                name="lines",
                description=f"Send only this many of the newest events. Default: {DEFAULT_EVENT_COUNT}. "
                f"With `since` or `until`, the default is the maximum, {MAX_EVENTS}.",
                schema={"type": "integer", "minimum": 0},
                parse=parse_count,
            ),
            *TIME_PARAMETERS,
        ),
        schema_name="events",
        media_types=(JSON_MEDIA_TYPE, *STREAM_MEDIA_TYPES),
    ),
    ApiOperation(
        method="GET",
        path="/v1/logs",
        summary="The output of members on all hosts, as JSON lines. `follow` streams new lines.",
        handler=_get_logs,
        accepts_selectors=True,
        parameters=(
            ApiParameter(
                name="lines",
                description=f"Send only this many of each member's last lines. Default: {DEFAULT_LINE_COUNT}, or "
                f"{LINE_COUNT_WITHOUT_SELECTOR} without `select` and `grep`, or all with `since`, `until` or `limit`.",
                schema={"type": "integer", "minimum": 0},
                parse=parse_count,
            ),
            ApiParameter(
                name="limit",
                description="Send only this many of the newest lines of all members together. "
                "With `follow`, it limits only the first lines.",
                schema={"type": "integer", "minimum": 0},
                parse=parse_count,
            ),
            ApiParameter(
                name="grep",
                description="Send only the lines that match this regular expression, in Python's syntax. "
                "`lines` and `limit` then count matching lines.",
                schema={"type": "string", "maxLength": MAX_PATTERN_CHARS},
            ),
            define_flag("ignore_case", "With `grep`: ignore the case of letters."),
            define_flag("fixed_strings", "With `grep`: search for its text as it stands."),
            ApiParameter(
                name="style",
                description="`plain` removes escape codes, and all but the last state of a progress bar. `marked` does "
                "the same, but keeps colours, and adds `is_error`. Of the lines that a member writes at one time, "
                f"it sends only the last {MAX_MARKED_LINES}.",
                schema={"type": "string", "enum": list(OutputStyle)},
                parse=_parse_style,
                default=OutputStyle.RAW,
            ),
            *TIME_PARAMETERS,
        ),
        schema_name="logs",
        media_types=STREAM_MEDIA_TYPES,
    ),
)
