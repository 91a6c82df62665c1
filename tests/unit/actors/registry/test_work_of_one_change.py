"""The restart of one member costs the registry and the balancer the same among few services as among many."""

from __future__ import annotations

import sys
import tracemalloc
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from support.simple_tree import agent, cluster, simple_tree

from quaestor_actors.actors.messages.registry import DeregisterLocations, RegisterLocations
from quaestor_actors.core.balancing import live_view
from quaestor_actors.core.dns.names import ResolvedServiceName, ServiceNameIndex, resolve_name
from quaestor_actors.core.location import Location, Registration
from quaestor_actors.core.member.state import Health

FEW, MANY = 100, 1_000
Work = tuple[int, int]
"""The calls of functions, and the peak of allocated bytes, which also shows a copy that takes a single call."""


def count_least_work(action: Callable[[], None]) -> Work:
    # The first run fills caches, and any run may enlarge a table.
    calls, peaks = zip(*(count_work(action) for _ in range(3)), strict=True)
    return min(calls), min(peaks)


def count_work(action: Callable[[], None]) -> Work:
    calls = 0

    def count_call(*_: object) -> None:
        nonlocal calls
        calls += 1

    tracemalloc.start()
    sys.setprofile(count_call)
    try:
        action()
        return calls, tracemalloc.get_traced_memory()[1]
    finally:
        sys.setprofile(None)
        tracemalloc.stop()


def list_services(count: int) -> tuple[Registration, ...]:
    locations = (Location(service_name=f"S{at}", host_name="localhost", port=10_000 + at) for at in range(count))
    return tuple(Registration(location=each, incarnation=1) for each in locations)


def restart_in_registry(directory: Path, count: int) -> Work:
    services = list_services(count)
    (directory := directory / str(count)).mkdir()
    with simple_tree(directory, cluster(agent(count=1))) as tree:

        def send(kind: type[RegisterLocations | DeregisterLocations], registrations: tuple[Registration, ...]) -> None:
            message = kind(owner="Other", connection=1, registrations=registrations)
            tree.send(tree.address_of("registry"), message)
            tree.settle()

        def restart() -> None:
            send(DeregisterLocations, services[:1])
            assert len(tree.world.balancers[-1].known) == count
            send(RegisterLocations, services[:1])

        tree.settle()
        send(RegisterLocations, services)
        return count_least_work(restart)


def restart_in_balancer(_directory: Path, count: int) -> Work:
    services, names = list_services(count), ServiceNameIndex()
    view, _ = live_view.decide(live_view.LiveView(), live_view.LocationListReplaced(registrations=services), now=0)
    successor = replace(services[0], incarnation=2)

    def restart() -> None:
        nonlocal view
        for event in (
            live_view.LocationsAddedOrRemoved(removed=(successor.location,)),
            live_view.LocationsAddedOrRemoved(added=(successor,)),
            live_view.HealthChanged(registration=successor, health=Health.SERVING, detail=""),
        ):
            view, _ = live_view.decide(view, event, now=0)
        names.update(view.services)
        assert isinstance(resolve_name("s0", names), ResolvedServiceName)

    return count_least_work(restart)


@pytest.mark.parametrize("restart", [restart_in_registry, restart_in_balancer])
def test__ten_times_the_services__a_restart_is_less_than_twice_the_work(
    tmp_path: Path, restart: Callable[[Path, int], Work]
) -> None:
    (few_calls, few_bytes), (many_calls, many_bytes) = restart(tmp_path, FEW), restart(tmp_path, MANY)
    assert many_calls < 2 * few_calls
    assert many_bytes < 2 * few_bytes
