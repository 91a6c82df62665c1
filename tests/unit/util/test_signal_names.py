"""The ways in which operators write signals."""

from __future__ import annotations

import signal

import pytest

from quaestor_actors.util.signal_names import SIGNAL_NUMBERS, parse_signal_name


@pytest.mark.parametrize(
    ("spellings", "name", "number"),
    [
        (("HUP", "SIGHUP", "hup", "sigHup", "1"), "SIGHUP", signal.SIGHUP),
        (("IOT", "abrt"), "SIGABRT", signal.SIGABRT),
        (("RTMIN+3", "sigrtmin+3", str(signal.SIGRTMIN + 3)), "SIGRTMIN+3", signal.SIGRTMIN + 3),
        (("RTMAX-1",), f"SIGRTMIN+{signal.SIGRTMAX - signal.SIGRTMIN - 1}", signal.SIGRTMAX - 1),
    ],
)
def test__spellings__mean_one_signal(spellings: tuple[str, ...], name: str, number: int) -> None:
    assert set(map(parse_signal_name, spellings)) == {name}
    assert SIGNAL_NUMBERS[name] == number


@pytest.mark.parametrize("text", ["", "0", "-1", "65", "1.0", "True", "SIG", "_IGN", "Web", "RTMIN+99"])
def test__other_text__is_no_signal(text: str) -> None:
    with pytest.raises(ValueError, match="is no signal"):
        parse_signal_name(text)
