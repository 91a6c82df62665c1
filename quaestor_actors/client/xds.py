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
    """The index of the balancer that serves this xDS target.

    gRPC continues with what it knows when that balancer has ended, and looks for another one only when it needs
    something new.
    """
    balancer_outage_count: int
    """The balancer's number of outages at the time when the target was found."""


def build_xds_target(address: str, answer: FindXdsResponse, *, balancer: int, losses: int) -> XdsTarget:
    """Build the xDS target of a service from the `FindXds` response of the balancer at an address.

    gRPC's own way to name the servers is the environment. But it reads that once, for all channels of the process, and
    child processes inherit it: a client of two clusters, or one with a control plane of its own, would break. So this
    uses the option with which gRPC's own tests name them for one channel. Its price is a connection to the server for
    each channel, and that gRPC's own dump of configurations (CSDS) lacks it:
    https://github.com/grpc/grpc/blob/master/include/grpc/impl/channel_arg_names.h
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
