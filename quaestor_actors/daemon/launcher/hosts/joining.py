"""Issues the tokens of new hosts, and has a child process answer each of their connections."""

from __future__ import annotations

import os
import signal
import socket
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final, NoReturn

from quaestor_actors.actors.messages.maintenance import JoinTokenReply, JoinTokenRequest
from quaestor_actors.adapters.joining.admissions import AdmissionStore
from quaestor_actors.adapters.machine.parent_process import die_with_parent_pid
from quaestor_actors.core.hosts.admission import JOIN_LISTENER_NAME, Admission, JoinToken
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.tree.cookies import Cookies
from quaestor_actors.transport.routing import RoutedListener
from quaestor_actors.transport.settings import get_access
from quaestor_actors.util import bounded

MAX_CONNECTIONS: Final = 8
MAX_CONNECTIONS_PER_ADDRESS: Final = 3
CONNECTION_TIMEOUT_S: Final = 40
RETRY_DELAY_S: Final = 3.0


class JoinService:
    """Lets admitted hosts fetch the configuration and the cookie. The launcher itself reads nothing from them."""

    def __init__(
        self,
        logs: Path,
        cookies: Cookies,
        get_spec: Callable[[], ClusterSpec],
        callbacks: Callbacks,
        say: Callable[[str], None],
    ) -> None:
        self._store, self._cookies, self._get_spec = AdmissionStore(logs), cookies, get_spec
        self._callbacks, self._say = callbacks, say
        self._listener: RoutedListener | None = None
        self._admin: tuple[str, int] | None = None
        self._listen_error = ""
        self._launcher_pid = os.getpid()
        self._listed: set[str] = set()
        self._sources: dict[int, str] = {}
        """The address that each child talks to, by the pipe that brings its line for the log."""
        # Actors outlive a killed launcher, and must not keep the name from the next one.
        os.register_at_fork(after_in_child=self.close)

    def follow_hosts(self) -> None:
        """Listen at this host's address in the list, and revoke the tokens of removed hosts."""
        spec = self._get_spec()
        admins = {host.name: (host.address, host.admin_port) for host in spec.hosts}
        removed, self._listed = self._listed - admins.keys(), set(admins)
        for name in removed:
            try:
                bounded.write_with_timeout(self._store.directory, self._store.revoke, name)
            except OSError as error:
                self._say(f"the record of the token of {name} stays: {error}")
        if (admin := admins.get(spec.host) if spec.has_other_hosts else None) != self._admin:
            self.close()
            try:
                self._listener = None if admin is None else RoutedListener(admin, JOIN_LISTENER_NAME)
                self._admin = admin
            except OSError as error:
                self._listen_error = str(error)
                self._callbacks.call_in(self.follow_hosts, RETRY_DELAY_S)
            if self._listener is not None:
                self._callbacks.watch(self._listener.fileno(), partial(self._accept, self._listener))

    def answer(self, request: JoinTokenRequest) -> JoinTokenReply:
        """Revoke or issue a token."""
        self.follow_hosts()
        try:
            return self._issue_token(request)
        except OSError as error:
            return JoinTokenReply(request_id=request.request_id, refusal=f"cannot record the token: {error}")

    def _issue_token(self, request: JoinTokenRequest) -> JoinTokenReply:
        if not request.valid_s:
            bounded.write_with_timeout(self._store.directory, self._store.revoke, request.host)
            return JoinTokenReply(request_id=request.request_id)
        host = next((each for each in self._get_spec().hosts if each.name.lower() == request.host.lower()), None)
        if host is None or self._admin is None:
            refusal = (
                f"it cannot listen for new hosts: {self._listen_error}" if host else f"{request.host} is not listed"
            )
            return JoinTokenReply(request_id=request.request_id, refusal=refusal)
        admission = Admission(
            host=host.name, address=host.address, nonce=os.urandom(16).hex(), expires_at=time.time() + request.valid_s
        )
        bounded.write_with_timeout(self._store.directory, self._store.add, admission)
        secret = admission.derive_secret(self._cookies.current)
        token = JoinToken(admitting_host=self._admin, address=host.address, secret=secret)
        return JoinTokenReply(request_id=request.request_id, token=token.format())

    def _accept(self, listener: RoutedListener) -> None:
        try:
            connection, (source, _) = listener.accept()
            with connection:
                sources = list(self._sources.values())
                if len(sources) < MAX_CONNECTIONS and sources.count(source) < MAX_CONNECTIONS_PER_ADDRESS:
                    self._start_child(connection, source)
        except OSError as error:
            self._say(f"a connection of a new host is lost: {error}")

    def _start_child(self, connection: socket.socket, source: str) -> None:
        obstacle = _explain_obstacle()
        pipe, child_end = os.pipe()
        self._sources[pipe] = source
        self._callbacks.watch(pipe, partial(self._on_result, pipe))
        try:
            if not os.fork():
                self._answer_and_exit(connection, child_end, obstacle)
        finally:
            os.close(child_end)

    def _on_result(self, pipe: int) -> None:
        result = os.read(pipe, 4096).decode(errors="replace") or "ended without an answer"
        self._say(f"join from {self._sources.pop(pipe)}: {result}")
        self._callbacks.unwatch(pipe)
        os.close(pipe)

    def _answer_and_exit(self, connection: socket.socket, pipe: int, obstacle: str) -> NoReturn:
        try:
            die_with_parent_pid(self._launcher_pid)
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGALRM, signal.SIG_DFL)
            signal.alarm(CONNECTION_TIMEOUT_S)
            connection.settimeout(None)
            from quaestor_actors.adapters.joining.server import answer_new_host  # noqa: PLC0415 - seldom needed

            result = answer_new_host(
                connection, self._store, self._get_spec(), self._cookies.keyring, obstacle=obstacle
            )
            os.write(pipe, result.encode())
        except Exception as error:  # noqa: BLE001 - the launcher logs it
            os.write(pipe, f"failed: {error}".encode(errors="replace"))
        finally:
            os._exit(0)

    def close(self) -> None:
        if self._listener is not None:
            self._callbacks.unwatch(self._listener.fileno())
            self._listener.close()
        self._listener = self._admin = None


def _explain_obstacle() -> str:
    """Return why no host can join at the moment, or an empty string."""
    if len(get_access().cookies) > 1:
        return "the cookie is being changed; finish that with `quaestor hosts rotate-cookie`, and admit the host then"
    return ""
