"""The servers and the requests that all contenders get, and the ideal that they are compared with."""

from __future__ import annotations

from itertools import pairwise

import pytest
from balancing.arrivals import BURST, CAPACITY, Request, Scenario, dealt, drawn
from balancing.cases import Trial, cases
from balancing.simulation import COLD, WARMING_S, Line, Server, join_shortest
from hypothesis import given
from hypothesis import strategies as st

MEAN_S = 0.05
LISTS = st.lists(st.tuples(st.floats(0, 1), st.floats(0.001, 1)), min_size=1, max_size=60)


def requests_of(*pairs: tuple[float, float]) -> list[Request]:
    return [Request(at_s=at_s, work_s=work_s) for at_s, work_s in pairs]


def test__line__more_than_its_places__wait_in_their_order() -> None:
    line = Line(Server(capacity=2))
    assert [line.take(work, now=0.0) for work in (3.0, 1.0, 1.0, 5.0)] == [3.0, 1.0, 2.0, 7.0]


def test__line__length__counts_those_that_wait_and_forgets_those_that_left() -> None:
    line = Line(Server(capacity=1))
    line.take(1.0, now=0.0)
    line.take(1.0, now=0.0)
    assert [line.length(now=now) for now in (0.0, 0.9, 1.0, 2.0)] == [2, 2, 1, 0]


def test__line__half_the_speed__takes_twice_as_long() -> None:
    assert Line(Server(speed=0.5)).take(1.0, now=2.0) == 4.0


def test__shortest_queue__a_burst__is_spread_over_all() -> None:
    responses = join_shortest(requests_of(*[(0.0, 1.0)] * 4), [Server()] * 2)
    assert responses == [1.0] * 4


def test__shortest_queue__one_worker_is_full__the_other_one_is_taken() -> None:
    # The first two take a place at each; the third one finds the second worker shorter by then.
    requests = requests_of((0.0, 10.0), (0.0, 1.0), (2.0, 1.0), (2.5, 1.0))
    assert join_shortest(requests, [Server()] * 2) == [10.0, 1.0, 1.0, 1.0]


def test__cold_server__after_it_has_joined__gains_its_speed_evenly() -> None:
    server = Server(joins_at_s=3.0)
    speeds = [server.speed_at(3.0 + share * WARMING_S) for share in (0, 0.5, 1, 2)]
    assert speeds == pytest.approx([COLD, (COLD + 1) / 2, 1, 1])


@pytest.mark.parametrize("absent", [Server(fails_at_s=0.0), Server(joins_at_s=1.0)])
def test__shortest_queue__a_server_cannot_serve__it_gets_nothing(absent: Server) -> None:
    assert join_shortest(requests_of(*[(0.0, 1.0)] * 3), [absent, Server()]) == [1.0, 1.0, 2.0]


@given(LISTS)
def test__shortest_queue__never_answers_sooner_than_the_work_takes(pairs: list[tuple[float, float]]) -> None:
    requests = requests_of(*sorted(pairs))
    responses = join_shortest(requests, [Server()] * 2)
    assert all(response >= request.work_s - 1e-9 for response, request in zip(responses, requests, strict=True))


def test__requests__the_same_seed__are_the_same() -> None:
    scenario = Scenario(workers=8, utilization=0.85)
    first, again, other = (drawn(scenario, mean_s=MEAN_S, count=100, seed=seed) for seed in (1, 1, 2))
    assert first == again != other


@pytest.mark.parametrize("is_unequal", [False, True])
def test__requests__need_as_much_of_the_workers_as_the_scenario_says(*, is_unequal: bool) -> None:
    scenario = Scenario(workers=8, utilization=0.85, is_unequal=is_unequal)
    requests = drawn(scenario, mean_s=MEAN_S, count=20_000, seed=3)
    offered = sum(request.work_s for request in requests) / requests[-1].at_s
    assert offered / (CAPACITY * sum(scenario.speeds)) == pytest.approx(0.85, rel=0.03)


def test__requests__in_bursts__come_by_eights() -> None:
    requests = drawn(Scenario(workers=8, utilization=0.85, is_bursty=True), mean_s=MEAN_S, count=10 * BURST, seed=1)
    bursts = [requests[begin : begin + BURST] for begin in range(0, len(requests), BURST)]
    assert all(len({request.at_s for request in burst}) == 1 for burst in bursts)
    assert all(earlier[0].at_s < later[0].at_s for earlier, later in pairwise(bursts))


def test__speeds__unequal__are_together_as_fast_as_equal_ones() -> None:
    unequal = Scenario(workers=8, utilization=0.85, is_unequal=True)
    assert sum(unequal.speeds) == pytest.approx(8.0)
    assert max(unequal.speeds) == pytest.approx(4 * min(unequal.speeds))


def test__requests__dealt__each_goes_to_one_client_in_its_order() -> None:
    hands = dealt(requests_of(*[(0.0, 1.0)] * 100), hands=4, seed=1)
    assert sorted(number for hand in hands for number in hand) == list(range(100))
    assert all(hand and hand == sorted(hand) for hand in hands)


@pytest.mark.parametrize("name", ["failing", "slow", "cold"])
def test__trial__one_server_has_trouble__the_others_alone_have_the_utilisation(name: str) -> None:
    trial = Trial(case=cases(Scenario(workers=8, utilization=0.85))[name], mean_s=MEAN_S, count=20_000, seed=3)
    requests, servers = trial.requests(), trial.servers()
    assert (len(servers), servers.count(Server())) == (8, 7)
    assert sum(each.work_s for each in requests) / requests[-1].at_s / (CAPACITY * 7) == pytest.approx(0.85, rel=0.03)
    assert requests[trial.uncounted].at_s < trial.calm_s < requests[-1].at_s / 2
