"""What the clients of different makers and versions can do."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

_CLIENT_SIDE_WRR_VERSIONS: Final[tuple[tuple[str, tuple[int, ...]], ...]] = (
    # The version of C-core is another one than that of gRPC: this is the one of gRPC 1.56.
    ("gRPC C-core", (33,)),
    ("gRPC Go", (1, 56)),
    ("gRPC Java", (1, 54)),
    ("envoy", ()),
)
"""The prefixes of user agents, and the first versions with `client_side_weighted_round_robin`:
https://github.com/grpc/grpc/blob/master/doc/grpc_xds_features.md. Node has it only behind a switch."""


@dataclass(frozen=True, slots=True)
class ClientDialect:
    """The form in which a client needs the resources."""

    supports_client_side_wrr: bool
    """Whether the client knows `client_side_weighted_round_robin`. Others get weights from the balancer."""
    is_envoy: bool
    """Whether the client is Envoy: it names certificates by secrets, has own routes, and heeds member weights."""


def detect_dialect(user_agent: str, version: str) -> ClientDialect:
    """Return the dialect of a client.

    Args:
        user_agent: Such as `gRPC C-core linux Python`.
        version: Such as `C-core 59.0.0 Python 1.86.1`.
    """
    found = re.search(r"\d+(\.\d+)*", version, re.ASCII)
    numbers = tuple(map(int, found[0].split("."))) if found else ()
    return ClientDialect(
        supports_client_side_wrr=any(
            user_agent.startswith(name) and numbers >= first for name, first in _CLIENT_SIDE_WRR_VERSIONS
        ),
        is_envoy=user_agent == "envoy",
    )
