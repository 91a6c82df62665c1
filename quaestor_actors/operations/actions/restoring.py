"""Plans and carries out the restore of a backup into a running cluster, or into the etcd of groups."""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from quaestor_actors.actors.messages.agent import Command
from quaestor_actors.actors.messages.operator import CommandRequest
from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.adapters.machine.user_name import user_name
from quaestor_actors.cluster import Cluster, ClusterError
from quaestor_actors.cluster.wish import ETCD_VARIABLE
from quaestor_actors.core.backup import changes, elections
from quaestor_actors.core.backup.contents import Backup, JobName
from quaestor_actors.core.job.record import Record, restore_record, text_of
from quaestor_actors.core.peers.group import RESTORE
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError, QuaestorError
from quaestor_actors.operations.queries.backup import list_floating, list_members
from quaestor_actors.operations.queries.backup_etcd import Etcd, find_cluster_etcd, list_daemon_etcds
from quaestor_actors.operations.queries.hosts import ask_hosts, ask_status, why_not
from quaestor_actors.operations.views.backup import RestorePlan

BY = "a restore"
RECORDS_AT_ONCE = 100
"""They must fit a message."""
POLL_S = 0.1
INCOMPLETE = "the restore is incomplete: run it again"
SPACE_REMEDY = "delete data, raise its --quota-backend-bytes, or restore one group with --group"


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """Where a backup goes."""

    cluster: Path | None
    """The runtime directory; None: only groups are restored."""
    etcd: Etcd | None
    """None: only jobs are restored."""


@contextmanager
def open_target(backup: Backup, cluster: Path | None) -> Iterator[Target]:
    """Yield the cluster's etcd, or else the one in which the backup's groups have members.

    Without members, this process joins the etcd that a program without settings would join, if that may be the right
    one. So groups can be restored before they start.

    Raises:
        NotRunningError: the etcd of the groups is not known.
        ConflictError: the groups use several etcds, or the peers daemon knows no restores.
        OperationError: the peers daemon does not start.
    """
    etcds = list_daemon_etcds()
    etcd = None if cluster is None else find_cluster_etcd(cluster, etcds)
    with ExitStack() as stack:
        if etcd is None and (backup.groups or cluster is None):
            found = [each for each in etcds.values() if each.groups & backup.groups]
            if len(found) > 1:
                raise ConflictError("the backup's groups now use several etcds: restore each one with --group")
            etcd = found[0] if found else _join(backup, stack)
        if etcd is not None and etcd.old_daemon:
            raise ConflictError(
                "the peers daemon runs since before the upgrade, and would hand out low tokens after a restore: end it "
                f"with `kill {etcd.old_daemon}`; the next one starts at once"
            )
        yield Target(cluster=cluster, etcd=etcd)


def _join(backup: Backup, stack: ExitStack) -> Etcd:
    if not backup.is_local and not os.environ.get(ETCD_VARIABLE):
        groups = ", ".join(sorted(backup.groups)) or "a group"
        raise NotRunningError(
            f"no member of {groups} runs here, so its etcd is not known: start one, or name the etcd in {ETCD_VARIABLE}"
        )
    try:
        stack.enter_context(Cluster(RESTORE, leader=False))
    except ClusterError as error:
        raise OperationError(str(error)) from error
    return next(each for each in list_daemon_etcds().values() if RESTORE in each.groups)


def plan_restore(backup: Backup, target: Target) -> RestorePlan:
    """Return what a restore would change now.

    Raises:
        ConflictError: this host is not listed, a one-off step runs whose result would be lost, or etcd lacks the space.
        StoreError: etcd refuses, or does not answer.
    """
    hosts = {} if target.cluster is None else ask_status(target.cluster)
    plan = RestorePlan() if target.cluster is None else _plan_cluster(backup, hosts, target.etcd)
    if (etcd := target.etcd) is None:
        return plan
    # A cluster without etcd needs no gRPC.
    from quaestor_actors.adapters.etcd.backup import read_stored

    stored = etcd.use(lambda store: read_stored(store, etcd.cluster))
    here = next((name for name, host in hosts.items() if host.state == "here"), "")
    if here and stored.hosts and here not in stored.hosts:
        listed = ", ".join(sorted(stored.hosts))
        raise ConflictError(f"another host's configuration does not list {here}: restore the backup on one of {listed}")
    if running := sorted(stored.running_steps):
        raise ConflictError(f"the one-off step {', '.join(running)} runs: restore the backup when it has ended")
    if (space := etcd.read_space()) and (lack := changes.describe_lack_of_space(backup, stored.values, space)):
        raise ConflictError(f"{lack}: {SPACE_REMEDY}; nothing was restored")
    # Each claim gets a new token, also that of a member which has ended, or whose host does not answer.
    jobs = {*stored.jobs, *(name.agent for name, each, _ in list_members(hosts) if each.job is not None)}
    claimed = {f"{slot.agent}/{slot.number}" for slot in stored.claims if slot.agent not in jobs}
    return replace(
        plan,
        other_starts=tuple(sorted(claimed - plan.restarts.keys())),
        etcd=etcd.name,
        values=changes.count_changes(backup, stored.values),
        leaders=elections.find_leaders(stored.groups),
    )


def _plan_cluster(backup: Backup, hosts: Mapping[str, HostView], etcd: Etcd | None) -> RestorePlan:
    members = list_members({name: host for name, host in hosts.items() if host.is_current})
    on_hosts = [name for name, each, floats in members if each.job is not None and not floats]
    # A floating job may be between two hosts, where it has a place and no member.
    services = {each.member for _, each, _ in members if each.job is None}
    floating = {JobName(member.rpartition("/")[0]) for member in list_floating(hosts) - services}
    restored = {name.agent for name in (*on_hosts, *floating)}
    return RestorePlan(
        jobs=changes.assign_records(backup.jobs, on_hosts),
        floating_jobs=changes.assign_records(backup.jobs, sorted(floating)),
        steps=tuple(backup.steps) if etcd is not None and etcd.cluster else (),
        restarts={each.member: each.pid for _, each, floats in members if floats and each.pid and each.job is None},
        unknown_jobs=tuple(sorted({name.agent for name in backup.jobs} - restored)),
        silent_hosts=tuple(why_not(host) for host in hosts.values() if not host.is_current),
    )


def carry_out(backup: Backup, target: Target, plan: RestorePlan) -> None:
    """Restore a backup.

    Raises:
        OperationError: it has failed; the message says whether anything has changed.
    """
    if target.etcd is not None:
        _restore_etcd(backup, target.etcd, plan)
    if target.cluster is None:
        return
    try:
        for request in _list_requests(plan.jobs):
            if not ask_hosts(target.cluster, request)[1]:
                raise OperationError(f"{', '.join(request)} does not answer")
    except QuaestorError as error:
        raise OperationError(f"{error}; {INCOMPLETE}") from error


def _restore_etcd(backup: Backup, etcd: Etcd, plan: RestorePlan) -> None:
    # A cluster without etcd needs no gRPC.
    from quaestor_actors.adapters.etcd.restore import Restore

    restore = Restore(backup, by=f"{user_name()}@{socket.gethostname()}")
    jobs = {name.agent: restore_record(record, Record()) for name, record in plan.floating_jobs.items()}
    try:
        etcd.use(lambda store: restore.run(store, etcd.cluster, jobs))
    except QuaestorError as error:
        raise OperationError(f"{error}; {INCOMPLETE if restore.has_begun else 'nothing was restored'}") from error


def _list_requests(jobs: Mapping[JobName, Record]) -> Iterator[dict[str, CommandRequest]]:
    """Yield the commands that pause or resume jobs, and carry their records; each with its host."""
    by_command: dict[tuple[str, Command], list[tuple[str, str]]] = {}
    for name, record in jobs.items():
        command = Command.STOP if record.paused else Command.START
        by_command.setdefault((name.host, command), []).append((name.agent, text_of(record)))
    for (host, command), found in by_command.items():
        for at in range(0, len(found), RECORDS_AT_ONCE):
            records = tuple(found[at : at + RECORDS_AT_ONCE])
            members = tuple(f"{agent}/1" for agent, _ in records)
            yield {host: CommandRequest(request_id="", command=command, selectors=members, by=BY, records=records)}


def await_cluster(directory: Path, plan: RestorePlan, timeout_s: float) -> list[str]:
    """Wait until jobs are paused as in the backup, and no process has an old token; return the members that are not."""
    give_up_at = time.monotonic() + timeout_s
    while True:
        late = []
        hosts = {name: host for name, host in ask_status(directory).items() if host.is_current}
        for name, each, floats in list_members(hosts):
            record = plan.floating_jobs.get(JobName(name.agent)) if floats else plan.jobs.get(name)
            is_behind = record is not None and each.job is not None and each.job.paused != bool(record.paused)
            if is_behind or (each.pid is not None and plan.restarts.get(each.member) == each.pid):
                late.append(str(name))
        if not late or time.monotonic() > give_up_at:
            return late
        time.sleep(POLL_S)
