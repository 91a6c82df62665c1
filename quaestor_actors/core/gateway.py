"""What a gateway's process and the cluster tell each other.

The loader writes the settings of each service into one argument. The process answers with one line of status, which
`status` shows, and which a drain and `doctor` read.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Sequence
from enum import StrEnum

from quaestor_actors.core.location import ClientTls, join_address
from quaestor_actors.util import records
from quaestor_actors.util.data_classes import dataclass

COMMAND = "-P -m quaestor_actors.gateway"
"""The arguments of Python that precede the settings."""
_FORWARDS, _DRAINED = "forwards http://", "drained"
SIGN_MINUTES = 10
"""For so long, the status tells of a `Sign`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewaySpec:
    """The settings for one service. A launcher of an earlier version may write them, so a new field has a default."""

    port: int
    host: str = "127.0.0.1"
    max_wait_s: float = 300.0
    max_body_bytes: int | None = 2_000_000_000
    max_call_s: float | None = None
    """That of the members."""
    service: str
    scope: str = ""
    balancer: str
    """The address of this host's."""
    balancer_tls: ClientTls | None = None
    member_tls: ClientTls | None = None
    caller_header: str | None = None
    max_spool_bytes: int = 10_000_000_000
    free_paths: tuple[str, ...] = ()
    probe_paths: tuple[str, ...] = ()
    """Those of the members' health checks."""
    cancels_on_disconnect: bool = False
    loading_s: float = 0.0
    """For so long, the status 503 of a new member may mean that it still loads. 0 without `retryWhenNotReady`."""
    models: tuple[str, ...] = ()
    path_prefix: str | None = None
    """It has no slash at its end."""
    strips_prefix: bool = False
    is_async: bool = False
    """Whether it stores the requests that ask for that. The other fields matter only then."""
    keep_s: float = 86_400.0
    max_stored_bytes: int = 10_000_000_000
    max_waiting_calls: int = 1_000
    other_balancers: tuple[str, ...] = ()
    """The addresses of those of the other hosts."""

    @property
    def name(self) -> str:
        return f"{self.scope}/{self.service}" if self.scope else self.service

    @property
    def has_route(self) -> bool:
        return bool(self.models) or self.path_prefix is not None


def read_gateway(arguments: str) -> list[GatewaySpec]:
    """Return the services of an agent with these arguments. An agent that is no gateway has none."""
    settings = shlex.split(arguments.removeprefix(COMMAND)) if arguments.startswith(f"{COMMAND} ") else ()
    return [records.loads(GatewaySpec, each) for each in settings]


def has_routes(specs: Iterable[GatewaySpec]) -> bool:
    """Return whether the services of a port have any. Without one, its gateway is as in 0.5.0."""
    return any(each.has_route for each in specs)


def name_shared_gateway(port: int) -> str:
    """Return the agent of a port with routes. Its name stays while services come and go."""
    return f"gateway-{port}"


def may_hand_over(one: str, other: str, port: int) -> bool:
    """Return whether two agents are named as the gateways of a port before and after it has got routes."""
    return name_shared_gateway(port) in {one, other} and (one.endswith("-gateway") or other.endswith("-gateway"))


def is_free_path(method: str, path: str, patterns: Iterable[str]) -> bool:
    """A pattern is for GET and HEAD, unless it begins with a method."""
    reads = method in {"GET", "HEAD"}
    return any(_fits(f"{method} {path}", each) or (reads and _fits(path, each)) for each in patterns)


def _fits(text: str, pattern: str) -> bool:
    """What a `*` at the end stands for must not lead to another path, however a server reads it."""
    if not pattern.endswith("*"):
        return text == pattern
    return text.startswith(pattern[:-1]) and not any(map(text[len(pattern) - 1 :].__contains__, ("..", "%", "\\")))


class Sign(StrEnum):
    """A trouble that only a gateway can see."""

    WEB_SOCKET = "has refused a WebSocket"
    SESSION = "has got 404 from one member for an id that another has given out"
    NO_ROOM = "has found no room on disk"
    STORE_FULL = "has found no room for stored requests"
    STORE_AWAY = "has failed to use the directory of its stored requests"
    STORE_SLOW = "has waited for the disk of its stored requests"
    KEYS_AWAY = "has refused new Idempotency-Keys, because another host may have them"

    @property
    def remedy(self) -> str:
        if self is Sign.STORE_FULL:
            return "let clients DELETE the responses that they have, or make room; the gateway's log has the cause"
        if self is Sign.STORE_AWAY:
            return "requests with `Prefer: respond-async` may get 503 meanwhile; the gateway's log has the cause"
        if self is Sign.STORE_SLOW:
            return "new submissions get 503 meanwhile; find what else uses that disk or the CPUs, or mount a faster one"
        if self is Sign.KEYS_AWAY:
            return "each host's gateway must run, with `async: true`; bring the host back, or remove it"
        if self is Sign.NO_ROOM:
            return "slow clients hold members meanwhile; the gateway's log has the directory and the cause"
        return (
            "a server that keeps sessions or needs WebSockets does not fit a pool; use only its requests that stand "
            "alone, or let its clients call one member on a fixed port"
        )


def describe_gateway(specs: Sequence[GatewaySpec], *remarks: str) -> str:
    whom = f" to {len(specs)} services" if len(specs) > 1 else ""
    return "; ".join(filter(None, (f"{_FORWARDS}{join_address(specs[0].host, specs[0].port)}{whom}", *remarks)))


def describe_drain(requests: int | None) -> str:
    """`requests` are those for which a drain waits. None means that a proxy may still send some."""
    if requests is None:
        return f"{_DRAINED}, and waits for the proxy in front to notice"
    return f"{_DRAINED}, and finishes {requests} request{'s' * (requests > 1)}" if requests else _DRAINED


def read_signs(status: str) -> list[tuple[Sign, str]]:
    """Return each with its remark, which may add a directory."""
    remarks = status.split("; ") if is_gateway(status) else []
    return [(sign, each) for sign in Sign for each in remarks if each.startswith(sign)]


def read_drain(status: str) -> str | None:
    """Return what a gateway still does for a drain, or "", or None if it does not know of the drain."""
    remark = next((each for each in status.split("; ") if each.startswith(_DRAINED)), None)
    return remark and remark.partition(", and ")[2]


def is_gateway(status: str) -> bool:
    return status.startswith(_FORWARDS)
