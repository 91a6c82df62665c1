"""The registrations of this machine: announcements, changes and repetitions."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from quaestor_actors.core.location import Location, Registration, join_address
from quaestor_actors.core.registry import local_registry
from quaestor_actors.core.registry.local_registry import LocalRegistry


def at(port: int, incarnation: int = 1) -> Registration:
    return Registration(
        location=Location(service_name="Worker", host_name="localhost", port=port), incarnation=incarnation
    )


def incarnations(state: LocalRegistry) -> dict[int, int]:
    return {location.port: entry.registration.incarnation for location, entry in state.entries.items()}


def test__announce__replaces_all_registrations_of_the_owner() -> None:
    state = local_registry.announce(LocalRegistry(), "a", [at(1), at(2)])
    state = local_registry.announce(state, "b", [at(3)])
    state = local_registry.announce(state, "a", [at(2, 5)])
    assert incarnations(state) == {2: 5, 3: 1}


def test__offer__leaves_out_locations_of_other_owners_until_they_are_free() -> None:
    state = local_registry.announce(LocalRegistry(), "agent", [at(1, 2)])
    offered = [at(1, 7), at(2, 7)]
    state = local_registry.announce_unless_taken(state, "groups", offered)
    assert incarnations(state) == {1: 2, 2: 7}
    state = local_registry.announce_unless_taken(local_registry.announce(state, "agent", []), "groups", offered)
    assert incarnations(state) == {1: 7, 2: 7}
    assert incarnations(local_registry.announce_unless_taken(state, "groups", [at(2, 8)])) == {2: 8}


def test__register__only_a_later_incarnation_replaces() -> None:
    state = local_registry.register(LocalRegistry(), "a", [at(1, 2)])
    assert incarnations(local_registry.register(state, "a", [at(1, 3)])) == {1: 3}
    assert incarnations(local_registry.register(state, "a", [at(1, 1)])) == {1: 2}


def test__deregister__of_a_replaced_registration__changes_nothing() -> None:
    state = local_registry.register(LocalRegistry(), "a", [at(1, 2)])
    assert local_registry.deregister(state, "a", [at(1, 1)]) == state
    assert incarnations(local_registry.deregister(state, "a", [at(1, 2)])) == {}


def test__deregister__by_another_owner__changes_nothing() -> None:
    state = local_registry.register(LocalRegistry(), "a", [at(1)])
    assert local_registry.deregister(state, "b", [at(1)]) == state


def test__registry__is_complete_when_every_awaited_owner_announced() -> None:
    state = LocalRegistry(awaited_owners=dict.fromkeys(("a", "b")))
    state = local_registry.announce(state, "a", [])
    assert not state.has_all_registrations
    assert local_registry.announce(state, "b", []).has_all_registrations


CHANGES = st.tuples(
    st.sampled_from([local_registry.announce, local_registry.register, local_registry.deregister]),
    st.sampled_from(["a", "b"]),
    st.lists(st.builds(at, st.integers(1, 4), st.integers(1, 3)), max_size=3, unique_by=lambda r: r.location),
)


@given(changes=st.lists(CHANGES, max_size=12))
def test__repeating_a_change__changes_nothing(changes: list[tuple[object, str, list[Registration]]]) -> None:
    state = LocalRegistry()
    for change, owner, registrations in changes:
        state = change(state, owner, registrations)  # type: ignore[operator]  # functions of one shape
        assert change(state, owner, registrations) == state  # type: ignore[operator]  # likewise


def test__address__of_ipv6__has_brackets() -> None:
    assert join_address("::1", 5161) == "[::1]:5161"
    assert join_address("localhost", 5161) == "localhost:5161"


def test__location_of_a_renamed_agent__stays_when_the_old_name_is_removed() -> None:
    state = local_registry.register(LocalRegistry(), "old", [at(1, 7)])
    state = local_registry.register(state, "new", [at(1, 1)])
    assert incarnations(local_registry.announce(state, "old", [])) == {1: 1}
