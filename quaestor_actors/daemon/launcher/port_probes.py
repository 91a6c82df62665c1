"""Tries the ports between the hosts for `quaestor doctor` on another host, without blocking the launcher."""

from __future__ import annotations

from collections.abc import Callable, Collection

from quaestor_actors.actors.messages.hosts import LauncherRequest, MaintenanceReply
from quaestor_actors.actors.messages.ports import PortProbesReply, PortProbesRequest
from quaestor_actors.adapters.connections.port_probes import PortProber
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.event_source import EventSource


class PortProbeServer(EventSource):
    """Answers `PortProbesRequest`. Requests that overlap share one set of attempts."""

    def __init__(self, get_spec: Callable[[], ClusterSpec]) -> None:
        """Take the function that returns the specification in force."""
        self._get_spec = get_spec
        self._prober: PortProber | None = None
        self._requests: list[tuple[str, Callable[[MaintenanceReply], None]]] = []

    @property
    def fds(self) -> tuple[int, ...]:
        """The descriptor that is readable when an attempt has ended."""
        return () if self._prober is None else (self._prober.fileno(),)

    @property
    def wake_at(self) -> float | None:
        """The deadline of the attempts."""
        return None if self._prober is None else self._prober.deadline

    def handle_request(self, request: LauncherRequest, reply: Callable[[MaintenanceReply], None], /) -> None:
        """Begin the attempts."""
        if not isinstance(request, PortProbesRequest):
            return
        try:
            self._prober = self._prober or PortProber(self._get_spec())
        except OSError as error:
            reply(MaintenanceReply(request_id=request.request_id, refusal=str(error)))
        else:
            self._requests.append((request.request_id, reply))

    def handle_readable(self, _ready: Collection[int], /) -> None:
        """Reply if the last attempt has ended."""
        self.tick()

    def tick(self) -> None:
        """Reply if the results are complete."""
        if self._prober is not None and (probes := self._prober.poll()) is not None:
            for request_id, reply in self._requests:
                reply(PortProbesReply(request_id=request_id, probes=probes))
            self.close()

    def close(self) -> None:
        """End the attempts."""
        if self._prober is not None:
            self._prober.close()
        self._prober, self._requests = None, []
