"""Implements `--detach`: starts a launcher in the background, and waits until its cluster serves."""

from __future__ import annotations

import atexit
import contextlib
import os
import select
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, TextIO

import click

from quaestor_actors.adapters.machine import remote_disks
from quaestor_actors.adapters.output import rotation
from quaestor_actors.adapters.output.output_file import move_output, open_memory_log_buffer
from quaestor_actors.adapters.output.own_output import make_stream_nonblocking
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.adapters.records.runtime_directory import LauncherLock
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.states import ActorState
from quaestor_actors.core.tree import readiness
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.transport.running_clusters import format_command
from quaestor_actors.util import mounts, system_calls
from quaestor_actors.util.bounded import UnresponsiveError

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.view import HostView

LOG_NAME = "launcher.log"
MAX_LOG_BYTES = 10_000_000
"""The size above which the launcher's log is rotated, both at start and while the cluster runs."""
STARTUP_MARGIN_S = 30.0
"""The extra seconds that `--detach` waits for the launcher's status report beyond the start-up deadline."""
PROGRESS_DELAY_S = 3.0
POLL_INTERVAL_S = 1.0

ReadyCallback = Callable[[str], None]
"""A function that gets a status line once, when the cluster serves or its start-up deadline is over."""


def run_in_background(spec: ClusterSpec, launch: Callable[[ReadyCallback], int]) -> int:
    """Fork a background launcher for a cluster, and return an exit code in both parent and child.

    The child returns when the launcher exits. The parent returns once the cluster has started, or has failed to.

    Raises:
        ConflictError: the cluster runs already.
        OperationError: its directories or its log cannot be used, or it did not start in time.
    """
    base = runtime_directory.make_private_directory(runtime_directory.find_runtime_base_directory(os.environ))
    LauncherLock(runtime_directory.make_private_directory(base / spec.name), spec.name).release()
    path = get_log_path(spec.name)
    try:
        remote_disks.require_responsive_disk(path.parent)
    except UnresponsiveError as error:
        click.echo(f"quaestor: {error}; the output of the cluster waits in memory", err=True)
        log, begins_at = open_memory_log_buffer(path), None
    else:
        runtime_directory.make_private_directory(path.parent)
        log = _open_log(path)
        begins_at = os.lseek(log, 0, os.SEEK_END)
        if mounts.is_remote(path.parent):
            # See `open_quaestor_process_log`.
            os.close(log)
            log = open_memory_log_buffer(path)
    status_pipe, report_pipe = os.pipe2(os.O_CLOEXEC)
    sys.stdout.flush()
    sys.stderr.flush()
    pid = os.fork()
    if pid:
        os.close(report_pipe)
        return _await_start(
            spec, pid, status_pipe=status_pipe, log=path, read_log=partial(_read_log, path, begins_at, log)
        )
    os.setsid()
    nothing = os.open(os.devnull, os.O_RDONLY)
    os.dup2(nothing, 0)
    _redirect_output(log)
    if _is_memfd(2):
        # The last error comes after the launcher's last line.
        atexit.register(open_log_stream(path).write, "")
    return launch(lambda status: _tell_parent(report_pipe, status))


def get_log_path(cluster: str) -> Path:
    return runtime_directory.find_default_log_directory(os.environ, cluster) / LOG_NAME


def open_log_stream(path: Path) -> TextIO:
    """Return a background launcher's standard error as a stream that also rotates its log file.

    It rotates a log that is too long, and creates a new one if the log was removed or renamed.
    """
    return make_stream_nonblocking(sys.stderr, keep_file=partial(_keep_log, path))


def _keep_log(path: Path) -> None:
    # A full disk or a missing directory must not end the launcher; the next line tries again.
    with contextlib.suppress(OSError, OperationError, rotation.LogRotationError):
        if _is_memfd(2):
            runtime_directory.make_private_directory(path.parent)
            move_output(2, path)
        elif not _is_stderr_file(path):
            runtime_directory.make_private_directory(path.parent)
            _redirect_output(_open_log(path))
        # Other processes of the cluster have the same file open.
        rotation.rotate(path, max_bytes=MAX_LOG_BYTES, files=1, is_in_use=True)


def _is_memfd(descriptor: int) -> bool:
    return str(Path(f"/proc/self/fd/{descriptor}").readlink()).startswith("/memfd:")


def _is_stderr_file(path: Path) -> bool:
    try:
        return os.path.samestat(path.stat(), os.fstat(sys.stderr.fileno()))
    except FileNotFoundError:
        return False


def _redirect_output(log: int) -> None:
    os.dup2(log, 1)
    os.dup2(log, 2)
    if log not in {1, 2}:
        os.close(log)


def _open_log(path: Path) -> int:
    try:
        if path.exists() and path.stat().st_size > MAX_LOG_BYTES:
            path.replace(path.with_name(f"{LOG_NAME}.1"))
        return os.open(path, rotation.LOG_OPEN_FLAGS | os.O_CREAT | os.O_APPEND, 0o600)
    except OSError as error:
        raise OperationError(f"cannot write the log {path}: {error.strerror}") from error


def _tell_parent(pipe: int, status: str) -> None:
    try:
        os.write(pipe, status.encode())
    except BrokenPipeError:
        # The command that waited has ended.
        return


def _read_log(path: Path, begins_at: int | None, descriptor: int) -> str:
    """Return the output that a background launcher has written since it started.

    `begins_at` is the offset in the log file at which that output begins. It is None if the file's disk does not
    respond; then only the output that is buffered in memory is returned.
    """
    written = b""
    if begins_at is not None:
        with path.open("rb") as file:
            file.seek(begins_at)
            written = file.read()
    if _is_memfd(descriptor):
        written += os.pread(descriptor, MAX_LOG_BYTES, 0)
    return written.decode(errors="replace")


def _wait_with_progress(descriptors: list[int], cluster: str, timeout_s: float, *, warned: set[str]) -> list[int]:
    """Wait for descriptors to become readable, while showing what the cluster's start is waiting for.

    Return the readable descriptors, or an empty list at the timeout.
    """
    deadline = time.monotonic() + timeout_s
    if ready := select.select(descriptors, [], [], PROGRESS_DELAY_S)[0]:
        return ready
    # The launcher has been forked by now, so it does not get these modules.
    from quaestor_actors.cli.terminal.following import create_stderr_progress
    from quaestor_actors.operations.queries.hosts import RunningCluster
    from quaestor_actors.operations.waiting.blockers import find_wait_blockers
    from quaestor_actors.operations.waiting.goals import WaitBlocker, WantedState, format_blockers

    progress = create_stderr_progress()
    running = RunningCluster(runtime_directory.find_runtime_base_directory(os.environ) / cluster)
    try:
        while not ready and (left_s := deadline - time.monotonic()) > 0:
            store = ""
            try:
                (host,) = running.fetch_hosts(only_here=True).values()
                # The old configuration may be the reason for the wait.
                progress.clear()
                _warn_of_waiting_files(host, warned)
                blockers = find_wait_blockers([host], (), WantedState.SERVING, now=time.time()).blockers
                if host.tree is not None and (registry := host.tree.registry) is not None and registry.reason:
                    store = f"; {registry.store} cannot be used yet"
            except NotRunningError, OperationError:
                blockers = (
                    WaitBlocker(name="the cluster", state=ActorState.STARTING.value, reason="it does not answer yet"),
                )
            if blockers:
                progress.show(format_blockers(blockers) + store, left_s=left_s, next_step=blockers[0].next_step)
            ready = select.select(descriptors, [], [], POLL_INTERVAL_S)[0]
    finally:
        progress.clear()
    return ready


def _warn_of_waiting_files(host: HostView, warned: set[str]) -> None:
    """With `applyChanges: manual`, a start keeps the configuration in force, whatever the files say."""
    # Imported late for the same reason as in `_wait_with_progress`.
    from quaestor_actors.operations.views.changes import mention_waiting_files

    for line in mention_waiting_files(None if host.tree is None else host.tree.change):
        if line not in warned:
            warned.add(line)
            click.echo(f"warning: {line}", err=True)


def _await_start(spec: ClusterSpec, pid: int, *, status_pipe: int, log: Path, read_log: Callable[[], str]) -> int:
    launcher_pidfd = system_calls.pidfd_open(pid)
    timeout_s = readiness.compute_max_startup_s(spec) + STARTUP_MARGIN_S
    warned: set[str] = set()
    try:
        ready = _wait_with_progress([status_pipe, launcher_pidfd], spec.name, timeout_s, warned=warned)
    except KeyboardInterrupt:
        click.echo(f"quaestor: {spec.name} keeps running in the background (pid {pid}); its log is {log}", err=True)
        return ExitCode.INTERRUPTED
    # The end of the launcher closes the pipe, too; then there is nothing to read.
    if status_pipe in ready and (status := os.read(status_pipe, 4096).decode(errors="replace")):
        base = runtime_directory.find_runtime_base_directory(os.environ)
        click.echo(
            f"quaestor: {spec.name} runs in the background (pid {pid}): {status}; its log is {log}. "
            f"`{format_command('status', base, spec.name)}` shows it, "
            f"`{format_command('down', base, spec.name)}` stops it",
            err=True,
        )
        from quaestor_actors.operations.queries.hosts import RunningCluster

        # If the cluster has stopped since, the next command says so.
        with contextlib.suppress(NotRunningError, OperationError):
            (host,) = RunningCluster(base / spec.name).fetch_hosts(only_here=True).values()
            _warn_of_waiting_files(host, warned)
        return ExitCode.OK
    if not ready:
        raise OperationError(
            f"{spec.name} (pid {pid}) did not start within {timeout_s:g} s, and keeps trying; its log is {log}"
        )
    _, status_of_process = os.waitpid(pid, 0)
    click.echo(read_log().rstrip("\n"), err=True)
    code = os.waitstatus_to_exitcode(status_of_process)
    return code if code > 0 else ExitCode.FAILED
