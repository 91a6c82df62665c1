"""The peers daemon runs etcd in the way that its version needs."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest


def install(folder: Path, version: str) -> str:
    """Install a program that tells the version of an etcd, else its arguments and variables; return its path."""
    folder.mkdir()
    source = f"""
        #include <stdio.h>
        #include <string.h>
        int main(int count, char **words, char **variables) {{
            if (!strcmp(words[1], "--version")) {{ puts("etcd Version: {version}"); return 0; }}
            while (*++words) puts(*words);
            while (*variables) puts(*variables++);
            return 0;
        }}"""
    path = folder / "etcd"
    subprocess.run(["gcc", "-x", "c", "-", "-o", str(path)], input=source, text=True, check=True)
    return str(path)


NEEDS_CARE = "--backend-batch-interval=1000h"


@pytest.mark.skipif(shutil.which("gcc") is None, reason="there is no C compiler")
@pytest.mark.parametrize(
    ("version", "check", "is_careful"),
    [
        ("3.5.1", "ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK=true", True),
        ("3.5.16", "ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK=true", False),
        ("3.6.4", "ETCD_FEATURE_GATES=InitialCorruptCheck=true", False),
        ("3.7.1", "ETCD_FEATURE_GATES=InitialCorruptCheck=true", False),
    ],
)
def test__etcd_gets_what_its_version_knows(tmp_path: Path, version: str, check: str, is_careful: bool) -> None:  # noqa: FBT001
    etcd = install(tmp_path / "bin", version)
    start = f"from quaestor_actors.peers.etcd_process import exec_etcd; exec_etcd({etcd!r}, ['--name=a'])"
    environment = {**os.environ, "ETCD_DATA_DIR": "of another etcd"}
    found = subprocess.run([sys.executable, "-c", start], env=environment, capture_output=True, text=True, check=True)
    told = found.stdout.splitlines()
    # etcd 3.6 does not start with both names of the check.
    assert [each for each in told if each.startswith("ETCD_") and each.endswith("=true")] == [check]
    assert "--name=a" in told
    assert (NEEDS_CARE in told) is is_careful
    assert "ETCD_DATA_DIR=of another etcd" not in told


def test__sockets_of_a_killed_etcd_are_removed_and_nothing_else(tmp_path: Path) -> None:
    (tmp_path / "file:4").touch()
    arguments = [
        "--listen-client-urls=unix://dead:1,unixs://live:3,unix://file:4",
        "--listen-peer-urls",
        "unix://dead:2",
    ]
    start = f"from quaestor_actors.peers.etcd_process import exec_etcd; exec_etcd('/bin/true', {arguments!r})"
    for name in ("dead:1", "dead:2"):
        with socket.socket(socket.AF_UNIX) as dead:
            dead.bind(str(tmp_path / name))
    with socket.socket(socket.AF_UNIX) as live:
        live.bind(str(tmp_path / "live:3"))
        live.listen()
        subprocess.run([sys.executable, "-c", start], cwd=tmp_path, capture_output=True, check=True)
    assert {each.name for each in tmp_path.iterdir()} == {"live:3", "file:4"}
