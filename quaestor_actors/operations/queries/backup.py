"""Collects a backup from a running cluster, or from the etcd of groups."""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import replace

from quaestor_actors.actors.messages.view import HostView, JobView, MemberView
from quaestor_actors.actors.shifted_times import shift_times
from quaestor_actors.core.backup.contents import Backup, JobHistoryKey, select_group
from quaestor_actors.core.job.record import JobHistory, parse_job_record
from quaestor_actors.core.peers import keys
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError
from quaestor_actors.operations.queries.backup_etcd import BackupEtcd, find_cluster_etcd, list_daemon_etcds
from quaestor_actors.operations.queries.hosts import RunningCluster, explain_unreachable_host, find_running_cluster
from quaestor_actors.operations.remarks import emit_remark


def collect_backup(cluster: str | None, group: str | None) -> Backup:
    """Collect a backup of the named group, or else of the cluster, or else of this machine's groups.

    A cluster's backup includes all groups in its etcd.

    Raises:
        NotRunningError: none of them runs here.
        ConflictError: the group has no member that this machine knows.
        OperationError: the arguments leave a choice, or the record of a job is not known.
        StoreError: etcd refuses, or does not answer.
    """
    etcds = list_daemon_etcds()
    if group is not None:
        found = _read_etcd(_find_group_etcd(group, etcds), keys.build_backup_source_key("", group))
        return replace(select_group(found, group), source_id=found.source_id)
    try:
        running = find_running_cluster(cluster)
    except NotRunningError as error:
        if cluster is not None:
            raise
        return _read_etcd(_find_only_etcd(etcds, error), keys.build_backup_source_key("", ""))
    etcd = find_cluster_etcd(running.directory, etcds) or min(
        etcds.values(), key=lambda each: not each.is_local, default=None
    )
    for name in sorted(name for each in etcds.values() if etcd and each.name != etcd.name for name in each.group_names):
        emit_remark(f"left out: the group {name} uses another etcd, so it needs a backup with --group")
    backup = (
        Backup(taken_at=time.time())
        if etcd is None
        else _read_etcd(etcd, keys.build_backup_source_key(running.name, ""))
    )
    return replace(backup, cluster=running.name, job_histories={**_collect_jobs(running), **backup.job_histories})


def list_floating_members(hosts: Mapping[str, HostView]) -> set[str]:
    """Return the floating members that are placed on a host."""
    views = (host.tree.coordination for host in hosts.values() if host.tree is not None)
    return {place.member for view in views if view is not None for place in view.places}


def list_members(hosts: Mapping[str, HostView]) -> list[tuple[JobHistoryKey, MemberView, bool]]:
    """Return a tuple for each member: its agent and host, its last reported view, and whether it floats."""
    trees = {name: host.tree for name, host in hosts.items() if host.tree is not None}
    floating = list_floating_members(hosts)
    return [
        (JobHistoryKey(each.agent, host), each, each.member in floating)
        for host, tree in trees.items()
        for each in tree.members
    ]


def _find_group_etcd(group: str, etcds: Mapping[str, BackupEtcd]) -> BackupEtcd:
    if not etcds:
        raise NotRunningError(f"no process here has joined a group: run this on a machine with a member of {group}")
    for etcd in etcds.values():
        if group in etcd.group_names:
            return etcd
    raise ConflictError(f"there is no group {group!r} (`quaestor peers` shows the groups here)")


def _find_only_etcd(etcds: Mapping[str, BackupEtcd], no_cluster: NotRunningError) -> BackupEtcd:
    used = [each for each in etcds.values() if each.group_names] or list(etcds.values())
    if not used:
        raise NotRunningError(f"no process here has joined a group, and {no_cluster}")
    if len(used) > 1:
        groups = ", ".join(sorted(name for each in used for name in each.group_names))
        raise OperationError(f"the groups here use several etcds; name one of them with --group: {groups}")
    return used[0]


def _read_etcd(etcd: BackupEtcd, source_key: str) -> Backup:
    # The backup of a cluster without etcd needs no gRPC.
    from quaestor_actors.adapters.etcd.backup import ensure_backup_source_id, read_snapshot

    if refusal := etcd.run(lambda store: ensure_backup_source_id(store, source_key)):
        emit_remark(f"replacing this backup may need --force, because its source cannot be noted in etcd: {refusal}")
    stored = etcd.run(lambda store: read_snapshot(store, etcd.cluster))
    jobs = {}
    for agent, text in stored.job_records.items():
        try:
            jobs[JobHistoryKey(agent)] = parse_job_record(text)
        except ValueError as error:
            emit_remark(f"left out: the record of {agent} in etcd cannot be read: {error}")
    joined = {name for name, group in stored.groups.items() if group.members}
    return Backup(
        taken_at=time.time(),
        source_id=stored.data_set_ids_by_key.get(source_key, ""),
        is_from_local_etcd=etcd.is_local,
        highest_revision=stored.highest_revision,
        groups=frozenset(joined | {name.group for name in stored.values}),
        values=stored.values,
        job_histories=jobs,
        steps=stored.steps,
    )


def _collect_jobs(cluster: RunningCluster) -> dict[JobHistoryKey, JobHistory]:
    """Return the history of each job that does not float, built from the status that its host reports.

    Hosts keep these histories in files, but their status includes all that a restore needs.
    """
    hosts = cluster.fetch_hosts()
    for host in hosts.values():
        if not host.is_current:
            emit_remark(
                f"{'left out' if host.tree is None else 'as last reported'}: "
                f"the jobs of {explain_unreachable_host(host)}"
            )
    jobs = {name: each.job for name, each, floats in list_members(hosts) if each.job is not None and not floats}
    if unknown := [str(name) for name, job in jobs.items() if job.awaits_record]:
        raise OperationError(f"the record of {', '.join(unknown)} cannot be read now; `quaestor status` shows why")
    # A restore gives each history back to its host, so it keeps that host's times.
    return {name: _build_history(shift_times(job, hosts[name.host].clock_lead_s)) for name, job in jobs.items()}


def _build_history(job: JobView) -> JobHistory:
    return JobHistory(
        runs=job.runs,
        paused="stopped before the backup" if job.paused else "",
        verdict=job.verdict,
        succeeded_at=job.succeeded_at,
        totals=dict(job.totals),
    )
