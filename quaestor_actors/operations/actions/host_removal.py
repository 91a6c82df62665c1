"""Removes a host from a running cluster, whether it runs, is lost, or has never joined."""

from __future__ import annotations

import time
from typing import Final

from quaestor_actors.actors.messages.maintenance import HostVersionsReply, HostVersionsRequest, LeaveRequest
from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.core.etcd.agent import ETCD_MEMBER_NAME
from quaestor_actors.core.etcd.voters import EtcdVoter
from quaestor_actors.core.hosts.list_edit import HostListEdit
from quaestor_actors.core.hosts.near_names import format_name_list
from quaestor_actors.core.hosts.removal import explain_refused_removal
from quaestor_actors.core.states import HostConnectionState
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.actions.host_drain import drain_host, list_stored
from quaestor_actors.operations.actions.host_list import (
    HostListChange,
    ask_launcher,
    describe_operator,
    explain_unready_etcd,
    fetch_settled_hosts,
    is_reachable,
)
from quaestor_actors.operations.queries.etcd_members import fetch_etcd_voters, move_etcd_leader_away, remove_etcd_member
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.retries import poll_until
from quaestor_actors.operations.waiting.command_run import CommandRun

ELECTION_TIMEOUT_S: Final = 6.0
"""The seconds for which etcd may have no majority before a removal is refused. It may be electing a leader."""


def remove_host(cluster: RunningCluster, name: str, run: CommandRun, *, force: bool) -> None:
    """Drain a host, take it out of etcd, stop it, and take it off the lists of the others.

    It stays listed until the last step, so that calling this again continues. `force` is that of `drain_host`, and
    also gives up the host's stored requests.

    Raises:
        ConflictError: the removal is refused.
        OperationError: a step has failed.
    """
    hosts = fetch_settled_hosts(cluster, run)
    host = next((each for each in hosts.values() if each.name.lower() == name.lower()), None)
    if host is None:
        _report_unlisted(cluster, name, list(hosts), run)
        return
    name, by = host.name, describe_operator(cluster)
    if host.state == HostConnectionState.HERE:
        raise ConflictError(f"{name} is this host; run the command on a host that stays")
    change = HostListChange(cluster=cluster, edit=HostListEdit(removed=(name,)), subject=name, run=run)
    change.check()
    voters = _require_majority(cluster, name)
    _require_no_stored(cluster, name, force=force)
    if is_running := _is_running(cluster, name):
        if not _has_left_etcd(host, voters):
            drain_host(cluster, run, name, force=force, is_removal=True)
            _require_majority(cluster, name)
            # Its gateway accepts requests during the drain.
            _require_no_stored(cluster, name, force=force)
        ask_launcher(cluster, name, LeaveRequest(request_id="", by=by))
    run.wait(cluster, lambda: _remove_from_etcd(cluster, name, run))
    if is_running:
        ask_launcher(cluster, name, LeaveRequest(request_id="", by=by, should_stop=True))
        run.wait(cluster, lambda: f"{name} stops its members" if _is_running(cluster, name) else "")
        run.report(f"{name}: stopped; disable its service, if it has one")
        # A join that was under way may have added a learner since.
        run.wait(cluster, lambda: _remove_from_etcd(cluster, name, run))
    else:
        run.report(f"{name}: cannot be reached; if anything still runs there, run `quaestor down --members` there")
    change.apply()
    run.wait(cluster, lambda: explain_unready_etcd(cluster, ()))
    run.report(
        f"{name} is removed. If it has ever joined, it has the cookie until a `quaestor hosts rotate-cookie` "
        "that begins from now on"
    )


def _require_no_stored(cluster: RunningCluster, name: str, *, force: bool) -> None:
    if not force and (stored := list_stored(cluster, name)):
        raise ConflictError(
            f"{'; '.join(stored)}, so it is not removed. Let it run without new requests until they are deleted or "
            "have expired, or add --force to lose them"
        )


def _report_unlisted(cluster: RunningCluster, name: str, hosts: list[str], run: CommandRun) -> None:
    """Report that no host lists a name, or refuse if only this host lacks it: it cannot reach that machine."""
    _, answers = cluster.ask_hosts(HostVersionsRequest(request_id=""))
    for other, reply in answers.items():
        versions = reply.versions if isinstance(reply, HostVersionsReply) else ()
        if other != cluster.own_host and any(each.host and each.name.lower() == name.lower() for each in versions):
            raise ConflictError(f"this host does not list {name}, but {other} does; run the command there")
    listed = f"the hosts are {format_name_list(hosts)}" if len(hosts) > 1 else "this is the only host"
    run.report(f"nothing to remove for {name}: {listed}")


def _is_running(cluster: RunningCluster, name: str) -> bool:
    host = cluster.fetch_hosts().get(name)
    return host is not None and is_reachable(host)


def _has_left_etcd(host: HostView, voters: tuple[EtcdVoter, ...]) -> bool:
    """Return whether an interrupted removal has drained the host, and has removed its member of etcd."""
    if host.tree is None or host.tree.drain is None or not voters:
        return False
    has_etcd = any(each.member == ETCD_MEMBER_NAME for each in host.tree.members)
    return has_etcd and all(each.host != host.name for each in voters)


def _check_etcd(cluster: RunningCluster, name: str) -> tuple[tuple[EtcdVoter, ...], str]:
    """Return etcd's members, and why the host's member cannot be removed."""
    hosts = cluster.fetch_hosts().values()
    voters = fetch_etcd_voters(cluster.directory, hosts)
    drained = [each.name for each in hosts if each.tree is not None and each.tree.drain is not None]
    return voters, explain_refused_removal(voters, name, drained=drained)


def _require_majority(cluster: RunningCluster, name: str) -> tuple[EtcdVoter, ...]:
    for _ in poll_until(time.monotonic() + ELECTION_TIMEOUT_S):
        voters, refusal = _check_etcd(cluster, name)
        if not refusal:
            return voters
    # The last check may have begun during an election, and have waited for a silent member since.
    voters, refusal = _check_etcd(cluster, name)
    if refusal:
        raise ConflictError(f"{name} is not removed: {refusal}")
    return voters


def _remove_from_etcd(cluster: RunningCluster, name: str, run: CommandRun) -> str:
    """Remove the host's member if it has one, and return why that is not possible yet, or ""."""
    # A learner goes, too, or it might get its vote just before its host stops.
    members = fetch_etcd_voters(cluster.directory, cluster.fetch_hosts().values(), with_learners=True)
    voters, refusal = _check_etcd(cluster, name)
    if not refusal and any(each.host == name for each in members):
        move_etcd_leader_away(cluster.directory, voters, name)
        remove_etcd_member(cluster.directory, members, name)
        run.report(f"{name}: removed its member of etcd")
    return refusal
