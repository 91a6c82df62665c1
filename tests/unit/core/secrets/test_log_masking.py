"""Masking many lines at once gives the same as masking each alone."""

from __future__ import annotations

from hypothesis import example, given, settings
from hypothesis import strategies as st

from quaestor_actors.core.secrets import escapes
from quaestor_actors.core.secrets.log_masking import mask_lines
from quaestor_actors.core.secrets.masking import SecretMasker

MASKER = SecretMasker(["pass word/1", "pin\\", "1234", "caf\udcff\udcffe-latte"])
PIECES = rb"""pass word /1 %2F1 \x20 \ \\ % %5C %ff + ' " '"'"' &#32; &amp ; ... pin 1234 x caf e-latte 70617373"""
LINE = st.lists(st.sampled_from([*PIECES.split(), b" ", b"\t", b"\xff", b"\x1b[", b"m", "…".encode()]), max_size=6)


@settings(max_examples=200)
@given(st.lists(LINE.map(b"".join), max_size=4))
@example([b"%ff", b"x", b"pass%20word%252F1"])
@example([b"pi%6E%5C", b"x", b"pass wo...", b"1234", b"pass\x1b[m  word/1"])
def test__lines_together__are_masked_as_each_alone(lines: list[bytes]) -> None:
    found = mask_lines(MASKER, lines, may_be_cut_at_start=False, may_be_cut_at_end=False)
    assert found == list(map(MASKER.mask_bytes, lines))


@given(LINE.map(b"".join))
@example(b"""'"'"'""")
def test__every_escape__has_one_of_the_listed_starts(line: bytes) -> None:
    assert all(found[0].startswith(escapes._ESCAPE_STARTS) for found in escapes._ESCAPE.finditer(line))
