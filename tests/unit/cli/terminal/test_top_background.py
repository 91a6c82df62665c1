"""Questions that `quaestor top` asks while it goes on reading keys."""

from __future__ import annotations

from threading import Event, get_ident

import pytest
from testbed.waiting import PATIENCE_S

from quaestor_actors.cli.terminal.background import BackgroundRunner
from quaestor_actors.errors import NotRunningError


def answered(question: object) -> list[object]:
    """Ask in the background, and return what is delivered: the answer, and the thread that gets it."""
    woken, found = Event(), []

    def ask() -> object:
        if isinstance(question, BaseException):
            raise question
        return question

    background = BackgroundRunner(woken.set)
    background.submit(ask, lambda answer: found.extend((answer, get_ident())))
    assert woken.wait(PATIENCE_S)
    background.deliver()
    return found


@pytest.mark.parametrize("question", ["yes", NotRunningError("gone")])
def test__answer_or_error_of_ours__comes_in_the_thread_that_reads_keys(question: object) -> None:
    assert answered(question) == [question, get_ident()]


def test__other_error__ends_the_command() -> None:
    with pytest.raises(ZeroDivisionError):
        answered(ZeroDivisionError())
