"""`quaestor down`: stop a cluster gracefully, and on request also the members that would keep running."""

from __future__ import annotations

import os
import shlex
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import click

from quaestor_actors.adapters.machine import systemd
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.cli.options import cluster_option, declare_timeout_option
from quaestor_actors.cli.terminal.following import create_stderr_progress
from quaestor_actors.cli.terminal.progress_line import ProgressReporter
from quaestor_actors.core.diagnosis.problems import describe_leftover_members
from quaestor_actors.core.hosts.near_names import format_name_list
from quaestor_actors.core.member.limits import LAUNCHER_CGROUP_NAME
from quaestor_actors.core.states import HostConnectionState
from quaestor_actors.daemon.launcher.tree.leftovers import end_helpers, end_members, select_ending_members
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.queries.past_clusters import record_down
from quaestor_actors.operations.waiting.shutdown import ClusterShutdown
from quaestor_actors.transport.running_clusters import (
    find_live_cluster,
    list_stopped_clusters,
    map_orphans,
)

PROGRESS_DELAY_S = 1.0
"""Most clusters stop within this time, so there is nothing to report."""


@click.command()
@click.option("--members", "with_members", is_flag=True, help="Also stop the members that would keep running.")
@click.option("--force", is_flag=True, help="Kill members at once, even if they are busy.")
@declare_timeout_option(help="Exit with 124 after this many seconds. The cluster continues to stop. Default: no limit.")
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
        _stop_cluster(name, wait, with_members=with_members, force=force)
    except KeyboardInterrupt:
        wait.give_up("no longer watching", ExitCode.INTERRUPTED)
    finally:
        wait.progress.clear()


@dataclass(slots=True, kw_only=True)
class _Wait:
    """The deadline and progress display of a command that waits for a cluster to stop."""

    deadline: float | None
    show_at: float = field(default_factory=lambda: time.monotonic() + PROGRESS_DELAY_S)
    progress: ProgressReporter = field(default_factory=create_stderr_progress)
    if_abandoned: str = "nothing has been asked to stop yet"
    """What happens to the cluster if this command exits now."""

    def show_progress(self, what: str, next_step: str = "") -> None:
        """Show what the command is waiting for, or exit if its timeout has passed."""
        left_s = None if self.deadline is None else self.deadline - time.monotonic()
        if left_s is not None and left_s <= 0:
            self.give_up(f"not done in time: {what}", ExitCode.TIMED_OUT)
        if time.monotonic() >= self.show_at:
            self.progress.show(what, left_s=left_s, next_step=next_step)

    def give_up(self, why: str, code: ExitCode) -> None:
        self.progress.clear()
        click.echo(f"quaestor: {why}; {self.if_abandoned}", err=True)
        raise click.exceptions.Exit(code)


def _stop_cluster(name: str | None, wait: _Wait, *, with_members: bool, force: bool) -> None:
    try:
        directory = find_live_cluster(os.environ, name)
    except NotRunningError:
        if not _clean_up(name, wait, with_members=with_members, force=force):
            raise
        return
    hints = _collect_hints(directory)

    def on_accepted() -> None:
        wait.if_abandoned = f"{directory.name} continues to stop, and `quaestor down` waits for it again"

    ending = ClusterShutdown(
        directory=directory,
        with_members=with_members,
        force=force,
        show_progress=wait.show_progress,
        on_accepted=on_accepted,
    )
    has_left = ending.stop_and_wait()
    # A cluster that hangs is killed, and records nothing itself.
    record_down(directory.name)
    wait.progress.clear()
    click.echo(f"down {directory.name}: stopped")
    for hint in hints:
        click.echo(f"quaestor: {hint}", err=True)
    orphans = {
        runtime_path.absolute(): members for runtime_path, members in map_orphans(os.environ, directory.name).items()
    }
    members = orphans.get(directory.absolute(), {})
    due = members if with_members else select_ending_members(directory, members) if has_left else {}
    if due:
        _stop_orphans(directory, due, wait, force=force)
    if with_members:
        _end_helpers(directory)
    if running := {pid: member for pid, member in members.items() if pid not in due}:
        click.echo(f"quaestor: {describe_leftover_members(running, directory.name)}", err=True)


def _clean_up(name: str | None, wait: _Wait, *, with_members: bool, force: bool) -> bool:
    """Return whether any process was left to end."""
    orphans = map_orphans(os.environ, name) if with_members else {}
    if len(orphans) > 1:
        names = ", ".join(each.name for each in orphans)
        raise OperationError(f"several clusters have left members: {names}; name one with --cluster") from None
    if dead := record_down(next((each.name for each in orphans), name)):
        click.echo(f"quaestor: {dead} had died; `quaestor doctor` no longer reports that", err=True)
    for runtime_path, members in orphans.items():
        _stop_orphans(runtime_path, members, wait, force=force)
        _end_helpers(runtime_path)
    stopped = list_stopped_clusters(os.environ, name) if with_members and not orphans else []
    return bool(orphans) or (len(stopped) == 1 and _end_helpers(stopped[0]))


def _collect_hints(directory: Path) -> list[str]:
    """Return what to print after the stop, such as how to start again. Call this while the cluster still runs."""
    found = []
    launcher = runtime_directory.find_launcher_pid(directory)
    if launcher is not None and (command := find_systemctl_start_command(launcher)) is not None:
        found.append(f"it ran as a service: `{command}` starts it again")
    with suppress(NotRunningError, OperationError):
        cluster = RunningCluster(directory)
        if here := cluster.own_host:
            others = [host.name for host in cluster.fetch_hosts().values() if host.state == HostConnectionState.JOINED]
            if others:
                keeps = "keeps" if len(others) == 1 else "keep"
                found.append(
                    f"only {here} has stopped; {format_name_list(others)} {keeps} running until `quaestor down` there"
                )
    return found


def _end_helpers(directory: Path) -> bool:
    if has_ended := end_helpers(directory):
        click.echo(f"down {directory.name}: ended the processes that its jobs and ended members had left")
    return has_ended


def _stop_orphans(directory: Path, members: Mapping[int, str], wait: _Wait, *, force: bool) -> None:
    def on_waiting(names: Sequence[str], left_s: float) -> None:
        others = f" and {len(names) - 1} more" if len(names) > 1 else ""
        left = f"{names[0]}{others}"
        end = shlex.join(("quaestor", "down", "--members", "--force", "--cluster", directory.name))
        wait.if_abandoned = f"{left} may still end, `{end}` kills at once"
        wait.show_progress(f"waiting for {left}", f"killed in {left_s:.0f} s")

    living, killed = end_members(directory, members, force=force, on_waiting=on_waiting)
    wait.progress.clear()
    for pid, member in members.items():
        if pid not in living:
            late = f"; SIGKILL for {killed[pid]}" if pid in killed and not force else ""
            click.echo(f"down {member}: stopped{late}")
    if living:
        named = ", ".join(f"{member} (pid {pid})" for pid, member in living.items())
        raise OperationError(f"cannot end {named}, even with SIGKILL: probably the kernel waits for a disk or a device")


def find_systemctl_start_command(launcher_pid: int) -> str | None:
    """Return None if the launcher has no service, or has ended."""
    try:
        cgroups = Path(f"/proc/{launcher_pid}/cgroup").read_text(encoding="utf-8", errors="replace")
        environ = systemd.read_process_environment(launcher_pid)
    except OSError:
        return None
    return build_systemctl_start_command(cgroups, environ, launcher_pid)


def build_systemctl_start_command(cgroups: str, environ: Mapping[str, str], launcher_pid: int) -> str | None:
    """Return None unless systemd itself has started the process. A service's descendants inherit its environment."""
    if not systemd.is_started_by_systemd(launcher_pid, environ):
        return None
    paths = (
        line.split(":", 2)[2].removesuffix(f"/{LAUNCHER_CGROUP_NAME}")
        for line in cgroups.splitlines()
        if line.count(":") > 1
    )
    unit_path = next((path for path in paths if path.endswith(".service")), None)
    if unit_path is None:
        return None
    per_user = " --user" if "/user@" in unit_path.rpartition("/")[0] else ""
    return f"systemctl{per_user} start {unit_path.rpartition('/')[2].removesuffix('.service')}"
