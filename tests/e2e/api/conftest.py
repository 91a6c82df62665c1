"""One cluster with an API for all tests of a file."""

from __future__ import annotations

import secrets
from collections.abc import Iterator

import pytest
from testbed.api_cluster import ApiClient, api_keys, running_api
from testbed.cluster import Cluster
from testbed.host_cluster import HostCluster, make_hosts, start_hosts
from testbed.ports import free_port


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Cluster, ApiClient]]:
    """Yield a running cluster with two members of the agent `Sleeper`, and a client of its API that may operate."""
    with running_api(tmp_path_factory.mktemp("api")) as found:
        yield found


@pytest.fixture
def cluster(served: tuple[Cluster, ApiClient]) -> Cluster:
    """Return the running cluster."""
    return served[0]


@pytest.fixture
def api(served: tuple[Cluster, ApiClient]) -> ApiClient:
    """Return the client of its API."""
    return served[1]


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[tuple[HostCluster, ApiClient]]]:
    """Run two hosts, each with an API on a port of its own."""
    made = make_hosts(tmp_path_factory.mktemp("hosts"), addresses=("127.0.0.1", "127.0.0.2"))
    ports, cookie = [free_port() for _ in made], secrets.token_hex(32)
    for host, port in zip(made, ports, strict=True):
        # The launcher takes it out of the environment of its actors.
        host.environment_extra["QUAESTOR_COOKIE"] = cookie
        file = host.directory / "quaestor.cluster.config.yml"
        file.write_text(file.read_text().replace("agents:", f"  {api_keys(host.directory, port)}\nagents:", 1))
    try:
        start_hosts(made)
        for host, port in zip(made, ports, strict=True):
            host.wait_for_output(f"api on http://127.0.0.1:{port}")
        yield [(host, ApiClient(port)) for host, port in zip(made, ports, strict=True)]
    finally:
        for host in made:
            host.clean_up()
