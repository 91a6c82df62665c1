"""The checks of `quaestor doctor` for this user's running and stopped clusters on this machine."""

from __future__ import annotations

import os
import resource
import shlex
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.actors.problems import find_release_differences
from quaestor_actors.adapters.machine import remote_disks
from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.adapters.members.output_relay import find_log_writer, find_readers
from quaestor_actors.adapters.members.processes import is_stopped
from quaestor_actors.adapters.output.member_output import build_log_path
from quaestor_actors.adapters.output.output_file import writes_to_removed_file
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.adapters.records.cookie_file import COOKIE_FILE_NAME
from quaestor_actors.adapters.records.keyring_file import KeyringFile
from quaestor_actors.adapters.records.state_file import AgentStateFile
from quaestor_actors.core.diagnosis.problems import Finding, Severity, build_kill_command
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.gateway import SIGN_MINUTES, read_signs
from quaestor_actors.core.member.state import LOW_MEMORY_LIMIT
from quaestor_actors.daemon.launcher.tree.leftovers import find_unconfigured
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.queries.cookies import describe_cookie_change
from quaestor_actors.operations.queries.disks import find_disk_errors
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.queries.loads import fetch_status_with_loads
from quaestor_actors.operations.queries.past_clusters import describe_death, was_stopped
from quaestor_actors.operations.views.status import ClusterStatus, list_problems
from quaestor_actors.transport.running_clusters import (
    find_orphans_under,
    find_unreachable_clusters,
    format_launch_command,
    get_owner_name,
    is_cluster_alive,
    is_readable,
)
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.directory_names import read_symlinks
from quaestor_actors.util.secret_file import ALLOW_ALL_FLAWS_RULES, load_secret

_DESCRIPTOR_ALARM = 0.9
"""The fraction of its file descriptor limit at which a process is reported as a finding."""
_BALANCER_TRIES = 5


def check_clusters(base: Path) -> Iterator[Finding]:
    """Yield the problems of all clusters that have a directory in `base`."""
    try:
        found = sorted(each for each in (base.iterdir() if base.is_dir() else ()) if each.is_dir())
    except PermissionError as error:
        yield Finding(
            check="folder",
            severity=Severity.ERROR,
            what=f"cannot read the runtime directory: {error.strerror}",
            where=str(base),
            remedy=f"ask as {get_owner_name(base)}, who runs them, or name another directory in QUAESTOR_RUNTIME_DIR",
        )
        return
    # Other users check their own clusters.
    directories = [each for each in found if is_readable(each)]
    unreachable = {each.directory: each for each in find_unreachable_clusters(base)}
    for each in unreachable.values():
        yield Finding(
            check="folder", severity=Severity.ERROR, what=each.problem, where=str(each.directory), remedy=each.remedy
        )
    for directory in directories:
        if directory.absolute() in unreachable:
            continue
        yield from _check_disks(directory)
        if is_cluster_alive(directory):
            yield from _check_running_cluster(directory)
        else:
            yield from _check_stale_files(directory)
    for cluster, members in find_orphans_under(base).items():
        if (base / cluster).absolute() not in unreachable:
            yield Finding(
                check="orphans",
                severity=Severity.WARNING,
                what=(f"members of {cluster} are running without a supervisor: pid {', '.join(map(str, members))}"),
                where=str(base / cluster),
                remedy=f"{format_launch_command(base / cluster)} adopts them; or stop them: "
                f"{_format_down(base / cluster, '--members')}",
            )


def check_dead_clusters(bases: Iterable[Path], name: str | None) -> Iterator[Finding]:
    """Yield a finding for the named cluster, or for each one, if it has ended although nobody has asked for that."""
    logs = runtime_directory.find_default_log_directory(os.environ, "any").parent
    # Another user's logs cannot be read, and other checks report a disk that does not answer.
    with suppress(OSError):
        remote_disks.require_responsive_disk(logs)
        for each in sorted(logs.iterdir()) if name is None else [logs / name]:
            is_own = each.is_dir() and each.stat().st_uid == os.geteuid()
            directories = [base / each.name for base in bases]
            if is_own and not any(map(_may_run, directories)) and (death := describe_death(each)):
                yield Finding(
                    check="cluster",
                    severity=Severity.ERROR,
                    what=f"{death}; it does not run",
                    where=str(each),
                    remedy="start it with `quaestor cluster`, which `quaestor install-service` does at each boot; "
                    f"or, if it is meant to be down: {_format_down(each)}",
                )


def _may_run(directory: Path) -> bool:
    if is_cluster_alive(directory) or runtime_directory.find_launcher_pid(directory) is not None:
        return True
    return bool(find_unreachable_clusters(directory.parent, directory.name))


def _check_disks(directory: Path) -> Iterator[Finding]:
    logs = runtime_directory.find_log_directory(os.environ, directory)
    errors = find_disk_errors(directory)
    for disk_error in errors:
        yield Finding(
            check="disk",
            severity=Severity.ERROR,
            what=f"{disk_error}; members may fail, and their output is lost",
            where=directory.name,
            remedy="free some space, or mount the disk again; the cluster recovers by itself",
        )
    if str(UnresponsiveError(logs)) in errors:
        return
    readers = find_readers()
    for file in sorted((directory / "agents").glob("*.json")):
        for member in AgentStateFile(file).load().members.values():
            output = build_log_path(logs, member.member_id)
            if member.process is not None and writes_to_removed_file(output, find_log_writer(member.process, readers)):
                yield Finding(
                    check="logs",
                    severity=Severity.WARNING,
                    what=(
                        f"the log of {member.member_id} was removed, or could not be created; "
                        "quaestor copies its output there"
                    ),
                    where=str(output),
                    remedy=f"quaestor restart {member.member_id}; first make the log directory writable, if it is not",
                )


def _format_down(directory: Path, *options: str) -> str:
    return shlex.join(("quaestor", "down", *options, "--cluster", directory.name))


def _check_stale_files(directory: Path) -> Iterator[Finding]:
    with suppress(OSError):
        remote_disks.require_responsive_disk(logs := runtime_directory.find_log_directory(os.environ, directory))
        if was_stopped(logs):
            return
    files = [
        directory / name
        for name in (runtime_directory.ACTOR_SYSTEM_FILE_NAME, runtime_directory.ACTOR_SYSTEM_PID_FILE_NAME)
    ]
    stale = [file for file in files if file.exists()]
    stale += [file for file in sorted((directory / "agents").glob("*.json")) if not _has_process(file)]
    for file in stale:
        yield Finding(
            check="stale",
            severity=Severity.WARNING,
            what=f"a file of {directory.name} is left, but all its processes have ended",
            where=str(file),
            remedy=f"the next start of {directory.name} replaces it; or remove it: rm {shlex.quote(str(file))}",
        )


def _has_process(file: Path) -> bool:
    members = AgentStateFile(file).load().members.values()
    known = (member.process for member in members)
    return any(one is not None and read_start_ticks(one.pid) == one.start_ticks for one in known)


def _check_running_cluster(directory: Path) -> Iterator[Finding]:
    if runtime_directory.find_launcher_pid(directory) is None:
        yield Finding(
            check="launcher",
            severity=Severity.WARNING,
            what=f"the launcher of {directory.name} was killed; its actors and members keep running",
            where=str(directory),
            remedy=f"start it again: {format_launch_command(directory)}; or stop it: {_format_down(directory)}",
        )
    record = runtime_directory.read_system_record(directory)
    cookie = Path(record.cookie_file) if record is not None and record.cookie_file else directory / COOKIE_FILE_NAME
    digits = os.environ.get(COOKIE_VARIABLE)
    if digits is not None and cookie.exists() and _has_other_cookie(cookie, digits):
        yield Finding(
            check="cookie",
            severity=Severity.ERROR,
            what=f"{COOKIE_VARIABLE} in the environment differs from the cookie of {directory.name}",
            where=str(cookie),
            remedy=f"unset {COOKIE_VARIABLE}; or set it to the value with which the cluster was launched",
        )
    cluster = RunningCluster(directory)
    try:
        status = _fetch_status(cluster)
    except NotRunningError as error:
        yield Finding(
            check="answer",
            severity=Severity.ERROR,
            what=f"{directory.name} does not answer: its root hangs, or the cookie has changed: {error}",
            where=str(cookie),
            remedy="restore the cookie with which it was launched; or stop the cluster, and start it again: "
            f"{_format_down(directory)}",
        )
    except OperationError as error:
        yield Finding(
            check="cookie",
            severity=Severity.ERROR,
            what=str(error),
            where=str(cookie),
            remedy="restore the cookie with which it was launched, mode 600; or stop the cluster, and start it again: "
            f"{_format_down(directory)}",
        )
    else:
        tree = status.tree
        yield from _check_cookie_change(cluster, cookie)
        yield from _check_orphans(directory, tree)
        yield from _check_descriptors(tree)
        yield from _check_suspended(tree)
        yield from _report_problems(status)
        yield from _report_signs(status)
        yield from _report_low_memory_limits(status)
        if tree.xds_address is not None:
            # Most clusters serve no xDS.
            from quaestor_actors.cli.doctor.xds import check_xds

            yield from check_xds(cluster)


def _fetch_status(cluster: RunningCluster) -> ClusterStatus:
    """A balancer on a busy machine may miss a request."""
    for _ in range(_BALANCER_TRIES):
        if not _lacks_services(status := fetch_status_with_loads(cluster)):
            break
    return status


def _lacks_services(status: ClusterStatus) -> bool:
    """A host that does not answer has its own finding."""
    return status.are_loads_missing and all(each.is_current for each in status.hosts)


def _check_orphans(directory: Path, tree: TreeView) -> Iterator[Finding]:
    # The tree shows members of a removed agent until they have ended.
    known = {each.agent for each in tree.agents} | {each.agent for each in tree.members}
    for name, pid in find_unconfigured(known, directory / "agents").items():
        yield Finding(
            check="orphans",
            severity=Severity.WARNING,
            what=f"{name} is running without a supervisor: its agent is no longer configured",
            where=f"pid {pid}",
            remedy=f"stop it: {build_kill_command([pid])}; or configure its agent again",
        )


def _report_problems(status: ClusterStatus) -> Iterator[Finding]:
    cluster = status.tree.cluster
    for problem in list_problems(status):
        explain = shlex.join(("quaestor", "explain", problem.members[0], "--cluster", cluster))
        yield Finding(
            check="members" if problem.first.cause is None else "services",
            severity=Severity.WARNING if problem.first.is_mild else Severity.ERROR,
            what=f"{problem.names} of {cluster} {problem.symptom}: {problem.reason}",
            where=cluster,
            remedy=f"{problem.remedy}; {explain} says more",
            is_advice=problem.first.is_harmless,
        )
    if _lacks_services(status):
        yield Finding(
            check="services",
            severity=Severity.WARNING,
            what=f"a balancer of {cluster} does not answer, so it is not known how the calls fare",
            where=cluster,
            remedy="look again in half a minute: a balancer that hangs is replaced, and `quaestor events` shows that",
        )
    for name, line in find_release_differences(status.current_trees).items():
        what, _, remedy = line.rpartition("; ")
        yield Finding(check="release", severity=Severity.ERROR, what=what, where=name, remedy=remedy)
    yield from _report_silent_hosts(status)


def _report_signs(status: ClusterStatus) -> Iterator[Finding]:
    members = (each for tree in status.current_trees.values() for each in tree.members)
    signs = dict.fromkeys((each.agent, *found) for each in members for found in read_signs(each.check))
    for agent, sign, remark in signs:
        yield Finding(
            check="services",
            severity=Severity.WARNING,
            what=f"{agent} of {status.tree.cluster} {remark} within the last {SIGN_MINUTES} minutes",
            where=status.tree.cluster,
            remedy=sign.remedy,
        )


def _report_low_memory_limits(status: ClusterStatus) -> Iterator[Finding]:
    members = (each for tree in status.current_trees.values() for each in tree.members)
    for agent, one in {each.agent: each for each in members if LOW_MEMORY_LIMIT in each.reason}.items():
        yield Finding(
            check="members",
            severity=Severity.WARNING,
            what=f"{one.member} of {status.tree.cluster} was {one.reason}",
            where=status.tree.cluster,
            remedy=f"raise recyclingMemoryMegabytes of {agent} well above the size of a new process",
        )


def _report_silent_hosts(status: ClusterStatus) -> Iterator[Finding]:
    cluster, silent = status.tree.cluster, [host for host in status.hosts if not host.is_current]
    if len(silent) == len(status.hosts) - 1 > 1:
        yield Finding(
            check="members",
            severity=Severity.ERROR,
            what=f"{status.own_host} reaches no other host of {cluster}, so their members are unknown",
            where=", ".join(host.address for host in silent),
            remedy="look at this machine's network and firewall; if those are fine, see whether the other hosts run",
        )
        return
    for host in silent:
        yield Finding(
            check="members",
            severity=Severity.ERROR,
            what=f"the members of {cluster} on {host.name} are unknown: {host.reason}",
            where=host.address,
            remedy=f"look at that machine and its network; `quaestor doctor` on {host.name} checks its cluster",
        )


def _check_suspended(tree: TreeView) -> Iterator[Finding]:
    """The kernel still accepts the connections of a member that has got SIGSTOP, so TCP checks pass."""
    for member in tree.members:
        if member.pid is not None and is_stopped(member.pid):
            yield Finding(
                check="suspended",
                severity=Severity.ERROR,
                what=f"{member.member} is suspended (SIGSTOP), and answers no request",
                where=f"pid {member.pid}",
                remedy=f"kill -CONT {member.pid}",
            )


def _check_cookie_change(cluster: RunningCluster, file: Path) -> Iterator[Finding]:
    """Yield a finding for an unfinished change of the cookie, or else for a cookie file that was replaced."""
    unfinished, is_kept = "", False
    # Other checks report a cluster or a file system that does not answer.
    with suppress(NotRunningError, OSError):
        keyring = KeyringFile(file, read_symlinks(file.parent), cluster=cluster.name, host=cluster.own_host)
        is_kept = keyring.overrules_cookie_file()
        unfinished = describe_cookie_change(cluster)
    if not unfinished:
        yield from () if is_kept else _check_replaced_cookie(cluster.directory, file)
        return
    command = shlex.join(("quaestor", "hosts", "rotate-cookie", "--cluster", cluster.name))
    yield Finding(
        check="cookie",
        severity=Severity.WARNING,
        what=f"{unfinished}, so the old cookie may still be accepted",
        where=cluster.name,
        remedy=f"unless its command still runs, repeat it, with --from-file if it had that: {command}",
    )


def _check_replaced_cookie(directory: Path, file: Path) -> Iterator[Finding]:
    """Yield a finding if the hosts' shared cookie file no longer holds the cookie that is in use."""
    copy = directory / runtime_directory.COOKIE_COPY_FILE_NAME
    if file.parent != directory and copy.exists() and _has_other_cookie(file, copy.read_bytes().hex()):
        yield Finding(
            check="cookie",
            severity=Severity.WARNING,
            what=(
                f"the cookie file does not have the cookie with which {directory.name} was started, or cannot be read"
            ),
            where=str(file),
            remedy=f"restore it from {copy}; or change to the new one: "
            + shlex.join(("quaestor", "hosts", "rotate-cookie", "--from-file", str(file), "--cluster", directory.name)),
        )


def _has_other_cookie(file: Path, digits: str) -> bool:
    try:
        return load_secret(file, ALLOW_ALL_FLAWS_RULES) != bytes.fromhex(digits)
    except OSError, ValueError:
        return True


def _check_descriptors(tree: TreeView) -> Iterator[Finding]:
    actors = [(each.name, each.pid, "") for each in tree.actors]
    members = [(each.member, each.pid, each.agent) for each in tree.members]
    # The supervisors share the process of their carrier, which has one finding.
    counted: set[int | None] = set()
    for name, pid, agent in (*sorted(actors, key=lambda each: each[0].startswith("agent/")), *members):
        used, most = (0, 1) if pid is None or pid in counted else _count_descriptors(pid)
        counted.add(pid)
        if used < _DESCRIPTOR_ALARM * most:
            continue
        yield Finding(
            check="descriptors",
            severity=Severity.ERROR,
            what=(f"{name} has {used} of at most {most} files and connections open; that is close to its limit"),
            where=f"pid {pid}",
            remedy=f"set rlimits: {{nofile: {4 * most}}} for {agent}, unless it leaks descriptors"
            if agent
            else "start the cluster with a higher limit: ulimit -n, or LimitNOFILE= in its unit",
        )


def _count_descriptors(pid: int) -> tuple[int, int]:
    """Return how many descriptors a process has open, and its limit."""
    try:
        used, (most, _) = (
            len(os.listdir(f"/proc/{pid}/fd")),  # noqa: PTH208 - a carrier has thousands
            resource.prlimit(pid, resource.RLIMIT_NOFILE),
        )
    except OSError:
        # The process has ended, or belongs to another user.
        return 0, 1
    return (0, 1) if most == resource.RLIM_INFINITY else (used, most)
