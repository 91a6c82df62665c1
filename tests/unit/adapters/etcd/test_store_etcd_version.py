"""The versions of etcd's servers: the warning for known faults, and the reason why data may be lost."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import grpc
import pytest
from support.stores import on_loop, open_etcd, open_watch, read_next_batch
from testbed.etcd import run_etcd
from testbed.etcd_programs import needs_packaged_etcd
from testbed.ports import free_port

from quaestor_actors.adapters.etcd.stubs import etcdrpc
from quaestor_actors.core.spec import StoreSpec


class Server(etcdrpc.MaintenanceServicer):  # type: ignore[misc] # pyetcd has no types
    """Tells only its version; empty: not even that."""

    def __init__(self, version: str) -> None:
        self._version = version

    def Status(self, _request: Any, context: Any) -> Any:
        if not self._version:
            context.abort(grpc.StatusCode.PERMISSION_DENIED, "etcdserver: permission denied")
        return etcdrpc.StatusResponse(version=self._version)


@contextmanager
def run_servers(*versions: str) -> Iterator[StoreSpec]:
    """Run servers of these versions until the block ends. Behind them is one that does not answer."""
    # Not from grpc.aio: its objects must not outlive their loop.
    servers = [grpc.server(ThreadPoolExecutor(max_workers=1)) for _ in versions]
    ports = []
    for server, version in zip(servers, versions, strict=True):
        etcdrpc.add_MaintenanceServicer_to_server(Server(version), server)
        ports.append(server.add_insecure_port("127.0.0.1:0"))
        server.start()
    try:
        yield StoreSpec(endpoints=tuple(("127.0.0.1", port) for port in (*ports, free_port())))
    finally:
        for server in servers:
            server.stop(None).wait()


@pytest.mark.parametrize(
    ("versions", "faulty"), [(("3.5.16", "3.4.23"), ""), (("",), ""), (("3.5.16", "3.5.2"), "3.5.2")]
)
def test__data_may_be_lost__if_one_server_is_of_a_faulty_version(versions: tuple[str, ...], faulty: str) -> None:
    @on_loop
    async def story() -> None:
        with run_servers(*versions) as spec:
            async with open_etcd(spec) as store:
                for _ in range(2):
                    reason = await store.explain_risk()
                    assert reason.startswith(f"etcd {faulty} at 127.0.0.1:{spec.endpoints[1][1]}" if faulty else "")
                    assert bool(reason) is bool(faulty)

    story()


@needs_packaged_etcd
@on_loop
async def test__version_with_known_faults__is_logged_once_and_used(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with run_etcd(tmp_path) as cluster:
        async with open_etcd(cluster.spec()) as store:
            for number in range(2):
                async with open_watch(store, "key", from_revision=1) as (watch, _):
                    await store.put(f"key/{number}", "")
                    assert (await read_next_batch(watch)).events
    (warning,) = (record for record in caplog.records if record.levelno == logging.WARNING)
    assert warning.getMessage().startswith(f"{cluster.nodes[0].address}: etcd 3.5.1 has known bugs: ")
    assert "Remedy: run etcd 3.5.13 or later" in warning.getMessage()
