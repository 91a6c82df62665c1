"""The actor that asks other hosts: which ones, how long it waits, and its answer for silent hosts."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.census import find_mentions
from support.large_trees import build_large_tree
from support.simple_system import SimpleSystem
from testbed.event_rings import events_in
from thespian.actors import Actor, ActorSystemConventionUpdate
from thespian.system.simpleSystemBase import PendingSend
from thespian.system.transport.TCPTransport import TCPTransport

from quaestor_actors.actors.hosts.hosts_actor import GREETING_TIMEOUT_S, LOADS_TIMEOUT_S, POLL_INTERVAL_S, HostsActor
from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.actors.messages.hosts import (
    ALL_HOSTS_WILDCARD,
    HOST_REPLY_TIMEOUT_S,
    ConfigureHosts,
    ForwardedRequest,
    HostsReply,
    HostsRequest,
    StartHosts,
)
from quaestor_actors.actors.messages.loads import ALL_EJECTED_ADDRESSES, LoadsReply, LoadsRequest
from quaestor_actors.actors.messages.offers import OffersReply, OffersRequest
from quaestor_actors.actors.messages.operator import CommandReply, CommandRequest
from quaestor_actors.actors.messages.records import EventsReply, EventsRequest
from quaestor_actors.actors.messages.status import StatusReply, StatusRequest
from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.actors.messages.view import HostView, LoadView, TreeView
from quaestor_actors.actors.tree_versions import VersionedTree, apply_hosts_reply, list_versions
from quaestor_actors.core.hosts.capabilities import (
    CLEAN_SHUTDOWN_CAPABILITY,
    HOST_NAME_CAPABILITY,
    ROOT_ADDRESS_CAPABILITY,
)
from quaestor_actors.core.offer_question import IsSuccessorOfferedQuery, LocationCallCounts
from quaestor_actors.core.spec import HostSpec
from quaestor_actors.core.wire_message import PROTOCOL_VERSIONS_CAPABILITY, SUPPORTED_PROTOCOL_VERSIONS

NAMES = ("a1", "a2", "a3")
HOSTS = tuple(HostSpec(name=name, address=f"10.0.0.{name[1]}") for name in NAMES)
STATUS = StatusRequest(request_id="")
STOP = CommandRequest(request_id="", command=MemberCommand.STOP, selectors=("W/1",))


class Root(Actor):  # type: ignore[misc]  # Thespian has no type information
    """The root of a host: it answers unless it is silent."""

    silent: set[str]
    asked: list[tuple[str, str]]
    trees: dict[str, TreeView]
    """The trees of the hosts that send differences. The others send a whole empty tree."""
    sent: list[Any]
    clocks: dict[str, Callable[[], float]]
    name = ""

    def receiveMessage(self, message: Any, sender: Any) -> None:
        if isinstance(message, str):
            self.name, self.versions = message, VersionedTree()
            return
        Root.asked.append((self.name, type(message).__name__))
        if self.name in Root.silent:
            return
        match message:
            case StatusRequest() if self.name in Root.trees:
                self.versions.update(Root.trees[self.name])
                Root.sent.append(self.versions.answer(message))
                self.send(sender, Root.sent[-1])
            case StatusRequest():
                tree = TreeView(cluster=self.name, actors=(), agents=(), members=(), balancer_address=None)
                self.send(sender, StatusReply(request_id=message.request_id, tree=tree))
            case HostsRequest(asks=((unlisted, _),)) if self.name in Root.clocks:
                lost = HostView(name=unlisted, address="", state="lost", since=Root.clocks[self.name](), reason="")
                self.send(sender, HostsReply(request_id=message.request_id, hosts=(lost,)))
            case CommandRequest():
                self.send(sender, CommandReply(request_id=message.request_id, members=message.selectors, unknown=()))
            case OffersRequest():
                objections = tuple("withheld" if each.service == self.name else "" for each in message.questions)
                counted = tuple(LocationCallCounts(service=service, address=at) for service, at in message.watched)
                self.send(sender, OffersReply(request_id=message.request_id, objections=objections, counted=counted))
            case LoadsRequest() if message.addresses == (ALL_EJECTED_ADDRESSES,):
                ejected = tuple(
                    LoadView(service="W", address=address, standing="offered", load=0, ejected_at=1.0)
                    for address in ("a1:1", "a2:1")
                )
                self.send(sender, LoadsReply(request_id=message.request_id, loads=ejected if self.name == "a3" else ()))
            case LoadsRequest():
                # Only the balancers of the other hosts have heard of calls.
                known = LoadView(
                    service="W", address="a1:1", standing="offered", load=0, calls=(("", 10, 1),), error_rate=0.1
                )
                self.send(
                    sender, LoadsReply(request_id=message.request_id, loads=() if self.name == "a1" else (known,))
                )


class World:
    """Host a1, and stand-ins for the others."""

    def __init__(self, system: SimpleSystem, folder: Path) -> None:
        self.system, self.folder = system, folder
        Root.silent, Root.asked, Root.trees, Root.sent, Root.clocks = set(), [], {}, [], {}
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
        # The actor takes the sender of StartHosts for its root.
        system._base._pendingSends.append(PendingSend(self.roots["a1"], start, self.hosts))
        self.settle()
        self._requests = 0

    def settle(self) -> None:
        while self.system.step():
            pass

    def pass_time(self, seconds: float) -> None:
        self.system.clock.advance(seconds, at_due=self.settle)
        self.settle()

    def heard(self, name: str, *, there: bool = True, **capabilities: Any) -> None:
        """Have the actor system notify the actor that a host has come or gone."""
        address = TCPTransport.getAddressFromString(f"10.0.0.{name[1]}:7071")
        said = {
            HOST_NAME_CAPABILITY: name,
            ROOT_ADDRESS_CAPABILITY: self.roots[name],
            PROTOCOL_VERSIONS_CAPABILITY: SUPPORTED_PROTOCOL_VERSIONS,
            **capabilities,
        }
        self.system.send(self.hosts, ActorSystemConventionUpdate(address, said, there))
        self.settle()

    def ask(self, *asks: tuple[str, Any], patience_s: float = HOST_REPLY_TIMEOUT_S, **fields: Any) -> str:
        self._requests += 1
        request = HostsRequest(request_id=str(self._requests), asks=asks, patience_s=patience_s, **fields)
        external = self.system._base.actorRegistry["System:ExternalRequester"].address
        self.system.send(self.hosts, ForwardedRequest(request=request, reply_to=external))
        self.settle()
        return request.request_id

    def find_objections(self, *services: str) -> tuple[str, ...]:
        """Ask about services. Each host objects to the one with its own name."""
        request = OffersRequest(
            request_id="", questions=tuple(IsSuccessorOfferedQuery(service=s, address="") for s in services)
        )
        external = self.system._base.actorRegistry["System:ExternalRequester"].address
        self.system.send(self.hosts, ForwardedRequest(request=request, reply_to=external))
        self.settle()
        self.pass_time(HOST_REPLY_TIMEOUT_S)
        return [one for one in self.system.heard if isinstance(one, OffersReply)][-1].objections

    def ask_loads(self, **fields: Any) -> LoadsReply:
        external = self.system._base.actorRegistry["System:ExternalRequester"].address
        request = LoadsRequest(request_id="", addresses=("a1:1",), **fields)
        self.system.send(self.hosts, ForwardedRequest(request=request, reply_to=external))
        self.settle()
        self.pass_time(LOADS_TIMEOUT_S)
        return [one for one in self.system.heard if isinstance(one, LoadsReply)][-1]

    def reply(self, request_id: str) -> HostsReply | None:
        found = [one for one in self.system.heard if isinstance(one, HostsReply) and one.request_id == request_id]
        return found[0] if found else None

    def views(self, request_id: str) -> dict[str, HostView]:
        reply = self.reply(request_id)
        assert reply is not None
        assert reply.own == "a1"
        return {host.name: host for host in reply.hosts}


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    """Yield host a1, which has heard of a2 and a3."""
    system = SimpleSystem(seed=0)
    try:
        made = World(system, tmp_path)
        made.heard("a2")
        made.heard("a3")
        yield made
    finally:
        system.close()


def test__loads__come_from_the_balancers_of_all_hosts_that_answer(world: World) -> None:
    reply = world.ask_loads()
    assert ([each.calls for each in reply.loads], reply.is_complete) == ([(("a2", 10, 1), ("a3", 10, 1))], True)
    Root.silent = {"a2"}
    reply = world.ask_loads()
    assert ([each.calls for each in reply.loads], reply.is_complete) == ([(("a3", 10, 1),)], False)


def test__ejected_members__are_asked_for_without_a_list_of_all(world: World) -> None:
    reply = world.ask_loads(needs_only_ejected=True)
    assert [(each.address, each.ejected_at) for each in reply.loads] == [("a1:1", 1.0)]


def test__removed_hosts__nothing_of_them_stays(world: World) -> None:
    for number in range(4, 8):
        name = f"g{number}ne"
        world.roots[name] = world.system.create_actor(Root)
        world.system.send(world.roots[name], name)
        world.system.send(world.hosts, ConfigureHosts(hosts=(*HOSTS, HostSpec(name=name, address=f"10.0.0.{number}"))))
        world.heard(name)
        Root.silent = {name}
        world.ask((ALL_HOSTS_WILDCARD, STATUS))
    actor = world.system._base.actorRegistry[world.hosts.actorAddressString].instance
    assert find_mentions(actor, "g7ne")
    world.system.send(world.hosts, ConfigureHosts(hosts=HOSTS))
    world.settle()
    assert [each for number in range(4, 8) for each in find_mentions(actor, f"g{number}ne")] == []


def test__all_answer__the_reply_comes_at_once(world: World) -> None:
    views = world.views(world.ask((ALL_HOSTS_WILDCARD, STATUS)))
    assert {name: (view.state, view.is_current, view.reason) for name, view in views.items()} == {
        "a1": ("here", True, ""),
        "a2": ("joined", True, ""),
        "a3": ("joined", True, ""),
    }
    assert {name: view.tree.cluster for name, view in views.items() if view.tree} == {name: name for name in NAMES}


def test__silent_host__the_reply_comes_after_a_second_with_its_last_answer(world: World) -> None:
    said_at = world.system.clock.wall_clock()
    world.pass_time(2.0)
    Root.silent = {"a3"}
    asked = world.ask((ALL_HOSTS_WILDCARD, STATUS))
    world.pass_time(0.99)
    assert world.reply(asked) is None
    world.pass_time(0.02)
    views = world.views(asked)
    assert (views["a2"].is_current, views["a3"].is_current) == (True, False)
    assert (views["a3"].state, views["a3"].reason) == ("joined", "does not answer within 1 s")
    assert views["a3"].tree is not None
    assert views["a3"].tree_at == said_at


def test__silent_host_is_lost_meanwhile__the_reply_comes_at_once(world: World) -> None:
    Root.silent = {"a3"}
    asked = world.ask((ALL_HOSTS_WILDCARD, STATUS))
    assert world.reply(asked) is None
    world.heard("a3", there=False)
    views = world.views(asked)
    assert (views["a3"].state, views["a3"].reason) == ("lost", "no longer responds")
    # Later requests leave it out.
    before = len(Root.asked)
    assert world.reply(world.ask(("a3", STATUS))) is not None
    world.pass_time(20.0)
    assert ("a3", "StatusRequest") not in Root.asked[before:]


def test__command__reaches_only_the_named_hosts(world: World) -> None:
    before = len(Root.asked)
    reply = world.reply(world.ask(("a3", STOP), ("b9", STOP)))
    assert reply is not None
    assert [(host, answer.members) for host, answer in reply.answers] == [("a3", ("W/1",))]
    assert Root.asked[before:] == [("a3", "CommandRequest")]
    assert all(host.tree is None for host in reply.hosts)


def test__time_passes__asks_all_hosts_again_and_again(world: World) -> None:
    Root.silent = {"a2"}
    before = len(Root.asked)
    world.pass_time(15.5)
    asked = [name for name, kind in Root.asked[before:] if kind == "StatusRequest"]
    assert (asked.count("a2"), asked.count("a3"), asked.count("a1")) == (3, 3, 0)


def test__polls_and_commands__carry_only_what_has_changed(world: World) -> None:
    tree = Root.trees["a2"] = build_large_tree(50)
    copies, _ = apply_hosts_reply({}, world.reply(world.ask((ALL_HOSTS_WILDCARD, STATUS), known_versions=())))
    changed = replace(tree.members[7], pid=1)
    Root.trees["a2"] = replace(tree, members=(*tree.members[:7], changed, *tree.members[8:]))
    world.pass_time(15.5)
    assert [len(each.difference.members) for each in Root.sent] == [50, 1, 0, 0]
    reply = world.reply(world.ask((ALL_HOSTS_WILDCARD, STATUS), known_versions=list_versions(copies)))
    assert {name: each.members for name, each in reply.differences} == {"a1": (), "a2": (changed,), "a3": ()}
    assert [host.tree for host in reply.hosts] == [None] * 3
    # A requester may name no versions.
    whole = world.views(world.ask((ALL_HOSTS_WILDCARD, STATUS)))
    assert [host.tree for host in apply_hosts_reply(copies, reply)[1]] == [host.tree for host in whole.values()]
    assert whole["a2"].tree == Root.trees["a2"]


def set_clock(world: World, name: str, lead_s: float) -> None:
    Root.clocks[name] = lambda: world.system.clock.wall_clock() + lead_s
    world.pass_time(POLL_INTERVAL_S)


@pytest.mark.parametrize(("lead_s", "shift_s"), [(3600.0, -3600.0), (-3600.0, 3600.0), (0.9, 0.0)])
def test__clock_of_a_host_differs__its_times_are_by_this_clock_and_stay(
    world: World, lead_s: float, shift_s: float
) -> None:
    tree = Root.trees["a3"] = build_large_tree(2)
    set_clock(world, "a3", lead_s)
    copies, hosts = apply_hosts_reply({}, world.reply(world.ask((ALL_HOSTS_WILDCARD, STATUS), known_versions=())))
    assert hosts[2].tree.members[0].since == tree.members[0].since + shift_s
    assert world.views(world.ask(("a3", STATUS)))["a3"].tree == hosts[2].tree
    assert world.ask_loads(needs_only_ejected=True).loads[0].ejected_at == 1.0 + shift_s
    set_clock(world, "a3", lead_s + 0.05)
    reply = world.reply(world.ask((ALL_HOSTS_WILDCARD, STATUS), known_versions=list_versions(copies)))
    assert apply_hosts_reply(copies, reply)[0] == copies
    set_clock(world, "a3", 0.01)
    assert world.views(world.ask(("a3", STATUS)))["a3"].tree == tree


def test__host_joins__its_clock_is_read_at_once(world: World) -> None:
    Root.clocks["a3"] = lambda: world.system.clock.wall_clock() + 60
    world.heard("a3")
    assert world.views(world.ask(("a3", STATUS)))["a3"].clock_lead_s == 60


def test__question_about_a_host_without_a_name__tells_the_time(world: World) -> None:
    world.pass_time(7.0)
    assert world.views(world.ask(("", None)))[""].since == world.system.clock.wall_clock()


def test__late_answer__is_kept_and_not_sent(world: World) -> None:
    Root.silent = {"a3"}
    asked = world.ask((ALL_HOSTS_WILDCARD, STATUS))
    world.pass_time(1.01)
    before = len(world.system.heard)
    world.system.clock.advance(1.0)
    tree = TreeView(cluster="late", actors=(), agents=(), members=(), balancer_address=None)
    world.system.send(world.hosts, StatusReply(request_id=f"{asked} a3", tree=tree))
    world.settle()
    assert len(world.system.heard) == before
    again = world.ask((ALL_HOSTS_WILDCARD, STATUS))
    world.pass_time(1.01)
    assert world.views(again)["a3"].tree == tree


def test__hosts_come_and_go__is_an_event(world: World) -> None:
    world.heard("a3", there=False, **{CLEAN_SHUTDOWN_CAPABILITY: True})
    told = [(one.subject, one.before, one.after, one.reason) for one in events_in(world.folder / "hosts.events")]
    assert told == [
        ("a2", "awaited", "joined", "its actors are at 10.0.0.2:7071"),
        ("a3", "awaited", "joined", "its actors are at 10.0.0.3:7071"),
        ("a3", "joined", "lost", "it was shut down"),
    ]
    # The root got Ready, and a message for each change.
    assert [kind for _, kind in Root.asked if kind == "HostsChanged"] == ["HostsChanged"] * 3


def test__records__are_read_on_request(world: World) -> None:
    external = world.system._base.actorRegistry["System:ExternalRequester"].address
    request = EventsRequest(request_id="e", selectors=("a2",))
    world.system.send(world.hosts, ForwardedRequest(request=request, reply_to=external))
    world.settle()
    (reply,) = [one for one in world.system.heard if isinstance(one, EventsReply)]
    assert [(event.subject, event.after) for event in reply.events] == [("a2", "joined")]


def test__host_that_speaks_another_version__is_reported_and_gets_no_requests(world: World) -> None:
    world.heard("a3", there=False)
    world.heard("a3", **{PROTOCOL_VERSIONS_CAPABILITY: (7, 8)})
    Root.asked.clear()
    views = world.views(world.ask((ALL_HOSTS_WILDCARD, STATUS)))
    reason = "speaks versions 7 to 8 of the messages between hosts, this one 3 to 4"
    assert (views["a3"].state, views["a3"].is_current, views["a3"].reason) == ("joined", False, reason)
    assert {name for name, _ in Root.asked} == {"a1", "a2"}
    assert views["a2"].is_current


def test__request_that_takes_long__has_as_much_time_as_it_says(world: World) -> None:
    Root.silent = {"a3"}
    asked = world.ask((ALL_HOSTS_WILDCARD, STATUS), patience_s=35.0)
    world.pass_time(34.9)
    assert world.reply(asked) is None
    world.pass_time(0.2)
    assert world.views(asked)["a3"].reason == "does not answer within 35 s"


@pytest.mark.parametrize("cause", ["tree", "host", "time"])
def test__held_request__is_answered_at_a_change_or_at_its_deadline(world: World, cause: str) -> None:
    Root.trees = dict.fromkeys(("a1", "a2", "a3"), build_large_tree(2))
    copies, _ = apply_hosts_reply({}, world.reply(world.ask((ALL_HOSTS_WILDCARD, STATUS), known_versions=())))
    held = world.ask((ALL_HOSTS_WILDCARD, replace(STATUS, wait_s=3.0)), known_versions=list_versions(copies))
    world.pass_time(2.0)
    assert held not in {each.request_id for each in world.system.heard if isinstance(each, HostsReply)}
    if cause == "tree":
        Root.trees["a2"] = build_large_tree(3)
        world.ask(("a2", STATUS))
    elif cause == "host":
        world.heard("a3", there=False)
    else:
        world.pass_time(1.01)
    _, hosts = apply_hosts_reply(copies, world.reply(held))
    assert [(host.tree, host.is_current) for host in hosts[1:]] == [
        (Root.trees["a2"], True),
        (Root.trees["a3"], cause != "host"),
    ]


def test__offers__each_other_host_that_is_there_has_to_agree(world: World) -> None:
    assert world.find_objections("a1", "a2", "a3") == ("", "on a2, withheld", "on a3, withheld")
    Root.silent = {"a3"}
    assert world.find_objections("Web") == ("host a3: does not answer within 1 s",)
    world.heard("a3", **{ROOT_ADDRESS_CAPABILITY: None})
    assert world.find_objections("Web") == ("host a3: its root actor is starting",)
    world.heard("a3", there=False)
    assert world.find_objections("Web") == ("",)


@pytest.mark.parametrize("versions", [(1, 2), (7, 8)])
def test__offers__a_host_that_cannot_answer_is_not_asked(world: World, versions: tuple[int, int]) -> None:
    world.heard("a2", **{PROTOCOL_VERSIONS_CAPABILITY: versions})
    assert world.find_objections("a2") == ("",)
    assert ("a2", "OffersRequest") not in Root.asked


def test__offers__the_counted_calls_of_each_host_stay_apart(world: World) -> None:
    request = OffersRequest(request_id="", questions=(), watched=(("Web", "a1:5001"),))
    external = world.system._base.actorRegistry["System:ExternalRequester"].address
    world.system.send(world.hosts, ForwardedRequest(request=request, reply_to=external))
    world.settle()
    (reply,) = (each for each in world.system.heard if isinstance(each, OffersReply))
    assert [each.source.strip() for each in reply.counted] == ["a2", "a3"]


def test__offers__a_new_actor_waits_for_the_first_greetings(world: World) -> None:
    restarted = World(world.system, world.folder)
    assert restarted.find_objections("Web") == ("host a2: not heard yet",)
    restarted.pass_time(GREETING_TIMEOUT_S)
    assert restarted.find_objections("Web") == ("",)
