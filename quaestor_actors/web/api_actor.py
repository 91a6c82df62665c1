"""The actor that hosts the HTTP API server on a thread and relays its requests to the root actor."""

from __future__ import annotations

from concurrent.futures import Future
from typing import TYPE_CHECKING, Any

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import Mailbox, ProcessActor
from quaestor_actors.actors.messages.api import StartApi
from quaestor_actors.actors.messages.hosts import ConfigureHosts
from quaestor_actors.actors.messages.supervision import StopActor
from quaestor_actors.actors.port_listener import PortListener
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.web.observer import HostObserver

if TYPE_CHECKING:
    from quaestor_actors.web.api.server import ApiServer

HTTP_SERVER_START_TIMEOUT_S = 10.0
HTTP_SERVER_STOP_TIMEOUT_S = 3.0


class ApiActor(ProcessActor):
    """The actor that runs the HTTP API server and the `HostObserver` that monitors this host."""

    _server: ApiServer
    _observer: HostObserver

    def __init__(self) -> None:
        """Create the actor. The server is created when the `StartApi` message arrives."""
        super().__init__()
        self._mailbox = Mailbox(self, self._handle_posted_item)
        self._server_loop_thread = self.env.create_adapter(LoopThread, name="api", on_crash=self._mailbox.post)
        self._pending_replies: dict[str, Future[Any]] = {}
        """The futures on which server threads wait for the root actor's replies, by request id."""
        self._is_collecting_host_facts = False
        """Whether the server's thread is collecting the facts about this host."""

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Handle the root actor's messages, including its replies to the server's requests."""
        match message:
            case StartApi():
                self._handle_start_message(message, sender)
            case ConfigureHosts():
                self._server.set_hosts(tuple(host.name for host in message.hosts) or ("",))
            case StopActor():
                self._server_loop_thread.call(self._server.stop()).result(HTTP_SERVER_STOP_TIMEOUT_S)
                self._server_loop_thread.stop()
                self.finish()
            case _ if (
                pending_reply := self._pending_replies.pop(getattr(message, "request_id", ""), None)
            ) is not None:
                pending_reply.set_result(message)
            case _ if not self._observer.handle_message(message):
                # The thread that waited for this reply has timed out.
                self.log.debug("a late %s", type(message).__name__)

    def _start_server(self) -> None:
        self._server_loop_thread.call(self._server.start()).result(HTTP_SERVER_START_TIMEOUT_S)

    def _handle_start_message(self, message: StartApi, sender: ActorAddress) -> None:
        self.begin(message.identity, sender)
        self._server_loop_thread.start()
        # Only this process needs the server. The root imports this module, and all actors are forked from the root.
        from quaestor_actors.web.api.server import ApiServer

        self._server = ApiServer(message, ask=self._ask_root)
        PortListener(self, self._start_server, self._server.url).listen()
        self.report_ready()
        self._observer = HostObserver(self, message.log_directory, self._collect_host_facts)

    def _collect_host_facts(self) -> None:
        # The peers daemon may take seconds to answer.
        if not self._is_collecting_host_facts:
            self._is_collecting_host_facts = True
            facts_future = self._server_loop_thread.call(self._server.collect_host_facts())
            facts_future.add_done_callback(self._mailbox.post)

    def _ask_root(self, request: Any, timeout_s: float) -> Any:
        """Send a server thread's request to the root actor, and return the reply or None on timeout."""
        pending_reply = self._pending_replies[request.request_id] = Future[Any]()
        self._mailbox.post(request)
        try:
            return pending_reply.result(timeout_s)
        except TimeoutError:
            return None
        finally:
            self._pending_replies.pop(request.request_id, None)

    def _handle_posted_item(self, item: object) -> None:
        if isinstance(item, Future):
            self._is_collecting_host_facts = False
            self._observer.handle_message(item.result())
        else:
            self.send(self.parent, item)
