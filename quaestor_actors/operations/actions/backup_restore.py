"""Plans and carries out the restore of a backup into a running cluster, or into the etcd of groups."""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import replace

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.actors.messages.operator import CommandRequest
from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.adapters.machine.user_name import find_user_name
from quaestor_actors.cluster import Cluster, ClusterError
from quaestor_actors.cluster.join_request import ETCD_VARIABLE
from quaestor_actors.core.backup import changes, elections
from quaestor_actors.core.backup.contents import Backup, JobHistoryKey
from quaestor_actors.core.job.record import JobHistory, format_job_record, merge_restored_history
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.peers.group import BACKUP_RESTORE_CANDIDATE_NAME
from quaestor_actors.core.states import HostConnectionState
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError, QuaestorError
from quaestor_actors.operations.queries.backup import list_floating_members, list_members
from quaestor_actors.operations.queries.backup_etcd import BackupEtcd, find_cluster_etcd, list_daemon_etcds
from quaestor_actors.operations.queries.hosts import RunningCluster, explain_unreachable_host
from quaestor_actors.operations.retries import poll_until
from quaestor_actors.operations.views.backup import RestorePlan
from quaestor_actors.util.data_classes import dataclass

REQUESTER = "a restore"
MAX_RECORDS = 100
"""Of jobs in one request, so that they fit into a message."""
RESTORE_INCOMPLETE = "the restore is incomplete: run it again"
ETCD_FULL_REMEDY = "delete data, raise its --quota-backend-bytes, or restore one group with --group"


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreTarget:
    cluster: RunningCluster | None
    """None if only groups are restored."""
    etcd: BackupEtcd | None
    """None if only jobs are restored."""


@contextmanager
def open_restore_target(backup: Backup, cluster: RunningCluster | None) -> Iterator[RestoreTarget]:
    """Yield the target of a restore, with the cluster's etcd or else the etcd of the backup's groups.

    If no member of these groups runs here, this process connects to the default etcd, provided that it may be the right
    one. So groups can be restored before their members start.
    """
    etcds = list_daemon_etcds()
    etcd = None if cluster is None else find_cluster_etcd(cluster.directory, etcds)
    with ExitStack() as stack:
        if etcd is None and (backup.groups or cluster is None):
            found = [each for each in etcds.values() if each.group_names & backup.groups]
            if len(found) > 1:
                raise ConflictError("the backup's groups now use several etcds: restore each one with --group")
            etcd = found[0] if found else _join_default_etcd(backup, stack)
        if etcd is not None and etcd.old_daemon_pid:
            raise ConflictError(
                "the peers daemon is of an earlier version, and would hand out low tokens after a restore: end it "
                f"with `kill {etcd.old_daemon_pid}`; the next one starts at once"
            )
        yield RestoreTarget(cluster=cluster, etcd=etcd)


def _join_default_etcd(backup: Backup, stack: ExitStack) -> BackupEtcd:
    if not backup.is_from_local_etcd and not os.environ.get(ETCD_VARIABLE):
        groups = ", ".join(sorted(backup.groups)) or "a group"
        raise NotRunningError(
            f"no member of {groups} runs here, so its etcd is not known: start one, or name the etcd in {ETCD_VARIABLE}"
        )
    try:
        stack.enter_context(Cluster(BACKUP_RESTORE_CANDIDATE_NAME, leader=False))
    except ClusterError as error:
        raise OperationError(str(error)) from error
    return next(each for each in list_daemon_etcds().values() if BACKUP_RESTORE_CANDIDATE_NAME in each.group_names)


def plan_restore(backup: Backup, target: RestoreTarget) -> RestorePlan:
    """Return what a restore would change now, or raise a `ConflictError` if it must not take place."""
    hosts = {} if target.cluster is None else target.cluster.fetch_hosts()
    plan = RestorePlan() if target.cluster is None else _plan_cluster(backup, hosts, target.etcd)
    if (etcd := target.etcd) is None:
        return plan
    # A cluster without etcd needs no gRPC.
    from quaestor_actors.adapters.etcd.backup import read_snapshot

    stored = etcd.run(lambda store: read_snapshot(store, etcd.cluster))
    here = next((name for name, host in hosts.items() if host.state == HostConnectionState.HERE), "")
    if here and stored.hosts and here not in stored.hosts:
        listed = ", ".join(sorted(stored.hosts))
        raise ConflictError(f"another host's configuration does not list {here}: restore the backup on one of {listed}")
    if running := sorted(stored.running_one_off_steps):
        raise ConflictError(f"the one-off step {', '.join(running)} runs: restore the backup when it has ended")
    if (space := etcd.read_space()) and (space_problem := changes.describe_shortage(backup, stored.values, space)):
        raise ConflictError(f"{space_problem}: {ETCD_FULL_REMEDY}; nothing was restored")
    # Each claim gets a new token, also that of a member which has ended, or whose host does not answer.
    jobs = {*stored.job_records, *(name.agent for name, each, _ in list_members(hosts) if each.job is not None)}
    # A one-off step is still claimed for a moment after its run, and does not run again for a new token.
    not_started = jobs | stored.steps.keys()
    claimed = {slot.member_name for slot in stored.floating_members_held_by_hosts if slot.agent not in not_started}
    return replace(
        plan,
        to_start=tuple(sorted(claimed - plan.to_restart.keys())),
        etcd_name=etcd.name,
        changed_keys=changes.count_changes(backup, stored.values),
        leaders=elections.find_leaders_to_replace(stored.groups),
    )


def _plan_cluster(backup: Backup, hosts: Mapping[str, HostView], etcd: BackupEtcd | None) -> RestorePlan:
    members = list_members({name: host for name, host in hosts.items() if host.is_current})
    on_hosts = [name for name, each, floats in members if each.job is not None and not floats]
    # A floating job may be between two hosts, where it has a place and no member.
    services = {each.member for _, each, _ in members if each.job is None}
    floating = {JobHistoryKey(MemberName.parse(member).agent) for member in list_floating_members(hosts) - services}
    restored = {name.agent for name in (*on_hosts, *floating)}
    return RestorePlan(
        job_histories=changes.choose_histories(backup.job_histories, on_hosts),
        floating_job_histories=changes.choose_histories(backup.job_histories, sorted(floating)),
        steps=tuple(backup.steps) if etcd is not None and etcd.cluster else (),
        to_restart={each.member: each.pid for _, each, floats in members if floats and each.pid and each.job is None},
        unknown_jobs=tuple(sorted({name.agent for name in backup.job_histories} - restored)),
        silent_hosts=tuple(explain_unreachable_host(host) for host in hosts.values() if not host.is_current),
    )


def restore_backup(backup: Backup, target: RestoreTarget, plan: RestorePlan) -> None:
    """The message of an `OperationError` says whether anything has changed."""
    if target.etcd is not None:
        _restore_etcd(backup, target.etcd, plan)
    if target.cluster is None:
        return
    try:
        for request in _build_requests(plan.job_histories):
            if not target.cluster.ask_hosts(request)[1]:
                raise OperationError(f"{', '.join(request)} does not answer")
    except QuaestorError as error:
        raise OperationError(f"{error}; {RESTORE_INCOMPLETE}") from error


def _restore_etcd(backup: Backup, etcd: BackupEtcd, plan: RestorePlan) -> None:
    # A cluster without etcd needs no gRPC.
    from quaestor_actors.adapters.etcd.restore import BackupRestorer

    restore = BackupRestorer(backup, by=f"{find_user_name()}@{socket.gethostname()}")
    jobs = {
        name.agent: merge_restored_history(record, JobHistory()) for name, record in plan.floating_job_histories.items()
    }
    try:
        etcd.run(lambda store: restore.run(store, etcd.cluster, jobs))
    except QuaestorError as error:
        raise OperationError(
            f"{error}; {RESTORE_INCOMPLETE if restore.has_begun_writing else 'nothing was restored'}"
        ) from error


def _build_requests(jobs: Mapping[JobHistoryKey, JobHistory]) -> Iterator[dict[str, CommandRequest]]:
    """Yield the requests that restore job records and pause or resume the jobs, each keyed by its host."""
    by_command: dict[tuple[str, MemberCommand], list[tuple[str, str]]] = {}
    for name, record in jobs.items():
        command = MemberCommand.STOP if record.paused else MemberCommand.START
        by_command.setdefault((name.host, command), []).append((name.agent, format_job_record(record)))
    for (host, command), found in by_command.items():
        for at in range(0, len(found), MAX_RECORDS):
            records = tuple(found[at : at + MAX_RECORDS])
            members = tuple(f"{agent}/1" for agent, _ in records)
            yield {
                host: CommandRequest(request_id="", command=command, selectors=members, by=REQUESTER, records=records)
            }


def await_restore(cluster: RunningCluster, plan: RestorePlan, timeout_s: float) -> list[str]:
    """Wait until a restore has taken effect, and return the members on which it has not by the timeout.

    It has taken effect when each job is paused or resumed as in the backup, and each floating member has been
    restarted to get a new fencing token.
    """
    for _ in poll_until(time.monotonic() + timeout_s):
        late = []
        hosts = {name: host for name, host in cluster.fetch_hosts().items() if host.is_current}
        for name, each, floats in list_members(hosts):
            record = (
                plan.floating_job_histories.get(JobHistoryKey(name.agent)) if floats else plan.job_histories.get(name)
            )
            is_behind = record is not None and each.job is not None and each.job.paused != bool(record.paused)
            if is_behind or (each.pid is not None and plan.to_restart.get(each.member) == each.pid):
                late.append(str(name))
        if not late:
            break
    return late
