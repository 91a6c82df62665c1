"""The registry, and the services that members of groups have registered through the peers daemon."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.simple_environment import FakeMailbox, FakePathWatch, SimpleOutside
from support.simple_system import EXTERNAL, SimpleSystem

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.messages.hosts import ForwardedRequest
from quaestor_actors.actors.messages.operator import RegistryReply, RegistryRequest
from quaestor_actors.actors.messages.registry import AnnounceRegistrations, StartRegistry
from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.actors.registry.peer_services import POLL_INTERVAL_S, SERVICE_RETENTION_S
from quaestor_actors.actors.registry.registry_actor import RegistryActor
from quaestor_actors.adapters.peers.joined_services import GroupService, GroupServiceSubscription
from quaestor_actors.core.location import Location, Registration


class FakeDaemon:
    def __init__(self, system: SimpleSystem, folder: Path) -> None:
        self.system = system
        self.socket = folder / "socket"
        self.trouble: Exception | None = None
        self.news = FakeMailbox()

    def create_socket(self) -> None:
        self.socket.touch()
        for watch in self.system.world.mailboxes:
            if isinstance(watch, FakePathWatch):
                watch.post(self.socket)

    def connect(self, _folder: str, _tls: Mapping[str, Any]) -> FakeDaemon:
        if self.trouble is not None:
            raise self.trouble
        self.news = FakeMailbox()
        self.system.world.mailboxes.append(self.news)
        return self

    @property
    def fd(self) -> int:
        return self.news.fd

    def read(self) -> tuple[GroupService, ...] | None:
        (found,) = self.news.drain()
        if isinstance(found, Exception):
            raise found
        return found

    def close(self) -> None:
        self.system.world.mailboxes.remove(self.news)

    def lists(self, *ports: int, pid: int = 100) -> None:
        self.news.post(tuple(GroupService(at(port, pid), f"shop/{port}") for port in ports))


def at(port: int, incarnation: int) -> Registration:
    location = Location(service_name="Greeter", host_name="localhost", port=port)
    return Registration(location=location, incarnation=incarnation, is_local=True)


@pytest.fixture
def system() -> Iterator[SimpleSystem]:
    system = SimpleSystem(seed=0)
    yield system
    system.close()


@pytest.fixture
def daemon(system: SimpleSystem, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeDaemon:
    monkeypatch.setenv("QUAESTOR_PEERS_DIR", str(tmp_path))
    daemon = FakeDaemon(system, tmp_path)
    outside = TreeActor.env
    assert isinstance(outside, SimpleOutside)
    assert isinstance(outside.substitutes, dict)
    outside.substitutes[GroupServiceSubscription] = daemon.connect
    return daemon


def pass_time(system: SimpleSystem, seconds: float) -> None:
    def settle() -> None:
        while system.step():
            pass

    settle()
    system.clock.advance(seconds, at_due=settle)
    settle()


class RegistryStory:
    def __init__(self, system: SimpleSystem, folder: Path) -> None:
        self.system = system
        self.registry = system.create_actor(RegistryActor)
        identity = ActorIdentity(cluster="hello", name="registry", incarnation=1)
        self.send(StartRegistry(identity=identity, awaited_agents=frozenset(), directory=folder))

    def send(self, message: object) -> None:
        self.system.send(self.registry, message)
        pass_time(self.system, 0.0)

    def owners(self) -> dict[int, str]:
        """Return the owner of each registered port."""
        pass_time(self.system, 0.0)
        self.ask()
        return {each.port: each.owner for each in self.replies[-1].registrations}

    def ask(self) -> None:
        self.send(
            ForwardedRequest(
                request=RegistryRequest(request_id="1"), reply_to=self.system._base.actorRegistry[EXTERNAL].address
            )
        )

    @property
    def replies(self) -> list[RegistryReply]:
        return [message for message in self.system.heard if isinstance(message, RegistryReply)]


@pytest.fixture
def story(system: SimpleSystem, daemon: FakeDaemon, tmp_path: Path) -> RegistryStory:
    """Start a registry before the daemon."""
    assert not daemon.socket.exists()
    return RegistryStory(system, tmp_path)


def begin(daemon: FakeDaemon, *ports: int) -> None:
    """Let the daemon begin to listen, and list its services."""
    daemon.create_socket()
    pass_time(daemon.system, POLL_INTERVAL_S)
    daemon.lists(*ports)
    pass_time(daemon.system, 0.0)


def test__services_of_groups__are_registered_as_the_daemon_lists_them(story: RegistryStory, daemon: FakeDaemon) -> None:
    assert story.owners() == {}
    begin(daemon, 1, 2)
    assert story.owners() == {1: "shop/1", 2: "shop/2"}
    daemon.lists(2)
    assert story.owners() == {2: "shop/2"}


def test__daemon_ends_before_its_first_list__a_new_registry_awaits_it_no_longer(
    system: SimpleSystem, daemon: FakeDaemon, tmp_path: Path
) -> None:
    daemon.create_socket()
    story = RegistryStory(system, tmp_path)
    daemon.news.post(ConnectionResetError())
    assert story.owners() == {}


def test__service_of_an_agent__is_not_taken_twice(story: RegistryStory, daemon: FakeDaemon) -> None:
    story.send(AnnounceRegistrations(owner="Worker", connection=1, registrations=(replace(at(1, 1), is_local=False),)))
    begin(daemon, 1, 2)
    assert story.owners() == {1: "Worker of hello", 2: "shop/2"}
    story.send(AnnounceRegistrations(owner="Worker", connection=1, registrations=()))
    assert story.owners() == {1: "shop/1", 2: "shop/2"}


def test__after_the_end_of_the_daemon__services_stay_until_the_next_one_has_had_time(
    story: RegistryStory, daemon: FakeDaemon
) -> None:
    begin(daemon, 1, 2)
    daemon.news.post(ConnectionResetError())
    pass_time(daemon.system, POLL_INTERVAL_S)
    assert story.owners() == {1: "shop/1", 2: "shop/2"}
    # The members join the next daemon one after the other.
    daemon.lists()
    assert story.owners() == {1: "shop/1", 2: "shop/2"}
    daemon.lists(2)
    pass_time(daemon.system, SERVICE_RETENTION_S)
    assert story.owners() == {2: "shop/2"}


def test__unusable_daemon__is_in_the_log_once(
    story: RegistryStory, daemon: FakeDaemon, caplog: pytest.LogCaptureFixture
) -> None:
    daemon.trouble = PermissionError("it belongs to uid 7")
    daemon.create_socket()
    pass_time(daemon.system, 5 * POLL_INTERVAL_S)
    assert [each.getMessage() for each in caplog.records] == ["cannot connect to the peers daemon: it belongs to uid 7"]
    daemon.trouble = None
    begin(daemon, 1)
    assert story.owners() == {1: "shop/1"}


def test__folder_that_no_daemon_can_use__does_not_matter(
    system: SimpleSystem, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("QUAESTOR_PEERS_DIR", f"{tmp_path}/{300 * 'x'}")
    assert RegistryStory(system, tmp_path).owners() == {}


def test__next_registry__awaits_the_list_before_followers_get_a_view(
    system: SimpleSystem, daemon: FakeDaemon, tmp_path: Path
) -> None:
    daemon.create_socket()
    story = RegistryStory(system, tmp_path)
    story.ask()
    assert story.replies == []
    daemon.lists(1)
    pass_time(system, 0.0)
    assert [each.port for each in story.replies[0].registrations] == [1]
