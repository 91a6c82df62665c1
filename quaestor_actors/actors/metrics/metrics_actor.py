"""The metrics actor, which serves the cluster's state, counters and resource usage to Prometheus.

It has a process and a port of its own, so its clients cannot block other actors.
"""

from __future__ import annotations

import asyncio
import os
import platform
from typing import TYPE_CHECKING, Any

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import Mailbox, ProcessActor
from quaestor_actors.actors.messages.hosts import HostsReply, HostsRequest
from quaestor_actors.actors.messages.loads import LoadsReply, LoadsRequest
from quaestor_actors.actors.messages.optional_actors import StartMetrics
from quaestor_actors.actors.messages.status import StatusReply, StatusRequest
from quaestor_actors.actors.messages.supervision import StopActor
from quaestor_actors.actors.metrics.families import BuildInfo, HostMeasurements, build_metric_families
from quaestor_actors.actors.port_listener import PortListener
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.connections.metrics_server import MetricsServer, start_server, stop_server
from quaestor_actors.adapters.machine.host_usage import measure_host_usage
from quaestor_actors.adapters.machine.package_version import get_package_version
from quaestor_actors.adapters.members.usage import UsageMeter
from quaestor_actors.adapters.records.counter_file import read_counters
from quaestor_actors.adapters.records.host_faults import find_host_faults
from quaestor_actors.core.diagnosis.certificates import CertificateFiles
from quaestor_actors.core.location import join_address
from quaestor_actors.core.metrics.exposition import CONTENT_TYPE, render_metrics
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.peers_directory import find_peers_directory, has_control_socket

if TYPE_CHECKING:
    from quaestor_actors.adapters.peers.group_metrics import GroupMetricsClient

_ROOT_TIMEOUT_S = 3.0
"""Usually the root answers within milliseconds."""

_BALANCER_TIMEOUT_S = 1.0
"""After that, the metrics are served without the members' loads."""


@dataclass(frozen=True, slots=True)
class MetricsRequested:
    """The HTTP server thread's notice to the actor that a client has requested the metrics."""


class MetricsActor(ProcessActor):
    """The server is in `adapters.connections.metrics_server`."""

    _settings: StartMetrics
    _server: MetricsServer
    _listener: PortListener

    def __init__(self) -> None:
        super().__init__()
        self._mailbox = Mailbox(self, self._ask_root)
        self._thread = self.env.create_adapter(LoopThread, name="metrics", on_crash=self._mailbox.post)
        self._next_page: asyncio.Future[str] | None = None
        """All current HTTP clients wait for it. Only the server's thread uses it."""
        self._request_number = 0
        self._replies: dict[type, Any] = {}
        """The replies to the last request, by their type."""
        self._meter = UsageMeter()
        self._peers_directory = find_peers_directory(os.environ)
        self._group_client: GroupMetricsClient | None = None

    def receive(self, message: Any, sender: ActorAddress) -> None:
        match message:
            case StartMetrics():
                self._start(message, sender)
            case StatusReply() | LoadsReply() | HostsReply():
                self._on_answer(message)
            case StopActor():
                stop_server(self._thread, self._server)
                self._thread.stop()
                self.finish()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def _start(self, message: StartMetrics, sender: ActorAddress) -> None:
        self.begin(message.identity, sender)
        self._settings = message
        self._build_info = BuildInfo(version=get_package_version(), python=platform.python_version())
        self._thread.start()
        spec = message.spec
        self._server = MetricsServer(host=spec.host, port=spec.port, content_type=CONTENT_TYPE, page=self._render_page)
        address = f"http://{join_address(spec.host, spec.port)}/metrics"
        self._listener = PortListener(self, lambda: start_server(self._thread, self._server), address)
        self._listener.listen()
        self.report_ready()

    async def _render_page(self) -> str:
        """This runs on the server's thread."""
        return "".join(await asyncio.gather(self._fetch_tree(), self._fetch_groups()))

    async def _fetch_groups(self) -> str:
        if not has_control_socket(self._peers_directory):
            return ""
        if self._group_client is None:
            # Imported only where a service has joined a group.
            from quaestor_actors.adapters.peers.group_metrics import GroupMetricsClient  # noqa: PLC0415

            self._group_client = GroupMetricsClient(self._peers_directory)
        return await self._group_client.fetch_metrics()

    async def _fetch_tree(self) -> str:
        """HTTP clients that ask at the same time share one request to the root."""
        if self._next_page is None:
            self._next_page = asyncio.get_running_loop().create_future()
            self._mailbox.post(MetricsRequested())
        page = self._next_page
        try:
            return await asyncio.wait_for(asyncio.shield(page), _ROOT_TIMEOUT_S)
        except TimeoutError:
            # The request or its answer is lost, so the next client sends a new request.
            if self._next_page is page:
                self._next_page = None
            raise

    def _deliver(self, text: str) -> None:
        page, self._next_page = self._next_page, None
        if page is not None and not page.done():
            page.set_result(text)

    def _ask_root(self, _notice: MetricsRequested) -> None:
        self._request_number += 1
        self._replies = {}
        request_id = str(self._request_number)
        self.send(self.parent, StatusRequest(request_id=request_id))
        self.send(self.parent, LoadsRequest(request_id=request_id))
        # The states of the hosts alone: each of them has metrics of its own.
        self.send(self.parent, HostsRequest(request_id=request_id, asks=()))
        self.call_in(self._stop_waiting, _BALANCER_TIMEOUT_S)

    def _on_answer(self, answer: StatusReply | LoadsReply | HostsReply) -> None:
        if answer.request_id != str(self._request_number):
            return
        self._replies[type(answer)] = answer
        if self._replies.keys() == {StatusReply, LoadsReply, HostsReply}:
            self._publish()

    def _stop_waiting(self) -> None:
        if StatusReply in self._replies:
            self._publish()
        else:
            self.call_in(self._stop_waiting, _BALANCER_TIMEOUT_S)

    def _publish(self) -> None:
        self.call_at(self._stop_waiting, None)
        text = self._render_tree()
        self._thread.post(lambda: self._deliver(text))

    def _render_tree(self) -> str:
        tree = self._replies[StatusReply].tree
        loads, hosts = self._replies.get(LoadsReply), self._replies.get(HostsReply)
        found = HostMeasurements(
            loads=() if loads is None else loads.loads,
            queues=() if loads is None else loads.queues,
            services=() if loads is None else loads.services,
            hosts=() if hosts is None else hosts.hosts,
            usage_by_pid=self._meter.measure(each.pid for each in tree.members if each.pid is not None),
            host_usage=measure_host_usage(),
            host_faults=find_host_faults(self._settings.directory.parent),
            certificates=_read_validities(self._settings.certificates),
        )
        directory = self._settings.directory
        families = build_metric_families(
            tree, build=self._build_info, read_counters=lambda name: read_counters(directory / name), measurements=found
        )
        return render_metrics(families)


def _read_validities(certificates: tuple[CertificateFiles, ...]) -> dict[str, tuple[float, float]]:
    if not certificates:
        return {}
    # Imported late, because it takes memory that a cluster without TLS does not need.
    from quaestor_actors.util.certificate_times import read_validity_period  # noqa: PLC0415

    found = ((chain, read_validity_period(chain, key)) for chain, key in certificates)
    return {chain: (times[0].timestamp(), times[1].timestamp()) for chain, times in found if times is not None}
