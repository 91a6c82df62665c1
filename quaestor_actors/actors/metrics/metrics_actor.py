"""The metrics actor: answers Prometheus with the state of the cluster, what others count, and what it measures itself.

It has a process and a port of its own, so its clients cannot block other actors.
"""

from __future__ import annotations

import asyncio
import os
import platform
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from thespian.actors import ActorAddress

from quaestor_actors.actors import listening
from quaestor_actors.actors.base import ProcessActor
from quaestor_actors.actors.listening import Listening
from quaestor_actors.actors.messages.hosts import HostsReply, HostsRequest
from quaestor_actors.actors.messages.loads import LoadsReply, LoadsRequest
from quaestor_actors.actors.messages.metrics import StartMetrics
from quaestor_actors.actors.messages.status import StatusReply, StatusRequest
from quaestor_actors.actors.messages.supervision import Ready, Stop, Stopped
from quaestor_actors.actors.metrics.families import Build, Findings, families_of
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.connections.metrics_server import MetricsServer, start_server, stop_server
from quaestor_actors.adapters.machine.host_usage import host_usage
from quaestor_actors.adapters.machine.mailbox import Mailbox
from quaestor_actors.adapters.machine.package_version import package_version
from quaestor_actors.adapters.members.session_usage import UsageTotals
from quaestor_actors.adapters.records.tally import read_tally
from quaestor_actors.core.diagnosis.certificates import CertificateFiles
from quaestor_actors.core.location import join_address
from quaestor_actors.core.metrics.exposition import CONTENT_TYPE, exposition
from quaestor_actors.util.peers_directory import folder_of, has_socket

if TYPE_CHECKING:
    from quaestor_actors.adapters.peers.group_metrics import ShownGroups

ANSWER_TIMEOUT_S = 3.0
"""How long the root may take to return its state; usually it takes milliseconds."""

PATIENCE_S = 1.0
"""How long a page waits for a balancer that hangs. Then it has no loads."""


@dataclass(frozen=True, slots=True)
class Asked:
    """From the server's thread: a client has requested the metrics."""


class MetricsActor(ProcessActor):
    """Shell around `adapters.connections.metrics_server`."""

    _start_message: StartMetrics
    _server: MetricsServer
    _listening: Listening

    def __init__(self) -> None:
        """Begin empty; StartMetrics brings the specification."""
        super().__init__()
        self._mailbox: Mailbox[Asked | BaseException] = self.outside.make(Mailbox)
        self._loop = self.outside.make(LoopThread, name="metrics", on_crash=self._mailbox.post)
        self._page: asyncio.Future[str] | None = None
        """The next answer, for which all present clients wait. Only the server's thread uses it."""
        self._question = 0
        """The number of the last question to the root."""
        self._answers: dict[type, Any] = {}
        """The answers to it so far."""
        self._usage = UsageTotals()
        self._peers_folder = folder_of(os.environ)
        self._shown_groups: ShownGroups | None = None

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Handle messages of the root."""
        match message:
            case StartMetrics():
                self._start(message, sender)
            case StatusReply() | LoadsReply() | HostsReply():
                self._take_answer(message)
            case Stop():
                stop_server(self._loop, self._server)
                self._loop.stop()
                self.send(self.parent, Stopped(identity=self.identity))
                self.end()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def on_wake(self, key: str) -> None:
        """Try to listen again, or publish what has been answered so far."""
        if key == listening.WAKE_KEY:
            self._listening.listen()
        elif StatusReply in self._answers:
            self._publish()
        else:
            self.wake_at("publish", self.outside.clock() + PATIENCE_S)

    def _start(self, message: StartMetrics, sender: ActorAddress) -> None:
        self.begin(message.identity, sender)
        self._start_message = message
        self._build = Build(version=package_version(), python=platform.python_version())
        self.watch(self._mailbox.fd, self._ask_root)
        self._loop.start()
        spec = message.spec
        self._server = MetricsServer(host=spec.host, port=spec.port, content_type=CONTENT_TYPE, page=self._asked)
        address = f"http://{join_address(spec.host, spec.port)}/metrics"
        self._listening = Listening(self, lambda: start_server(self._loop, self._server), address)
        self._listening.listen()
        self.send(sender, Ready(identity=self.identity, pid=os.getpid()))

    async def _asked(self) -> str:
        """On the server's thread: return the page, with the groups of services if there are any."""
        return "".join(await asyncio.gather(self._tree_page(), self._groups()))

    async def _groups(self) -> str:
        if not has_socket(self._peers_folder):
            return ""
        if self._shown_groups is None:
            # Imported only where a service has joined a group.
            from quaestor_actors.adapters.peers.group_metrics import ShownGroups  # noqa: PLC0415

            self._shown_groups = ShownGroups(self._peers_folder)
        return await self._shown_groups.page()

    async def _tree_page(self) -> str:
        """Have the actor ask the root, once for all clients that wait."""
        if self._page is None:
            self._page = asyncio.get_running_loop().create_future()
            self._mailbox.post(Asked())
        page = self._page
        try:
            return await asyncio.wait_for(asyncio.shield(page), ANSWER_TIMEOUT_S)
        except TimeoutError:
            # The request or its answer is lost, so the next client sends a new request.
            if self._page is page:
                self._page = None
            raise

    def _answer(self, text: str) -> None:
        page, self._page = self._page, None
        if page is not None and not page.done():
            page.set_result(text)

    def _ask_root(self) -> None:
        for item in self._mailbox.drain():
            if isinstance(item, BaseException):
                raise item
            self._question += 1
            self._answers = {}
            request_id = str(self._question)
            self.send(self.parent, StatusRequest(request_id=request_id))
            self.send(self.parent, LoadsRequest(request_id=request_id))
            # The states of the hosts alone: each of them has metrics of its own.
            self.send(self.parent, HostsRequest(request_id=request_id, asks=()))
            self.wake_at("publish", self.outside.clock() + PATIENCE_S)

    def _take_answer(self, answer: StatusReply | LoadsReply | HostsReply) -> None:
        if answer.request_id != str(self._question):
            return
        self._answers[type(answer)] = answer
        if self._answers.keys() == {StatusReply, LoadsReply, HostsReply}:
            self._publish()

    def _publish(self) -> None:
        self.wake_at("publish", None)
        text = self._text()
        self._loop.post(lambda: self._answer(text))

    def _text(self) -> str:
        tree = self._answers[StatusReply].tree
        loads, hosts = self._answers.get(LoadsReply), self._answers.get(HostsReply)
        found = Findings(
            loads=() if loads is None else loads.loads,
            hosts=() if hosts is None else hosts.hosts,
            usage=self._usage.measure(each.pid for each in tree.members if each.pid is not None),
            machine=host_usage(),
            certificates=_validities(self._start_message.certificates),
        )
        directory = self._start_message.directory
        families = families_of(tree, build=self._build, tally=lambda name: read_tally(directory / name), found=found)
        return exposition(families)


def _validities(certificates: tuple[CertificateFiles, ...]) -> dict[str, tuple[float, float]]:
    if not certificates:
        return {}
    # It takes memory that a cluster without TLS does not need.
    from quaestor_actors.util.certificate_times import validity_of  # noqa: PLC0415

    found = ((chain, validity_of(chain, key)) for chain, key in certificates)
    return {chain: (times[0].timestamp(), times[1].timestamp()) for chain, times in found if times is not None}
