"""The ways to spread calls that are compared: what stands beside or before the servers, and the clients' channel."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from measure.deployment import Deployment

from balancing import proxies
from balancing.cases import Case, Trouble
from balancing.deployed_balancer import SERVICE_NAME, XDS_TARGET, bootstrap, deployed_balancer, target
from balancing.simulation import WARMING_S

OURS, ASKING, ENVOY, HAPROXY = "ours", "ours, asking", "Envoy", "HAProxy"
ORIGINAL, ROUND_ROBIN = "original", "round robin"
XDS, XDS_WITHOUT_ORCA = "xds", "xds without orca"
"""gRPC's own client chooses, by what the servers tell it; without ORCA, by what the balancer's control plane does."""

USUAL = {"ours": OURS, "asking": ASKING, "envoy": ENVOY, "haproxy": HAPROXY}
ALL = {**USUAL, "original": ORIGINAL, "xds": XDS, "xds-without-orca": XDS_WITHOUT_ORCA, "round-robin": ROUND_ROBIN}
"""By their names on the command line."""
NEED_SDK = frozenset({ASKING, ORIGINAL, XDS_WITHOUT_ORCA})
"""These go by the load reports of SDK servers."""
PROXIES = {ENVOY: proxies.envoy, HAPROXY: proxies.haproxy}

_IN_TURN = {"loadBalancingConfig": [{"round_robin": {}}], "healthCheckConfig": {"serviceName": ""}}


@dataclass(frozen=True, slots=True, kw_only=True)
class Arrangement:
    """What a contender has apart from its servers."""

    front: Deployment | None = None
    """The balancer or the proxy, not yet started."""
    channel: dict[str, Any]
    """The first question to a `sending_client`."""
    environment: dict[str, str] = field(default_factory=dict)
    """Of the clients."""


def arranged(
    contender: str, case: Case, *, locations: Sequence[int], port: int, xds_port: int, directory: Path
) -> Arrangement:
    """Configure a contender.

    Args:
        contender: Its name.
        case: It has slow start if a server is cold.
        locations: The ports of its servers.
        port: Free for the balancer or the proxy.
        xds_port: Free for a control plane.
        directory: Its own, existing and empty.
    """
    slow_start_s = WARMING_S if case.trouble is Trouble.COLD else 0
    if contender == ROUND_ROBIN:
        options = {"grpc.service_config": json.dumps(_IN_TURN)}
        return Arrangement(channel={"target": f"ipv4:{','.join(map(target, locations))}", "options": options})
    if contender in PROXIES:
        launch = PROXIES[contender](directory, port=port, locations=locations, slow_start_s=slow_start_s)
        proxy = Deployment(launch, directory=directory, is_member=lambda _: False)
        return Arrangement(front=proxy, channel={"target": target(port), "options": {}})
    keys: dict[str, Any] = {"services": {SERVICE_NAME: {"slowStartSeconds": slow_start_s}}} if slow_start_s else {}
    if contender in {XDS, XDS_WITHOUT_ORCA}:
        return Arrangement(
            front=deployed_balancer(directory, port=port, locations=locations, xds={"port": xds_port}, **keys),
            channel={"target": XDS_TARGET, "options": {}},
            environment=bootstrap(xds_port),
        )
    if contender == ORIGINAL:
        keys["ranking"] = "original"
    return Arrangement(
        front=deployed_balancer(directory, port=port, locations=locations, **keys),
        channel={"balancer": target(port), "keywords": {} if contender == OURS else {"xds": False}},
    )
