"""Hands out etcd credentials to members that run as another Unix user, so that they can join groups.

See `adapters.records.store_access`.
"""

from __future__ import annotations

import contextlib
import json
import os
import socket
from collections.abc import Callable, Iterable, Mapping
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path

from quaestor_actors.adapters.members.launching import look_up_account
from quaestor_actors.adapters.records import store_file
from quaestor_actors.adapters.records.drain_file import DRAIN_FILE_NAME
from quaestor_actors.adapters.records.store_access import launcher_address, send_files
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.location import ClientTls
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.errors import OperationError, SpawnError
from quaestor_actors.util.peer_credentials import read_peer_uid
from quaestor_actors.util.secret_file import ALLOW_ALL_FLAWS_RULES, describe_read_error, load_secret

RETRY_DELAY_S = 3.0


class EtcdAccess:
    """Its socket is open only if the launcher runs as the superuser, and an agent has the setting `user`."""

    def __init__(
        self, runtime: Path, environ: Mapping[str, str], callbacks: Callbacks, say: Callable[[str], None]
    ) -> None:
        """`environ` has the user of a store that names none."""
        self._runtime, self._environ, self._callbacks, self._say = runtime, environ, callbacks, say
        self._cookies: tuple[bytes, ...] = ()
        self._spec = ClusterSpec(name="")
        self._agents: tuple[AgentSpec, ...] = ()
        self._uids: set[int] = set()
        self._identity = b""
        self._listener: socket.socket | None = None
        self._has_bind_failed = False
        # Actors outlive a killed launcher, and must not keep the address from the next one.
        os.register_at_fork(after_in_child=self.close)

    def set_cookies(self, cookies: tuple[bytes, ...]) -> None:
        """Set the cookies that this host accepts. The first one signs the certificate that is handed out."""
        if cookies != self._cookies:
            self._cookies, self._identity = cookies, b""

    def issue_identity(self) -> bytes:
        """Return the certificate, key and CAs that are handed out. They stay the same until the cookies change."""
        if not self._identity:
            # Only a cluster with its own etcd needs it.
            from quaestor_actors.adapters.connections.cookie_identity import make_identity_for_cookies  # noqa: PLC0415 - loads X.509

            self._identity = json.dumps(make_identity_for_cookies(self._cookies, ())._asdict()).encode()
        return self._identity

    def configure(self, spec: ClusterSpec, agents: Iterable[AgentSpec]) -> None:
        """Set which etcd's credentials are handed out, and the agents whose Unix users may get them."""
        self._spec, self._uids = spec, set()
        self._agents = tuple(agent for agent in agents if agent.user is not None and os.geteuid() == 0)
        self.listen()

    def listen(self) -> None:
        """Open the socket if an agent needs it and it is not open, or close it if no agent needs it."""
        if not self._agents:
            self.close()
        elif self._listener is None:
            listener, address = socket.socket(socket.AF_UNIX), launcher_address(self._runtime)
            try:
                listener.bind(address)
                listener.listen()
            except OSError as error:
                listener.close()
                if not self._has_bind_failed:
                    self._say(f"members with `user` cannot join groups: socket @{address[1:]}: {error.strerror}")
                self._callbacks.call_in(self.listen, RETRY_DELAY_S)
            else:
                listener.setblocking(False)  # noqa: FBT003 - positional only
                self._listener = listener
                self._callbacks.watch(listener.fileno(), partial(self._answer, listener))
            self._has_bind_failed = self._listener is None

    def _answer(self, listener: socket.socket) -> None:
        # The process that gets no answer reports that itself.
        with contextlib.suppress(OSError), listener.accept()[0] as connection:
            try:
                self._authorize(read_peer_uid(connection))
                send_files(connection, self._collect_files())
            except OperationError as error:
                send_files(connection, {}, refusal=str(error))

    def close(self) -> None:
        if self._listener is not None:
            self._callbacks.unwatch(self._listener.fileno())
            self._listener.close()
            self._listener = None

    def _authorize(self, uid: int) -> None:
        if uid not in self._uids and not any(_runs_as(agent, uid) for agent in self._agents):
            raise OperationError(f"no agent of this host has uid {uid} as its `user`")
        self._uids.add(uid)

    def _collect_files(self) -> dict[str, bytes]:
        files: dict[str, bytes] = {}

        def add_file(name: str, path: str | None) -> str | None:
            if path is None:
                return None
            try:
                files[name] = load_secret(path, ALLOW_ALL_FLAWS_RULES)
            except OSError as error:
                raise OperationError(describe_read_error(path, error)) from error
            return name

        stores = []
        # Groups use only the first one.
        for store in self._spec.stores[:1]:
            tls = {name: add_file(name, path) for name, path in asdict(store.tls).items() if store.use_tls}
            stores.append(replace(store, tls=ClientTls(**tls), password_file=add_file("password", store.password_file)))
        if self._spec.has_other_hosts:
            files[store_file.IDENTITY_FILE_NAME] = self.issue_identity()
        with contextlib.suppress(FileNotFoundError):
            files[DRAIN_FILE_NAME] = (self._runtime / DRAIN_FILE_NAME).read_bytes()
        settings = store_file.format_stores(replace(self._spec, stores=tuple(stores)), self._environ)
        # This one comes last, so that a reader finds all that it names.
        return {**files, store_file.STORES_FILE_NAME: settings}


def _runs_as(agent: AgentSpec, uid: int) -> bool:
    try:
        account = look_up_account(build_launch_spec(agent, 1))
    except SpawnError:
        # The agent's own start reports that.
        return False
    return account is not None and account.uid == uid
