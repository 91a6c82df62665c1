"""The processes that the benchmarks of the balancer are made of: real ones, over loopback."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from balancing import proxies
from balancing.arrivals import Scenario
from balancing.cases import Trial, cases
from balancing.children import Child, ChildError
from balancing.contenders import ASKING, ENVOY, HAPROXY, OURS, ROUND_ROBIN
from balancing.empty_server import AIO_KIND, OWN_KIND
from balancing.race import Entry, heats, race
from peers.peer import UnavailableError

DEADLINE_S = 30.0


def test__child__asked__answers_and_ends_with_its_input() -> None:
    with Child("empty_server") as child:
        port = child.ask(kind=AIO_KIND, deadline_s=DEADLINE_S)
        assert child.ask(kind=AIO_KIND, deadline_s=DEADLINE_S) != port
    with pytest.raises(ValueError, match="closed file"):
        child.ask(deadline_s=DEADLINE_S)


def test__child__does_not_know_the_question__ends_and_the_asker_is_told() -> None:
    with (
        Child("working_locations") as child,
        pytest.raises(ChildError, match="working_locations has ended"),
    ):
        child.ask(deadline_s=DEADLINE_S, nonsense=True)


@pytest.mark.parametrize("kind", [OWN_KIND, AIO_KIND])
def test__empty_server__measured_by_the_client__has_a_rate(kind: str) -> None:
    with Child("empty_server") as server, Child("discovering_client") as client:
        address = f"127.0.0.1:{server.ask(kind=kind, deadline_s=DEADLINE_S)}"
        found = client.ask(deadline_s=DEADLINE_S, measure=address, callers=2, seconds=0.1)
    assert found["rate"] > 0
    assert 0 < found["p50_ms"] <= found["p99_ms"]


def test__heats__ours_and_the_proxies__run_together_for_each_number_of_clients() -> None:
    found = heats([OURS, ASKING, ENVOY, HAPROXY], [1, 4], size=3)
    assert [[(entry.contender, entry.clients) for entry in heat] for heat in found] == [
        [(OURS, 1), (ENVOY, 1), (HAPROXY, 1)],
        [(OURS, 4), (ENVOY, 4), (HAPROXY, 4)],
        [(ASKING, 1), (ASKING, 4)],
    ]


def test__race__one_of_two_stock_servers_fails__taking_turns_fails_some_calls(tmp_path: Path) -> None:
    trial = Trial(case=cases(Scenario(workers=2, utilization=0.5))["failing"], mean_s=0.01, count=50, seed=0)
    entry = Entry(contender=ROUND_ROBIN, clients=2)
    figures = race(trial, [entry], directory=tmp_path).figures[entry]
    assert 0 < figures.failed < trial.count - trial.uncounted
    assert figures.p99_ms >= figures.mean_ms > 0
    assert min(figures.cpu.clients, figures.cpu.servers) > figures.cpu.front == 0


@pytest.mark.long
@pytest.mark.parametrize(("proxy", "version"), [(ENVOY, proxies.envoy_version), (HAPROXY, proxies.haproxy_version)])
def test__race__a_proxy_with_health_checks_and_slow_start__fails_no_call(
    proxy: str, version: Callable[[], str], tmp_path: Path
) -> None:
    try:
        version()
    except UnavailableError as error:
        pytest.skip(f"no {proxy}: {error}")
    trial = Trial(case=cases(Scenario(workers=2, utilization=0.5))["cold"], mean_s=0.01, count=50, seed=0)
    entry = Entry(contender=proxy, clients=1)
    figures = race(trial, [entry], directory=tmp_path).figures[entry]
    assert figures.failed == 0
    assert figures.cpu.front > 0
