"""`quaestor down`: end a cluster in order, and if wanted also the members that would run on."""

from __future__ import annotations

import os
import shlex
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import click

from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.cli.options import Seconds, cluster_option
from quaestor_actors.cli.terminal.following import progress_on_stderr
from quaestor_actors.cli.terminal.progress_line import Progress
from quaestor_actors.core.diagnosis.problems import run_on
from quaestor_actors.core.hosts.near_names import listed
from quaestor_actors.daemon.launcher.leftover_members import end_left_members, ending_with_cluster
from quaestor_actors.daemon.launcher.service_unit import start_command
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.hosts import fetch_every_host, own_host
from quaestor_actors.operations.waiting.ending import EndOfCluster
from quaestor_actors.transport.running_clusters import find_living, left_in_folders

QUIET_S = 1.0
"""Most clusters end within this time, so there is nothing to report."""


@click.command()
@click.option("--members", "with_members", is_flag=True, help="Also stop the members that would keep running.")
@click.option("--force", is_flag=True, help="Kill members at once, even if they are busy.")
@click.option(
    "--timeout",
    "timeout_s",
    type=Seconds(min=0, max=86400),
    metavar="S",
    help="Exit with 124 after this many seconds. The cluster continues to stop. Default: no limit.",
)
@cluster_option
def down(name: str | None, *, with_members: bool, force: bool, timeout_s: float | None) -> None:
    """Stop a running cluster on this machine, as Ctrl+C in its terminal does.

    Members with `clusterShutdownAction: Kill` finish their requests and stop with the cluster. All other members keep
    running, and the next `quaestor cluster` adopts them. --members stops them too, even after the cluster has stopped.

    In a cluster with several hosts, the command stops only this host.

    Example: quaestor down --members
    """
    wait = _Wait(deadline=None if timeout_s is None else time.monotonic() + timeout_s)
    try:
        _down(name, wait, with_members=with_members, force=force)
    except KeyboardInterrupt:
        wait.give_up("no longer watching", ExitCode.INTERRUPTED)
    finally:
        wait.progress.clear()


@dataclass(slots=True, kw_only=True)
class _Wait:
    """The waiting of one command."""

    deadline: float | None
    quiet_until: float = field(default_factory=lambda: time.monotonic() + QUIET_S)
    progress: Progress = field(default_factory=progress_on_stderr)
    goes_on: str = "nothing has been asked to stop yet"
    """What happens without the command."""

    def show(self, what: str, next_step: str = "") -> None:
        """Show what the command waits for, or give up when the time is over."""
        left_s = None if self.deadline is None else self.deadline - time.monotonic()
        if left_s is not None and left_s <= 0:
            self.give_up(f"not done in time: {what}", ExitCode.TIMED_OUT)
        if time.monotonic() >= self.quiet_until:
            self.progress.show(what, left_s=left_s, next_step=next_step)

    def give_up(self, why: str, code: ExitCode) -> None:
        """End the command, and say what happens without it."""
        self.progress.clear()
        click.echo(f"quaestor: {why}; {self.goes_on}", err=True)
        raise click.exceptions.Exit(code)


def _down(name: str | None, wait: _Wait, *, with_members: bool, force: bool) -> None:
    try:
        directory = find_living(os.environ, name)
    except NotRunningError:
        left = left_in_folders(os.environ, name) if with_members else {}
        if not left:
            raise
        if len(left) > 1:
            names = ", ".join(each.name for each in left)
            raise OperationError(f"several clusters have left members: {names}; name one with --cluster") from None
        for folder, members in left.items():
            _end_members(folder, members, wait, force=force)
        return
    hints = _hints(directory)

    def asked() -> None:
        wait.goes_on = f"{directory.name} continues to stop, and `quaestor down` waits for it again"

    ending = EndOfCluster(directory=directory, with_members=with_members, force=force, waiting=wait.show, asked=asked)
    has_left = ending.follow()
    wait.progress.clear()
    click.echo(f"down {directory.name}: stopped")
    for hint in hints:
        click.echo(f"quaestor: {hint}", err=True)
    left = {folder.absolute(): members for folder, members in left_in_folders(os.environ, directory.name).items()}
    members = left.get(directory.absolute(), {})
    due = members if with_members else ending_with_cluster(directory, members) if has_left else {}
    if due:
        _end_members(directory, due, wait, force=force)
    if running := {pid: member for pid, member in members.items() if pid not in due}:
        click.echo(f"quaestor: {run_on(running, directory.name)}", err=True)


def _hints(directory: Path) -> list[str]:
    """Return what an operator should know after the end of a cluster; only the running cluster can tell it."""
    found = []
    launcher = runtime_directory.launcher_of(directory)
    if launcher is not None and (command := start_command(launcher)) is not None:
        found.append(f"it ran as a service: `{command}` starts it again")
    with suppress(NotRunningError, OperationError):
        if here := own_host(directory):
            others = [host.name for host in fetch_every_host(directory).hosts if host.state == "joined"]
            if others:
                keeps = "keeps" if len(others) == 1 else "keep"
                found.append(f"only {here} has stopped; {listed(others)} {keeps} running until `quaestor down` there")
    return found


def _end_members(directory: Path, members: Mapping[int, str], wait: _Wait, *, force: bool) -> None:
    """End members that no cluster keeps any more.

    Raises:
        OperationError: some cannot be ended.
    """

    def waiting(names: Sequence[str], left_s: float) -> None:
        others = f" and {len(names) - 1} more" if len(names) > 1 else ""
        left = f"{names[0]}{others}"
        end = shlex.join(("quaestor", "down", "--members", "--force", "--cluster", directory.name))
        wait.goes_on = f"{left} may still end, `{end}` kills at once"
        wait.show(f"waiting for {left}", f"killed in {left_s:.0f} s")

    living = end_left_members(directory, members, force=force, waiting=waiting)
    wait.progress.clear()
    for pid, member in members.items():
        if pid not in living:
            click.echo(f"down {member}: stopped")
    if living:
        named = ", ".join(f"{member} (pid {pid})" for pid, member in living.items())
        raise OperationError(f"cannot end {named}, even with SIGKILL: the kernel waits for a disk or a device")
