"""A peers daemon that says what a test has it say, at the moment that the test chooses."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from testbed.waiting import PATIENCE_S

from quaestor_actors.cluster import Cluster, control_socket
from quaestor_actors.cluster.control_socket import PeersDaemonConnection, encode_line
from quaestor_actors.cluster.protocol import MessageFromDaemon
from quaestor_actors.cluster.terms import read_boot_clock

LEASE_S = 60.0
"""Long enough for each test, which renews nothing."""


class ScriptedDaemon:
    """The daemon's side of the connections of one member."""

    def __init__(self, listener: socket.socket) -> None:
        """Take the socket to which members connect."""
        self._listener = listener
        self._connections: list[PeersDaemonConnection] = []

    def join(self, **arguments: Any) -> Cluster:
        """Have this process join, as the leader."""
        arguments = {"lease_s": LEASE_S, "timeout_s": PATIENCE_S, **arguments}
        with ThreadPoolExecutor(1) as pool:
            joining = pool.submit(Cluster, "shop", "a", **arguments)
            self.accept()
            return joining.result()

    def accept(self, **fields: Any) -> None:
        """Take the next connection, and let the member join over it.

        Args:
            fields: of `joined`.
        """
        connected, _ = self._listener.accept()
        self._connections.append(PeersDaemonConnection(connected, 0))
        identifier = self.expect("join")["identifier"]
        peer = {"identifier": identifier, "host": "", "port": 0, "metadata": {}, "standby": False}
        leader = {"identifier": identifier, "token": 7}
        known = {
            "group": "shop",
            "identifier": identifier,
            "leader": leader,
            "etcd": "",
            "knows": ["messages", "states"],
        }
        self.send(joined={**known, "peers": [{**peer, "machine": "", "pid": 0, "since": 0}], **fields})
        self.send(leads={"token": 7, "until": read_boot_clock() + LEASE_S})

    def drop(self) -> None:
        """Take the next connection, and end it before the member has joined over it."""
        self._listener.accept()[0].close()

    def send(self, **message: Any) -> None:
        """Send a message over the last connection."""
        self._connections[-1].send(message)

    def send_together(self, *messages: MessageFromDaemon) -> None:
        """Send messages in such a way that the member reads them at once."""
        self._connections[-1].send_line(b"".join(map(encode_line, messages)))

    def next(self) -> tuple[str, dict[str, Any]]:
        """Wait for the next message, and return its name and its fields."""
        message = self._connections[-1].receive(PATIENCE_S)
        assert message is not None
        ((name, fields),) = message.items()
        return name, fields

    def expect(self, name: str) -> dict[str, Any]:
        """Wait for a message of a name, and return its fields."""
        end = read_boot_clock() + PATIENCE_S
        while (found := self.next())[0] != name:
            # Signs of life never end.
            assert read_boot_clock() < end, f"no {name}"
        return found[1]

    def break_connection(self) -> None:
        """End the last connection, as a daemon does that is killed."""
        self._connections[-1].close()

    def close(self) -> None:
        """End everything."""
        for each in self._connections:
            each.close()
        self._listener.close()


@contextmanager
def scripted_daemon(folder: Path) -> Iterator[ScriptedDaemon]:
    """Take the place of the peers daemon for this process."""
    with pytest.MonkeyPatch.context() as patch, socket.socket(socket.AF_UNIX) as listener:
        patch.setenv("QUAESTOR_PEERS_DIR", str(folder))
        with control_socket.open_unix_socket_address(str(folder), control_socket.CONTROL_SOCKET_NAME) as address:
            listener.bind(address)
        listener.listen()
        listener.settimeout(PATIENCE_S)
        daemon = ScriptedDaemon(listener)
        try:
            yield daemon
        finally:
            daemon.close()
