"""Connects to the fixed ports of all hosts of a cluster at once, and sends nothing."""

from __future__ import annotations

import errno
import os
import select
import socket
import time
from dataclasses import replace

from quaestor_actors.core.diagnosis.blocked_ports import REFUSED, PortProbe, list_port_probes
from quaestor_actors.core.spec import ClusterSpec

CONNECT_TIMEOUT_S = 2.0
"""The kernel repeats a lost first packet after one second."""


class PortProber:
    """One attempt to connect to each port. Its caller may wait for it, or watch its descriptor."""

    def __init__(self, spec: ClusterSpec) -> None:
        """Begin to connect, from this host's address.

        Raises:
            OSError: the machine does not have that address, or this process has no descriptors left.
        """
        self.deadline = time.monotonic() + CONNECT_TIMEOUT_S
        self._errors = dict.fromkeys(list_port_probes(spec), f"no answer within {CONNECT_TIMEOUT_S:g} s")
        self._pending: dict[int, tuple[socket.socket, PortProbe]] = {}
        self._epoll = select.epoll()
        try:
            for probe in self._errors:
                self._connect(probe, next(host.address for host in spec.hosts if host.name == spec.host))
        except OSError:
            self.close()
            raise

    def _connect(self, probe: PortProbe, own_address: str) -> None:
        connection = socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        self._pending[connection.fileno()] = connection, probe
        self._epoll.register(connection, select.EPOLLOUT)
        connection.bind((own_address, 0))
        if (code := connection.connect_ex((probe.address, probe.port))) != errno.EINPROGRESS:
            self._finish(connection.fileno(), code)

    def _finish(self, descriptor: int, code: int) -> None:
        connection, probe = self._pending.pop(descriptor)
        self._epoll.unregister(descriptor)
        connection.close()
        # A host resets the connections of an address that it does not list, after they have passed the firewall.
        known = {0: "", errno.ECONNRESET: "", errno.EPIPE: "", errno.ECONNREFUSED: REFUSED}
        self._errors[probe] = known.get(code, os.strerror(code).lower())

    def fileno(self) -> int:
        """Return the descriptor that is readable when an attempt has ended."""
        return self._epoll.fileno()

    def poll(self) -> tuple[PortProbe, ...] | None:
        """Return the results, or None while attempts continue and the deadline has not passed."""
        for descriptor, _ in self._epoll.poll(0):
            self._finish(descriptor, self._pending[descriptor][0].getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))
        if self._pending and time.monotonic() < self.deadline:
            return None
        return tuple(replace(probe, error=error) for probe, error in self._errors.items())

    def wait(self) -> tuple[PortProbe, ...]:
        while (probes := self.poll()) is None:
            self._epoll.poll(max(0.0, self.deadline - time.monotonic()))
        return probes

    def close(self) -> None:
        for connection, _ in self._pending.values():
            connection.close()
        self._epoll.close()
