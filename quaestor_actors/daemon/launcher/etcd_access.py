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
from pathlib import Path

from quaestor_actors.adapters.members.launching import look_up_account
from quaestor_actors.adapters.records import store_file
from quaestor_actors.adapters.records.drain_file import DRAIN_FILE_NAME
from quaestor_actors.adapters.records.store_access import (
    derive_launcher_socket_address,
    send_etcd_access_files,
)
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.location import ClientTls
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.daemon.launcher.event_source import EventSource
from quaestor_actors.errors import OperationError, SpawnError
from quaestor_actors.util.peer_credentials import read_peer_uid
from quaestor_actors.util.secret_file import ALLOW_ALL_FLAWS_RULES, describe_read_error, load_secret


class EtcdAccessServer(EventSource):
    """The launcher's socket that hands out etcd credentials to members that run as another Unix user.

    It is open only if the launcher runs as the superuser and an agent has the setting `user`.
    """

    def __init__(self, directory: Path, environ: Mapping[str, str], print_line: Callable[[str], None]) -> None:
        """Create the server without opening its socket.

        Args:
            directory: the cluster's runtime directory.
            environ: the environment, which has the user of a store that names none.
            print_line: gets a line for the log.
        """
        self._cookies: tuple[bytes, ...] = ()
        self._directory = directory
        self._environ = environ
        self._print_line = print_line
        self._spec = ClusterSpec(name="")
        self._agents: tuple[AgentSpec, ...] = ()
        self._authorized_uids: set[int] = set()
        self._tls_identity = b""
        self._listener: socket.socket | None = None
        self._has_bind_failed = False
        # Actors outlive a killed launcher, and must not keep the address from the next one.
        os.register_at_fork(after_in_child=self.close)

    @property
    def fds(self) -> tuple[int, ...]:
        """The descriptors that are readable when a process connects."""
        return () if self._listener is None else (self._listener.fileno(),)

    def set_cookies(self, cookies: tuple[bytes, ...]) -> None:
        """Set the cookies that this host accepts. The first one signs the certificate that is handed out."""
        if cookies != self._cookies:
            self._cookies, self._tls_identity = cookies, b""

    def issue_identity(self) -> bytes:
        """Return the certificate, key and CAs that are handed out. They stay the same until the cookies change."""
        if not self._tls_identity:
            # Only a cluster with its own etcd needs it.
            from quaestor_actors.adapters.connections.cookie_identity import make_identity_for_cookies  # noqa: PLC0415 - loads X.509

            self._tls_identity = json.dumps(make_identity_for_cookies(self._cookies, ())._asdict()).encode()
        return self._tls_identity

    def configure(self, spec: ClusterSpec, agents: Iterable[AgentSpec]) -> None:
        """Set which etcd's credentials are handed out, and the agents whose Unix users may get them."""
        self._spec, self._authorized_uids = spec, set()
        self._agents = tuple(agent for agent in agents if agent.user is not None and os.geteuid() == 0)
        self.ensure_listening()

    def ensure_listening(self) -> None:
        """Open the socket if an agent needs it and it is not open, or close it if no agent needs it."""
        if not self._agents:
            self.close()
        elif self._listener is None:
            listener, address = socket.socket(socket.AF_UNIX), derive_launcher_socket_address(self._directory)
            try:
                listener.bind(address)
                listener.listen()
            except OSError as error:
                listener.close()
                if not self._has_bind_failed:
                    self._print_line(f"members with `user` cannot join groups: socket @{address[1:]}: {error.strerror}")
            else:
                listener.setblocking(False)  # noqa: FBT003 - positional only
                self._listener = listener
            self._has_bind_failed = self._listener is None

    def tick(self) -> None:
        """Open the socket again if it is missing."""
        self.ensure_listening()

    def handle_readable(self, ready: Iterable[int]) -> None:
        """Send the etcd credentials or a refusal to a process that has connected, if there is one."""
        if self._listener is None or self._listener.fileno() not in ready:
            return
        # The process that gets no answer reports that itself.
        with contextlib.suppress(OSError), self._listener.accept()[0] as connection:
            try:
                self._authorize_uid(read_peer_uid(connection))
                send_etcd_access_files(connection, self._collect_credential_files())
            except OperationError as error:
                send_etcd_access_files(connection, {}, refusal=str(error))

    def close(self) -> None:
        """Close the socket."""
        if self._listener is not None:
            self._listener.close()
            self._listener = None

    def _authorize_uid(self, uid: int) -> None:
        if uid not in self._authorized_uids and not any(_is_agent_run_as_uid(agent, uid) for agent in self._agents):
            raise OperationError(f"no agent of this host has uid {uid} as its `user`")
        self._authorized_uids.add(uid)

    def _collect_credential_files(self) -> dict[str, bytes]:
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
            files[DRAIN_FILE_NAME] = (self._directory / DRAIN_FILE_NAME).read_bytes()
        # This one comes last, so that a reader finds all that it names.
        return {
            **files,
            store_file.STORES_FILE_NAME: store_file.serialize_cluster_etcd_settings(
                replace(self._spec, stores=tuple(stores)), self._environ
            ),
        }


def _is_agent_run_as_uid(agent: AgentSpec, uid: int) -> bool:
    try:
        account = look_up_account(build_launch_spec(agent, 1))
    except SpawnError:
        # The agent's own start reports that.
        return False
    return account is not None and account.uid == uid
