"""Whether registered services serve: all of them are asked at once, by gRPC's health protocol."""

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
from quaestor_actors.operations.views.registry import Health, HealthState

if TYPE_CHECKING:
    import grpc

ANSWER_S = 2.0
"""The time for each answer, connecting included."""
TOTAL_S = 5.0
"""The time for all of them. Services without an answer by then have no health."""
AT_ONCE = 100
"""So many servers are asked at once. With more, this process itself would be too slow for their answers."""
SLOW_S = 0.25
"""A server that takes longer than this no longer counts, so that lost machines do not hold up the others."""
AT_ONCE_ON_SERVER = 20
"""So many services of one server are asked at once."""


def ask_health(locations: Iterable[Location], tls: Mapping[str, ClientTls]) -> dict[Location, Health]:
    """Return the health of each service that could be asked in time.

    Args:
        locations: of the services.
        tls: the files for connections to services with TLS, by service; the default is what the system trusts.
    """
    servers: dict[tuple[str, ClientTls | None], list[Location]] = {}
    for location in locations:
        files = tls.get(location.service_name, ClientTls()) if location.use_tls else None
        servers.setdefault((location.address, files), []).append(location)
    # Otherwise gRPC itself prints a line about a refused certificate. It reads this when it is imported.
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")
    return asyncio.run(_ask_all(servers)) if servers else {}


def tls_of_services(spec: ClusterSpec) -> dict[str, ClientTls]:
    """Return the files for connections to services with TLS, by service, from the agents of a configuration."""
    balanced = () if spec.balancer is None else spec.balancer.agents
    agents = (*spec.agents, *spec.static_agents, *balanced)
    return {
        name: agent.tls
        for agent in reversed(agents)
        if agent.use_tls
        for name in agent.service_names or (agent.agent_type,)
    }


def tls_of_running_cluster(directory: Path) -> dict[str, ClientTls]:
    """Return the same for a running cluster; none if its files are not there any more.

    Raises:
        ConfigError: its configuration has faults now.
    """
    # Most services are without TLS.
    from quaestor_actors.adapters.records.launchers import folder_of
    from quaestor_actors.operations.queries.configuration import Reader, as_launched, read_leading

    folder = folder_of(os.environ, directory.name)
    if folder is None:
        return {}
    return tls_of_services(Reader(partial(as_launched, read_leading), folder).result(may_lack=True).spec)


async def _ask_all(servers: Mapping[tuple[str, ClientTls | None], list[Location]]) -> dict[Location, Health]:
    found: dict[Location, Health] = {}
    limit = asyncio.Semaphore(AT_ONCE)

    with suppress(TimeoutError):
        async with asyncio.timeout(TOTAL_S), asyncio.TaskGroup() as tasks:

            async def ask(address: str, files: ClientTls | None, locations: list[Location]) -> None:
                async with limit:
                    asking = tasks.create_task(_ask_server(address, files, locations, found))
                    await asyncio.wait((asking,), timeout=SLOW_S)

            for (address, files), locations in servers.items():
                tasks.create_task(ask(address, files, locations))
    return found


async def _ask_server(
    address: str, files: ClientTls | None, locations: list[Location], found: dict[Location, Health]
) -> None:
    """Ask one server for all its services, over one connection, and add each answer to `found`."""
    from grpc_health.v1 import health_pb2_grpc

    from quaestor_actors.adapters.connections.server_connection import connect
    from quaestor_actors.adapters.connections.tls import channel_credentials

    try:
        channel = connect((address, None if files is None else partial(channel_credentials, **asdict(files))))
    except OperationError as error:
        found.update(dict.fromkeys(locations, Health(state=HealthState.UNKNOWN, reason=str(error))))
        return
    async with channel:
        stub, limit = health_pb2_grpc.HealthStub(channel), asyncio.Semaphore(AT_ONCE_ON_SERVER)

        async def ask(location: Location) -> None:
            async with limit:
                found[location] = await _ask_service(stub, location.service_name)

        await asyncio.gather(*map(ask, locations))


async def _ask_service(stub: Any, name: str) -> Health:
    import grpc
    from grpc_health.v1 import health_pb2

    try:
        answer = await stub.Check(health_pb2.HealthCheckRequest(service=name), timeout=ANSWER_S)
    except grpc.aio.AioRpcError as error:
        return _of_error(error)
    match answer.status:
        case health_pb2.HealthCheckResponse.SERVING:
            return Health(state=HealthState.SERVING)
        case health_pb2.HealthCheckResponse.NOT_SERVING:
            return Health(state=HealthState.NOT_SERVING, reason="the server says so")
        case status:
            return Health(state=HealthState.UNKNOWN, reason=f"the server answers with {status}")


def _of_error(error: grpc.aio.AioRpcError) -> Health:
    import grpc

    from quaestor_actors.adapters.connections.server_connection import brief

    match error.code():
        case grpc.StatusCode.NOT_FOUND:
            return Health(state=HealthState.NOT_SERVING, reason="the server does not know this service")
        case grpc.StatusCode.UNIMPLEMENTED:
            return Health(state=HealthState.UNKNOWN, reason="the server does not implement grpc.health.v1.Health")
        case grpc.StatusCode.DEADLINE_EXCEEDED:
            return Health(state=HealthState.NO_ANSWER, reason=f"no answer within {ANSWER_S:g} s")
        case grpc.StatusCode.UNAVAILABLE:
            # gRPC's text is a chain of causes. The last one helps users.
            return Health(
                state=HealthState.NO_ANSWER, reason=brief((error.details() or "").rsplit(": ", maxsplit=1)[-1])
            )
        case code:
            return Health(state=HealthState.UNKNOWN, reason=f"{code.name}: {brief(error.details())}")
