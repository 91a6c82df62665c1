"""The registry objects in place of the balancers that only follow the store."""

from __future__ import annotations

from unit.core.registry.registrar_world import WRITE, Host, World, at

from quaestor_actors.core.offer_question import IsSuccessorOfferedQuery
from quaestor_actors.core.registry.registrar import PROPAGATION_S, find_objection

QUESTION = IsSuccessorOfferedQuery(service="Worker", address="10.0.0.7:2", replaced=("10.0.0.7:1",))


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
