"""Whatever a client and the services do: in the end the client has exactly what it follows, and nothing comes twice."""

from __future__ import annotations

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule
from unit.core.xds.resource_world import Client, World

from quaestor_actors.core.xds.stream import WILDCARD, ResourceKind

KINDS = st.sampled_from(ResourceKind)
NAMES = st.sampled_from("ABC")


class Following(RuleBasedStateMachine):
    """A client that follows changing resources."""

    @initialize(is_delta=st.booleans())
    def begin(self, *, is_delta: bool) -> None:
        self.world = World()
        self.client = Client(self.world, is_delta=is_delta)

    @rule(kind=KINDS, name=NAMES, version=st.sampled_from("123"))
    def change(self, kind: ResourceKind, name: str, version: str) -> None:
        self.world.versions[kind][name] = version

    @rule(kind=KINDS, name=NAMES)
    def remove(self, kind: ResourceKind, name: str) -> None:
        self.world.versions[kind].pop(name, None)

    @rule(kind=KINDS, names=st.sets(NAMES), also_all=st.booleans())
    def follow(self, kind: ResourceKind, names: set[str], *, also_all: bool) -> None:
        self.client.follow(kind, *names, *([WILDCARD] if also_all and kind is not ResourceKind.ENDPOINTS else []))

    @rule()
    def receive(self) -> None:
        self.client.receive()

    @rule()
    def reconnect(self) -> None:
        self.client.connect()

    @rule()
    def restart_balancer(self) -> None:
        self.world.is_known = False
        self.client.connect()
        self.client.catch_up()

    @rule()
    def catch_up(self) -> None:
        self.world.is_known = True
        self.client.catch_up()
        for kind in ResourceKind:
            assert self.client.has[kind] == self.client.should_have(kind)
        assert self.client.catch_up() == []


TestFollowing = Following.TestCase
