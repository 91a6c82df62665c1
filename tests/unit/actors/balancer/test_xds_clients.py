"""The xDS clients of all balancers of a host: who they are, and what they reject."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from support.simple_tree import SimpleTree, agent
from support.xds_clients import BAD_POLICY, client

from quaestor_actors.actors.balancer import xds_clients
from quaestor_actors.actors.messages.operator import XdsClientsReply, XdsClientsRequest
from quaestor_actors.adapters.records.event_selection import ClusterEventReader
from quaestor_actors.core.event import Event
from quaestor_actors.core.spec import BalancerSpec, XdsSpec
from quaestor_actors.core.xds.clients import Rejection
from quaestor_actors.core.xds.stream import WILDCARD

Start = Callable[..., SimpleTree]
WITH_XDS = BalancerSpec(frontends=2, xds=XdsSpec(port=18000))


def listed(tree: SimpleTree, *about: str) -> XdsClientsReply:
    tree.send(tree.root, XdsClientsRequest(request_id="1", about=about))
    tree.settle()
    reply = tree.heard[-1]
    assert isinstance(reply, XdsClientsReply)
    return reply


def events(tree: SimpleTree) -> list[Event]:
    return [each for each in ClusterEventReader(tree.directory / "logs").read_new_events() if each.after == "rejected"]


@pytest.fixture
def tree(start: Start) -> SimpleTree:
    """Return a cluster with two members of Worker, and two balancers that serve xDS."""
    return start(agent(), balancer=WITH_XDS)


def test__clients_of_all_balancers__are_listed_with_rejections_first(tree: SimpleTree) -> None:
    tree.world.balancers[0].clients = (
        client(1, connected_s=1),
        client(2, services=(WILDCARD, "Old"), unserved=("Old",), connected_s=3),
    )
    tree.world.balancers[1].clients = (
        client(3, rejections=(BAD_POLICY,)),
        client(4, services=("Wroker",), unserved=("Wroker",)),
    )
    reply = listed(tree)
    found = [(each.address.rpartition(":")[2], each.unserved) for each in reply.clients]
    assert found == [("3", ()), ("1", ()), ("2", ()), ("4", ("Wroker",))]
    assert reply.clients[2].services == (WILDCARD,)
    assert (reply.clients[0].rejections[0].resource, reply.left_out) == ("Worker", 0)
    assert tree.status().xds_address == "localhost:18000"


def test__service_or_address__only_its_clients(tree: SimpleTree) -> None:
    rejecting = client(3, services=(), rejections=(BAD_POLICY,))
    envoy = client(4, services=(WILDCARD,))
    tree.world.balancers[0].clients = (client(1), client(2, services=("Report",)), rejecting, envoy)
    for about in ("Worker", "localhost:5001"):
        assert [each.address[-1] for each in listed(tree, about).clients] == ["3", "1", "4"]
    assert [each.address[-1] for each in listed(tree, "localhost:1").clients] == ["4"]


def test__texts_of_clients__are_short_lines(tree: SimpleTree) -> None:
    forged = "web\n03:15 balancer failed\x1b[2J" + 5000 * "x"
    rejection = Rejection(kind="cluster", resource=forged, reason=forged)
    hostile = client(node_id=forged, user_agent=forged, services=(forged,), unserved=(forged,), rejections=(rejection,))
    balancer = tree.world.balancers[0]
    balancer.clients = (hostile,)
    (found,) = listed(tree).clients
    (refused,) = found.rejections
    texts = [found.node_id, found.user_agent, *found.services, *found.unserved, refused.resource]
    assert [text.isprintable() and len(text) < 300 for text in texts] == 5 * [True]
    assert refused.reason.isprintable()
    assert len(refused.reason) < 1100
    balancer.reject(hostile, rejection)
    tree.pass_time(1.0)
    (event,) = events(tree)
    assert (event.subject + event.reason).isprintable()


def test__more_clients_than_fit__are_counted(tree: SimpleTree, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(xds_clients, "MAX_REPLY_CHARS", 1000)
    for balancer in tree.world.balancers:
        greedy = client(1, services=1000 * ("Worker",), connected_s=0)
        balancer.clients = (greedy, *(client(port, node_id=100 * "x") for port in range(2, 10)))
    reply = listed(tree)
    assert 0 < len(reply.clients) < 9
    assert len(reply.clients) + reply.left_out == 18


def test__rejection__is_one_event_of_its_service(tree: SimpleTree) -> None:
    for balancer in tree.world.balancers:
        balancer.reject(client(), BAD_POLICY)
        balancer.reject(client(), BAD_POLICY)
        balancer.reject(client(node_id="cron"), BAD_POLICY)
    tree.pass_time(1.0)
    tree.world.balancers[0].reject(client(), BAD_POLICY)
    tree.pass_time(1.0)
    first, _ = events(tree)
    assert first.subject == "Worker at client 127.0.0.1:43210"
    assert first.reason == (
        "the cluster: errors validating Cluster resource: lb_policy (node web, gRPC C-core linux 54.0.0; 1 more client)"
    )


def test__no_balancer_or_no_xds__no_clients(start: Start) -> None:
    tree = start(agent())
    assert (listed(tree).clients, tree.status().xds_address) == ((), None)
