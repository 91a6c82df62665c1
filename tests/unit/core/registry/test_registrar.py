"""The registrar's rules for its lease, and for the keys that it writes and deletes."""

from __future__ import annotations

from dataclasses import replace

import pytest
from unit.core.registry.registrar_world import FOLLOW, LEASE, WRITE, Host, World, at, key_at
from unit.core.simulated_store import NEVER_S

from quaestor_actors.core.follower import MAX_ETCD_RETRY_DELAY_S, MIN_ETCD_RETRY_DELAY_S, RETRY_DELAY_AFTER_REFUSAL_S
from quaestor_actors.core.offer_question import IsSuccessorOfferedQuery
from quaestor_actors.core.registry.registrar import (
    PROPAGATION_S,
    REWRITE_INTERVAL_S,
    AllAnnounced,
    RegistrarSettings,
    classify_store_state,
    find_objection,
)
from quaestor_actors.core.states import StoreConnectionState
from quaestor_actors.core.store import NO_LEASE
from quaestor_actors.core.store_requests import (
    GrantLease,
    KeepLeaseAlive,
    KeyWriteFailed,
    LeaseConfirmed,
    LeaseGone,
    ListAllKeys,
    RevokeLease,
    WriteKeys,
)

RULES = RegistrarSettings()
QUESTION = IsSuccessorOfferedQuery(service="Worker", address="10.0.0.7:2", replaced=("10.0.0.7:1",))


@pytest.fixture
def world() -> World:
    return World()


# The lease


def test__at_the_start__lease_is_granted_and_store_listed_at_once(world: World) -> None:
    host = Host(world.store)
    assert host.effects == [GrantLease(ttl_s=RULES.ttl_s), ListAllKeys(number=1)]


def test__lease__is_kept_alive_every_refresh(world: World) -> None:
    host = world.start()
    world.pass_time(10 * RULES.refresh_interval_s, answering=True)
    assert host.effects == 10 * [KeepLeaseAlive(lease=host.state.lease)]


def test__lease_of_a_predecessor__is_kept(world: World) -> None:
    lease = world.store.grant(RULES.ttl_s)
    world.store.put(key_at(1), key_at(2), lease=lease)
    before = dict(world.store.entries)
    host = world.start(at(1), lease=lease)
    assert host.state.lease == lease
    assert world.store.entries == {key_at(1): before[key_at(1)]}


def test__lease_of_a_predecessor__that_has_ended__is_replaced(world: World) -> None:
    host = world.start(at(1), lease=99)
    assert host.state.lease != 99
    assert world.store.under(host.state.lease) == {key_at(1)}


def test__former_lease__is_revoked_after_its_keys_have_moved(world: World) -> None:
    former = world.store.grant(RULES.ttl_s)
    world.store.put(key_at(1), key_at(2), lease=former)
    made = world.store.entries[key_at(1)].create_revision
    host = Host(world.store, former=former)
    world.hosts.append(host)
    host.add(at(1))
    world.settle()
    assert world.store.under(host.state.lease) == {key_at(1)}
    assert world.store.under(former) == {key_at(2)}
    assert not host.all(RevokeLease)
    host.on(AllAnnounced())
    assert not host.all(RevokeLease)
    world.settle()
    assert host.all(RevokeLease) == [RevokeLease(lease=former)]
    assert world.store.entries.keys() == {key_at(1)}
    assert world.store.entries[key_at(1)].create_revision == made


def test__lost_lease__is_replaced_and_all_keys_are_listed_and_written_again(world: World) -> None:
    host = world.start(at(1), at(2))
    lost = host.state.lease
    world.store.revoke(lost)
    world.pass_time(RULES.refresh_interval_s + MIN_ETCD_RETRY_DELAY_S, answering=True)
    assert host.all(ListAllKeys)
    assert host.state.lease != lost
    assert world.store.under(host.state.lease) == {key_at(1), key_at(2)}


@pytest.mark.parametrize("answer", ["held", "gone", "failed"])
def test__lease_that_a_write_finds_ended_while_it_is_kept_alive__is_replaced_once(world: World, answer: str) -> None:
    host = world.start()
    lost = host.state.lease
    world.pass_time(RULES.refresh_interval_s)
    assert host.all(KeepLeaseAlive)
    world.store.revoke(lost)
    host.add(at(1))
    host.answer(WRITE)
    assert not host.all(GrantLease)
    if answer == "failed":
        host.fail(LEASE)
        world.pass_time(MIN_ETCD_RETRY_DELAY_S)
    else:
        del host.pending[LEASE]
        host.on(LeaseConfirmed(lease=lost, ttl_s=10.0) if answer == "held" else LeaseGone(lease=lost))
    assert len(host.all(GrantLease)) == 1
    world.pass_time(MIN_ETCD_RETRY_DELAY_S, answering=True)
    assert len(host.all(GrantLease)) == 1
    assert world.store.under(host.state.lease) == {key_at(1)}


def test__write_that_finds_the_lease_ended__does_not_shorten_the_pause_after_a_failed_lease_request(
    world: World,
) -> None:
    host = world.start()
    world.pass_time(RULES.refresh_interval_s)
    host.add(at(1))
    host.fail(LEASE)
    world.store.revoke(host.state.lease)
    host.answer(WRITE)
    assert not host.all(GrantLease)
    world.pass_time(MIN_ETCD_RETRY_DELAY_S)
    assert len(host.all(GrantLease)) == 1


# Writes and deletions


def test__serving_location__is_written_under_the_lease(world: World) -> None:
    host = world.start()
    host.add(at(1))
    assert host.all(WriteKeys) == [WriteKeys(lease=host.state.lease, puts=((key_at(1), "Worker"),), removals=())]
    world.settle()
    assert world.store.under(host.state.lease) == {key_at(1)}


def test__location_that_stops_serving__is_deleted(world: World) -> None:
    host = world.start(at(1), at(2))
    host.remove(at(1))
    assert host.all(WriteKeys) == [
        WriteKeys(lease=host.state.lease, puts=(), removals=((key_at(1), host.state.lease),))
    ]
    world.settle()
    assert world.store.entries.keys() == {key_at(2)}


def test__local_location__is_in_the_view_and_not_in_the_store(world: World) -> None:
    host = world.start(at(1), replace(at(2), is_local=True))
    assert host.known is not None
    assert {location.port for location in host.known} == {1, 2}
    assert world.store.entries.keys() == {key_at(1)}
    host.add(replace(at(1), is_local=True))
    world.settle()
    assert not world.store.entries
    assert {location.port for location in host.known} == {1, 2}


def test__location_that_stops_serving_while_it_is_written__is_deleted_without_waiting_for_the_watch(
    world: World,
) -> None:
    host = world.start()
    host.add(at(1))
    host.remove(at(1))
    host.answer(WRITE)
    host.answer(WRITE)
    assert not world.store.entries


def test__before_all_owners_have_announced__nothing_is_deleted(world: World) -> None:
    lease = world.store.grant(NEVER_S)
    world.store.put(key_at(1), key_at(2), lease=lease)
    host = Host(world.store, lease=lease)
    world.hosts.append(host)
    host.add(at(1), at(3))
    world.pass_time(5.0, answering=True)
    assert world.store.under(lease) == {key_at(1), key_at(2), key_at(3)}
    host.on(AllAnnounced())
    world.settle()
    assert world.store.under(lease) == {key_at(1), key_at(3)}


def test__late_owner__delays_no_deregistration_of_another(world: World) -> None:
    lease = world.store.grant(NEVER_S)
    world.store.put(key_at(1), key_at(2), lease=lease)
    host = Host(world.store, lease=lease)
    world.hosts.append(host)
    host.add(at(1))
    host.remove(at(1))
    world.settle()
    assert world.store.under(lease) == {key_at(2)}


def test__key_under_the_lease_of_another_cluster__is_left_alone_until_the_lease_ends(world: World) -> None:
    other = world.store.grant()
    world.store.put(key_at(1), lease=other)
    host = world.start(at(1))
    world.pass_time(5.0, answering=True)
    host.remove(at(1))
    host.add(at(1))
    assert not host.all(WriteKeys)
    world.store.revoke(other)
    world.settle()
    assert world.store.under(host.state.lease) == {key_at(1)}


def test__key_without_lease__is_put_under_our_lease_only_if_the_location_serves_here(world: World) -> None:
    world.store.put(key_at(1))
    world.store.put(key_at(2))
    host = world.start(at(1))
    world.pass_time(5.0, answering=True)
    assert world.store.under(host.state.lease) == {key_at(1)}
    assert world.store.under(NO_LEASE) == {key_at(2)}


def test__key_that_another_client_keeps_deleting__is_written_once_a_second(world: World) -> None:
    host = world.start(at(1))
    for _ in range(100):
        world.store.delete(key_at(1))
        world.pass_time(REWRITE_INTERVAL_S / 10, answering=True)
    assert 9 <= len(host.all(WriteKeys)) <= 11
    world.pass_time(REWRITE_INTERVAL_S, answering=True)
    assert world.store.under(host.state.lease) == {key_at(1)}


def test__key_that_another_client_has_deleted__is_written_as_soon_as_the_limit_allows(world: World) -> None:
    host = Host(world.store, rules=RegistrarSettings(refresh_interval_s=3600.0))
    world.hosts.append(host)
    world.settle()
    world.pass_time(0.3)
    host.add(at(1))
    world.settle()
    world.store.delete(key_at(1))
    world.settle()
    assert host.wake_at == 0.3 + REWRITE_INTERVAL_S
    world.pass_time(REWRITE_INTERVAL_S, answering=True)
    assert world.store.under(host.state.lease) == {key_at(1)}


def test__location_that_stops_and_serves_again__is_written_at_once(world: World) -> None:
    host = world.start(at(1))
    host.remove(at(1))
    world.settle()
    host.add(at(1, incarnation=2))
    world.settle()
    assert world.store.under(host.state.lease) == {key_at(1)}


def test__many_keys__are_written_and_deleted_as_many_at_a_time_as_etcd_takes(world: World) -> None:
    host = world.start()
    many = [at(port) for port in range(1, 301)]
    host.add(*many)
    world.settle()
    assert [len(write.puts) for write in host.all(WriteKeys)] == [128, 128, 44]
    assert len(world.store.entries) == 300
    host.remove(*many)
    world.settle()
    assert [len(write.removals) for write in host.all(WriteKeys)[3:]] == [128, 128, 44]
    assert not world.store.entries


def test__while_the_lease_is_in_doubt__nothing_is_written(world: World) -> None:
    host = world.start()
    world.pass_time(RULES.refresh_interval_s)
    host.fail(LEASE)
    host.add(at(1))
    assert not host.all(WriteKeys)
    world.pass_time(MIN_ETCD_RETRY_DELAY_S, answering=True)
    assert world.store.under(host.state.lease) == {key_at(1)}


# Answers to writes


def test__failed_write__is_repeated_soon(world: World) -> None:
    host = world.start()
    host.add(at(1))
    host.fail(WRITE)
    world.pass_time(MIN_ETCD_RETRY_DELAY_S, answering=True)
    assert world.store.under(host.state.lease) == {key_at(1)}
    world.pass_time(RULES.refresh_interval_s, answering=True)
    assert host.state.last_error is None


def test__refused_write__is_repeated_late(world: World) -> None:
    host = world.start()
    host.add(at(1))
    host.fail(WRITE, refused=True)
    world.pass_time(RETRY_DELAY_AFTER_REFUSAL_S - MIN_ETCD_RETRY_DELAY_S, answering=True)
    assert len(host.all(WriteKeys)) == 1
    world.pass_time(MIN_ETCD_RETRY_DELAY_S, answering=True)
    assert world.store.under(host.state.lease) == {key_at(1)}


def test__write_that_failed_but_took_effect__is_not_repeated(world: World) -> None:
    host = world.start()
    host.add(at(1))
    host.perform(WRITE)
    host.fail(WRITE)
    host.answer(FOLLOW)
    world.pass_time(5.0, answering=True)
    assert len(host.all(WriteKeys)) == 1


def test__deletion_that_the_watch_delivers_before_the_answer_to_our_write__is_not_missed(world: World) -> None:
    host = world.start()
    host.add(at(1))
    host.perform(WRITE)
    world.store.delete(key_at(1))
    host.answer(FOLLOW)
    host.answer(WRITE)
    world.pass_time(REWRITE_INTERVAL_S, answering=True)
    assert world.store.under(host.state.lease) == {key_at(1)}


def test__echo_that_is_older_than_our_own_write__is_ignored(world: World) -> None:
    world.store.put(key_at(1))
    host = world.start()
    world.store.delete(key_at(1))
    host.add(at(1))
    host.answer(WRITE)
    host.deliver(1)
    world.pass_time(2 * REWRITE_INTERVAL_S)
    assert len(host.all(WriteKeys)) == 1
    host.remove(at(1))
    assert len(host.all(WriteKeys)) == 2


def test__write_under_a_lease_that_has_ended_meanwhile__is_repeated_under_the_next_one(world: World) -> None:
    host = world.start()
    host.add(at(1))
    host.perform(WRITE)
    lost = host.state.lease
    world.store.revoke(lost)
    del host.pending[FOLLOW]
    world.pass_time(RULES.refresh_interval_s)
    host.answer(LEASE)
    host.answer(LEASE)
    host.answer(FOLLOW)
    host.answer(WRITE)
    world.settle()
    assert host.state.lease != lost
    assert world.store.under(host.state.lease) == {key_at(1)}


def test__key_that_a_late_write_brings_back_while_it_is_deleted__is_deleted_again(world: World) -> None:
    host = world.start(at(1))
    host.remove(at(1))
    host.perform(WRITE)
    # An earlier write that timed out takes effect now.
    world.store.put(key_at(1), lease=host.state.lease)
    host.answer(FOLLOW)
    host.answer(WRITE)
    world.settle()
    assert not world.store.entries


def test__deletion__spares_a_key_that_another_cluster_has_taken_over(world: World) -> None:
    host = world.start(at(1))
    host.remove(at(1))
    other = world.store.grant()
    world.store.put(key_at(1), lease=other)
    world.settle()
    assert world.store.under(other) == {key_at(1)}
    assert host.ports() == [1]


def test__writes_that_fail_for_long__are_repeated_at_growing_pauses_and_shown_to_people(world: World) -> None:
    host = world.start()
    host.add(at(1))
    for _ in range(600):
        if WRITE in host.pending:
            host.fail(WRITE)
        world.pass_time(0.1)
        for kind in sorted({LEASE, FOLLOW} & host.pending.keys()):
            host.answer(kind)
    assert len(host.all(WriteKeys)) <= 60 / MAX_ETCD_RETRY_DELAY_S + 10
    assert classify_store_state(host.state, world.store.now) is StoreConnectionState.DEGRADED
    world.pass_time(MAX_ETCD_RETRY_DELAY_S + RULES.refresh_interval_s, answering=True)
    assert classify_store_state(host.state, world.store.now) is StoreConnectionState.FOLLOWING
    assert world.store.under(host.state.lease) == {key_at(1)}


def test__lease_that_every_write_finds_ended__is_requested_with_pauses(world: World) -> None:
    host = world.start()
    host.add(at(1))
    for _ in range(600):
        if (pending := host.pending.pop(WRITE, None)) is not None:
            assert isinstance(pending.effect, WriteKeys)
            host.on(KeyWriteFailed(keys=(key_at(1),), reason="gone", expired_lease=pending.effect.lease))
        world.pass_time(0.1)
        for kind in sorted({LEASE, FOLLOW} & host.pending.keys()):
            host.answer(kind)
    assert len(host.all(WriteKeys)) <= 60 / MAX_ETCD_RETRY_DELAY_S + 10
    assert len(host.all(GrantLease)) <= len(host.all(WriteKeys))


def ask(host: Host) -> str:
    return find_objection(host.state, QUESTION, host.store.now)


def test__new_location__has_to_be_in_the_store_for_a_moment() -> None:
    world = World()
    host = world.start(at(1))
    host.add(at(2))
    assert ask(host) == "has not stored Worker at 10.0.0.7:2"
    host.fail(WRITE)
    assert ask(host).startswith("has not stored Worker at 10.0.0.7:2: ")
    world.pass_time(PROPAGATION_S / 2, answering=True)
    assert ask(host) == "has only just stored Worker at 10.0.0.7:2"
    world.pass_time(PROPAGATION_S, answering=True)
    assert ask(host) == ""


def test__replaced_location_that_is_not_in_the_store__needs_no_successor_there() -> None:
    host = World().start()
    host.add(at(1), at(2))
    assert ask(host) == ""
