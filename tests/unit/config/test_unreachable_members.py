"""`check` warns of members that would not start, or that clients would not reach."""

from __future__ import annotations

import subprocess

import pytest

from quaestor_actors.config import CLUSTER_FILE, load_cluster


def list_warnings(folder, keys):
    (folder / CLUSTER_FILE).write_text(f"clusterConfig: {{name: c}}\nagents: {{web: {{{keys}}}}}")
    return load_cluster(folder, environ={"PATH": "/nowhere"}).warnings


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("#!/bin/sh -e", ""),
        ("#! /usr/bin/env  sh ", ""),
        ("#!/usr/bin/env -S sh -e\r", ""),
        ("#!/usr/bin/env -S A=1 sh", ""),
        ("#!own", ""),
        ("#!/no/such -e", "there is no program /no/such, which the first line"),
        ("#!/usr/bin/env missing", "there is no program missing, which"),
        ("#!/usr/bin/env -S missing -e", "there is no program missing, which"),
        ("#!/usr/bin/env sh -e", "as the name of one program; write `env -S` there"),
        ("#!/bin/sh\r", "save it with LF line ends"),
        ("#!/usr/bin/env sh\r", "save it with LF line ends"),
    ],
)
def test__first_line_of_a_script__is_a_warning_if_the_system_cannot_run_it(tmp_path, line, message):
    (tmp_path / "own").symlink_to("/bin/sh")
    (tmp_path / "run").write_bytes(f"{line}\n".encode())
    (tmp_path / "run").chmod(0o755)
    ran = subprocess.run(["/usr/bin/env", "./run"], cwd=tmp_path, env={"PATH": "/bin"}, check=False)
    assert bool(ran.returncode) == bool(message)
    warnings = list_warnings(tmp_path, "executablePath: run, workingDirectory: ., environmentVariables: {PATH: /bin}")
    assert [message in each for each in warnings] == ([True] if message else [])


@pytest.mark.parametrize(
    ("content", "message"), [(b"sleep 9\n", "is a text without `#!`"), (b"\xef\xbb\xbf#!/bin/sh\n", "byte order mark")]
)
@pytest.mark.parametrize("keys", ["executablePath: run", "executablePath: /bin/sh, probe: exec, probeCommand: ./run"])
def test__script_that_does_not_begin_with_its_interpreter__is_a_warning(tmp_path, keys, content, message):
    (tmp_path / "run").write_bytes(content)
    (tmp_path / "run").chmod(0o755)
    with pytest.raises(OSError, match="Exec format error"):
        subprocess.run([tmp_path / "run"], check=False)
    (warning,) = list_warnings(tmp_path, f"{keys}, workingDirectory: .")
    assert message in warning


@pytest.mark.parametrize(
    ("command", "is_missing"),
    [("nosuch -q", True), ("./sh", True), ("sh -c true", False), ("/bin/sh", False), ("./check-{MemberNumber}", False)],
)
def test__probe_command__is_a_warning_if_its_program_is_missing(tmp_path, command, is_missing):
    keys = "executablePath: /bin/sh, workingDirectory: ., environmentVariables: {PATH: /bin}, probe: exec"
    warnings = list_warnings(tmp_path, f"{keys}, probeCommand: '{command}'")
    assert ["probeCommand: there is no executable file" in each for each in warnings] == ([True] if is_missing else [])


def test__first_line_of_a_file_that_our_python_runs__does_not_count(tmp_path):
    (tmp_path / "run.py").write_bytes(b"#!/usr/bin/python3\r\n")
    assert not list_warnings(tmp_path, "executablePath: run.py")


@pytest.mark.parametrize("host", ["0.0.0.0", "::"])  # noqa: S104 - nothing listens
def test__wildcard_as_host_name__is_a_warning_if_clients_would_get_it(tmp_path, host):
    keys = f"executablePath: /bin/sh, commandLineArguments: '{{Port}}', probe: tcp, hostName: '{host}'"
    assert not list_warnings(tmp_path, keys)
    (warning,) = list_warnings(tmp_path, f"{keys}, serviceNames: Web")
    assert f"agents.web.hostName: clients would get {host} as the address" in warning
