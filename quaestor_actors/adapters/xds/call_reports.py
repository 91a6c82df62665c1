"""Receives the counts of calls that xDS clients report, and attributes them to members.

It implements xDS's load reporting service (LRS), with one open gRPC stream for each client.
"""

from __future__ import annotations

import asyncio
import secrets
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from itertools import islice
from typing import Any

import grpc
from envoy.service.load_stats.v3 import lrs_pb2
from google.protobuf.message import DecodeError

from quaestor_actors.adapters.xds.streams import format_version
from quaestor_actors.core.balancing.ejection import CallCounts
from quaestor_actors.core.balancing.traffic import ClientReport, name_client
from quaestor_actors.core.location import Location
from quaestor_actors.core.xds.call_reports import AbandonedCalls, LocalityCalls, attribute_calls
from quaestor_actors.core.xds.localities import XdsService
from quaestor_actors.core.xds.user_agents import detect_dialect

REPORT_INTERVAL_S = 1
"""gRPC's C core does not report more often."""

MIN_DELAY_BETWEEN_REPORTS_S = 0.25
"""With this delay, a client that ignores the interval cannot occupy the loop."""

MAX_REPORT_ENTRIES = 10_000
"""So many services are read from one report, and so many localities of all its services together."""

CallReportCallback = Callable[[ClientReport], None]

_SERVICE_NAME = "envoy.service.load_stats.v3.LoadReportingService"


class CallReportService:
    """Reads the clients' streams on the event loop."""

    def __init__(self, services: Mapping[str, XdsService], on_calls: CallReportCallback) -> None:
        """`services` is the live mapping, by xDS name."""
        self._services = services
        self._on_calls = on_calls

    def add_to_server(self, server: grpc.aio.Server) -> None:
        handler: grpc.RpcMethodHandler[Any, Any] = grpc.stream_stream_rpc_method_handler(self._serve)
        server.add_generic_rpc_handlers(
            (grpc.method_handlers_generic_handler(_SERVICE_NAME, {"StreamLoadStats": handler}),)
        )

    async def _serve(self, _requests: object, context: grpc.aio.ServicerContext[Any, Any]) -> None:
        first = await _read_report(context)
        if first is None:
            return
        # Frontends pass reports on to each other, so a counter would not do.
        client = name_client(context.peer(), secrets.token_hex(8))
        # Envoy counts what HTTP calls an error of the server, and gRPC every status but OK.
        has_caller_errors = not detect_dialect(first.node.user_agent_name, format_version(first.node)).is_envoy
        response = lrs_pb2.LoadStatsResponse(send_all_clusters=True)
        response.load_reporting_interval.FromSeconds(REPORT_INTERVAL_S)
        await context.write(response.SerializeToString())
        busy: set[tuple[str, str]] = set()
        abandoned = AbandonedCalls()
        try:
            while (report := await _read_report(context)) is not None:
                by_service = _group_by_service(report)
                calls = self._attribute(by_service if has_caller_errors else abandoned.add_as_failed(by_service))
                # A report leaves out the services without calls.
                for service in busy | calls.keys():
                    self._on_calls(ClientReport(client, service, *calls.get(service, ({}, {})), has_caller_errors))
                busy = {service for service, (_, running) in calls.items() if running}
                await asyncio.sleep(MIN_DELAY_BETWEEN_REPORTS_S)
        finally:
            for service in busy:
                self._on_calls(ClientReport(client, service, {}, {}, has_caller_errors))

    def _attribute(
        self, report: Mapping[str, Sequence[LocalityCalls]]
    ) -> dict[tuple[str, str], tuple[dict[Location, CallCounts], dict[Location, int]]]:
        found = {}
        for name, reported in report.items():
            if (service := self._services.get(name)) is not None:
                ended, running = attribute_calls(service, reported)
                if ended or running:
                    location = service.members[0].location
                    found[location.scope, location.service_name] = ended, running
        return found


async def _read_report(context: grpc.aio.ServicerContext[Any, Any]) -> lrs_pb2.LoadStatsRequest | None:
    """Return None if the client has ended the stream."""
    raw = await context.read()
    try:
        return None if raw is grpc.aio.EOF else lrs_pb2.LoadStatsRequest.FromString(raw)
    except DecodeError:
        await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "the request is not a message of LRS")


def _group_by_service(report: lrs_pb2.LoadStatsRequest) -> Mapping[str, Sequence[LocalityCalls]]:
    clusters = islice(report.cluster_stats, MAX_REPORT_ENTRIES)
    entries = ((cluster.cluster_name, each) for cluster in clusters for each in cluster.upstream_locality_stats)
    found = defaultdict[str, list[LocalityCalls]](list)
    for name, each in islice(entries, MAX_REPORT_ENTRIES):
        found[name].append(
            LocalityCalls(
                locality=each.locality.zone,
                succeeded_calls=each.total_successful_requests,
                failed_calls=each.total_error_requests,
                running_calls=each.total_requests_in_progress,
                issued_calls=each.total_issued_requests,
            )
        )
    return found
