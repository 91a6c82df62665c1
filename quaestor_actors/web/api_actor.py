"""The actor of the HTTP API. Its server runs on a thread, and asks the root through this actor."""

from __future__ import annotations

import os
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any

from thespian.actors import ActorAddress

from quaestor_actors.actors import listening
from quaestor_actors.actors.base import ProcessActor
from quaestor_actors.actors.listening import Listening
from quaestor_actors.actors.messages.api import StartApi
from quaestor_actors.actors.messages.supervision import Ready, Stop, Stopped
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.machine.mailbox import Mailbox
from quaestor_actors.web.observer import Observer

if TYPE_CHECKING:
    from quaestor_actors.web.api.server import ApiServer

LISTEN_DEADLINE_S = 10.0
STOP_DEADLINE_S = 3.0


class ApiActor(ProcessActor):
    """Shell around `web.api.server`, and the owner of the host's observer."""

    _server: ApiServer
    _listening: Listening
    _observer: Observer

    def __init__(self) -> None:
        """Begin empty; StartApi brings the specification."""
        super().__init__()
        self._mailbox: Mailbox[Any] = self.outside.make(Mailbox)
        self._loop = self.outside.make(LoopThread, name="api", on_crash=self._mailbox.post)
        self._awaited: dict[str, Future[Any]] = {}
        """The replies for which threads of the server wait, by the ids of their requests."""
        self._is_looking = False
        """The server's thread looks for the surroundings."""

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Handle messages of the root, and the replies to the server's requests."""
        match message:
            case StartApi():
                self._start(message, sender)
            case Stop():
                self._loop.call(self._server.stop()).result(STOP_DEADLINE_S)
                self._loop.stop()
                self.send(self.parent, Stopped(identity=self.identity))
                self.end()
            case _ if (awaited := self._awaited.pop(getattr(message, "request_id", ""), None)) is not None:
                awaited.set_result(message)
            case _ if not self._observer.handle(message):
                # The thread has waited for long enough, and has gone on.
                self.log.debug("a late %s", type(message).__name__)

    def on_wake(self, key: str) -> None:
        """Try to listen again, or let the observer work."""
        if key == listening.WAKE_KEY:
            self._listening.listen()
        else:
            self._observer.wake(key)

    def _start_server(self) -> None:
        self._loop.call(self._server.start()).result(LISTEN_DEADLINE_S)

    def _start(self, message: StartApi, sender: ActorAddress) -> None:
        self.begin(message.identity, sender)
        self.watch(self._mailbox.fd, self._pass_on)
        self._loop.start()
        # Only this process needs the server. The root imports this module, and all actors are forked from the root.
        from quaestor_actors.web.api.server import ApiServer

        self._server = ApiServer(message, ask=self._ask)
        self._listening = Listening(self, self._start_server, self._server.url)
        self._listening.listen()
        self.send(sender, Ready(identity=self.identity, pid=os.getpid()))
        self._observer = Observer(self, message.log_directory, self._look_around)

    def _look_around(self) -> None:
        # The peers daemon may take seconds to answer.
        if not self._is_looking:
            self._is_looking = True
            looking = self._loop.call(self._server.surroundings())
            looking.add_done_callback(self._mailbox.post)

    def _ask(self, request: Any, timeout_s: float) -> Any:
        """On a thread of the server: send a request to the root, and return the reply; None: there was none in time."""
        awaited = self._awaited[request.request_id] = Future[Any]()
        self._mailbox.post(request)
        try:
            return awaited.result(timeout_s)
        except TimeoutError:
            return None
        finally:
            self._awaited.pop(request.request_id, None)

    def _pass_on(self) -> None:
        for item in self._mailbox.drain():
            if isinstance(item, BaseException):
                raise item
            if isinstance(item, Future):
                self._is_looking = False
                self._observer.handle(item.result())
            else:
                self.send(self.parent, item)
