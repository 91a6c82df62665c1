"""The balancer as a user runs it: `quaestor load-balancer` with a configuration that names every location."""

from __future__ import annotations

import json
import socket
from collections.abc import Mapping, Sequence
from pathlib import Path
from types import MappingProxyType
from typing import Any

import yaml
from measure.deployment import Deployment
from peers.ours import BALANCER_FILE, program
from peers.peer import Launch

HOST_NAME = "127.0.0.1"
SERVICE_NAME = "Worker"
XDS_TARGET = f"xds:///{SERVICE_NAME}"


def target(port: int) -> str:
    """Return how a gRPC client names a port of this machine."""
    return f"{HOST_NAME}:{port}"


def deployed_balancer(
    directory: Path,
    *,
    port: int,
    locations: Sequence[int],
    environment: Mapping[str, str] = MappingProxyType({}),
    command: Sequence[str] = (),
    **keys: Any,
) -> Deployment:
    """Configure a balancer, to be started by the caller; leaving the context ends it and removes the directory.

    Args:
        directory: Its own, existing and empty.
        port: Where it listens.
        locations: The ports of the workers.
        environment: Additional variables.
        command: Takes the place of `quaestor`.
        **keys: Further ones of `loadBalancerConfig`.
    """
    worker = {
        "agentType": "Worker",
        "hostName": HOST_NAME,
        "ports": list(locations),
        "processCount": len(locations),
        "serviceNames": [SERVICE_NAME],
    }
    content = {"loadBalancerConfig": {"hostName": HOST_NAME, "port": port, **keys}, "agents": [worker]}
    (directory / BALANCER_FILE).write_text(yaml.safe_dump(content, sort_keys=False), encoding="utf-8")
    # Nothing of a cluster that runs on this machine already is touched.
    places = {"QUAESTOR_RUNTIME_DIR": str(directory / "run"), "QUAESTOR_LOG_DIR": str(directory / "log")}
    launch = Launch(
        command=(*(command or [str(program())]), "load-balancer", "-c", str(directory)),
        environment={**environment, **places},
    )
    return Deployment(launch, directory=directory, is_member=lambda _: False)


def bootstrap(port: int) -> dict[str, str]:
    """Return the environment variable that tells gRPC where the control plane is."""
    server = {"server_uri": target(port), "channel_creds": [{"type": "insecure"}], "server_features": ["xds_v3"]}
    return {"GRPC_XDS_BOOTSTRAP_CONFIG": json.dumps({"xds_servers": [server], "node": {"id": "benchmark"}})}


def free_port() -> int:
    """Return a port that was free just now."""
    with socket.socket() as one:
        one.bind((HOST_NAME, 0))
        return int(one.getsockname()[1])
