"""Builds the xDS target with which a plain gRPC channel finds a service through a balancer.

It is the result of `find_xds`.
"""

from __future__ import annotations

import os
import socket
from typing import Any, NamedTuple
from urllib.parse import quote

from quaestor_actors.rpc.service_discovery_pb2 import FindXdsResponse


class XdsTarget(NamedTuple):
    """The target name and channel options with which gRPC finds a service through xDS."""

    name: str
    options: tuple[tuple[str, Any], ...]
    """The options for the gRPC channel."""
    balancer: int
    """The index of the balancer that is the xDS control plane for this target.

    If that balancer ends, gRPC keeps using the configuration that it has. It looks for another balancer only when it
    needs something new.
    """
    balancer_outage_count: int
    """The balancer's number of outages at the time when the target was found."""


def build_xds_target(address: str, answer: FindXdsResponse, *, balancer: int, losses: int) -> XdsTarget:
    """Build the xDS target of a service from the `FindXds` response of the balancer at an address.

    The target names its xDS server in a channel option that gRPC has for its own tests. The regular way is an
    environment variable, but gRPC reads that once for all channels of the process, and child processes inherit it. That
    would break a client of two clusters, or one with a control plane of its own.

    The option has two drawbacks: each channel opens its own connection to the server, and gRPC's dump of configurations
    (CSDS) omits it. See https://github.com/grpc/grpc/blob/master/include/grpc/impl/channel_arg_names.h
    """
    # Only clients of balancers with xDS need it.
    import json  # noqa: PLC0415

    server = {
        "server_uri": f"{address.rpartition(':')[0]}:{answer.port}",
        "channel_creds": [{"type": "insecure"}],
        "server_features": ["xds_v3"],
    }
    bootstrap = {"xds_servers": [server], "node": {"id": f"{socket.gethostname()}/{os.getpid()}"}}
    options = (
        ("grpc.TEST_ONLY_DO_NOT_USE_IN_PROD.xds_bootstrap_config", json.dumps(bootstrap)),
        # The server names a policy of retries, but here each call has its own number of tries.
        ("grpc.enable_retries", 0),
    )
    return XdsTarget(f"xds:///{quote(answer.name)}", options, balancer, losses)
