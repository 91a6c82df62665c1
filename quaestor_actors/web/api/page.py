"""The web page: its files, the overview, and the last hour of members and services."""

from __future__ import annotations

import json
import time
from collections.abc import AsyncGenerator
from functools import lru_cache
from hashlib import blake2b
from pathlib import Path
from typing import TYPE_CHECKING

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from quaestor_actors.actors.messages.loads import LoadsReply, LoadsRequest
from quaestor_actors.adapters.records.usage_ring import RETENTION_S, SAMPLE_INTERVAL_S
from quaestor_actors.core.hosts.selector import split_selector
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.queries.hosts import LOCAL_HOST_PLACEHOLDER, RunningCluster
from quaestor_actors.operations.views.listing import SCHEMA_VERSION
from quaestor_actors.operations.views.text import format_timestamp
from quaestor_actors.util import running_code
from quaestor_actors.web.api.operations import (
    JSON_MEDIA_TYPE,
    ApiOperation,
    ApiParameter,
    ApiRequest,
    ResumePoint,
    StreamChunk,
    StreamResult,
)
from quaestor_actors.web.api.overview_feed import OverviewFeed, OverviewSnapshot
from quaestor_actors.web.api.responses import coalesce_requests
from quaestor_actors.web.api.streams import FOLLOW_PARAMETER, STREAM_MEDIA_TYPES
from quaestor_actors.web.call_history import build_call_samples
from quaestor_actors.web.observations import fetch_member_usage

if TYPE_CHECKING:
    from quaestor_actors.web.documents import CallHistoryDocument, UsageHistoryDocument
    from quaestor_actors.web.overview_documents import OverviewDocument, OverviewHeaderFields

_MEDIA_TYPES = {".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}
_CONTENT_SECURITY_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
)
"""Forbids foreign resources, HTML injection and framing."""
_FILE_HEADERS = {
    "Content-Security-Policy": _CONTENT_SECURITY_POLICY,
    "Cross-Origin-Opener-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-cache",
}


def build_page_routes() -> list[Route]:
    """The files of `web/page` contain no data about a cluster, so they need no token."""
    files = {Path(name): content for name, content in running_code.read_files("web/page").items()}
    return [_route_file(path, content) for path, content in files.items() if path.suffix in _MEDIA_TYPES]


def _route_file(path: Path, content: bytes) -> Route:
    headers = {**_FILE_HEADERS, "ETag": f'"{blake2b(content, digest_size=12).hexdigest()}"'}

    async def serve_file(request: Request) -> Response:
        if request.headers.get("if-none-match") == headers["ETag"]:
            return Response(status_code=304, headers=headers)
        return Response(content, headers=headers, media_type=_MEDIA_TYPES[path.suffix])

    return Route("/" if path.name == "index.html" else f"/page/{path.name}", serve_file, name=path.name)


@lru_cache(maxsize=1)
def _get_feed(cluster: RunningCluster, hosts: tuple[str, ...]) -> OverviewFeed:
    return OverviewFeed(cluster, hosts)


async def _get_overview(request: ApiRequest) -> OverviewDocument | StreamResult:
    if request.values["follow"]:
        return StreamResult(_stream_overview(request))
    feed = _get_feed(request.cluster, request.hosts)
    async with feed.subscribe():
        return _build_whole(request, await feed.wait(None))


async def _stream_overview(request: ApiRequest) -> AsyncGenerator[StreamChunk]:
    feed = _get_feed(request.cluster, request.hosts)
    async with feed.subscribe():
        known = await feed.wait(None)
        text = json.dumps(_build_whole(request, known), separators=(",", ":"))
        while True:
            yield f"{text}\n"
            # A client that reconnects gets everything anew, so it needs no resume point.
            yield ResumePoint("")
            # A slow client holds one snapshot, and gets all changes since then together.
            before, known = known, await feed.wait(known)
            text = known.encode_diff(before, _build_head(is_whole=False))


def _build_head(*, is_whole: bool) -> OverviewHeaderFields:
    now = time.time()
    offset_s = time.localtime(now).tm_gmtoff
    return {
        "schemaVersion": SCHEMA_VERSION,
        "is_whole": is_whole,
        "now": format_timestamp(now),
        "utc_offset_s": offset_s,
    }


def _build_whole(request: ApiRequest, snapshot: OverviewSnapshot) -> OverviewDocument:
    token = request.token
    return {
        **_build_head(is_whole=True),
        "cluster": request.directory.name,
        "host": request.cluster.own_host,
        "token": {"name": token.name, "permission": token.permission.value, "agents": list(token.agents)},
        **snapshot.document,
    }


def _get_usage(request: ApiRequest) -> UsageHistoryDocument:
    if len(request.selectors) > 1:
        raise HTTPException(400, "select names one member here, such as Worker/2")
    member, host = split_selector(request.selectors[0], request.hosts)
    if host is not None and host not in request.hosts:
        raise ConflictError(f"there is no host {host!r}; there are {', '.join(request.hosts)}")
    samples, now = fetch_member_usage(request.cluster, member, host or LOCAL_HOST_PLACEHOLDER).samples, time.time()
    return {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": request.directory.name,
        "span_s": RETENTION_S,
        "step_s": SAMPLE_INTERVAL_S,
        "samples": [
            {"at": format_timestamp(now - age_s), "cpu_percent": cpu, "memory_bytes": size, "load": load}
            for age_s, cpu, size, load in samples
        ],
    }


def _get_calls(request: ApiRequest) -> CallHistoryDocument:
    if len(names := request.values["service"]) != 1 or not (service := names[0]):
        raise HTTPException(400, "service names one service here, such as Greeter")
    trees = request.cluster.fetch_status().current_trees
    # No location has this address, so each root asks only its own balancer.
    question = LoadsRequest(request_id="", addresses=("",), history_of=service)
    _, answers = request.cluster.ask_hosts(dict.fromkeys(trees, question))
    reports = [each for reply in answers.values() if isinstance(reply, LoadsReply) for each in reply.services]
    agents = sorted({agent.agent for tree in trees.values() for agent in tree.agents if service in agent.services})
    if not reports and not agents:
        raise ConflictError(f"no balancer knows the service {service!r}; the status lists the services")
    return {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": request.directory.name,
        "service": service,
        "agents": agents,
        "samples": build_call_samples(reports, time.time()),
    }


OPERATIONS = (
    ApiOperation(
        method="GET",
        path="/v1/overview",
        summary="Hosts, problems, members, services and groups in one document. `follow` streams its changes.",
        handler=_get_overview,
        parameters=(FOLLOW_PARAMETER,),
        schema_name="overview",
        media_types=(JSON_MEDIA_TYPE, *STREAM_MEDIA_TYPES),
    ),
    ApiOperation(
        method="GET",
        path="/v1/usage",
        summary="The CPU use, memory and load of one member over the last hour.",
        handler=coalesce_requests(_get_usage),
        accepts_selectors=True,
        needs_selectors=True,
        schema_name="usage",
    ),
    ApiOperation(
        method="GET",
        path="/v1/calls",
        summary="The calls of one service over the last hour: their results, wait and work, and the busy members.",
        handler=coalesce_requests(_get_calls),
        parameters=(ApiParameter(name="service", description="Its name.", is_repeatable=True, is_required=True),),
        schema_name="calls",
    ),
)
