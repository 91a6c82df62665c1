"""A script with CRLF line ends is named as that wherever they break it, and each file that a start opens is found."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest
from support import hung_mounts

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


PROGRAM = """
import sys
from quaestor_actors.util.interpreter import loads_only_from_root_disk
print(*(path.rpartition("/")[2] for path in sys.argv[1:] if loads_only_from_root_disk(path)))
"""


@pytest.mark.skipif(bool(hung_mounts.why_not()), reason=hung_mounts.why_not())
def test__program_interpreter_or_loader_on_a_hanging_mount__is_found_without_touching_it(tmp_path: Path) -> None:
    share = tmp_path / "share"
    share.mkdir()
    (tmp_path / "link").symlink_to(share / "app")
    (tmp_path / "script").write_text("#!/bin/sh\n")
    (tmp_path / "text").write_text("exit\n")
    (tmp_path / "inner").write_text(f"#! {share}/python -u\n")
    (tmp_path / "outer").write_text(f"#!{tmp_path}/inner\n")
    (tmp_path / "circle").write_text(f"#!{tmp_path}/circle\n")
    binary = Path("/bin/true").read_bytes()
    (tmp_path / "binary").write_bytes(binary)
    # The loader's name must keep its length, so it leads to the mount through a link in a short directory.
    moved = re.sub(rb"/lib[\w/]*/ld-[\w.-]+", lambda name: b"/proc/self/cwd/l".ljust(len(name[0]), b"\0"), binary)
    (tmp_path / "moved").write_bytes(moved)
    (tmp_path / "l").symlink_to(share / "loader")
    names = ("link", "script", "text", "inner", "outer", "circle", "binary", "moved", "missing")
    with hung_mounts.hung_mounts() as mounts:
        mounts.hang(share)
        command = [*mounts.prefix, "env", "-C", tmp_path, sys.executable, "-c", PROGRAM]
        found = subprocess.check_output([*command, *(tmp_path / name for name in names)], text=True, timeout=30)
    assert found.split() == ["script", "binary"]
