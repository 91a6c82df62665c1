"""Finding a user's actor on other hosts: which hosts are asked, and the reason if none has it."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.simple_system import SimpleSystem
from thespian.actors import Actor, ActorSystemConventionUpdate
from thespian.system.simpleSystemBase import PendingSend
from thespian.system.transport.TCPTransport import TCPTransport

from quaestor_actors.actors.hosts.hosts_actor import HOST_REPLY_TIMEOUT_S, HostsActor
from quaestor_actors.actors.messages.hosts import ForwardedRequest, StartHosts
from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.actors.messages.user_actor import FindActorOnOtherHosts, FindActorOnThisHost, FindActorReply
from quaestor_actors.core.hosts.capabilities import HOST_NAME_CAPABILITY, ROOT_ADDRESS_CAPABILITY
from quaestor_actors.core.hosts.finding import ActorAvailability, ActorUnavailableReason
from quaestor_actors.core.spec import HostSpec
from quaestor_actors.core.wire_message import PROTOCOL_VERSIONS_CAPABILITY, SUPPORTED_PROTOCOL_VERSIONS

NAMES = ("a1", "a2", "a3")
HOSTS = tuple(HostSpec(name=name, address=f"10.0.0.{name[1]}") for name in NAMES)
WORKS = ActorAvailability()
UNKNOWN = ActorAvailability(trouble=ActorUnavailableReason.UNKNOWN, reason="there is none")


class Root(Actor):  # type: ignore[misc]  # Thespian has no type information
    """The root of a host: it answers whether the actor works there, or is silent."""

    says: dict[str, ActorAvailability]
    asked: list[str]
    name = ""

    def receiveMessage(self, message: Any, sender: Any) -> None:
        if isinstance(message, str):
            self.name = message
        elif isinstance(message, FindActorOnThisHost):
            Root.asked.append(self.name)
            if (standing := Root.says.get(self.name)) is not None:
                name = f"{message.name}@{self.name}"
                address = self.myAddress if standing.trouble is None else None
                self.send(
                    sender, FindActorReply(request_id=message.request_id, name=name, standing=standing, address=address)
                )


class World:
    """Host a1, which has heard of a2 and a3."""

    def __init__(self, system: SimpleSystem, folder: Path) -> None:
        self.system = system
        Root.says, Root.asked = {}, []
        self.roots = {name: system.create_actor(Root) for name in NAMES}
        for name, root in self.roots.items():
            system.send(root, name)
        self.hosts = system.create_actor(HostsActor)
        start = StartHosts(
            identity=ActorIdentity(cluster="c", name="hosts", incarnation=1),
            hosts=HOSTS,
            own_host="a1",
            directory=folder,
            log_directory=folder,
        )
        system._base._pendingSends.append(PendingSend(self.roots["a1"], start, self.hosts))
        self.heard("a2")
        self.heard("a3")

    def settle(self) -> None:
        while self.system.step():
            pass

    def heard(self, name: str, *, there: bool = True) -> None:
        address = TCPTransport.getAddressFromString(f"10.0.0.{name[1]}:7071")
        said = {HOST_NAME_CAPABILITY: name, ROOT_ADDRESS_CAPABILITY: self.roots[name]}
        said[PROTOCOL_VERSIONS_CAPABILITY] = SUPPORTED_PROTOCOL_VERSIONS
        self.system.send(self.hosts, ActorSystemConventionUpdate(address, said, there))
        self.settle()

    def find(self, host: str = "") -> FindActorReply | None:
        external = self.system._base.actorRegistry["System:ExternalRequester"].address
        question = FindActorOnOtherHosts(request_id="q", name="T", host=host)
        self.system.send(self.hosts, ForwardedRequest(request=question, reply_to=external))
        self.settle()
        return self.answer

    @property
    def answer(self) -> FindActorReply | None:
        found = [one for one in self.system.heard if isinstance(one, FindActorReply)]
        assert all(one.request_id == "q" for one in found)
        return found[-1] if found else None


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    system = SimpleSystem(seed=0)
    try:
        yield World(system, tmp_path)
    finally:
        system.close()


def test__name_with_a_host__only_that_host_is_asked(world: World) -> None:
    Root.says = {"a2": WORKS, "a3": WORKS}
    found = world.find("a3")
    assert found is not None
    assert (found.name, found.standing, Root.asked) == ("T@a3", WORKS, ["a3"])
    assert found.address == world.roots["a3"]


def test__name_without_a_host__the_first_other_host_that_has_it(world: World) -> None:
    Root.says = {"a2": UNKNOWN, "a3": WORKS}
    found = world.find()
    assert found is not None
    assert found.name == "T@a3"
    assert sorted(Root.asked) == ["a2", "a3"]


def test__host_where_it_does_not_work__its_reason_is_returned(world: World) -> None:
    Root.says = {"a2": UNKNOWN}
    found = world.find("a2")
    assert found is not None
    assert (found.address, found.standing) == (None, UNKNOWN)


def test__silent_host__is_waited_for_until_the_time_is_over(world: World) -> None:
    assert world.find("a2") is None
    world.system.clock.advance(HOST_REPLY_TIMEOUT_S, at_due=world.settle)
    world.settle()
    assert world.answer is not None
    expected = ActorAvailability(trouble=ActorUnavailableReason.AWAY, reason="a2 is there, and does not answer")
    assert world.answer.standing == expected


def test__lost_host__is_reported_at_once_also_while_it_is_waited_for(world: World) -> None:
    assert world.find("a2") is None
    world.heard("a2", there=False)
    lost = ActorAvailability(trouble=ActorUnavailableReason.LOST, reason="a2 is lost: no longer responds")
    assert world.answer is not None
    assert world.answer.standing == lost
    Root.says = {"a3": UNKNOWN}
    found = world.find("a2")
    assert found is not None
    assert found.standing == lost
    found = world.find()
    assert found is not None
    reason = "no host that answers has an actor T; a2 is lost: no longer responds"
    assert found.standing == replace(lost, reason=reason)
