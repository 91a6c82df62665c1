"""Ports that a cluster needs, and that another process may have."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from dataclasses import replace

import pytest
from testbed.ports import free_port

from quaestor_actors.core.spec import ApiSpec, BalancerSpec, ClusterSpec, DnsSpec, MetricsSpec, XdsSpec
from quaestor_actors.daemon.launcher.listening_ports import check_ports
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.transport.host_endpoint import HostEndpoint
from quaestor_actors.transport.settings import LOOPBACK, NetworkInterface


@pytest.fixture
def taken() -> Iterator[int]:
    """Yield a port on which a server listens."""
    with socket.create_server((LOOPBACK, 0)) as holder:
        yield int(holder.getsockname()[1])


def test__free_ports__pass() -> None:
    balancer, metrics = BalancerSpec(host_name=LOOPBACK, port=free_port()), MetricsSpec(host=LOOPBACK, port=free_port())
    check_ports(ClusterSpec(name="demo", balancer=balancer, metrics=metrics), HostEndpoint(), 0.0)


def test__taken_port_of_the_balancer__error_names_its_holder(taken: int) -> None:
    spec = ClusterSpec(name="demo", balancer=BalancerSpec(host_name=LOOPBACK, port=taken))
    with pytest.raises(ConflictError, match=rf"the balancer's port {taken} is taken by .*{os.getpid()}"):
        check_ports(spec, HostEndpoint(), 0.0)


def test__port_of_a_connection__is_no_conflict__because_it_becomes_free() -> None:
    with socket.create_server((LOOPBACK, 0)) as server, socket.create_connection(server.getsockname()) as client:
        spec = ClusterSpec(name="demo", balancer=BalancerSpec(host_name=LOOPBACK, port=client.getsockname()[1]))
        with server.accept()[0]:
            with pytest.raises(OperationError, match=r"taken by a connection of .*: try again when it is free"):
                check_ports(spec, HostEndpoint(), 0.0)
            client.close()
    with pytest.raises(OperationError, match="taken by a closed connection"):
        check_ports(spec, HostEndpoint(), 0.0)


@pytest.mark.parametrize("owner", ["dns", "xds"])
def test__taken_port_of_other_protocols__error_names_its_holder(taken: int, owner: str) -> None:
    spec = {"dns": DnsSpec(port=taken)} if owner == "dns" else {"xds": XdsSpec(port=taken)}
    balancer = BalancerSpec(host_name=LOOPBACK, port=free_port(), **spec)  # type: ignore[arg-type]
    with pytest.raises(ConflictError, match=rf"the {owner} port {taken} is taken by .*{os.getpid()}"):
        check_ports(ClusterSpec(name="demo", balancer=balancer), HostEndpoint(), 0.0)


@pytest.mark.parametrize("key", ["metrics", "api"])
def test__taken_port_of_http__error_names_it(taken: int, key: str) -> None:
    part = MetricsSpec(port=taken) if key == "metrics" else ApiSpec(port=taken)
    spec = replace(ClusterSpec(name="demo"), **{key: part})
    with pytest.raises(ConflictError, match=rf"port {taken} on .* set another port of {key} "):
        check_ports(spec, HostEndpoint(), 0.0)


def test__port_of_the_actors__must_be_free_and_the_address_ours(taken: int) -> None:
    foreign = HostEndpoint(name="a2", interface=NetworkInterface(address="10.0.0.2"), admin_port=7000)
    with pytest.raises(OperationError, match="the address of a2, does not belong to this machine"):
        check_ports(ClusterSpec(name="c"), foreign, 0.0)
    endpoint = HostEndpoint(
        name="a1", interface=NetworkInterface(), admin_port=taken, peer_admin_addresses=("127.0.0.2:1",)
    )
    with pytest.raises(ConflictError, match=f"the port {taken} of the actors of a1 is taken by pid {os.getpid()}"):
        check_ports(ClusterSpec(name="c"), endpoint, 0.0)
    free = HostEndpoint(name="a1", interface=NetworkInterface(), admin_port=free_port())
    check_ports(ClusterSpec(name="c"), free, 0.0)
