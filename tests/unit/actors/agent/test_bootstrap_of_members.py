"""Members get to know where they find each other by xDS."""

from __future__ import annotations

import json
import signal
from collections.abc import Callable
from dataclasses import replace

import pytest
from support.simple_tree import SimpleTree, agent

from quaestor_actors.core.spec import BalancerSpec, XdsSpec

Start = Callable[..., SimpleTree]
WITH_XDS = BalancerSpec(xds=XdsSpec(port=18000))
VARIABLE = "GRPC_XDS_BOOTSTRAP_CONFIG"


def bootstrap(tree: SimpleTree, member: str) -> tuple[str, str]:
    """Return the client's name and the control plane with which a member was started."""
    document = json.loads(tree.world.processes.environments[member][VARIABLE])
    return document["node"]["id"], document["xds_servers"][0]["server_uri"]


def test__member__finds_the_control_plane_under_its_own_name(start: Start) -> None:
    tree = start(agent(), balancer=WITH_XDS)
    for member in ("Worker/1", "Worker/2"):
        assert bootstrap(tree, member) == (member, "localhost:18000")


def test__changed_port__restarts_nobody_and_counts_from_the_next_start(start: Start) -> None:
    tree = start(agent(), balancer=WITH_XDS)
    before = tree.pids
    tree.reload(replace(tree.spec, balancer=BalancerSpec(xds=XdsSpec(port=18001))))
    tree.pass_time(60.0)
    assert tree.pids == before
    tree.processes.send(tree.member("Worker/1"), signal.SIGKILL)
    tree.pass_time(1.0)
    assert (bootstrap(tree, "Worker/1")[1], bootstrap(tree, "Worker/2")[1]) == ("localhost:18001", "localhost:18000")


@pytest.mark.parametrize("name", [VARIABLE, "GRPC_XDS_BOOTSTRAP"])
def test__agent_with_a_bootstrap_of_its_own__keeps_it(start: Start, name: str) -> None:
    tree = start(agent(environment=((name, "own"),)), balancer=WITH_XDS)
    assert VARIABLE not in tree.world.processes.environments["Worker/1"]


@pytest.mark.parametrize("balancer", [None, BalancerSpec(), replace(WITH_XDS, enforce_mutual_tls=True)])
def test__no_control_plane_for_members__no_variable(start: Start, balancer: BalancerSpec | None) -> None:
    tree = start(agent(), balancer=balancer)
    assert VARIABLE not in tree.world.processes.environments["Worker/1"]
