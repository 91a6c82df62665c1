"""The registrar's rules for the view that its followers get."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest
from unit.core.registry.registrar_world import FOLLOW, LEASE, WRITE, Host, World, at, key_at

from quaestor_actors.core.follower import MAX_ETCD_RETRY_DELAY_S, MIN_ETCD_RETRY_DELAY_S
from quaestor_actors.core.location import ClientTls, Label
from quaestor_actors.core.registry.registrar import (
    OUTAGE_AFTER_S,
    AllAnnounced,
    LabelsListed,
    NotifySubscribers,
    RegistrarSettings,
    classify_store_state,
)
from quaestor_actors.core.registry.store_keys import build_labels_key, build_location_key
from quaestor_actors.core.states import StoreConnectionState
from quaestor_actors.core.store import KeyValue, Listing
from quaestor_actors.core.store_requests import WriteKeys

RULES = RegistrarSettings()


@pytest.fixture
def world() -> World:
    return World()


def fail_all(host: Host) -> None:
    for kind in sorted(host.pending):
        host.fail(kind)


def outage(world: World, host: Host, *, duration_s: float = 60.0) -> None:
    """Let the store fail every request; at the end, everything is requested again."""
    end = world.store.now + duration_s
    while world.store.now < end:
        fail_all(host)
        world.pass_time(0.1)
    fail_all(host)
    host.effects.clear()


# The content of the view


def test__own_registrations__count_as_their_owners_announced_them(world: World) -> None:
    host = world.start(at(1, incarnation=7))
    assert host.known == {at(1).location: at(1, incarnation=7)}
    world.store.put(key_at(1), lease=world.store.grant())
    world.settle()
    world.store.delete(key_at(1))
    world.settle()
    world.store.wipe()
    outage(world, host)
    assert not host.all(NotifySubscribers)
    assert host.known == {at(1).location: at(1, incarnation=7)}


def test__labels_of_others__follow_their_lease__whenever_they_come(world: World) -> None:
    def list_labels(lease: int, value: str) -> None:
        entry = KeyValue(key=build_labels_key(lease), value=value, create_revision=1, mod_revision=1, lease=lease)
        host.on(LabelsListed(Listing(revision=1, entries=(entry,))))

    def find_label() -> Label:
        assert host.known is not None
        return host.known[at(2).location].label

    host, lease = world.start(), world.store.grant()
    list_labels(lease, json.dumps({key_at(2): ["Worker/1@a2", "v1"]}))
    world.store.put(key_at(2), lease=lease)
    world.settle()
    assert find_label() == ("Worker/1@a2", "v1")
    before = host.known
    list_labels(lease, json.dumps({key_at(2): ["Worker/1@a2", "v2"]}))
    assert (find_label(), host.known) == (("Worker/1@a2", "v2"), before)
    list_labels(lease + 1, json.dumps({key_at(2): ["Worker/1@a3", "v1"]}))
    assert find_label() == ("", "")
    list_labels(lease, "[damaged")
    assert find_label() == ("", "")


def test__own_labels__are_written_again__after_a_failure_and_under_a_new_lease(world: World) -> None:
    host = world.start()
    host.add(replace(at(1), member="Worker/1", release="v1"))
    host.fail(WRITE)
    world.pass_time(2)
    world.settle()
    world.store.revoke(first := host.state.lease)
    for _ in range(2):
        world.pass_time(2)
        world.settle()
    host.add(at(2))
    assert [each.lease for each in host.all(WriteKeys) if each.labels] == [first, first, host.state.lease]


def test__registrations_of_other_clusters_and_of_the_original__are_in_the_view(world: World) -> None:
    host = world.start(at(1))
    world.store.put(key_at(2), lease=world.store.grant())
    world.store.put(key_at(3))
    world.settle()
    assert host.ports() == [1, 2, 3]
    world.store.delete(key_at(2), key_at(3))
    world.settle()
    assert host.ports() == [1]
    assert all(not tell.is_snapshot for tell in host.all(NotifySubscribers))


def test__key_that_is_deleted_and_created_again__has_a_new_incarnation(world: World) -> None:
    host = world.start()
    world.store.put(key_at(1))
    world.settle()
    first = dict(host.known or {})
    world.store.put(key_at(1))
    world.settle()
    assert host.known == first
    world.store.delete(key_at(1))
    world.store.put(key_at(1))
    world.settle()
    assert host.ports() == [1]
    assert host.known != first


def test__key_without_lease_that_became_ours__leaves_the_view_when_the_location_stops_serving(world: World) -> None:
    world.store.put(key_at(1))
    host = world.start()
    host.add(at(1))
    host.remove(at(1))
    assert host.ports() == [1]
    host.answer(WRITE)
    assert host.ports() == []


def test__tls_settings_for_other_clusters__depend_on_the_service(world: World) -> None:
    tls = ClientTls(ca_certificate_file="/ca.pem")
    host = Host(world.store, rules=RegistrarSettings(tls={"Secure": tls}))
    world.hosts.append(host)
    secure, plain, other = at(1, service="Secure", use_tls=True), at(2, service="Secure"), at(3, use_tls=True)
    world.store.put(*(build_location_key(each.location) for each in (secure, plain, other)))
    host.on(AllAnnounced())
    world.settle()
    assert host.known is not None
    found = {location.port: each.tls for location, each in host.known.items()}
    assert found == {1: tls, 2: ClientTls(), 3: ClientTls()}


# Locations that are held


def test__location_that_vanishes_right_after_an_outage__is_held_and_keeps_its_incarnation_on_return(
    world: World,
) -> None:
    host = world.start()
    world.store.put(key_at(1), key_at(2), lease=world.store.grant())
    world.settle()
    before = dict(host.known or {})
    outage(world, host)
    world.pass_time(MAX_ETCD_RETRY_DELAY_S, answering=True)
    world.store.delete(key_at(1), key_at(2))
    world.settle()
    world.pass_time(RULES.grace_s - MAX_ETCD_RETRY_DELAY_S, answering=True)
    assert host.known == before
    world.store.put(key_at(1), lease=world.store.grant())
    world.settle()
    assert host.known == before
    world.pass_time(MAX_ETCD_RETRY_DELAY_S, answering=True)
    assert host.known == {at(1).location: before[at(1).location]}


def test__successor__sends_the_same_incarnations_as_its_predecessor(world: World) -> None:
    host = world.start()
    world.store.put(key_at(1), key_at(2), lease=world.store.grant())
    world.settle()
    before = dict(host.known or {})
    outage(world, host)
    world.store.delete(key_at(1), key_at(2))
    world.store.put(key_at(1), key_at(2), lease=world.store.grant())
    world.pass_time(MAX_ETCD_RETRY_DELAY_S, answering=True)
    assert host.known == before
    assert world.start(after=host).known == before
    world.pass_time(RULES.grace_s, answering=True)
    world.store.delete(key_at(1))
    world.store.put(key_at(1))
    world.settle()
    assert list(host.state.kept_incarnations) == [key_at(2)]
    after = world.start(after=host).known
    assert after is not None
    assert [location for location in after if after[location] != before[location]] == [at(1).location]


def test__locations_of_a_store_that_has_lost_its_data__are_held(world: World) -> None:
    host = world.start()
    world.store.put(key_at(1), key_at(2))
    world.store.put(key_at(2))
    world.settle()
    before = dict(host.known or {})
    world.store.wipe()
    fail_all(host)
    world.pass_time(2 * MIN_ETCD_RETRY_DELAY_S, answering=True)
    assert host.known == before
    world.store.put(key_at(2))
    world.settle()
    assert host.known == before
    world.pass_time(RULES.grace_s, answering=True)
    assert host.known == {at(2).location: before[at(2).location]}


def test__location_that_vanishes_after_our_lease_was_lost__is_held(world: World) -> None:
    host = world.start()
    world.store.put(key_at(1), lease=world.store.grant())
    world.settle()
    world.store.revoke(host.state.lease)
    world.pass_time(RULES.refresh_interval_s, answering=True)
    world.store.delete(key_at(1))
    world.settle()
    assert host.ports() == [1]
    world.pass_time(RULES.grace_s, answering=True)
    assert host.ports() == []


def test__location_that_vanishes_at_any_other_time__leaves_the_view_at_once(world: World) -> None:
    host = world.start()
    world.store.put(key_at(1))
    world.settle()
    outage(world, host, duration_s=OUTAGE_AFTER_S / 2)
    world.pass_time(MAX_ETCD_RETRY_DELAY_S, answering=True)
    world.store.delete(key_at(1))
    world.settle()
    assert host.ports() == []
    outage(world, host)
    world.pass_time(RULES.grace_s + MAX_ETCD_RETRY_DELAY_S, answering=True)
    world.store.put(key_at(2))
    world.store.delete(key_at(2))
    world.settle()
    assert host.ports() == []


def test__held_location_that_returned__leaves_the_view_at_once_when_it_vanishes_later(world: World) -> None:
    host = world.start()
    world.store.put(key_at(1))
    world.settle()
    outage(world, host)
    world.pass_time(RULES.grace_s, answering=True)
    world.store.delete(key_at(1))
    world.settle()
    assert host.ports() == [1]
    world.store.put(key_at(1))
    world.pass_time(MAX_ETCD_RETRY_DELAY_S, answering=True)
    world.store.delete(key_at(1))
    world.settle()
    assert host.ports() == []


def test__held_location__is_held_again_after_a_second_outage(world: World) -> None:
    host = world.start()
    world.store.put(key_at(1))
    world.settle()
    outage(world, host)
    world.store.delete(key_at(1))
    world.pass_time(MAX_ETCD_RETRY_DELAY_S, answering=True)
    outage(world, host)
    assert host.ports() == [1]
    world.pass_time(RULES.grace_s, answering=True)
    assert host.ports() == [1]
    world.pass_time(MAX_ETCD_RETRY_DELAY_S, answering=True)
    assert host.ports() == []


def test__held_location_that_serves_here_now__leaves_the_view_when_it_stops(world: World) -> None:
    host = world.start()
    world.store.put(key_at(1))
    world.settle()
    outage(world, host)
    world.store.delete(key_at(1))
    world.pass_time(MAX_ETCD_RETRY_DELAY_S, answering=True)
    assert host.ports() == [1]
    host.add(at(1))
    world.settle()
    host.remove(at(1))
    assert host.ports() == []


# The first view


@pytest.mark.parametrize("late", ["agent", "store"])
def test__late_agent_or_store__subscribers_keep_what_they_know_until_it_answers(world: World, late: str) -> None:
    host = Host(world.store)
    world.hosts.append(host)
    host.add(at(1))
    if late == "store":
        host.on(AllAnnounced())
    world.pass_time(2 * RULES.first_listing_timeout_s, answering=late != "store")
    host.on(AllAnnounced())
    world.settle()
    assert [each for each in host.effects if isinstance(each, NotifySubscribers)] == [
        NotifySubscribers(is_snapshot=False, added=(at(1),)),
        NotifySubscribers(is_snapshot=True, added=(at(1),)),
    ]


def test__first_view__waits_for_the_store_and_is_the_fallback_until_it_answers(world: World) -> None:
    world.store.put(key_at(2))
    host = Host(world.store, fallback=(at(8), at(9)))
    world.hosts.append(host)
    host.add(at(1))
    host.on(AllAnnounced())
    assert classify_store_state(host.state, world.store.now) is StoreConnectionState.CONNECTING
    world.pass_time(RULES.first_listing_timeout_s - MIN_ETCD_RETRY_DELAY_S)
    assert host.ports() is None
    world.pass_time(MIN_ETCD_RETRY_DELAY_S)
    assert host.ports() == [1, 8, 9]
    assert classify_store_state(host.state, world.store.now) is StoreConnectionState.FALLBACK
    host.add(at(9, incarnation=5))
    host.remove(at(9))
    assert host.ports() == [1, 8, 9]
    world.settle()
    assert host.ports() == [1, 2]
    assert classify_store_state(host.state, world.store.now) is StoreConnectionState.FOLLOWING


def test__fallback__never_comes_back(world: World) -> None:
    host = Host(world.store, fallback=(at(9),))
    world.hosts.append(host)
    host.on(AllAnnounced())
    world.settle()
    assert host.ports() == []
    outage(world, host)
    assert host.ports() == []


# The state for people


def test__outage__is_shown_to_people_only_if_it_lasts(world: World) -> None:
    host = world.start()
    world.pass_time(RULES.refresh_interval_s)
    host.fail(FOLLOW)
    assert classify_store_state(host.state, world.store.now) is StoreConnectionState.FOLLOWING
    world.pass_time(OUTAGE_AFTER_S - MIN_ETCD_RETRY_DELAY_S)
    assert classify_store_state(host.state, world.store.now) is StoreConnectionState.FOLLOWING
    assert host.wake_at == RULES.refresh_interval_s + OUTAGE_AFTER_S
    world.pass_time(MIN_ETCD_RETRY_DELAY_S)
    assert classify_store_state(host.state, world.store.now) is StoreConnectionState.DEGRADED
    world.settle()
    assert classify_store_state(host.state, world.store.now) is StoreConnectionState.FOLLOWING
    assert host.state.last_error is None


@pytest.mark.parametrize("kind", [LEASE, FOLLOW])
def test__store_that_answers_only_some_requests__is_degraded(world: World, kind: str) -> None:
    host = world.start()
    for _ in range(100):
        world.pass_time(0.1)
        for each in sorted(host.pending):
            if each == kind:
                host.fail(each)
            else:
                host.answer(each)
    assert classify_store_state(host.state, world.store.now) is StoreConnectionState.DEGRADED
