"""When the root actor counts as hanging."""

from __future__ import annotations

import pytest

from quaestor_actors.core.tree import root_liveness
from quaestor_actors.core.tree.root_liveness import LIVENESS_CHECK_INTERVAL_S, RootLiveness

AGENTS = 100
SILENCE_S = root_liveness.ROOT_TIMEOUT_S


def next_check_time(state: RootLiveness) -> float:
    at = root_liveness.compute_next_check_time(state)
    assert at is not None
    return at


def checked(state: RootLiveness, *, until: float, is_busy: bool = False) -> RootLiveness:
    """Run all checks that are due, until the root counts as hanging or the time is over."""
    now = state.checked_at
    while now < until and not state.has_ping_timed_out:
        now = next_check_time(state)
        state = root_liveness.check_liveness(state, now, is_busy=is_busy)
    return state


def test__root_that_sleeps__hangs_after_the_same_time_however_many_agents_there_are() -> None:
    for agents in (0, 3000):
        state = checked(root_liveness.create_root_liveness_state(agents, 0.0), until=1000.0)
        assert state.has_ping_timed_out
        assert SILENCE_S <= state.checked_at < SILENCE_S + LIVENESS_CHECK_INTERVAL_S


def test__root_that_answers__never_hangs() -> None:
    state = root_liveness.create_root_liveness_state(AGENTS, 0.0)
    for _ in range(1000):
        state = root_liveness.record_answer(state)
        assert root_liveness.compute_next_check_time(state) is None
        state = root_liveness.record_ping(state, state.checked_at + 60.0)
        state = root_liveness.check_liveness(state, next_check_time(state), is_busy=False)
        assert not state.has_ping_timed_out


def test__busy_root__gets_more_time_the_more_agents_it_has() -> None:
    few, many = (
        checked(root_liveness.create_root_liveness_state(count, 0.0), until=1e6, is_busy=True) for count in (0, AGENTS)
    )
    assert few.checked_at == pytest.approx(
        SILENCE_S / root_liveness.BUSY_TIME_FRACTION_COUNTED, abs=LIVENESS_CHECK_INTERVAL_S
    )
    assert many.checked_at == pytest.approx(2 * few.checked_at, abs=LIVENESS_CHECK_INTERVAL_S)


def test__suspended_launcher__does_not_blame_the_root() -> None:
    state = root_liveness.check_liveness(root_liveness.create_root_liveness_state(0, 0.0), 3600.0, is_busy=False)
    assert not state.has_ping_timed_out
    assert checked(state, until=7200.0).has_ping_timed_out


def test__administrator__is_checked_only_after_a_ping__and_hangs_if_it_stays_silent() -> None:
    state = root_liveness.create_admin_liveness_state(0.0)
    assert root_liveness.compute_next_check_time(state) is None
    state = checked(root_liveness.record_ping(state, 100.0), until=1000.0)
    assert state.checked_at == 100 + root_liveness.ADMIN_TIMEOUT_S
