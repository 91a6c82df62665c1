"""Starts the peers daemon's etcd as a process that is killed when the daemon dies.

There are two ways, because a process with threads must not run Python code after a fork. Before the daemon has threads,
it simply forks. Later it runs this module as a program: `python -m quaestor_actors.peers.etcd_process PARENT PROGRAM`.
"""

from __future__ import annotations

import fcntl
import json
import os
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple, NoReturn

from quaestor_actors.adapters.etcd.first_start import LOST_LOG_REASON, has_lost_log, undo_unfinished_start
from quaestor_actors.adapters.keeper.program import execute_etcd
from quaestor_actors.core.etcd.flags import ETCD_VARIABLE_PREFIX
from quaestor_actors.util import running_code
from quaestor_actors.util.etcd_program import detect_etcd_version

STANDALONE_ETCD_NAME = "etcd"
"""The name of the etcd for groups on this machine alone, and the prefix of its files."""

_STANDALONE_ARGUMENTS = (
    *("--name=peers", f"--data-dir={STANDALONE_ETCD_NAME}", "--initial-cluster=peers=unix://localhost:2"),
    *("--listen-client-urls=unix://localhost:1", "--advertise-client-urls=unix://localhost:1"),
    *("--listen-peer-urls=unix://localhost:2", "--initial-advertise-peer-urls=unix://localhost:2"),
    # It is alone, and still waits for other candidates before each start. This is the least time.
    *("--heartbeat-interval=100", "--election-timeout=500"),
)
"""It listens on Unix sockets in the working directory, whose file names look like addresses, such as `localhost:1`."""


class EtcdPlan(NamedTuple):
    name: str
    """The prefix of its files."""
    module: str
    """The module that runs as a program, and then execs etcd."""
    data_directory: str
    arguments: tuple[str, ...] = ()
    """They follow the parent's pid and the path of etcd."""
    outlives_daemon: bool = False
    """Whether the daemon's parent adopts the etcd."""


STANDALONE_ETCD_PLAN = EtcdPlan(STANDALONE_ETCD_NAME, "quaestor_actors.peers.etcd_process", STANDALONE_ETCD_NAME)


def fork_etcd(program: str) -> int:
    """Start the standalone etcd, and return its pid. This process must have no threads."""
    parent = os.getpid()
    if pid := os.fork():
        return pid
    try:
        _exec_standalone(parent, program)
    finally:
        os._exit(1)


def spawn_etcd(program: str, plan: EtcdPlan) -> int:
    """Start etcd in a way that is safe in a process with threads, and return its pid.

    Raises:
        OSError: the system cannot start a process now.
    """
    module = running_code.build_module_command(plan.module)
    if plan.outlives_daemon:
        # The shell ends at once.
        shell = ["sh", "-c", '"$@" >/dev/null 2>&1 & echo $!', "sh"]
        command = [*shell, *module, str(os.getppid()), program, *plan.arguments]
        return int(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)
    return os.posix_spawn(module[0], [*module, str(os.getpid()), program, *plan.arguments], os.environ)


def find_running_etcd(name: str) -> int | None:
    """Return the pid of an etcd that an earlier daemon has started, or None if there is none."""
    lock = os.open(f"{name}.lock", os.O_RDWR | os.O_CREAT, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return int(os.read(lock, 20) or 0) or None
    else:
        return None
    finally:
        os.close(lock)


def _exec_standalone(parent: int, program: str) -> None:
    prepare_process(parent, STANDALONE_ETCD_NAME)
    data = Path(STANDALONE_ETCD_NAME).absolute()
    undo_unfinished_start(data)
    if has_lost_log(data):
        remedy = f"move {data / 'member'} away, and run `quaestor restore` with a backup"
        # The daemon reports the last error in etcd's log.
        os.write(2, json.dumps({"level": "fatal", "msg": f"{LOST_LOG_REASON}; {remedy}"}).encode() + b"\n")
        os._exit(1)
    # There is nobody to compare its data with.
    exec_etcd(program, _STANDALONE_ARGUMENTS, checks_corruption=False)


def prepare_process(parent: int, name: str) -> None:
    """Make this process die with its parent, write to the etcd's log, and hold the etcd's lock."""
    # Imported here, so that the daemon starts sooner.
    from quaestor_actors.adapters.machine.parent_process import die_with_parent_pid  # noqa: PLC0415

    # An orderly end could take minutes: etcd waits for its connections to lost hosts.
    die_with_parent_pid(parent)
    log = os.open(f"{name}.log", os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    os.dup2(log, 1)
    os.dup2(log, 2)
    # etcd keeps this descriptor, and the lock with it. If an earlier daemon was killed, its etcd ends soon, and removes
    # the sockets in this directory. The next etcd must not create its own before that.
    lock = os.open(f"{name}.lock", os.O_RDWR | os.O_CREAT, 0o600)
    fcntl.flock(lock, fcntl.LOCK_EX)
    os.set_inheritable(lock, True)  # noqa: FBT003 - it has no name
    os.truncate(lock, 0)
    os.write(lock, str(os.getpid()).encode())


def exec_etcd(program: str, arguments: Iterable[str], *, checks_corruption: bool = True) -> NoReturn:
    """Replace this process by etcd, in the working directory.

    With `checks_corruption`, etcd compares its data with those of others, and ends if they differ at its start.
    """
    # Variables such as ETCD_DATA_DIR are meant for another etcd.
    environment = {name: value for name, value in os.environ.items() if not name.startswith(ETCD_VARIABLE_PREFIX)}
    command = [*arguments, "--log-level=warn"]
    execute_etcd(
        program,
        detect_etcd_version(program),
        command,
        environment,
        checks_corruption=checks_corruption,
        is_attended=True,
    )


if __name__ == "__main__":
    _exec_standalone(int(sys.argv[1]), sys.argv[2])
