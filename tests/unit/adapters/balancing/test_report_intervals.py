"""The balancer asks a member for each change of its load only while clients need that."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import grpc
from grpc_health.v1 import health, health_pb2_grpc
from support.grpc_servers import SERVING, registration
from support.running_balancer import DEADLINE_S, RunningBalancer
from testbed.waiting import wait_until

from quaestor_actors.core.balancing import load_schedule
from quaestor_actors.rpc import load_reporting_pb2_grpc
from quaestor_actors.rpc.service_discovery_pb2 import PollServiceRequest
from quaestor_actors.rpc.service_discovery_pb2_grpc import ServiceDiscoveryGrpcStub
from quaestor_actors.worker import LoadReporter, ServiceLoad


class RecordingReporter(LoadReporter):
    def __init__(self, loads):
        super().__init__(loads)
        self.intervals = {name: [] for name in loads}

    def WatchLoad(self, request, context):
        self.intervals[request.service_name].append(request.min_interval_ms)
        return super().WatchLoad(request, context)


def test__clients_come_and_go__the_interval_follows_them_for_their_service_alone(monkeypatch):
    loads = {name: ServiceLoad(request_capacity=4) for name in ("Worker", "Other")}
    reporter, statuses = RecordingReporter(loads), health.HealthServicer(experimental_non_blocking=False)
    server = grpc.server(ThreadPoolExecutor(8))
    health_pb2_grpc.add_HealthServicer_to_server(statuses, server)
    load_reporting_pb2_grpc.add_LoadReportingGrpcServicer_to_server(reporter, server)
    port = server.add_insecure_port("127.0.0.1:0")
    for name in loads:
        statuses.set(name, SERVING)

    def work_until_watched_with(*intervals):
        def work():
            for load in loads.values():
                with load.request():
                    pass
            return reporter.intervals["Worker"] == list(intervals)

        wait_until(work, what=f"watches with {intervals}")

    with ExitStack() as stack:
        server.start()
        stack.callback(server.stop, None)
        running = RunningBalancer()
        stack.callback(running.close)
        registrations = [registration(port, service=name) for name in loads]
        running.register(*registrations)
        running.expect_offered(*registrations)
        work_until_watched_with(200)
        stub = ServiceDiscoveryGrpcStub(stack.enter_context(grpc.insecure_channel(f"127.0.0.1:{running.port}")))
        stub.PollService(PollServiceRequest(service_name="Worker"), timeout=DEADLINE_S)
        monkeypatch.setattr(load_schedule, "CLIENT_DEMAND_WINDOW_S", 3600.0)
        assert running.top(max_count=1) == [port]
        work_until_watched_with(200, 0)
        monkeypatch.setattr(load_schedule, "CLIENT_DEMAND_WINDOW_S", 0.0)
        work_until_watched_with(200, 0, 200)
        assert reporter.intervals["Other"] == [200]
        assert running.all() == [port]
