"""When the root actor counts as hanging."""

from __future__ import annotations

import pytest

from quaestor_actors.core.tree import hang_detection
from quaestor_actors.core.tree.hang_detection import LIVENESS_CHECK_INTERVAL_S, Liveness

AGENTS = 100
SILENCE_S = hang_detection.ROOT_TIMEOUT_S


def next_check_time(state: Liveness) -> float:
    at = state.next_check_at
    assert at is not None
    return at


def checked(state: Liveness, *, until: float, is_busy: bool = False) -> Liveness:
    """Run all checks that are due, until the root counts as hanging or the time is over."""
    now = state.checked_at
    while now < until and not state.hangs:
        now = next_check_time(state)
        state = state.after_check(now, is_busy=is_busy)
    return state


def test__root_that_sleeps__hangs_after_the_same_time_however_many_agents_there_are() -> None:
    for agents in (0, 3000):
        state = checked(Liveness.of_root(agents, 0.0), until=1000.0)
        assert state.hangs
        assert SILENCE_S <= state.checked_at < SILENCE_S + LIVENESS_CHECK_INTERVAL_S


def test__root_that_answers__never_hangs() -> None:
    state = Liveness.of_root(AGENTS, 0.0)
    for _ in range(1000):
        state = state.after_answer()
        assert state.next_check_at is None
        state = state.after_ping(state.checked_at + 60.0)
        state = state.after_check(next_check_time(state), is_busy=False)
        assert not state.hangs


def test__busy_root__gets_more_time_the_more_agents_it_has() -> None:
    few, many = (checked(Liveness.of_root(count, 0.0), until=1e6, is_busy=True) for count in (0, AGENTS))
    assert few.checked_at == pytest.approx(SILENCE_S / hang_detection.BUSY_WEIGHT, abs=LIVENESS_CHECK_INTERVAL_S)
    assert many.checked_at == pytest.approx(2 * few.checked_at, abs=LIVENESS_CHECK_INTERVAL_S)


def test__suspended_launcher__does_not_blame_the_root() -> None:
    state = Liveness.of_root(0, 0.0).after_check(3600.0, is_busy=False)
    assert not state.hangs
    assert checked(state, until=7200.0).hangs


def test__administrator__is_checked_only_after_a_ping__and_hangs_if_it_stays_silent() -> None:
    state = Liveness.of_admin(0.0)
    assert state.next_check_at is None
    state = checked(state.after_ping(100.0), until=1000.0)
    assert state.checked_at == 100 + hang_detection.ADMIN_TIMEOUT_S
