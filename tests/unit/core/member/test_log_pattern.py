"""A pattern matches the visible text of single lines."""

from __future__ import annotations

import pytest

from quaestor_actors.core.member.log_search import InvalidPatternError, LineMatcher, LogPattern


@pytest.mark.parametrize(
    ("pattern", "line"),
    [
        (LogPattern(text="time(out)?|refused"), b"connection refused"),
        (LogPattern(text="a.b[", is_fixed_string=True), b"x a.b[0]"),
        (LogPattern(text="ärger", ignores_case=True), "ÄRGER".encode()),
        (LogPattern(text="Fatal|Panic", ignores_case=True), b"PANIC"),
        (LogPattern(text="ERROR disk"), b"\x1b[31mERROR\x1b[0m disk"),
        (LogPattern(text="^see docs$"), b"see \x1b]8;;http://x\x1b\\docs\x1b]8;;\x07"),
        (LogPattern(text="done$"), b"done\r"),
        (LogPattern(text="after"), b"\xff\x00\xc3 after"),
        (LogPattern(text="caf\udce9"), b"caf\xe9"),
        (LogPattern(text="th\ufffd"), b"th\xe9"),
        (LogPattern(text=".*error.*"), b"an error"),
        (LogPattern(text=".*?error"), b"an error"),
        (LogPattern(text="^$"), b""),
    ],
)
def test__matching_line__is_returned_unchanged(pattern: LogPattern, line: bytes) -> None:
    other = b"axb[ \x1b]0;an open title"
    assert LineMatcher(pattern).select_matching_lines([other, line, other, line]) == [line, line]


def test__match__never_spans_lines() -> None:
    assert LineMatcher(LogPattern(text=r"a\sb")).select_matching_lines([b"a", b"b"]) == []


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("ab(c", "unterminated subpattern at character 3"),
        (".**", "multiple repeat at character 3"),
        ("a{99999999999999999999}", "too large"),
        ("(?<=a+)b", "fixed-width"),
        ("[[:digit:]]+", r"\[:digit:\] is not supported"),
        ("a\nb", "line break"),
        ("a" * 1001, "1001 characters"),
        ("(" * 1000, "no regular expression"),
    ],
    ids=lambda text: text[:12],
)
def test__invalid_pattern__says_why(text: str, message: str) -> None:
    with pytest.raises(InvalidPatternError, match=message):
        LineMatcher(LogPattern(text=text))
