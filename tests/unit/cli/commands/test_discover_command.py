"""`quaestor discover --address`, with a balancer that is compatible with the original."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from support.asked_servers import OriginalBalancer, Secured, serving
from support.grpc_servers import TinyServer, reserved_port
from testbed.cluster import Cluster, make_cluster
from testbed.command_line import quaestor

from quaestor_actors.rpc.service_discovery_pb2 import DiscoverServicesRequest, DiscoverServicesResponse


def test__all__sorted_by_address_and_without_effect_on_the_balancer() -> None:
    balancer = OriginalBalancer(5162, 5161)
    with serving(balancer) as address:
        answer = quaestor("discover", "Worker", "--address", address)
    assert (answer.code, answer.err) == (0, "")
    assert [line.split() for line in answer.out.splitlines()] == [
        ["SERVICE", "ADDRESS", "TLS"],
        ["Worker", "10.0.0.7:5161", "-"],
        ["Worker", "10.0.0.7:5162", "-"],
    ]
    assert [(kind, request.max_count) for kind, request in balancer.requests] == [("all", 0)]


def test__top__keeps_the_balancers_order() -> None:
    balancer = OriginalBalancer(5163, 5161, 5162)
    with serving(balancer) as address:
        answer = quaestor("discover", "Worker", "--address", address, "--top", "2", "--scope", "blue", "-o", "json")
    document = json.loads(answer.out)
    assert [location["port"] for location in document["locations"]] == [5163, 5161]
    assert document["is_ranked"] is True
    assert [(kind, request.max_count, request.scope) for kind, request in balancer.requests] == [("top", 2, "blue")]


def test__no_location__exits_5_with_a_message() -> None:
    with serving(OriginalBalancer(5161)) as address:
        people = quaestor("discover", "Nobody", "--address", address)
        machines = quaestor("discover", "Nobody", "--address", address, "-o", "json")
    assert (people.code, people.out) == (5, "")
    assert people.err.startswith(f"quaestor: the balancer at {address} knows no server for 'Nobody'; ")
    assert machines.code == 5
    assert json.loads(machines.out)["locations"] == []


def test__top__of_servers_without_load_reports__says_so() -> None:
    class Unranked(OriginalBalancer):
        def DiscoverTopServices(self, request: DiscoverServicesRequest, _context: Any) -> DiscoverServicesResponse:
            return self._response(request, ())

    with serving(Unranked(5161, 5162)) as address:
        answer = quaestor("discover", "Worker", "--address", address, "--top", "1")
    assert (answer.code, answer.out) == (5, "")
    assert "no server for 'Worker' reports its load" in answer.err
    assert answer.err.endswith("without --top the command lists 2\n")


def test__no_server_at_the_address__exits_1() -> None:
    with reserved_port() as port:
        answer = quaestor("discover", "Worker", "--address", f"127.0.0.1:{port}")
    assert (answer.code, answer.out) == (1, "")
    assert "Connection refused" in answer.err


def test__server_without_discovery__exits_1() -> None:
    with TinyServer() as server:
        answer = quaestor("discover", "Worker", "--address", f"127.0.0.1:{server.port}")
    assert (answer.code, answer.out) == (1, "")
    assert "does not implement Quaestor.ServiceDiscovery.ServiceDiscoveryGrpc" in answer.err


@pytest.mark.parametrize("is_mutual", [False, True])
def test__tls(tmp_path: Path, *, is_mutual: bool) -> None:
    secured = Secured(tmp_path, is_mutual=is_mutual)
    login = secured.login if is_mutual else ()
    with serving(OriginalBalancer(5161), secured.credentials) as address:
        answer = quaestor("discover", "Worker", "--address", address, *secured.trust, *secured.name, *login)
        refused = quaestor("discover", "Worker", "--address", address)
    assert answer.code == 0, answer.err
    assert "10.0.0.7:5161" in answer.out
    assert (refused.code, len(refused.err.splitlines())) == (1, 1)


@pytest.mark.parametrize(
    "arguments",
    [("--top", "1", "--all"), ("--top", "0"), ("--address", "nowhere"), ("--address", "a:1", "--cluster", "b")],
)
def test__contradictory_arguments__are_wrong_usage(arguments: tuple[str, ...]) -> None:
    answer = quaestor("discover", "Worker", *arguments)
    assert (answer.code, answer.out) == (2, "")
    assert answer.err.startswith("Usage: quaestor discover ")


def test__no_cluster_and_no_address__exits_4_and_suggests_both(tmp_path: Path) -> None:
    nowhere: Cluster = make_cluster(tmp_path)
    answer = nowhere.run("discover", "Worker")
    assert answer.returncode == 4
    assert answer.stderr.endswith("start one with: quaestor cluster, or name a balancer with --address HOST:PORT\n")
