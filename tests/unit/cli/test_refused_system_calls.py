"""On a kernel that is too old, or under a filter of system calls, commands say so in one sentence.

A real filter (seccomp(2)) stands in for both.
"""

from __future__ import annotations

import ctypes
import errno
import json
import os
import platform
import struct
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from support.python_path import build_python_path
from testbed.cluster import QUAESTOR, make_cluster

from quaestor_actors.adapters.machine import kernel

pytestmark = pytest.mark.skipif(platform.machine() != "x86_64", reason="the calls have other numbers here")

NUMBERS = {
    "pidfd_open": 434,
    "pidfd_send_signal": 424,
    "waitid": 247,
    "memfd_create": 319,
    "timerfd_create": 283,
    "timerfd_settime": 286,
    "eventfd2": 290,
    "epoll_create1": 291,
    "prctl": 157,
    "setsid": 112,
    "flock": 73,
    "prlimit64": 302,
    "inotify_init1": 294,
}
FAIL, KILL, ALLOW = 0x50000, 0x80000000, 0x7FFF0000
ACTIONS = {"ENOSYS": FAIL | errno.ENOSYS, "EPERM": FAIL | errno.EPERM, "EINVAL": FAIL | errno.EINVAL, "kill": KILL}
LOAD, IF_EQUAL, RETURN = 0x20, 0x15, 0x06
NO_NEW_PRIVILEGES, SET_SECCOMP, FILTER = 38, 22, 2


def build_filter(call: str, action: int) -> Callable[[], None]:
    """Return a function that puts the calling process under a filter."""
    steps = [(LOAD, 0, 0, 0), (IF_EQUAL, 0, 1, NUMBERS[call]), (RETURN, 0, 0, action), (RETURN, 0, 0, ALLOW)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    libc = ctypes.CDLL(None)

    def attach() -> None:
        assert libc.prctl(NO_NEW_PRIVILEGES, 1, 0, 0, 0) == 0
        assert libc.prctl(SET_SECCOMP, FILTER, struct.pack("HP", len(steps), ctypes.addressof(code)), 0, 0) == 0

    return attach


@pytest.fixture(scope="module")
def refusals() -> dict[str, str | None]:
    """Give the result under each filter. One new process forks for all of them, because this one may have threads."""
    program = f"""
import json, os, runpy
from quaestor_actors.adapters.machine import kernel
tests = runpy.run_path({__file__!r})
for call in tests["NUMBERS"]:
    for how, action in tests["ACTIONS"].items():
        if os.fork() == 0:
            tests["build_filter"](call, action)()
            print(json.dumps([f"{{call}} {{how}}", kernel.find_refused_system_call()]), flush=True)
            os._exit(0)
        os.wait()
"""
    environment = {**os.environ, "PYTHONPATH": build_python_path()}
    return dict(map(json.loads, subprocess.check_output([sys.executable, "-c", program], env=environment).splitlines()))


@pytest.mark.parametrize("how", ACTIONS)
@pytest.mark.parametrize("call", [each for each in NUMBERS if each != "inotify_init1"])
def test__each_needed_call__is_named(refusals: dict[str, str | None], call: str, how: str) -> None:
    verb = "kills a process that makes" if how == "kill" else "refuses"
    assert f"{verb} the system call {call}" in refusals[f"{call} {how}"]


def test__optional_call__may_fail_but_not_kill(refusals: dict[str, str | None]) -> None:
    assert refusals["inotify_init1 EPERM"] is None
    assert "inotify_init1" in refusals["inotify_init1 kill"]


def run_filtered(directory: Path, action: int, *command: object) -> subprocess.CompletedProcess[str]:
    places = {
        f"QUAESTOR_{name}_DIR": str(directory / each)
        for name, each in (("RUNTIME", "run"), ("LOG", "log"), ("PEERS", "peers"))
    }
    return subprocess.run(
        list(map(str, command)),
        env=os.environ | places,
        cwd=directory,
        preexec_fn=build_filter("pidfd_open", action),
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


@pytest.mark.parametrize(
    ("command", "action"),
    [
        ((QUAESTOR, "cluster"), FAIL | errno.ENOSYS),
        ((QUAESTOR, "cluster", "--detach"), KILL),
        ((QUAESTOR, "check"), FAIL | errno.EPERM),
        ((sys.executable, "-m", "quaestor_actors.peers"), KILL),
    ],
    ids=["cluster", "detach", "check", "peers daemon"],
)
def test__start__is_refused_in_one_line(tmp_path: Path, command: tuple[object, ...], action: int) -> None:
    make_cluster(tmp_path)
    ended = run_filtered(tmp_path, action, *command)
    (line,) = (ended.stdout + ended.stderr).splitlines()
    assert (ended.returncode, "pidfd_open" in line, line.endswith(kernel.KERNEL_REQUIREMENT_MESSAGE)) == (1, True, True)
    assert not [each for each in tmp_path.iterdir() if each.is_dir()]


def test__doctor__has_the_finding(tmp_path: Path) -> None:
    ended = run_filtered(tmp_path, KILL, QUAESTOR, "doctor", "-o", "json")
    (finding,) = json.loads(ended.stdout)["findings"]
    assert (ended.returncode, finding["check"], finding["remedy"]) == (3, "kernel", kernel.KERNEL_REQUIREMENT_MESSAGE)


@pytest.mark.long
def test__commands_for_a_cluster_outside_the_filter__work_or_say_why_not(tmp_path: Path) -> None:
    cluster = make_cluster(tmp_path, workers=1)
    try:
        cluster.launch()
        assert run_filtered(tmp_path, FAIL | errno.EPERM, QUAESTOR, "status").returncode == 0
        (line,) = run_filtered(tmp_path, FAIL | errno.EPERM, QUAESTOR, "down").stderr.splitlines()
        assert line.endswith(kernel.KERNEL_REQUIREMENT_MESSAGE)
    finally:
        cluster.clean_up()
