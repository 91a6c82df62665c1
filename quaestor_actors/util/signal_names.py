"""Translates the names and numbers by which operators mean signals."""

from __future__ import annotations

import signal
from typing import Final

_REAL_TIME_OFFSETS: Final = range(1, signal.SIGRTMAX - signal.SIGRTMIN)

SIGNAL_NUMBERS: Final = {
    **{each.name: each.value for each in signal.Signals},
    **{f"SIGRTMIN+{offset}": signal.SIGRTMIN + offset for offset in _REAL_TIME_OFFSETS},
}
"""This machine's number for each signal. Hosts exchange the names, because the numbers depend on the CPU."""

STACKS_SIGNAL: Final = signal.SIGRTMIN + 9
"""Has a server of the SDK write where its calls are. Programs seldom give this one a meaning of their own."""

_SPELLINGS: Final = {
    **{str(number): name for name, number in SIGNAL_NUMBERS.items()},
    **{name.removeprefix("SIG"): name for name in SIGNAL_NUMBERS},
    **{name.removeprefix("SIG"): each.name for name, each in signal.Signals.__members__.items()},
    **{f"RTMAX-{offset}": f"SIGRTMIN+{signal.SIGRTMAX - offset - signal.SIGRTMIN}" for offset in _REAL_TIME_OFFSETS},
}


def parse_signal_name(text: str) -> str:
    """Return the full name of a signal: `SIGHUP` for `HUP`, `SIGHUP`, `hup` and `1`.

    Raises:
        ValueError: there is no such signal.
    """
    if (name := _SPELLINGS.get(text.upper().removeprefix("SIG"))) is None:
        raise ValueError(f"{text!r} is no signal; write one such as HUP, SIGUSR1 or 15, as `kill -l` lists them")
    return name


def format_signal_name(number: int) -> str:
    """Return `SIGHUP` for 1, and `signal 40` for a number that Python has no name for."""
    try:
        return signal.Signals(number).name
    except ValueError:
        return f"signal {number}"
