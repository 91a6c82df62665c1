"""What a client of xDS gets, and when."""

from __future__ import annotations

import pytest
from unit.core.xds.resource_world import Client, World

from quaestor_actors.core.xds.stream import (
    MAX_SUBSCRIBED_NAMES,
    DeltaRequest,
    ResourceKind,
    StateOfWorldRequest,
    TooManyNamesError,
    XdsStreamState,
    apply_request,
)

both = pytest.mark.parametrize("is_delta", [False, True], ids=["state of the world", "delta"])


@pytest.fixture
def world() -> World:
    world = World()
    for kind in (ResourceKind.CLUSTER, ResourceKind.ENDPOINTS):
        world.versions[kind] = {"A": "1", "B": "1"}
    return world


@both
def test__named_resources__come_once_and_after_each_change(world: World, *, is_delta: bool) -> None:
    client = Client(world, is_delta=is_delta)
    client.follow(ResourceKind.ENDPOINTS, "A")
    assert [response.names for response in client.catch_up()] == [("A",)]
    world.versions[ResourceKind.ENDPOINTS] = {"A": "2", "B": "2"}
    assert [response.names for response in client.catch_up()] == [("A",)]
    assert client.has[ResourceKind.ENDPOINTS] == {"A": "2"}


@both
def test__client_that_names_nothing__follows_all(world: World, *, is_delta: bool) -> None:
    client = Client(world, is_delta=is_delta)
    client.follow(ResourceKind.CLUSTER)
    client.catch_up()
    assert client.has[ResourceKind.CLUSTER] == {"A": "1", "B": "1"}
    world.versions[ResourceKind.CLUSTER] = {"B": "1", "C": "1"}
    (response,) = client.catch_up()
    assert client.has[ResourceKind.CLUSTER] == {"B": "1", "C": "1"}
    assert response.names == (("C",) if is_delta else ("B", "C"))


@both
def test__nothing_to_follow__is_said_once(*, is_delta: bool) -> None:
    client = Client(World(), is_delta=is_delta)
    client.follow(ResourceKind.LISTENER)
    assert [response.names for response in client.catch_up()] == [()]


@both
def test__another_name__brings_only_the_new_endpoints(world: World, *, is_delta: bool) -> None:
    client = Client(world, is_delta=is_delta)
    client.follow(ResourceKind.ENDPOINTS, "A")
    client.catch_up()
    client.follow(ResourceKind.ENDPOINTS, "A", "B")
    assert [response.names for response in client.catch_up()] == [("B",)]
    client.follow(ResourceKind.ENDPOINTS, "B")
    assert client.catch_up() == []
    client.follow(ResourceKind.ENDPOINTS, "A", "B")
    assert [response.names for response in client.catch_up()] == [("A",)]


@both
def test__changed_cluster__is_followed_by_its_endpoints(world: World, *, is_delta: bool) -> None:
    client = Client(world, is_delta=is_delta)
    client.follow(ResourceKind.CLUSTER)
    client.follow(ResourceKind.ENDPOINTS, "A", "B")
    client.catch_up()
    world.versions[ResourceKind.CLUSTER]["A"] = "2"
    cluster, endpoints = client.catch_up()
    assert (cluster.kind, endpoints.kind, endpoints.names) == (ResourceKind.CLUSTER, ResourceKind.ENDPOINTS, ("A",))


@both
def test__rejected_resource__is_named_and_not_repeated(world: World, *, is_delta: bool) -> None:
    client = Client(world, is_delta=is_delta)
    client.follow(ResourceKind.ENDPOINTS, "A", "B")
    client.receive(error="B: a duplicate address")
    assert [(each.kind, each.resource) for each in client.rejected] == [("endpoints", "B")]
    assert client.catch_up() == []
    world.versions[ResourceKind.ENDPOINTS]["A"] = "2"
    client.catch_up()
    assert [each.resource for each in client.stream.rejections] == ["B"]
    world.versions[ResourceKind.ENDPOINTS]["B"] = "2"
    client.catch_up()
    assert client.stream.rejections == ()


def test__rejection_without_a_name__ends_with_the_next_accepted_response(world: World) -> None:
    client = Client(world, is_delta=False)
    client.follow(ResourceKind.ENDPOINTS, "A", "B")
    client.receive(error="no")
    assert [each.resource for each in client.stream.rejections] == [""]
    world.versions[ResourceKind.ENDPOINTS]["A"] = "2"
    client.catch_up()
    assert client.stream.rejections == ()


@both
def test__balancer_that_knows_no_service_yet__lets_clients_keep_theirs(world: World, *, is_delta: bool) -> None:
    client = Client(world, is_delta=is_delta)
    client.follow(ResourceKind.CLUSTER)
    client.follow(ResourceKind.ENDPOINTS, "A")
    client.catch_up()
    world.is_known = False
    client.connect()
    assert client.catch_up() == []
    world.is_known = True
    client.catch_up()
    assert client.has[ResourceKind.ENDPOINTS] == {"A": "1"}


def test__client_with_everything__gets_only_changes_on_its_next_stream(world: World) -> None:
    client = Client(world, is_delta=True)
    client.follow(ResourceKind.ENDPOINTS, "A", "B")
    client.catch_up()
    world.versions[ResourceKind.ENDPOINTS]["B"] = "2"
    client.connect()
    assert [response.names for response in client.catch_up()] == [("B",)]


def test__too_many_names__are_refused() -> None:
    names = [str(number) for number in range(MAX_SUBSCRIBED_NAMES + 1)]
    with pytest.raises(TooManyNamesError):
        apply_request(
            XdsStreamState(is_delta=False), StateOfWorldRequest(kind=ResourceKind.ENDPOINTS, resource_names=names)
        )
    stream, _ = apply_request(
        XdsStreamState(is_delta=True), DeltaRequest(kind=ResourceKind.ENDPOINTS, subscribed_names=names[:-1])
    )
    with pytest.raises(TooManyNamesError):
        apply_request(stream, DeltaRequest(kind=ResourceKind.ENDPOINTS, subscribed_names=names[-1:]))
