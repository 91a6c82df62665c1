"""The pool of open channels, and the preferred location, without a clock and without gRPC."""

from __future__ import annotations

from quaestor_actors.client.connections import ChannelPool
from quaestor_actors.client.routing import Preference
from quaestor_actors.client.service_location import ServiceLocation

ONE, TWO = (ServiceLocation("Worker", "a", port) for port in (1, 2))


def connections(*, idle_s: float = 60.0) -> ChannelPool[str]:
    return ChannelPool(lambda location: f"channel to {location.address}", idle_s=idle_s)


def test__connection_that_failed__is_closed_after_the_last_call_on_it() -> None:
    all_of_them = connections()
    failed = all_of_them.acquire(ONE)
    assert all_of_them.acquire(ONE) is failed
    all_of_them.release(failed, 0.0)
    all_of_them.retire(failed)
    assert all_of_them.sweep(0.0) == [], "somebody else's call goes on"
    assert all_of_them.acquire(ONE) is not failed
    all_of_them.release(failed, 1.0)
    assert all_of_them.sweep(1.0) == [failed.channel]
    assert all_of_them.sweep(1.0) == []


def test__idle_connection__is_closed_but_not_under_a_long_call() -> None:
    all_of_them = connections(idle_s=60.0)
    long, short = all_of_them.acquire(ONE), all_of_them.acquire(TWO)
    all_of_them.release(short, 100.0)
    assert all_of_them.sweep(160.0) == []
    assert all_of_them.sweep(160.5) == [short.channel]
    all_of_them.release(long, 1000.0)
    assert all_of_them.sweep(1001.0) == []
    assert all_of_them.sweep(1061.0) == [long.channel]


def test__preference__ends_after_its_time_or_when_that_location_fails() -> None:
    preference = Preference(10.0)
    preference.stick(ONE, 0.0)
    preference.stick(TWO, 5.0)
    preference.avoid(ONE, 5.0)
    assert (preference.sticky(14.9), preference.sticky(15.0)) == (TWO, None)
    preference.avoid(TWO, 5.0)
    assert preference.sticky(14.9) is None
