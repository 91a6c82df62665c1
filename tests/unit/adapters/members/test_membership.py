"""Which real processes count as a member's."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from testbed.waiting import wait_until

from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.members.membership import find_processes, read_rlimit_tag
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.spec import AgentSpec

NOBODY = 65534
SLEEPER = "sh -c 'echo $$; exec sleep 1000'"
SERVICE = (
    f"{sys.executable} -c 'import os, time; print(os.getpid(), flush=True); time.sleep(1000)' quaestor_actors.peers"
)

Start = Callable[[str], tuple[int, int]]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """Yield a function that starts a member with a script, and returns its pid and the one that it prints."""
    pids: list[int] = []

    def start_member(script: str) -> tuple[int, int]:
        (tmp_path / "script").write_text(f"{script}\nexec sleep 1000\n")
        launch = build_launch_spec(AgentSpec(agent_type="A", executable="/bin/sh", arguments=f"{tmp_path}/script"), 1)
        log = tmp_path / "log"
        main = processes.spawn(launch, member=f"{tmp_path} A/1 1 1", port=1, environment=os.environ, log_path=log)
        processes.forget(main)
        pids.append(main.process.pid)
        pids.append(int(wait_until(log.read_text, what="the child")))
        return pids[0], pids[1]

    yield start_member
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    os.waitpid(pids[0], 0)


@pytest.mark.parametrize(
    ("script", "counts"),
    [
        (f"{SLEEPER} &", True),
        (f"env -i setsid --fork {SLEEPER}", True),
        (f"env -i setsid prlimit --locks=unlimited {SLEEPER} &", True),
        (f"setsid --fork prlimit --locks=unlimited {SLEEPER}", True),
        (f"setsid {SERVICE} &", False),
    ],
    ids=["child", "daemon without environment", "child without tags", "daemon without limit", "shared service"],
)
def test__process_that_a_member_has_started(start: Start, script: str, *, counts: bool) -> None:
    main, other = start(script)
    assert (other in find_processes([main])[main]) is counts


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can start a process as another user")
def test__another_user_copies_the_tag__it_does_not_count(start: Start) -> None:
    main, child = start(f"{SLEEPER} &")
    command = ["prlimit", f"--locks={read_rlimit_tag(main)}:", "sh", "-c", "echo; exec sleep 1000"]
    with subprocess.Popen(command, user=NOBODY, stdout=subprocess.PIPE) as copy:
        assert copy.stdout is not None
        copy.stdout.readline()
        assert read_rlimit_tag(copy.pid) == read_rlimit_tag(main)
        found = find_processes([main])[main]
        copy.kill()
    assert sorted(found) == sorted([main, child])
