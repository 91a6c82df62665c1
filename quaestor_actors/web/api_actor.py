"""The actor that hosts the HTTP API server on a thread and relays its requests to the root actor."""

from __future__ import annotations

from concurrent.futures import Future
from typing import TYPE_CHECKING, Any

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import Mailbox, ProcessActor
from quaestor_actors.actors.messages.hosts import ConfigureHosts
from quaestor_actors.actors.messages.optional_actors import StartApi
from quaestor_actors.actors.messages.supervision import StopActor
from quaestor_actors.actors.port_listener import PortListener
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.web.observer import HostObserver

if TYPE_CHECKING:
    from quaestor_actors.web.api.server import ApiServer

START_TIMEOUT_S = 10.0
STOP_TIMEOUT_S = 3.0


class ApiActor(ProcessActor):
    _server: ApiServer
    _observer: HostObserver

    def __init__(self) -> None:
        super().__init__()
        self._mailbox = Mailbox(self, self._on_posted)
        self._loop = self.env.create_adapter(LoopThread, name="api", on_crash=self._mailbox.post)
        self._pending: dict[str, Future[Any]] = {}
        """The futures on which server threads wait for the root actor's replies, by request id."""
        self._is_collecting = False

    def receive(self, message: Any, sender: ActorAddress) -> None:
        match message:
            case StartApi():
                self._start(message, sender)
            case ConfigureHosts():
                self._server.set_hosts(tuple(host.name for host in message.hosts) or ("",))
            case StopActor():
                self._loop.call(self._server.stop()).result(STOP_TIMEOUT_S)
                self._loop.stop()
                self.finish()
            case _ if (reply := self._pending.pop(getattr(message, "request_id", ""), None)) is not None:
                reply.set_result(message)
            case _ if not self._observer.handle_message(message):
                # The thread that waited for this reply has timed out.
                self.log.debug("a late %s", type(message).__name__)

    def _start_server(self) -> None:
        self._loop.call(self._server.start()).result(START_TIMEOUT_S)

    def _start(self, message: StartApi, sender: ActorAddress) -> None:
        self.begin(message.identity, sender)
        self._loop.start()
        # Only this process needs the server. The root imports this module, and all actors are forked from the root.
        from quaestor_actors.web.api.server import ApiServer

        self._server = ApiServer(message, ask=self._ask_root)
        PortListener(self, self._start_server, self._server.url).listen()
        self.report_ready()
        self._observer = HostObserver(self, message.log_directory, self._collect_facts)

    def _collect_facts(self) -> None:
        # The peers daemon may take seconds to answer.
        if not self._is_collecting:
            self._is_collecting = True
            self._loop.call(self._server.collect_host_facts()).add_done_callback(self._mailbox.post)

    def _ask_root(self, request: Any, timeout_s: float) -> Any:
        reply = self._pending[request.request_id] = Future[Any]()
        self._mailbox.post(request)
        try:
            return reply.result(timeout_s)
        except TimeoutError:
            return None
        finally:
            self._pending.pop(request.request_id, None)

    def _on_posted(self, item: object) -> None:
        if isinstance(item, Future):
            self._is_collecting = False
            self._observer.handle_message(item.result())
        else:
            self.send(self.parent, item)
