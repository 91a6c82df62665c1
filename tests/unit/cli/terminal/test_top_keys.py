"""Keys as terminals send them, and pasted text, which must not command anything."""

from __future__ import annotations

from collections.abc import Callable, Iterable

import pytest

from quaestor_actors.cli.terminal.keyboard import parse_keys


def nothing() -> str:
    """Return what comes after a key of a person."""
    return ""


def pieces(*later: str) -> Callable[[], str]:
    """Return what comes at once after the first piece."""
    remaining = iter([*later, ""])
    return lambda: next(remaining)


def keys(inputs: Iterable[str]) -> list[str]:
    """Return the keys of several inputs, with a moment between them."""
    found, rest = [], ""
    for text in inputs:
        some, rest = parse_keys(rest + text, nothing)
        found += some
    return found


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("\x1b[A", ["up"]),
        ("\x1bOB", ["down"]),
        ("\x1b[5~\x1b[6~", ["page up", "page down"]),
        ("\x1b[H\x1b[1~\x1b[7~", ["home"] * 3),
        ("\x1b[F\x1b[4~\x1b[8~", ["end"] * 3),
        ("\x1b", ["escape"]),
        ("\r", ["enter"]),
        ("j", ["j"]),
        ("jjj", ["j"] * 3),
        ("\x1b[1;5C", ["\x1b[1;5C"]),
        ("\x1br", ["\x1br"]),
    ],
)
def test__key__has_a_name(text: str, expected: list[str]) -> None:
    assert parse_keys(text, nothing) == (expected, "")


def test__sequence__may_come_in_pieces() -> None:
    assert parse_keys("\x1b", pieces("[", "A")) == (["up"], "")
    assert parse_keys("\x1b[5", pieces("~")) == (["page up"], "")


@pytest.mark.parametrize("text", ["everybody", "ry", "quit\rrm -r x\r", "d y"])
def test__pasted_text__is_no_key(text: str) -> None:
    assert parse_keys(text, nothing) == ([], "")
    # A serial line brings letter after letter.
    assert parse_keys(text[0], pieces(*text[1:])) == ([], "")


def test__marked_paste__is_no_key_however_it_is_cut() -> None:
    text = "\x1b[200~r\x1b[201~"
    for at in range(len("\x1b[200~"), len(text)):
        assert keys([text[:at], text[at:], "j"]) == ["j"]
    assert keys(["\x1b[200~", "r", "y", "q", "\x1b[201~"]) == []
