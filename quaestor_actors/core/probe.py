"""The settings of a member's health check: its kind, its timing and its failure threshold."""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum

from quaestor_actors.core.placeholders import PORT_PLACEHOLDER
from quaestor_actors.util.data_classes import dataclass

AUTO_PATH = "auto"
"""In the place of a path: the check asks for `HEALTH_PATHS`, and takes the first that the server has, or else `/`."""
HEALTH_PATHS = "/readyz", "/ready", "/health", "/healthz", "/health-check", "/healthcheck"
"""A server that has both tells by the first ones whether it has loaded, and by the others only that it runs."""


class ProbeKind(StrEnum):
    GRPC = "grpc"
    """A check by gRPC's health service, with `Watch`, or with `Check` if the server has no `Watch`.

    The service is `grpc.health.v1`.
    """
    TCP = "tcp"
    """A check that the member's port accepts TCP connections.

    It does not notice a hung process, because the kernel accepts for it.
    """
    HTTP = "http"
    """A check that an HTTP GET is answered with a status from 200 to 399."""
    EXEC = "exec"
    """A check that runs a command, which must exit with code 0."""
    NOTIFY = "notify"
    """No check from outside: the member says how it is, by systemd's readiness protocol."""
    NONE = "none"
    """No check: a member serves as long as its process lives."""

    @property
    def is_run_by_prober(self) -> bool:
        """Whether the check reaches a process from outside, and so could also check a foreign one on a port."""
        return self not in {ProbeKind.NOTIFY, ProbeKind.NONE}


class NotifyAccess(StrEnum):
    """Whose messages count for a member with a `notify` check."""

    ALL = "all"
    MAIN = "main"


class NotifySocket(StrEnum):
    """The kind of address that a member with a `notify` check gets."""

    PATH = "path"
    ABSTRACT = "abstract"


@dataclass(frozen=True, slots=True, kw_only=True)
class ProbeSpec:
    """The health check of an agent's members."""

    kind: ProbeKind = ProbeKind.GRPC
    path: str = "/"
    """The path that an `http` check requests, on the member's own port, or `AUTO_PATH`."""
    command: str = ""
    """The command of an `exec` check, split as in a shell. It may contain placeholders."""
    interval_s: float | None = None
    """The seconds between two health checks, or None for the cluster's `heartbeat_interval_s`."""
    timeout_s: float | None = None
    """The seconds that one health check may take, or None for the cluster's `response_timeout_s`."""
    failure_threshold: int = 1
    """The number of failed health checks in a row after which a member counts as unhealthy.

    Whatever this number is, the member is hidden from clients as soon as one check fails.
    """
    busy_s: float = 600.0
    """The seconds for which a busy member may leave `grpc` checks unanswered before it is unhealthy."""
    watchdog_s: float = 0.0
    """The longest time between two `WATCHDOG=1` of a member with a `notify` check, or 0 if it need not send any."""
    links: tuple[tuple[str, str], ...] = ()
    """The symbolic links to a release, as in `AgentSpec`, if `command` lies behind one and the members do not.

    A new release then changes the health check, and replaces no member.
    """
    notify_access: str = NotifyAccess.ALL.value
    """The value of a `NotifyAccess`. It is plain text, because a running launcher may not know that class."""
    notify_socket: str = NotifySocket.PATH.value
    """The value of a `NotifySocket`, as plain text for the same reason."""


def can_distinguish_processes(probe: ProbeSpec, environment: Iterable[tuple[str, str]]) -> bool:
    """Return whether a check can target one of two processes that share a port. A command gets the `environment`."""
    if probe.kind is ProbeKind.EXEC:
        return any(PORT_PLACEHOLDER in text for text in (probe.command, *(value for _, value in environment)))
    return probe.kind is not ProbeKind.NONE
