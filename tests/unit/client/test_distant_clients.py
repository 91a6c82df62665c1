"""Real clients at a distance from a real pool, on a fake clock."""

from functools import partial

import pytest
from support.simple_pool import Call, Request, World

SHAPE = {"members": 4, "capacity": 1, "services": 1, "balancers": 1, "clients": 2}
KINDS = pytest.mark.parametrize(
    ("has_sdk", "kind"),
    [(True, Call), (False, Call), (False, partial(Request, caller="shop"))],
    ids=["SDK", "plain server", "gateway"],
)


def keep_calling(world, client, kind, work_s):
    """Return the calls of six threads."""
    calls = []

    def go_on():
        calls.extend(kind(client, "A", work_s=work_s, timeout_s=60) for _ in range(6 - sum(not c.ends for c in calls)))
        world.at(world.now + 0.01, go_on)

    go_on()
    return calls


def describe(world):
    return next(iter(world.balancers.values())).queues.describe()["A"]


@KINDS
@pytest.mark.parametrize("round_trip_s", [0.06, 0.12, 0.4])
@pytest.mark.parametrize("near_s", [0, 3], ids=["from the start", "later"])
def test__distant_client__gets_its_part_of_the_calls(has_sdk, kind, round_trip_s, near_s):
    with World(**SHAPE, has_sdk=has_sdk).running() as world:
        near, far = (keep_calling(world, each, kind, 0.5) for each in world.clients)
        world.run(near_s)
        world.clients[1].distance_s = round_trip_s / 2
        world.run(3 if near_s else 0)
        before = len(near), len(far)
        world.run(12)
        assert len(far) - before[1] >= 0.75 * (len(near) - before[0])
        assert not world.overfilled


@KINDS
def test__first_call_of_a_distant_client__keeps_its_turn(has_sdk, kind):
    with World(**{**SHAPE, "members": 1}, has_sdk=has_sdk).running() as world:
        near, far = world.clients
        far.distance_s = 0.1
        kind(near, "A", work_s=1)
        first = kind(far, "A", work_s=1)
        world.run(0.5)
        second = kind(near, "A", work_s=1)
        world.run(4)
        assert first.starts < second.starts


@KINDS
@pytest.mark.parametrize(("work_s", "is_trouble"), [(0.1, True), (2, False)])
def test__round_trips_that_leave_slots_idle__are_a_trouble__while_calls_wait(has_sdk, kind, work_s, is_trouble):
    with World(**SHAPE, has_sdk=has_sdk).running() as world:
        for each in world.clients:
            each.distance_s = 0.06
            keep_calling(world, each, kind, work_s)
        world.run(15)
        assert bool(idle := describe(world).idle) == is_trouble
        assert not idle or "idle while calls wait; a round trip from the queue to " in idle[1]
        for each in world.clients:
            each.distance_s = 0
        world.run(6)
        assert describe(world).idle is None


def test__client_that_reaches_half_of_the_members__is_a_trouble():
    with World(**SHAPE, has_sdk=True).running() as world:
        # They stay registered, and report.
        world.unreachable = {"m:3", "m:4"}
        keep_calling(world, world.clients[0], Call, 0.5)
        world.run(20)
        assert "its client gets no connection to the free member at m:" in describe(world).idle[1]
