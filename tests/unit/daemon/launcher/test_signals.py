"""Signals as numbers to read."""

from __future__ import annotations

import signal
from collections.abc import Iterator

import pytest

from quaestor_actors.daemon.launcher.signals import SignalPipe


@pytest.fixture
def nohup() -> Iterator[None]:
    """Ignore SIGHUP, like a program that nohup has started."""
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    yield
    signal.signal(signal.SIGHUP, before)


def test__signals__are_read_and_have_no_other_effect() -> None:
    with SignalPipe() as signals:
        assert signals.read() == set()
        for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGTERM):
            signal.raise_signal(number)
        assert signals.read() == {signal.SIGTERM, signal.SIGHUP}
        assert signals.read() == set()
    with pytest.raises(KeyboardInterrupt):
        signal.raise_signal(signal.SIGINT)


@pytest.mark.usefixtures("nohup")
def test__nohup__sighup_stays_ignored() -> None:
    with SignalPipe() as signals:
        signal.raise_signal(signal.SIGHUP)
        assert signals.read() == set()
    assert signal.getsignal(signal.SIGHUP) is signal.SIG_IGN


def test__sighup_during_the_start__has_waited_for_the_pipe() -> None:
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGHUP})
    signal.raise_signal(signal.SIGHUP)
    with SignalPipe() as signals:
        assert signals.read() == {signal.SIGHUP}
