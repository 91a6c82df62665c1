"""The start of a registry in a running cluster: no location vanishes from the view of followers."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.simple_system import SimpleSystem

from quaestor_actors.actors.messages.registry import AnnounceRegistrations, RegistryStatusReported, StartRegistry
from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.actors.registry.registry_actor import RegistryActor
from quaestor_actors.adapters.records.lease_file import LeaseFile
from quaestor_actors.core.location import Location, Registration
from quaestor_actors.core.spec import StoreSpec

OWNERS = 100


@pytest.fixture
def system() -> Iterator[SimpleSystem]:
    system = SimpleSystem(seed=0)
    yield system
    system.close()


def pass_time(system: SimpleSystem, seconds: float) -> None:
    def settle() -> None:
        while system.step():
            pass

    settle()
    system.clock.advance(seconds, at_due=settle)
    settle()


def known_locations(system: SimpleSystem) -> int:
    """Return the number of locations that balancers know."""
    return [message.view.locations for message in system.heard if isinstance(message, RegistryStatusReported)][-1]


def begin(system: SimpleSystem, folder: Path, announced: int) -> None:
    """Start a registry that awaits all owners, and let some of them announce their registrations, one a second."""
    identity = ActorIdentity(cluster="hello", name="registry", incarnation=2)
    registry = system.create_actor(RegistryActor)
    awaited = frozenset(f"A{number}" for number in range(OWNERS))
    system.send(registry, StartRegistry(identity=identity, agents_to_wait_for=awaited, directory=folder))
    for number in range(announced):
        pass_time(system, 1.0)
        assert known_locations(system) == 0, "a part of the locations would remove the others"
        location = Location(service_name="S", host_name="localhost", port=5001 + number)
        registrations = (Registration(location=location, incarnation=1),)
        system.send(
            registry,
            AnnounceRegistrations(owner=f"A{number}", registry_connection_number=1, registrations=registrations),
        )


def test__many_owners__followers_get_nothing_before_the_last_one_has_announced(
    system: SimpleSystem, tmp_path: Path
) -> None:
    begin(system, tmp_path, announced=OWNERS)
    pass_time(system, 1.0)
    assert known_locations(system) == OWNERS


def test__missing_owners__are_not_waited_for_forever(
    system: SimpleSystem, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    begin(system, tmp_path, announced=3)
    # Nearly a hundred of them get more time than a few.
    pass_time(system, 9.0)
    assert known_locations(system) == 0
    pass_time(system, 2.0)
    assert known_locations(system) == 3
    assert "A10, A11, A12 and 94 more did not announce any registrations in time" in caplog.text


def test__lease__is_saved_again_after_the_folder_was_removed_and_a_failure_is_logged_once(
    system: SimpleSystem, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    folder = tmp_path / "agents"
    folder.mkdir()
    registry = system.create_actor(RegistryActor)
    identity = ActorIdentity(cluster="hello", name="registry", incarnation=1)
    store = StoreSpec(endpoints=(("etcd", 2379),))
    system.send(
        registry, StartRegistry(identity=identity, agents_to_wait_for=frozenset(), stores=(store,), directory=folder)
    )
    pass_time(system, 5.0)
    lease = LeaseFile(folder).load()
    assert lease is not None
    shutil.rmtree(folder)
    pass_time(system, 5.0)
    assert [each.getMessage() for each in caplog.records if "cannot save" in each.getMessage()] == [
        "cannot save the lease: No such file or directory"
    ]
    folder.mkdir()
    pass_time(system, 5.0)
    assert LeaseFile(folder).load() == lease
