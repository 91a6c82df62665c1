"""A request to several hosts ends when all have answered, or when the time is over."""

from __future__ import annotations

from quaestor_actors.core.hosts import inquiry


def test__all_answers_are_there__ends() -> None:
    asked = inquiry.begin(["a1", "a2"], now=10.0, timeout_s=1.0)
    assert not asked.is_finished(10.9)
    asked = inquiry.add_answer(asked, "a1", "yes")
    assert not asked.is_finished(10.9)
    asked = inquiry.add_answer(asked, "a2", "no")
    assert asked.is_finished(10.0)
    assert asked.answers == {"a1": "yes", "a2": "no"}


def test__time_is_over__ends_with_the_answers_so_far() -> None:
    asked = inquiry.add_answer(inquiry.begin(["a1", "a2"], now=10.0, timeout_s=1.0), "a1", "yes")
    assert asked.is_finished(11.0)
    assert asked.answers == {"a1": "yes"}


def test__second_answer_and_strangers__do_not_count() -> None:
    asked = inquiry.add_answer(inquiry.begin(["a1"], now=10.0, timeout_s=1.0), "a1", "yes")
    assert inquiry.add_answer(asked, "a1", "no") == asked
    assert inquiry.add_answer(asked, "a9", "no") == asked


def test__lost_host__is_not_waited_for() -> None:
    asked = inquiry.drop_host(inquiry.begin(["a1", "a2"], now=10.0, timeout_s=1.0), "a2")
    assert inquiry.add_answer(asked, "a1", "yes").is_finished(10.0)


def test__no_hosts__ends_at_once() -> None:
    assert inquiry.begin([], now=10.0, timeout_s=1.0).is_finished(10.0)
