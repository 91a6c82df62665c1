"""What the benchmarks of the balancer say of their figures: statistics, ratios and targets."""

from __future__ import annotations

import math

import pytest
from balancing.arrivals import Scenario
from balancing.cases import cases
from balancing.comparison import IDEAL, MEAN, Comparison, Cpu, Figures, figures_of
from balancing.contenders import ENVOY, HAPROXY, MAXCONN, OURS, QUEUE, ROUND_ROBIN, XDS
from balancing.goals import Goal, is_broken
from balancing.statistic import estimate, quantile
from targets import Outcome

CASES = cases(Scenario(workers=8, utilization=0.85))


def figures(*, mean: float = 1.0, p99: float = 1.0, failed: int = 0, front: float = 0.0) -> Figures:
    return Figures(mean_ms=mean, p99_ms=p99, failed=failed, cpu=Cpu(1.0, 1.0, front))


def compared(case: str, seeds: dict[str, list[Figures]]) -> Comparison:
    return Comparison(case=CASES[case], clients=4, seeds=seeds)


@pytest.mark.parametrize(("share", "expected"), [(0.5, 50), (0.99, 99), (1.0, 100), (0.001, 1)])
def test__quantile__of_1_to_100__is_the_number_itself(share: float, expected: int) -> None:
    assert quantile(range(100, 0, -1), share) == expected


def test__estimate__two_samples__has_students_margin() -> None:
    found = estimate([1.0, 3.0])
    assert found.mean == 2.0
    assert found.margin == pytest.approx(12.706)


def test__estimate__one_sample__has_no_margin() -> None:
    found = estimate([2.0])
    assert math.isnan(found.margin)
    assert found.mean == 2.0


@pytest.mark.parametrize(
    ("measured", "is_minimum", "outcome"),
    [
        (0.8, True, Outcome.PASS),
        (0.79, True, Outcome.FAIL),
        (0.8, False, Outcome.PASS),
        (0.81, False, Outcome.FAIL),
        (None, True, Outcome.SKIP),
    ],
)
def test__goal__at_its_limit__is_kept(*, measured: float | None, is_minimum: bool, outcome: Outcome) -> None:
    goal = Goal(title="rate", measured=measured, limit=0.8, is_minimum=is_minimum)
    assert goal.outcome is outcome
    assert is_broken([goal]) is (outcome is Outcome.FAIL)


def test__figures__failed_calls__are_counted_and_have_no_times() -> None:
    found = figures_of([0.1, None, 0.3], Cpu(0, 0, 0))
    assert (found.mean_ms, found.p99_ms, found.failed) == (200.0, 300.0, 1)


def test__comparison__ratios__are_of_the_same_seed() -> None:
    seeds = {OURS: [figures(mean=2), figures(mean=30)], IDEAL: [figures(mean=1), figures(mean=10)]}
    ratio = compared("sdk-equal", seeds).against(OURS, IDEAL, MEAN)
    assert ratio is not None
    assert ratio.mean == pytest.approx(2.5)


def test__goals__the_limit_is_within_the_interval__the_ratio_alone_decides() -> None:
    goal, _ = compared("sdk-equal", {OURS: [figures(mean=1.0), figures(mean=1.3)], IDEAL: [figures()] * 2}).goals()
    assert goal.line.startswith("FAIL")
    assert "1.150 x +-1.906" in goal.line


def test__goals__stock_servers__each_figure_is_held_to_the_proxy_that_is_better_in_it() -> None:
    seeds = {
        OURS: [figures(mean=2, p99=2, front=2)],
        ENVOY: [figures(mean=1, p99=4, front=6)],
        HAPROXY: [figures(mean=4, p99=8, front=0)],
    }
    mean, p99, cpu = compared("stock-equal", seeds).goals()
    assert [goal.measured for goal in (mean, p99, cpu)] == [2.0, 0.5, 2.0]
    assert "by Envoy's (HAProxy: 0.500)" in mean.title
    assert "by HAProxy's" in cpu.title


@pytest.mark.parametrize(("failed", "outcome"), [(0, Outcome.PASS), (1, Outcome.FAIL)])
def test__goals__a_proxy_fails_no_call__ours_must_fail_none(failed: int, outcome: Outcome) -> None:
    seeds = {OURS: [figures(failed=failed)], ENVOY: [figures()], HAPROXY: [figures(failed=400)]}
    assert compared("failing", seeds).goals()[0].outcome is outcome


def test__goals__every_call_of_a_proxy_failed__the_other_one_is_the_better() -> None:
    seeds = {OURS: [figures()], ENVOY: [figures_of([None], Cpu(0, 0, 0))], HAPROXY: [figures(p99=2)]}
    assert compared("cold", seeds).goals()[1].measured == 0.5


def test__goals__without_a_proxy__are_skipped() -> None:
    assert [goal.outcome for goal in compared("slow", {OURS: [figures()]}).goals()] == [Outcome.SKIP] * 2


@pytest.mark.parametrize(
    ("case", "mean", "outcome"),
    [("sdk-equal", 1.0, Outcome.PASS), ("sdk-equal", 1.1, Outcome.FAIL), ("sdk-unequal", 0.6, Outcome.FAIL)],
)
def test__goals__xds__is_never_worse_than_taking_turns_and_much_better_with_unequal_workers(
    case: str, mean: float, outcome: Outcome
) -> None:
    *_, goal = compared(case, {XDS: [figures(mean=mean)], ROUND_ROBIN: [figures()]}).goals()
    assert goal.outcome is outcome


def test__table__has_a_line_for_each_contender() -> None:
    title, _, *rows = compared("sdk-equal", {OURS: [figures(mean=1.2)] * 2, IDEAL: [figures()] * 2}).lines()
    assert title == "SDK servers, equal speeds, 4 clients"
    assert [row.split()[0] for row in rows] == ["ours", "ideal"]
    assert "1.200 +-0.000" in rows[0]


def test__table__no_call_of_a_contender_succeeded__has_no_times() -> None:
    assert "nan +-nan" in compared("stock-overload", {MAXCONN: [figures_of([None], Cpu(0, 0, 0))] * 2}).lines()[2]


@pytest.mark.parametrize(("case", "outcome"), [("sdk-heavy", Outcome.FAIL), ("sdk-single", Outcome.PASS)])
def test__goals__queue__is_held_closer_to_haproxys_for_long_calls(case: str, outcome: Outcome) -> None:
    mean, p99 = compared(case, {QUEUE: [figures(mean=1.03)], MAXCONN: [figures()]}).goals()
    assert (mean.outcome, p99.outcome) == (outcome, Outcome.PASS)


def test__goals__sdk_servers__are_held_to_the_same_case_without_the_sdk() -> None:
    sdk = compared("sdk-equal", {OURS: [figures(mean=3)]})
    others = (compared(name, {OURS: [figures(mean=2)]}) for name in ("stock-equal", "stock-unequal", "sdk-equal"))
    assert [goal.measured for other in others for goal in sdk.goals_beside(other)] == [1.5]
