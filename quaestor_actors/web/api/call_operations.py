"""Declares and handles `/v1/call-log`, which returns or streams single calls."""

from __future__ import annotations

import asyncio
import json
import math
from collections.abc import AsyncGenerator, Mapping
from typing import TYPE_CHECKING

from starlette.concurrency import run_in_threadpool

from quaestor_actors.adapters.records.call_log import LogPositions
from quaestor_actors.core.call_query import RESULT_WORDS, CallQuery
from quaestor_actors.operations.queries.calls import DEFAULT_CALL_COUNT, MAX_CALLS, AllHostsCallReader
from quaestor_actors.operations.queries.records import HOSTS_POLL_INTERVAL_S
from quaestor_actors.operations.remarks import collect_remarks
from quaestor_actors.operations.views.calls import build_calls_listing
from quaestor_actors.operations.views.listing import resolve_document
from quaestor_actors.web.api import streams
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
from quaestor_actors.web.api.rights import limit_to_services

if TYPE_CHECKING:
    from quaestor_actors.util.json_types import Json


def _get_call_log(request: ApiRequest) -> Mapping[str, object] | StreamResult:
    values, period, cluster = request.values, streams.parse_period(request), request.directory.name
    if (count := values["lines"]) is None:
        count = MAX_CALLS if period else DEFAULT_CALL_COUNT
    query = CallQuery(
        count=min(count, MAX_CALLS),
        services=limit_to_services(request),
        id=values["id"],
        caller=values["caller"],
        results=values["result"],
        since=period.since or 0.0,
        until=period.until or math.inf,
        min_duration_s=values["min_duration"],
        wants_slowest=values["slowest"],
    )
    reader = AllHostsCallReader(cluster, request.cluster, query)
    if not values["follow"]:
        return resolve_document(build_calls_listing(reader.read(), cluster=cluster))
    reader.positions = streams.parse_resume_point(request, _decode_positions) or {}
    return StreamResult(_stream_calls(reader, cluster))


async def _stream_calls(reader: AllHostsCallReader, cluster: str) -> AsyncGenerator[StreamChunk]:
    sent_token = ""
    while True:
        lines = await run_in_threadpool(_encode_new_calls, reader, cluster)
        yield lines
        if lines or not sent_token:
            yield ResumePoint(sent_token := json.dumps(reader.positions))
        await asyncio.sleep(HOSTS_POLL_INTERVAL_S)


def _encode_new_calls(reader: AllHostsCallReader, cluster: str) -> str:
    with collect_remarks() as remarks:
        documents = [resolve_document(build_calls_listing([each], cluster=cluster)) for each in reader.read()]
    if remarks:
        documents.insert(0, {**resolve_document(build_calls_listing([], cluster=cluster)), "remarks": remarks})
    return "".join([f"{json.dumps(document)}\n" for document in documents])


def _decode_positions(text: str) -> dict[str, LogPositions]:
    try:
        return {
            host: {name: (int(inode), streams.parse_offset(offset)) for name, (inode, offset) in logs.items()}
            for host, logs in json.loads(text).items()
        }
    except (AttributeError, OverflowError, RecursionError, TypeError, ValueError) as error:
        raise ValueError(f"{text[:100]!r} is no id of a line") from error


def _parse_result(value: Json) -> str:
    if value not in RESULT_WORDS:
        raise ValueError(f"{value!r} is none of {', '.join(RESULT_WORDS)}")
    return str(value)


def _parse_seconds(value: Json) -> float:
    if not str(value).replace(".", "", 1).isdecimal():
        raise ValueError(f"{value!r} is no number of seconds, such as 0.5")
    return float(str(value))


OPERATIONS = (
    ApiOperation(
        method="GET",
        path="/v1/call-log",
        summary="The ended, running and waiting calls of all hosts. `follow` streams calls as they end.",
        handler=_get_call_log,
        parameters=(
            ApiParameter(name="service", description="Only the calls of this service.", is_repeatable=True),
            ApiParameter(name="id", description="Only the calls with this id.", default=""),
            ApiParameter(name="caller", description="Only the calls whose caller contains this text.", default=""),
            ApiParameter(
                name="result",
                description="Only the calls with this state or result.",
                schema={"type": "string", "enum": list(RESULT_WORDS)},
                parse=_parse_result,
                is_repeatable=True,
            ),
            ApiParameter(
                name="min_duration",
                description="Only the calls whose wait and work add up to at least so many seconds.",
                schema={"type": "number", "minimum": 0},
                parse=_parse_seconds,
                default=0,
            ),
            define_flag("slowest", "Send the slowest ended calls instead of the newest."),
            ApiParameter(
                name="lines",
                description=f"Send at most so many ended calls, and as many others. Default: {DEFAULT_CALL_COUNT}. "
                f"With `since` or `until`, the default is the maximum, {MAX_CALLS}.",
                schema={"type": "integer", "minimum": 0},
                parse=streams.parse_count,
            ),
            *streams.TIME_PARAMETERS,
        ),
        schema_name="call-log",
        media_types=(JSON_MEDIA_TYPE, *streams.STREAM_MEDIA_TYPES),
    ),
)
