"""The start of a registry in a running cluster: no location vanishes from the view of followers."""

from __future__ import annotations

import logging
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.simple_system import EXTERNAL, SimpleSystem

from quaestor_actors.actors.messages.registry import (
    AnnounceRegistrations,
    RegistryChanged,
    StartRegistry,
    SubscribeToRegistry,
)
from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.actors.registry.etcd_registry_actor import EtcdRegistryActor
from quaestor_actors.actors.registry.registry_actor import RegistryActor
from quaestor_actors.adapters.records.lease_file import LeaseFile
from quaestor_actors.core.location import Location, Registration
from quaestor_actors.core.spec import StoreSpec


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


def test__late_owner__followers_get_the_others_and_no_snapshot_until_it_has_announced(
    system: SimpleSystem, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    registry = system.create_actor(RegistryActor)
    identity = ActorIdentity(cluster="hello", name="registry", incarnation=2)
    system.send(registry, StartRegistry(identity=identity, awaited_agents=frozenset("AB"), directory=tmp_path))

    def announce(owner: str, port: int) -> None:
        registrations = (Registration(location=Location(service_name=owner, host_name="localhost", port=port)),)
        system.send(registry, AnnounceRegistrations(owner=owner, connection=1, registrations=registrations))

    def list_changes() -> list[tuple[bool, list[int]]]:
        changes = [each for each in system.heard if isinstance(each, RegistryChanged)]
        return [(each.is_snapshot, sorted(one.location.port for one in each.added)) for each in changes]

    subscription = SubscribeToRegistry(follower=system._base.actorRegistry[EXTERNAL].address)
    system.send(registry, subscription)
    announce("A", 5001)
    pass_time(system, 600.0)
    # As for a balancer that has been replaced.
    system.send(registry, subscription)
    pass_time(system, 1.0)
    assert list_changes() == [(False, [5001])] * 2
    assert "still waiting for the registrations of B" in caplog.text
    announce("B", 5002)
    pass_time(system, 1.0)
    assert list_changes()[-1] == (True, [5001, 5002])


def test__lease__is_saved_again_after_the_folder_was_removed_and_a_failure_is_logged_once(
    system: SimpleSystem, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    folder = tmp_path / "agents"
    folder.mkdir()
    registry = system.create_actor(EtcdRegistryActor)
    identity = ActorIdentity(cluster="hello", name="registry", incarnation=1)
    store = StoreSpec(endpoints=(("etcd", 2379),))
    system.send(
        registry, StartRegistry(identity=identity, awaited_agents=frozenset(), stores=(store,), directory=folder)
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
