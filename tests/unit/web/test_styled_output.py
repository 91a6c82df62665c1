"""The styles in which the API sends members' output."""

from __future__ import annotations

import json
from typing import Any

import pytest

from quaestor_actors.core.member.newest_lines import OutputLines
from quaestor_actors.web.api.output import MAX_MARKED_LINES, OutputStyle, encode_styled_lines


def send(style: OutputStyle, *texts: str) -> list[dict[str, Any]]:
    lines = OutputLines("Web/1", None, [each.encode() for each in texts])
    return [json.loads(each) for each in encode_styled_lines(lines, style).splitlines()]


@pytest.mark.parametrize(
    ("raw", "plain", "marked"),
    [
        ("\x1b[01;31m\x1b[Kgrep\x1b[m\x1b[K", "grep", "\x1b[01;31mgrep\x1b[m"),
        ("tput\x1b(B\x1b[m\x0f", "tput", "tput\x1b[m"),
        ("\x1b]8;;file:///a\x07link\x1b]8;;\x1b\\", "link", "link"),
        ("\x1b[?25l\x1b[>4;2m\x1b[38:5:9mred", "red", "\x1b[38:5:9mred"),
        ("10%\r\x1b[1m100%\r\x1b[m", "100%", "\x1b[1m100%"),
        ("open\x1b]0;title", "open", "open"),
        ("\r", "", ""),
    ],
)
def test__codes__stay_as_the_style_says(raw: str, plain: str, marked: str) -> None:
    for style, text in zip(OutputStyle, (raw, plain, marked), strict=True):
        assert [each["text"] for each in send(style, raw, "next")] == [text, "next"]


@pytest.mark.parametrize(
    ("text", "is_error"),
    [
        ("\x1b[31mERROR\x1b[m no stock", True),
        ("KeyError: 'EUR'", True),
        (json.dumps({"msg": "no stock " * 50, "level": 50}), True),
        ("\x1b[32mINFO\x1b[m 0 errors", False),
        ("listening", False),
    ],
)
def test__error__is_marked_only_on_request(text: str, *, is_error: bool) -> None:
    assert [send(style, text)[0].get("is_error", False) for style in OutputStyle] == [False, False, is_error]


def test__burst__is_cut_to_its_newest_lines_only_if_marked() -> None:
    texts = list(map(str, range(MAX_MARKED_LINES + 1)))
    assert [[each["text"] for each in send(style, *texts)] for style in OutputStyle] == [texts, texts, texts[1:]]
