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
from quaestor_actors.operations.queries.events_of_hosts import DEFAULT_EVENT_DISPLAY_LIMIT, AllHostsEventReader
from quaestor_actors.operations.queries.host_records import RemoteLogFetcher
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.queries.output_of_hosts import (
    DEFAULT_LINE_COUNT,
    LINE_COUNT_WITHOUT_SELECTOR,
    AllHostsOutputReader,
    OutputFilter,
    choose_default_line_count,
    select_matching_lines,
)
from quaestor_actors.operations.queries.records import POLL_INTERVAL_S, require_log_directory
from quaestor_actors.operations.remarks import collect_remarks, emit_remark
from quaestor_actors.operations.views.events import HostEvent, build_host_events_listing
from quaestor_actors.operations.views.listing import resolve_listing_document
from quaestor_actors.util import bounded
from quaestor_actors.web.api.followers import (
    MIN_FILE_READ_INTERVAL_S,
    EventFeed,
    RemoteOutputPoller,
    open_cluster_events,
)
from quaestor_actors.web.api.masked_output import OutputMasker
from quaestor_actors.web.api.operations import (
    JSON_MEDIA_TYPE,
    ApiOperation,
    ApiParameter,
    ApiRequest,
    StreamChunk,
    StreamResult,
    StreamResumePoint,
    define_flag,
)
from quaestor_actors.web.api.received_events import ReceivedEventTracker, parse_received_events
from quaestor_actors.web.api.rights import limit_log_selectors_to_token
from quaestor_actors.web.api.styled_output import MAX_MARKED_LINES, OutputStyle, encode_styled_lines

if TYPE_CHECKING:
    from quaestor_actors.util.json_types import Json
    from quaestor_actors.web.documents import LogStreamRemarkDocument

STREAM_KEEP_ALIVE_INTERVAL_S = 15.0
"""The seconds of silence after which a stream sends a keep-alive, since proxies close idle connections."""
MAX_EVENTS_PER_RESPONSE = 5_000
"""The maximum number of events in one response."""
MAX_LINE_BYTES = 1 << 18
"""The length in bytes above which a line of a member's output is sent in parts."""
_MAX_RESUME_TOKEN_BYTES = 1 << 20
"""The maximum size of the resume point that a client sends, after decompression."""
_OUTPUT_CHUNK_CHARS = 65536
"""The number of characters of member output that are collected before they are sent as one chunk.

Sending each line as a chunk of its own would cost more time than everything else.
"""
_BROWSER_RETRY_MS = 1000
"""The milliseconds after which a browser reconnects to a broken event stream.

Its default is some seconds.
"""
_NDJSON_MEDIA_TYPE, _SSE_MEDIA_TYPE = "application/x-ndjson", "text/event-stream"
STREAM_MEDIA_TYPES = (_NDJSON_MEDIA_TYPE, _SSE_MEDIA_TYPE)
_STREAM_HEADERS = {"Cache-Control": "no-store", "X-Accel-Buffering": "no"}
"""The HTTP headers of every streamed response, which turn off caching and proxy buffering.

`X-Accel-Buffering` is for nginx: https://nginx.org/en/docs/http/ngx_http_proxy_module.html
"""

T = TypeVar("T")

_log = logging.getLogger("api")


@cache
def _get_file_change_dispatcher() -> FileChangeDispatcher:
    return FileChangeDispatcher()


@lru_cache(maxsize=1)
def _get_event_feed(cluster: RunningCluster, _hosts: tuple[str, ...]) -> EventFeed:
    return EventFeed(cluster, _get_file_change_dispatcher())


@cache
def _get_shared_remote_log_poller(cluster: RunningCluster) -> RemoteOutputPoller:
    return RemoteOutputPoller(cluster)


# Events


async def handle_events(api_request: ApiRequest) -> Mapping[str, object] | StreamResult:
    """Return the recorded events, or stream them as they happen."""
    period, count = _parse_period(api_request), api_request.values["lines"]
    if count is None:
        count = MAX_EVENTS_PER_RESPONSE if period else DEFAULT_EVENT_DISPLAY_LIMIT
    count = min(count, MAX_EVENTS_PER_RESPONSE)
    if api_request.values["follow"]:
        known = _parse_resume_point(api_request, parse_received_events)
        return StreamResult(_stream_events(api_request, period, count, known))
    source = await run_in_threadpool(_open_event_reader, api_request)
    found = await run_in_threadpool(_read_newest_events, source, period, count)
    return resolve_listing_document(build_host_events_listing(found, cluster=api_request.directory.name))


async def _stream_events(
    api_request: ApiRequest, period: Period, count: int, received: ReceivedEventTracker | None
) -> AsyncGenerator[StreamChunk, None]:
    cluster = api_request.directory.name
    feed = _get_event_feed(api_request.cluster, api_request.hosts)
    async with feed.subscribe() as position:
        source = await run_in_threadpool(_open_event_reader, api_request)
        while True:
            position.next_batch_number = feed.next_batch_number
            if received is None:
                received = feed.received_events.copy()
                yield await run_in_threadpool(
                    _encode_newest_events, source, period, count, cluster, received.record_and_return_all_events
                )
            else:
                # The client has reconnected, or was too slow for the feed.
                since = Period(since=min(received.since.values(), default=0.0))
                yield await run_in_threadpool(
                    _encode_newest_events,
                    source,
                    since,
                    MAX_EVENTS_PER_RESPONSE,
                    cluster,
                    received.record_and_return_missed_events,
                )
            yield StreamResumePoint(received.to_resume_token())
            while (batches := await feed.wait_for_batches(position, STREAM_KEEP_ALIVE_INTERVAL_S)) is not None:
                new = received.record_and_return_new_events(one for batch in batches for one in batch.events)
                for batch in batches:
                    received.forget_events_before(batch.all_received_before_by_host)
                if lines := _encode_events([one for one in new if source.is_selected(one)], cluster):
                    yield lines
                    yield StreamResumePoint(received.to_resume_token())
                else:
                    yield ""


def _open_event_reader(api_request: ApiRequest) -> AllHostsEventReader:
    return open_cluster_events(api_request.cluster, limit_log_selectors_to_token(api_request))


def _read_newest_events(source: AllHostsEventReader, period: Period, count: int) -> list[HostEvent]:
    found = source.read_newest_events(period, count)
    for warning in (*source.take_remarks_on_missing_events(), *source.warnings):
        emit_remark(warning)
    return found


def _encode_newest_events(
    source: AllHostsEventReader,
    period: Period,
    count: int,
    cluster: str,
    select_new: Callable[[list[HostEvent]], list[HostEvent]],
) -> str:
    with collect_remarks() as remarks:
        found = select_new(_read_newest_events(source, period, count))
    return _encode_events(found, cluster, remarks)


def _encode_events(found: Iterable[HostEvent], cluster: str, remarks: Iterable[str] = ()) -> str:
    """Encode each event as a line of JSON, like `quaestor events --follow -o json`."""
    documents = [dict(resolve_listing_document(build_host_events_listing([one], cluster=cluster))) for one in found]
    if remarks:
        documents.insert(
            0, {**resolve_listing_document(build_host_events_listing([], cluster=cluster)), "remarks": list(remarks)}
        )
    return "".join([f"{json.dumps(document)}\n" for document in documents])


# Output


def handle_logs(api_request: ApiRequest) -> StreamResult:
    """Stream the output of members: the last lines, and with `follow` also the new ones."""
    period, count = _parse_period(api_request), api_request.values["lines"]
    selectors = limit_log_selectors_to_token(api_request)
    pattern = _parse_pattern(api_request)
    if count is None and api_request.values["limit"] is None:
        count = choose_default_line_count(selectors, period, is_search=pattern is not None)
    known = _parse_resume_point(api_request, _decode_output_positions) if api_request.values["follow"] else None
    stream = partial(_stream_output, api_request, selectors, period, count, known)
    return StreamResult(stream(None) if pattern is None else _stream_search(pattern, api_request.token.name, stream))


def _parse_pattern(api_request: ApiRequest) -> LogPattern | None:
    values = api_request.values
    if values["grep"] is None:
        return None
    return LogPattern(text=values["grep"], ignores_case=values["ignore_case"], is_fixed_string=values["fixed_strings"])


async def _stream_search(
    pattern: LogPattern, token_name: str, stream: Callable[[SearchProcess], AsyncGenerator[StreamChunk, None]]
) -> AsyncGenerator[StreamChunk, None]:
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


async def _run_while_connected(api_request: ApiRequest, function: Callable[[], T]) -> T:
    """Run a function on a thread, but stop waiting for it if the client leaves, so that its search is ended."""
    call = asyncio.create_task(run_in_threadpool(function))
    while not (await asyncio.wait([call], timeout=POLL_INTERVAL_S))[0]:
        if await api_request.is_disconnected():
            # Nobody is left to be told that the call has failed.
            call.add_done_callback(asyncio.Task.exception)
            raise ClientDisconnect
    return call.result()


async def _stream_output(
    api_request: ApiRequest,
    selectors: Sequence[str],
    period: Period,
    count: int | None,
    known: Mapping[str, OutputPosition] | None,
    process: SearchProcess | None,
) -> AsyncGenerator[StreamChunk, None]:
    is_following, limit = api_request.values["follow"], api_request.values["limit"]
    mask = OutputMasker(api_request.directory, max_line_bytes=MAX_LINE_BYTES, is_following=is_following)
    encode = partial(_encode_output_chunks, style=api_request.values["style"])
    line_filter = None
    # A client that has reconnected gets all that it has missed.
    if known is None and (process is not None or limit is not None):
        line_filter = OutputFilter(
            process=process,
            limit=limit,
            secrets=mask.read_secrets(),
            is_count_implicit=api_request.values["lines"] is None,
            is_following=is_following,
        )

    def encode_new_lines(found: list[OutputLines]) -> str:
        with collect_remarks() as remarks:
            lines = "".join(encode(select_matching_lines(process, mask.mask_secrets_in_lines(found))))
        return _encode_remarks_as_json_lines(remarks) + lines

    def read_newest_output() -> tuple[AllHostsOutputReader, Iterable[OutputLines], list[str]]:
        records = RemoteLogFetcher(api_request.cluster)
        with collect_remarks() as remarks:
            output = AllHostsOutputReader(
                log_directory,
                records,
                selectors,
                count=count,
                period=period,
                positions=known,
                optional_selectors={*selectors} - {*api_request.selectors},
                line_filter=line_filter,
            )
            found = output.read_newest_lines(has_times=True, is_following=is_following, max_line_bytes=MAX_LINE_BYTES)
            found = mask.mask_secrets_in_lines(found)
            return output, found if known is None else select_matching_lines(process, found), remarks

    log_directory = await run_in_threadpool(require_log_directory, api_request.directory)
    output, found, remarks = await _run_while_connected(api_request, read_newest_output)
    yield _encode_remarks_as_json_lines(remarks)
    async for text in iterate_in_threadpool(encode(found)):
        yield text
    if not is_following:
        return
    yield StreamResumePoint(_encode_output_positions(output.collect_read_positions_by_member()))
    files = FileChangeSubscription(_get_file_change_dispatcher(), output.local_files.values())
    try:
        async for added in _stream_new_output(
            output, files, _get_shared_remote_log_poller(api_request.cluster), encode_new_lines, log_directory
        ):
            yield added or ""
            if added is not None:
                yield StreamResumePoint(_encode_output_positions(output.collect_read_positions_by_member()))
    finally:
        files.close()


async def _stream_new_output(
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
                    others.fetch_output_after(
                        output.remote_log_read_positions, is_behind=output.has_unread_remote_lines
                    )
                )
                answer.add_done_callback(lambda _: files.wake_reader())
            again = [*output.members_with_unread_lines, *output.members_with_rotating_logs]
            timeout_s = (
                0.0 if output.members_with_unread_lines else POLL_INTERVAL_S if again else STREAM_KEEP_ALIVE_INTERVAL_S
            )
            changed = [members[path] for path in await files.wait_for_changes(timeout_s)]
            with collect_remarks() as remarks:
                added = output.read_new_local_lines(dict.fromkeys([*changed, *again]))
                found: list[OutputLines] = bounded.write_with_timeout(log_directory, copy_context().run, list, added)
                if answer is not None and answer.done():
                    found += output.extract_lines_from_replies(answer.result())
                    answer = None
            # Masking many lines would hold up all other clients.
            lines = await run_in_threadpool(encode, found) if found else ""
            yield _encode_remarks_as_json_lines(remarks) + lines if found or remarks else None
            is_behind = output.members_with_unread_lines or (answer is None and output.has_unread_remote_lines)
            await asyncio.sleep(0.0 if is_behind else MIN_FILE_READ_INTERVAL_S)
    finally:
        if answer is not None:
            answer.cancel()


def _encode_remarks_as_json_lines(remarks: Iterable[str]) -> str:
    lines: list[LogStreamRemarkDocument] = [
        {"time": None, "member": "", "text": "", "remarks": [each]} for each in remarks
    ]
    return "".join([f"{json.dumps(line)}\n" for line in lines])


def _encode_output_chunks(found: Iterable[OutputLines], style: OutputStyle) -> Iterator[str]:
    """Encode members' output as JSON lines, and yield them in chunks of about `_OUTPUT_CHUNK_CHARS` characters."""
    ready: list[str] = []
    length = 0
    for lines in found:
        ready.append(encode_styled_lines(lines, style))
        length += len(ready[-1])
        if length > _OUTPUT_CHUNK_CHARS:
            yield "".join(ready)
            ready, length = [], 0
    yield "".join(ready)


def _encode_output_positions(positions: Mapping[str, OutputPosition]) -> str:
    """Encode how far a client has read each member's log as a resume token, which `_decode_output_positions` reads.

    The token is compressed, because it must fit into an HTTP header even with a thousand members.
    """
    found = {
        # A client that reconnects gets an unfinished line from its beginning.
        # Hosts of 0.4.0 expect a third number.
        member: [max(0, each.offset - len(each.rest)), each.rotated, 0]
        for member, each in positions.items()
    }
    return b64encode(zlib.compress(json.dumps(found, separators=(",", ":")).encode())).decode()


def _decode_output_positions(text: str) -> dict[str, OutputPosition]:
    try:
        found = json.loads(zlib.decompressobj().decompress(b64decode(text, validate=True), _MAX_RESUME_TOKEN_BYTES))
        return {
            member: OutputPosition(offset=_parse_file_offset(offset), rotated=rotated)
            for member, (offset, rotated, _) in found.items()
        }
    except (AttributeError, OverflowError, TypeError, ValueError, zlib.error) as error:
        raise ValueError(f"{text[:100]!r} is no id of a line") from error


def _parse_file_offset(value: float) -> int:
    if not 0 <= value < 1 << 62:
        raise ValueError(f"{value!r} is no offset in a file")
    return int(value)


# Shared by events and output


def _parse_period(api_request: ApiRequest) -> Period:
    since, until = api_request.values["since"], api_request.values["until"]
    if until is not None and api_request.values["follow"]:
        raise HTTPException(400, "follow and until exclude each other: give only one of them")
    try:
        return build_period(since, until, time.time())
    except ValueError as error:
        raise HTTPException(400, str(error).replace("--", "")) from error


def _parse_resume_point(api_request: ApiRequest, read: Callable[[str], T]) -> T | None:
    """Parse the Last-Event-ID header of a reconnecting client, or return None for a new client."""
    text = api_request.headers.get("Last-Event-ID")
    if not text or not api_request.values["follow"]:
        return None
    try:
        return read(text)
    except ValueError as error:
        raise HTTPException(400, f"Last-Event-ID: {error}") from error


async def send_stream(api_request: ApiRequest, stream: StreamResult) -> Response:
    """Return a streaming response as server-sent events or JSON lines, whichever the client accepts.

    Raises:
        QuaestorError: the stream fails before its first chunk.
    """
    # An error after the first chunk can only end the stream.
    first = await anext(stream.chunks)
    is_for_browser = api_request.values["follow"] and _SSE_MEDIA_TYPE in api_request.headers.get("Accept", "")
    body = _generate_stream_body(api_request, first, stream.chunks, is_for_browser=is_for_browser)
    return StreamingResponse(
        body, media_type=_SSE_MEDIA_TYPE if is_for_browser else _NDJSON_MEDIA_TYPE, headers=_STREAM_HEADERS
    )


async def _generate_stream_body(
    api_request: ApiRequest, first: StreamChunk, chunks: AsyncGenerator[StreamChunk, None], *, is_for_browser: bool
) -> AsyncIterator[str]:
    if is_for_browser:
        yield f"retry: {_BROWSER_RETRY_MS}\n"
    sent_at = time.monotonic()
    async with aclosing(chunks):
        try:
            async for chunk in _prepend_chunk_to_stream(first, chunks):
                if not api_request.may_continue():
                    return
                if chunk:
                    text = (
                        _format_server_sent_event(chunk) if is_for_browser else chunk if isinstance(chunk, str) else ""
                    )
                elif time.monotonic() - sent_at >= STREAM_KEEP_ALIVE_INTERVAL_S:
                    # A space before a line of JSON means nothing.
                    text = ":\n" if is_for_browser else " "
                else:
                    continue
                if text:
                    yield text
                    sent_at = time.monotonic()
        except QuaestorError as error:
            _log.warning("a stream for %s ends: %s", api_request.token.name, error)


async def _prepend_chunk_to_stream(
    first: StreamChunk, chunks: AsyncIterator[StreamChunk]
) -> AsyncIterator[StreamChunk]:
    yield first
    async for chunk in chunks:
        yield chunk


def _format_server_sent_event(chunk: StreamChunk) -> str:
    """Format a stream chunk as the `data:` or `id:` lines of a server-sent event.

    An empty line ends the event.
    """
    if isinstance(chunk, StreamResumePoint):
        return f"id: {chunk.resume_token}\n\n"
    return "".join([f"data: {line}\n" for line in chunk.splitlines()])


# The operations


def _parse_line_count(value: Json) -> int:
    if not str(value).isdecimal():
        raise ValueError(f"{value!r} is no number of lines")
    return int(str(value))


def _parse_style(value: Json) -> OutputStyle:
    if value not in list(OutputStyle):
        raise ValueError(f"{value!r} is none of {', '.join(OutputStyle)}")
    return OutputStyle(str(value))


FOLLOW_QUERY_PARAMETER = define_flag("follow", "Keep sending new data until the client closes the connection.")
_TIME_PARAMETERS = (
    ApiParameter(
        name="since",
        description="Send nothing before this time: `10m` (ago), `03:15`, `yesterday`, `2026-12-22 03:15`.",
        parse=parse_time_argument,
    ),
    ApiParameter(
        name="until", description="Send nothing after this time. Same formats as `since`.", parse=parse_time_argument
    ),
    FOLLOW_QUERY_PARAMETER,
)

OPERATIONS = (
    ApiOperation(
        method="GET",
        path="/v1/events",
        summary="The events of all hosts. `follow` streams new events.",
        handler=handle_events,
        accepts_selectors=True,
        parameters=(
            ApiParameter(
                name="lines",
                description=f"Send only this many of the newest events. Default: {DEFAULT_EVENT_DISPLAY_LIMIT}. "
                f"With `since` or `until`, the default is the maximum, {MAX_EVENTS_PER_RESPONSE}.",
                schema={"type": "integer", "minimum": 0},
                parse=_parse_line_count,
            ),
            *_TIME_PARAMETERS,
        ),
        schema_name="events",
        media_types=(JSON_MEDIA_TYPE, *STREAM_MEDIA_TYPES),
    ),
    ApiOperation(
        method="GET",
        path="/v1/logs",
        summary="The output of members on all hosts, as JSON lines. `follow` streams new lines.",
        handler=handle_logs,
        accepts_selectors=True,
        parameters=(
            ApiParameter(
                name="lines",
                description=f"Send only this many of each member's last lines. Default: {DEFAULT_LINE_COUNT}, or "
                f"{LINE_COUNT_WITHOUT_SELECTOR} without `select` and `grep`, or all with `since`, `until` or `limit`.",
                schema={"type": "integer", "minimum": 0},
                parse=_parse_line_count,
            ),
            ApiParameter(
                name="limit",
                description="Send only this many of the newest lines of all members together. "
                "With `follow`, it limits only the first lines.",
                schema={"type": "integer", "minimum": 0},
                parse=_parse_line_count,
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
            *_TIME_PARAMETERS,
        ),
        schema_name="logs",
        media_types=STREAM_MEDIA_TYPES,
    ),
)
