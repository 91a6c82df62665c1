"""Detects the xDS features that a client supports from its user agent and version."""

from __future__ import annotations

import re
from typing import Final

from quaestor_actors.util.data_classes import dataclass

_FIRST_WITH_WRR: Final[tuple[tuple[str, tuple[int, ...]], ...]] = (
    # The version of C-core is another one than that of gRPC: this is the one of gRPC 1.56.
    ("gRPC C-core", (33,)),
    ("gRPC Go", (1, 56)),
    ("gRPC Java", (1, 54)),
    ("envoy", ()),
)
"""The first version with `client_side_weighted_round_robin` for each user agent prefix.

See https://github.com/grpc/grpc/blob/master/doc/grpc_xds_features.md. Node has it only behind a switch.
"""


@dataclass(frozen=True, slots=True)
class ClientDialect:
    """The xDS features of a client that decide the form of the resources that it is sent."""

    supports_client_side_wrr: bool
    """Whether it has `client_side_weighted_round_robin`. Other clients get their weights from the balancer."""
    is_envoy: bool
    """Envoy names certificates by secrets, has routes of its own, and heeds the weights of members."""


def detect_dialect(user_agent: str, version: str) -> ClientDialect:
    """The arguments are such as `gRPC C-core linux Python` and `C-core 59.0.0 Python 1.86.1`."""
    found = re.search(r"\d+(\.\d+)*", version, re.ASCII)
    numbers = tuple(map(int, found[0].split("."))) if found else ()
    return ClientDialect(
        supports_client_side_wrr=any(
            user_agent.startswith(name) and numbers >= first for name, first in _FIRST_WITH_WRR
        ),
        is_envoy=user_agent == "envoy",
    )
