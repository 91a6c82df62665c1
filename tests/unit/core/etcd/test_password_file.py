"""Passwords in files from any system."""

from __future__ import annotations

import codecs

import pytest

from quaestor_actors.core.etcd.password_file import MAX_PASSWORD_FILE_BYTES, parse_password


@pytest.mark.parametrize(
    "content",
    [
        "pässword".encode(),
        "pässword\r\nsomething else".encode(),
        codecs.BOM_UTF8 + "pässword\r\n".encode(),
        codecs.BOM_UTF16_LE + "pässword\r\n".encode("utf-16-le"),
        codecs.BOM_UTF16_BE + "pässword\n".encode("utf-16-be"),
        ("pässword\n" + "ä" * MAX_PASSWORD_FILE_BYTES).encode()[:MAX_PASSWORD_FILE_BYTES],
    ],
    ids=["bare", "Windows", "Notepad", "UTF-16", "UTF-16 of others", "cut"],
)
def test__first_line__is_the_password(content: bytes) -> None:
    assert parse_password(content) == "pässword"


def test__binary_file__is_an_error() -> None:
    with pytest.raises(UnicodeDecodeError):
        parse_password(b"\xff\x00\xfe")
