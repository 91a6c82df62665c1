"""Chooses free ports for the members of all agents of a host."""

from __future__ import annotations

import errno
from itertools import chain

from quaestor_actors.actors.carrier import Carrier
from quaestor_actors.core.process_id import ProcessId


class MemberPortPool:
    """Knows which process has got which port of `memberPorts`, because one that starts does not listen yet."""

    def __init__(self, carrier: Carrier) -> None:
        """Begin with no port given out."""
        self._env = carrier.env
        self._holders: dict[int, ProcessId] = {}
        self._last_port = 0

    def choose_port(self, host_name: str, ports: range) -> int:
        """Return a free one of these ports, or any free port if the range is empty.

        It goes round the range, so that the late clients of an ended member do not reach another service.

        Raises:
            OSError: none is free, or the host name is not one of this machine.
        """
        # This also checks the host name.
        any_port = self._env.ports.free_port(host_name)
        if not ports:
            return any_port
        first = ports.index(self._last_port) + 1 if self._last_port in ports else 0
        for port in chain(ports[first:], ports[:first]):
            if not self._is_held(port) and not self._env.ports.is_taken(host_name, port):
                self._last_port = port
                return port
        raise OSError(errno.EADDRINUSE, f"all of memberPorts, {ports[0]}-{ports[-1]}, are in use; widen that range")

    def record_holder(self, port: int | None, process: ProcessId, ports: range) -> None:
        """Keep a port of the range from other members for as long as a process lives."""
        if port is not None and port in ports:
            self._holders[port] = process

    def _is_held(self, port: int) -> bool:
        holder = self._holders.get(port)
        watched = None if holder is None else self._env.processes.watch(holder)
        if watched is not None:
            self._env.processes.forget(watched)
        return watched is not None
