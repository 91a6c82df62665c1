"""The ways to spread calls that are compared: what stands beside or before the servers, and the clients' channel."""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from measure.deployment import Deployment

from balancing import proxies
from balancing.cases import Case, Trouble
from balancing.deployed_balancer import SERVICE_NAME, XDS_TARGET, bootstrap, deployed_balancer, target
from balancing.simulation import WARMING_S

OURS, ASKING, ENVOY, HAPROXY = "ours", "ours, asking", "Envoy", "HAProxy"
QUEUE, MAXCONN = "ours, queue", "HAProxy maxconn"
"""Both keep one queue, and give a call to a server only when that has a free place."""
MARKED, PRIORITIES = "ours, marked", "HAProxy classes"
"""The same two, where a backlog is marked as background work."""
OLDEST = "oldest first"
QUEUES = QUEUE, MARKED, OLDEST
ORIGINAL, ROUND_ROBIN = "original", "round robin"
XDS, XDS_WITHOUT_ORCA = "xds", "xds without orca"
"""gRPC's own client chooses, by what the servers tell it; without ORCA, by what the balancer's control plane does."""

ALL = {
    "ours": OURS,
    "queue": QUEUE,
    "marked": MARKED,
    "oldest": OLDEST,
    "asking": ASKING,
    "envoy": ENVOY,
    "haproxy": HAPROXY,
    "maxconn": MAXCONN,
    "priorities": PRIORITIES,
    "original": ORIGINAL,
    "xds": XDS,
    "xds-without-orca": XDS_WITHOUT_ORCA,
    "round-robin": ROUND_ROBIN,
}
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


def usual(case: Case) -> tuple[str, ...]:
    """Return the contenders that the targets of a case name."""
    if case.is_overloaded:
        return (QUEUE, OURS, MAXCONN) if case.has_sdk else (QUEUE, MAXCONN)
    if case.backlog:
        return QUEUE, MARKED, OLDEST, MAXCONN, PRIORITIES
    if case.is_pool:
        return (QUEUE, OLDEST, MAXCONN) if case.has_sdk and not case.scenario.is_heavy else (QUEUE, MAXCONN)
    return OURS, ENVOY, HAPROXY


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
    with_queue = partial(proxies.haproxy, slots=case.scenario.capacity)
    if configure := {**PROXIES, MAXCONN: with_queue, PRIORITIES: with_queue}.get(contender):
        launch = configure(directory, port=port, locations=locations, slow_start_s=slow_start_s)
        proxy = Deployment(launch, directory=directory, is_member=lambda _: False)
        return Arrangement(front=proxy, channel={"target": target(port), "options": {}})
    keys: dict[str, Any] = {"services": {SERVICE_NAME: {"slowStartSeconds": slow_start_s}}} if slow_start_s else {}
    if contender in {XDS, XDS_WITHOUT_ORCA}:
        return Arrangement(
            front=deployed_balancer(directory, port=port, locations=locations, xds={"port": xds_port}, **keys),
            channel={"target": XDS_TARGET, "options": {}},
            environment=bootstrap(xds_port),
        )
    if contender in QUEUES:
        service = keys.setdefault("services", {}).setdefault(SERVICE_NAME, {})
        service.update({"queue": True} if case.has_sdk else {"queue": True, "requestCapacity": case.scenario.capacity})
    if contender == OLDEST:
        keys["command"] = sys.executable, "-P", str(Path(__file__).with_name("oldest_first.py"))
    if contender == ORIGINAL:
        keys["ranking"] = "original"
    return Arrangement(
        front=deployed_balancer(directory, port=port, locations=locations, **keys),
        channel={"balancer": target(port), "keywords": {} if contender in {OURS, *QUEUES} else {"xds": False}},
    )
