"""How a host handles greetings, also after it stood still, or after the other host has started again."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from support.census import find_mentions
from thespian.actors import ActorSystemConventionUpdate
from thespian.system import timing
from thespian.system.messages.convention import ConventionRegister
from thespian.system.transport import SendStatus
from thespian.system.transport.TCPTransport import TCPTransport

from quaestor_actors.transport import convention, settings
from quaestor_actors.transport.convention import Convention, build_capabilities

OWN, PEER = (TCPTransport.getAddressFromString(f"127.0.0.{number}:7071") for number in (1, 2))
HANDLER = TCPTransport.getAddressFromString("127.0.0.1:9")


class Clock:
    now = 100.0
    waited_for_cpu_s = 0.0


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Iterator[Clock]:
    """Yield a clock that the test sets."""
    made = Clock()
    for module in (timing, convention):
        monkeypatch.setattr(module, "currentTime", lambda: made.now)
    monkeypatch.setattr(convention, "_read_cpu_wait_s", lambda: made.waited_for_cpu_s)
    return made


@pytest.fixture
def alone(clock: Clock) -> Convention:  # noqa: ARG001 - it starts at a known time
    """Return a host that knows one other."""
    settings.configure_transport(cookie=bytes(32))
    settings.update_access(peer_admin_addresses=("127.0.0.2:7071",))
    made = Convention(OWN, build_capabilities(start_id="1", host="a1"), _Nothing(), lambda _: [None])
    made.setup_convention(activation=True)
    made.add_notification_handler(HANDLER)
    greet(made)
    return made


class _Nothing:
    def inc(self, _name: str) -> None:
        """Count nothing."""


def greet(host: Convention, start: str = "2") -> list[Any]:
    capabilities = build_capabilities(start_id=start, host="a2")
    return host.got_convention_register(ConventionRegister(PEER, capabilities, False))  # noqa: FBT003 - Thespian's signature


def notified(sends: list[Any]) -> list[bool]:
    """Return True for each host that has come, and False for each that is lost, as the handlers are notified."""
    updates = [getattr(send, "message", None) for send in sends]
    return [update.remoteAdded for update in updates if isinstance(update, ActorSystemConventionUpdate)]


def lost(sends: list[Any]) -> bool:
    return not all(notified(sends))


def test__removed_host__nothing_of_it_stays(alone: Convention, clock: Clock) -> None:
    (heartbeat,) = alone.setup_convention()
    heartbeat.tx_done(SendStatus.Sent)
    assert find_mentions(alone, "127.0.0.2")
    settings.update_access(peer_admin_addresses=())
    for _ in range(4):
        greet(alone)
        clock.now += 0.5
        alone.check_convention()
    assert (find_mentions(alone, "127.0.0.2"), list(alone._conventionMembers.values())) == ([], [])


def test__silence__is_a_loss_at_once(alone: Convention, clock: Clock) -> None:
    for _ in range(3):
        clock.now += 0.5
        assert not lost(alone.check_convention())
    clock.now += 0.11
    assert lost(alone.check_convention())


def test__own_stall__is_no_loss_if_the_other_is_heard_then(alone: Convention, clock: Clock) -> None:
    clock.now += 5
    assert not lost(alone.check_convention())
    greet(alone)
    for _ in range(3):
        clock.now += 0.5
        assert not lost(alone.check_convention())


def test__own_stall__is_a_loss_if_nothing_comes_after_it(alone: Convention, clock: Clock) -> None:
    clock.now += 5
    assert not lost(alone.check_convention())
    clock.now += 0.5
    assert not lost(alone.check_convention())
    clock.now += 0.51
    assert lost(alone.check_convention())


@pytest.mark.parametrize(("waiting_share", "lost_after_s"), [(0.0, 1.6), (0.5, 2.67), (1.0, 8.0)])
def test__own_waits_for_a_cpu__delay_a_loss_but_do_not_hide_it(alone, clock, waiting_share, lost_after_s) -> None:
    began = clock.now
    while not lost(alone.check_convention()):
        clock.now += 0.01
        clock.waited_for_cpu_s += 0.01 * waiting_share
    assert clock.now - began == pytest.approx(lost_after_s, abs=0.02)


def test__stall_after_stall__hides_no_loss(alone: Convention, clock: Clock) -> None:
    clock.now += 5
    assert not lost(alone.check_convention())
    clock.now += 5
    assert lost(alone.check_convention())


def test__other_host_that_has_begun_anew__was_lost_even_if_it_had_heard_of_this_one_before(alone: Convention) -> None:
    assert not notified(greet(alone))
    assert notified(greet(alone, start="3")) == [False, True]
    assert not notified(greet(alone, start="3"))
