"""The settings of a gateway's process. The loader writes them into its only argument."""

from __future__ import annotations

from quaestor_actors.core.location import ClientTls
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewaySpec:
    """A launcher of an earlier version may start the process, so a new field has a default."""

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
