"""A script with CRLF line ends is named as that wherever they break it."""

from __future__ import annotations

from pathlib import Path

import pytest

from quaestor_actors.util.interpreter import describe_missing_interpreter


@pytest.mark.parametrize("search_path", [None, "/bin"])
@pytest.mark.parametrize(
    ("first_line", "is_broken"),
    [("/bin/sh", True), ("/bin/sh -e", True), ("/bin/sh ", True), ("/usr/bin/env sh", True), ("/bin/cat -n", False)],
)
def test__crlf__is_named(tmp_path: Path, first_line: str, search_path: str | None, *, is_broken: bool) -> None:
    script = tmp_path / "run"
    script.write_bytes(f"#!{first_line}\r\nexit\r\n".encode())
    assert ("ends with CRLF" in describe_missing_interpreter(str(script), search_path=search_path)) == is_broken
