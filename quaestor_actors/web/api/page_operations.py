"""The API operations for the web dashboard: the cluster overview, and the last hour of members and services."""

from __future__ import annotations

import json
import time
from collections.abc import AsyncGenerator
from functools import lru_cache
from typing import TYPE_CHECKING

from starlette.exceptions import HTTPException

from quaestor_actors.actors.messages.loads import LoadsReply, LoadsRequest
from quaestor_actors.adapters.records.usage_ring import RETENTION_S, SAMPLE_INTERVAL_S
from quaestor_actors.core.hosts.selector import split_selector
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.queries.hosts import LOCAL_HOST_PLACEHOLDER, RunningCluster
from quaestor_actors.operations.views.listing import SCHEMA_VERSION
from quaestor_actors.operations.views.text import format_timestamp
from quaestor_actors.web.api.operations import (
    JSON_MEDIA_TYPE,
    ApiOperation,
    ApiParameter,
    ApiRequest,
    StreamChunk,
    StreamResult,
    StreamResumePoint,
)
from quaestor_actors.web.api.overview_feed import OverviewFeed, OverviewSnapshot
from quaestor_actors.web.api.responses import coalesce_requests
from quaestor_actors.web.api.streams import FOLLOW_QUERY_PARAMETER, STREAM_MEDIA_TYPES
from quaestor_actors.web.call_history import build_call_samples
from quaestor_actors.web.observations import fetch_member_usage

if TYPE_CHECKING:
    from quaestor_actors.web.documents import CallHistoryDocument, UsageHistoryDocument
    from quaestor_actors.web.overview_documents import OverviewDocument, OverviewHeaderFields


@lru_cache(maxsize=1)
def _get_overview_feed(cluster: RunningCluster, hosts: tuple[str, ...]) -> OverviewFeed:
    return OverviewFeed(cluster, hosts)


async def handle_overview(api_request: ApiRequest) -> OverviewDocument | StreamResult:
    """Return the cluster overview, or stream it with its changes if the client sets `follow`."""
    if api_request.values["follow"]:
        return StreamResult(_stream_overview(api_request))
    feed = _get_overview_feed(api_request.cluster, api_request.hosts)
    async with feed.subscribe():
        return _build_full_overview_document(api_request, await feed.wait_for_next_snapshot(None))


async def _stream_overview(api_request: ApiRequest) -> AsyncGenerator[StreamChunk, None]:
    feed = _get_overview_feed(api_request.cluster, api_request.hosts)
    async with feed.subscribe():
        known = await feed.wait_for_next_snapshot(None)
        text = json.dumps(_build_full_overview_document(api_request, known), separators=(",", ":"))
        while True:
            yield f"{text}\n"
            # A client that reconnects gets everything anew, so it needs no resume point.
            yield StreamResumePoint("")
            # A slow client holds one snapshot, and gets all changes since then together.
            before, known = known, await feed.wait_for_next_snapshot(known)
            text = known.encode_json_diff_from_snapshot(before, _build_overview_header_fields(is_whole=False))


def _build_overview_header_fields(*, is_whole: bool) -> OverviewHeaderFields:
    now = time.time()
    offset_s = time.localtime(now).tm_gmtoff
    return {
        "schemaVersion": SCHEMA_VERSION,
        "is_whole": is_whole,
        "now": format_timestamp(now),
        "utc_offset_s": offset_s,
    }


def _build_full_overview_document(api_request: ApiRequest, snapshot: OverviewSnapshot) -> OverviewDocument:
    token = api_request.token
    return {
        **_build_overview_header_fields(is_whole=True),
        "cluster": api_request.directory.name,
        "host": api_request.cluster.own_host,
        "token": {"name": token.name, "permission": token.permission.value, "agents": list(token.agents)},
        **snapshot.document,
    }


def handle_usage(api_request: ApiRequest) -> UsageHistoryDocument:
    """Return the CPU time, memory and load of one member over the last hour."""
    if len(api_request.selectors) > 1:
        raise HTTPException(400, "select names one member here, such as Worker/2")
    member, host = split_selector(api_request.selectors[0], api_request.hosts)
    if host is not None and host not in api_request.hosts:
        raise ConflictError(f"there is no host {host!r}; there are {', '.join(api_request.hosts)}")
    samples, now = (
        fetch_member_usage(api_request.cluster, member, host or LOCAL_HOST_PLACEHOLDER).samples,
        time.time(),
    )
    return {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": api_request.directory.name,
        "span_s": RETENTION_S,
        "step_s": SAMPLE_INTERVAL_S,
        "samples": [
            {"at": format_timestamp(now - age_s), "cpu_percent": cpu, "memory_bytes": size, "load": load}
            for age_s, cpu, size, load in samples
        ],
    }


def handle_calls(api_request: ApiRequest) -> CallHistoryDocument:
    """Return the calls of one service over the last hour."""
    if len(names := api_request.values["service"]) != 1 or not (service := names[0]):
        raise HTTPException(400, "service names one service here, such as Greeter")
    trees = api_request.cluster.fetch_status().current_trees
    # No location has this address, so each root asks only its own balancer.
    request = LoadsRequest(request_id="", addresses=("",), history_of=service)
    _, answers = api_request.cluster.ask_hosts(dict.fromkeys(trees, request))
    reports = [each for reply in answers.values() if isinstance(reply, LoadsReply) for each in reply.services]
    agents = sorted({agent.agent for tree in trees.values() for agent in tree.agents if service in agent.services})
    if not reports and not agents:
        raise ConflictError(f"no balancer knows the service {service!r}; the status lists the services")
    return {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": api_request.directory.name,
        "service": service,
        "agents": agents,
        "samples": build_call_samples(reports, time.time()),
    }


OPERATIONS = (
    ApiOperation(
        method="GET",
        path="/v1/overview",
        summary="Hosts, problems, members, services and groups in one document. `follow` streams its changes.",
        handler=handle_overview,
        parameters=(FOLLOW_QUERY_PARAMETER,),
        schema_name="overview",
        media_types=(JSON_MEDIA_TYPE, *STREAM_MEDIA_TYPES),
    ),
    ApiOperation(
        method="GET",
        path="/v1/usage",
        summary="The CPU use, memory and load of one member over the last hour.",
        handler=coalesce_requests(handle_usage),
        accepts_selectors=True,
        needs_selectors=True,
        schema_name="usage",
    ),
    ApiOperation(
        method="GET",
        path="/v1/calls",
        summary="The calls of one service over the last hour: their results, wait and work, and the busy members.",
        handler=coalesce_requests(handle_calls),
        parameters=(ApiParameter(name="service", description="Its name.", is_repeatable=True, is_required=True),),
        schema_name="calls",
    ),
)
