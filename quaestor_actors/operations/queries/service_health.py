"""Checks the health of all registered services concurrently, with gRPC's health protocol."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quaestor_actors.core.location import ClientTls, Location
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.errors import OperationError
from quaestor_actors.operations.views.registry import HealthState, LocationHealth

if TYPE_CHECKING:
    import grpc

CHECK_TIMEOUT_S = 2.0
"""The timeout of one health check, including the time to connect."""
ALL_CHECKS_TIMEOUT_S = 5.0
"""Services that have not answered by then are left out of the result."""
MAX_SERVERS = 100
"""With more at once, this process could not handle their answers in time."""
SLOW_SERVER_S = 0.25
"""A server that is silent for this long no longer counts among those, so that lost machines delay no other."""
MAX_CHECKS_PER_SERVER = 20


def check_services(locations: Iterable[Location], tls: Mapping[str, ClientTls]) -> dict[Location, LocationHealth]:
    """Return the results that arrive in time. `tls` is by service; the default is what the system trusts."""
    servers: dict[tuple[str, ClientTls | None], list[Location]] = {}
    for location in locations:
        files = tls.get(location.service_name, ClientTls()) if location.use_tls else None
        servers.setdefault((location.address, files), []).append(location)
    # Otherwise gRPC itself prints a line about a refused certificate. It reads this when it is imported.
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")
    return asyncio.run(_check_servers(servers)) if servers else {}


def collect_tls_files(spec: ClusterSpec) -> dict[str, ClientTls]:
    balanced = () if spec.balancer is None else spec.balancer.agents
    agents = (*spec.agents, *spec.static_agents, *balanced)
    return {
        name: agent.tls
        for agent in reversed(agents)
        if agent.use_tls
        for name in agent.service_names or (agent.agent_type,)
    }


def read_tls_files(directory: Path) -> dict[str, ClientTls]:
    """Return the client TLS files for each service of a running cluster.

    The result is empty if the cluster's configuration files are gone.

    Raises:
        ConfigError: its configuration has errors now.
    """
    # Most services are without TLS.
    from quaestor_actors.adapters.records.launchers import find_config_directory
    from quaestor_actors.operations.queries.configuration import read_for_command

    config_directory = find_config_directory(os.environ, directory.name)
    if config_directory is None:
        return {}
    return collect_tls_files(read_for_command(config_directory, allow_missing=True).spec)


async def _check_servers(
    servers: Mapping[tuple[str, ClientTls | None], list[Location]],
) -> dict[Location, LocationHealth]:
    found: dict[Location, LocationHealth] = {}
    limit = asyncio.Semaphore(MAX_SERVERS)

    with suppress(TimeoutError):
        async with asyncio.timeout(ALL_CHECKS_TIMEOUT_S), asyncio.TaskGroup() as tasks:

            async def check_in_turn(address: str, files: ClientTls | None, locations: list[Location]) -> None:
                async with limit:
                    task = tasks.create_task(_check_server(address, files, locations, found))
                    await asyncio.wait((task,), timeout=SLOW_SERVER_S)

            for (address, files), locations in servers.items():
                tasks.create_task(check_in_turn(address, files, locations))
    return found


async def _check_server(
    address: str, files: ClientTls | None, locations: list[Location], found: dict[Location, LocationHealth]
) -> None:
    """Check all services of one server over one connection, and store their health in the dictionary `found`."""
    from grpc_health.v1 import health_pb2_grpc

    from quaestor_actors.adapters.connections.server_connection import connect
    from quaestor_actors.adapters.connections.tls import load_channel_credentials

    try:
        channel = connect((address, None if files is None else partial(load_channel_credentials, **asdict(files))))
    except OperationError as error:
        found.update(dict.fromkeys(locations, LocationHealth(state=HealthState.UNKNOWN, reason=str(error))))
        return
    async with channel:
        stub, limit = health_pb2_grpc.HealthStub(channel), asyncio.Semaphore(MAX_CHECKS_PER_SERVER)

        async def check(location: Location) -> None:
            async with limit:
                found[location] = await _check_service(stub, location.service_name)

        await asyncio.gather(*map(check, locations))


async def _check_service(stub: Any, name: str) -> LocationHealth:
    import grpc
    from grpc_health.v1 import health_pb2

    try:
        answer = await stub.Check(health_pb2.HealthCheckRequest(service=name), timeout=CHECK_TIMEOUT_S)
    except grpc.aio.AioRpcError as error:
        return _judge_error(error)
    match answer.status:
        case health_pb2.HealthCheckResponse.SERVING:
            return LocationHealth(state=HealthState.SERVING)
        case health_pb2.HealthCheckResponse.NOT_SERVING:
            return LocationHealth(state=HealthState.NOT_SERVING, reason="the server says so")
        case status:
            return LocationHealth(state=HealthState.UNKNOWN, reason=f"the server answers with {status}")


def _judge_error(error: grpc.aio.AioRpcError) -> LocationHealth:
    import grpc

    from quaestor_actors.adapters.connections.server_connection import to_printable_line

    match error.code():
        case grpc.StatusCode.NOT_FOUND:
            return LocationHealth(state=HealthState.NOT_SERVING, reason="the server does not know this service")
        case grpc.StatusCode.UNIMPLEMENTED:
            return LocationHealth(
                state=HealthState.UNKNOWN, reason="the server does not implement grpc.health.v1.Health"
            )
        case grpc.StatusCode.DEADLINE_EXCEEDED:
            return LocationHealth(state=HealthState.NO_ANSWER, reason=f"no answer within {CHECK_TIMEOUT_S:g} s")
        case grpc.StatusCode.UNAVAILABLE:
            # gRPC's text is a chain of causes. The last one helps users.
            return LocationHealth(
                state=HealthState.NO_ANSWER,
                reason=to_printable_line((error.details() or "").rsplit(": ", maxsplit=1)[-1]),
            )
        case code:
            return LocationHealth(
                state=HealthState.UNKNOWN, reason=f"{code.name}: {to_printable_line(error.details())}"
            )
