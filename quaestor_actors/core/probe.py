"""The health check of members: its kind, its times, and how many failures it takes to replace a member."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from quaestor_actors.core.placeholders import PORT_PLACEHOLDER


class ProbeKind(StrEnum):
    """The kind of a health check."""

    GRPC = "grpc"
    """`grpc.health.v1`: `Watch`, or `Check` if the server does not support `Watch`."""
    TCP = "tcp"
    """Whether the port accepts connections. It does not notice a hung process, because the kernel accepts for it."""
    HTTP = "http"
    """Whether GET answers with a status from 200 to 399."""
    EXEC = "exec"
    """Whether a command exits with code 0."""
    NONE = "none"
    """No check: a member serves as long as its process lives."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProbeSpec:
    """The health check of an agent's members."""

    kind: ProbeKind = ProbeKind.GRPC
    path: str = "/"
    """The path that an `http` check requests, on the member's own port."""
    command: str = ""
    """The command of an `exec` check, split as in a shell. It may contain `{HostName}` and `{Port}`."""
    interval_s: float | None = None
    """The time between two checks; None: the cluster's `heartbeat_interval_s`."""
    timeout_s: float | None = None
    """The deadline of one check; None: the cluster's `response_timeout_s`."""
    failure_threshold: int = 1
    """The number of failed checks in a row that make a member unhealthy. It is undiscoverable after the first."""
    busy_s: float = 600.0
    """The seconds after which a busy member that answers no `grpc` check is unhealthy."""


def can_distinguish_processes(probe: ProbeSpec, environment: Iterable[tuple[str, str]]) -> bool:
    """Return whether a health check can ask one of two processes that share a port.

    Args:
        probe: The health check.
        environment: The variables of the agent. A command gets them, too.
    """
    if probe.kind is ProbeKind.EXEC:
        return any(PORT_PLACEHOLDER in text for text in (probe.command, *(value for _, value in environment)))
    return probe.kind is not ProbeKind.NONE
