"""Removes a host from a running cluster, whether it runs, is lost, or has never joined."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Final

from quaestor_actors.actors.messages.host_list import HostVersionsReply, HostVersionsRequest
from quaestor_actors.actors.messages.joining import LeaveRequest
from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.core.etcd.agent import ETCD_MEMBER_NAME
from quaestor_actors.core.etcd.voters import EtcdVoter
from quaestor_actors.core.hosts.list_edit import HostListEdit
from quaestor_actors.core.hosts.near_names import format_name_list
from quaestor_actors.core.hosts.removal import explain_refused_removal
from quaestor_actors.core.states import HostConnectionState
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.actions.host_drain import drain_host
from quaestor_actors.operations.actions.host_list import (
    HostListChange,
    ask_launcher,
    describe_operator,
    explain_unready_etcd,
    fetch_settled_hosts,
    is_reachable,
)
from quaestor_actors.operations.queries.etcd_members import fetch_etcd_voters, move_etcd_leader_away, remove_etcd_member
from quaestor_actors.operations.queries.hosts import fetch_host_views, read_own_host_name, send_requests_to_hosts
from quaestor_actors.operations.waiting.command_run import CommandRun
from quaestor_actors.operations.waiting.polling import poll_until

ELECTION_TIMEOUT_S: Final = 6.0
"""The seconds for which etcd may have no majority before a removal is refused. It may be electing a leader."""


def remove_host(directory: Path, name: str, run: CommandRun, *, force: bool) -> None:
    """Drain a host, take it out of etcd, stop it, and take it off the lists of the others.

    It stays listed until the last step, so that calling this again continues. `force` is that of `drain_host`.

    Raises:
        ConflictError: the removal is refused.
        OperationError: a step has failed.
    """
    hosts = fetch_settled_hosts(directory, run)
    host = next((each for each in hosts.values() if each.name.lower() == name.lower()), None)
    if host is None:
        _report_unlisted_name(directory, name, list(hosts), run)
        return
    name, by = host.name, describe_operator(directory)
    if host.state == HostConnectionState.HERE:
        raise ConflictError(f"{name} is this host; run the command on a host that stays")
    change = HostListChange(directory=directory, edit=HostListEdit(removed=(name,)), subject=name, run=run)
    change.check()
    voters = _require_majority(directory, name)
    if is_running := _is_running(directory, name):
        if not _has_left_etcd(host, voters):
            drain_host(directory, run, name, force=force, is_removal=True)
            _require_majority(directory, name)
        ask_launcher(directory, name, LeaveRequest(request_id="", by=by))
    run.wait(directory, lambda: _remove_from_etcd(directory, name, run))
    if is_running:
        ask_launcher(directory, name, LeaveRequest(request_id="", by=by, should_stop=True))
        run.wait(directory, lambda: f"{name} stops its members" if _is_running(directory, name) else "")
        run.report(f"{name}: stopped; disable its service, if it has one")
    else:
        run.report(f"{name}: cannot be reached; if anything still runs there, run `quaestor down --members` there")
    change.apply()
    run.wait(directory, lambda: explain_unready_etcd(directory, ()))
    run.report(
        f"{name} is removed. If it has ever joined, it has the cookie until a `quaestor hosts rotate-cookie` "
        "that begins from now on"
    )


def _report_unlisted_name(directory: Path, name: str, hosts: list[str], run: CommandRun) -> None:
    """Report that no host lists a name, or refuse if only this host lacks it: it cannot reach that machine."""
    _, answers = send_requests_to_hosts(directory, HostVersionsRequest(request_id=""))
    for other, reply in answers.items():
        versions = reply.versions if isinstance(reply, HostVersionsReply) else ()
        if other != read_own_host_name(directory) and any(
            each.host and each.name.lower() == name.lower() for each in versions
        ):
            raise ConflictError(f"this host does not list {name}, but {other} does; run the command there")
    listed = f"the hosts are {format_name_list(hosts)}" if len(hosts) > 1 else "this is the only host"
    run.report(f"nothing to remove for {name}: {listed}")


def _is_running(directory: Path, name: str) -> bool:
    host = fetch_host_views(directory).get(name)
    return host is not None and is_reachable(host)


def _has_left_etcd(host: HostView, voters: tuple[EtcdVoter, ...]) -> bool:
    """Return whether an interrupted removal has drained the host, and has removed its member of etcd."""
    if host.tree is None or host.tree.drain is None or not voters:
        return False
    has_etcd = any(each.member == ETCD_MEMBER_NAME for each in host.tree.members)
    return has_etcd and all(each.host != host.name for each in voters)


def _check_etcd(directory: Path, name: str) -> tuple[tuple[EtcdVoter, ...], str]:
    """Return etcd's members, and why the host's member cannot be removed."""
    hosts = fetch_host_views(directory).values()
    voters = fetch_etcd_voters(directory, hosts)
    drained = [each.name for each in hosts if each.tree is not None and each.tree.drain is not None]
    return voters, explain_refused_removal(voters, name, drained=drained)


def _require_majority(directory: Path, name: str) -> tuple[EtcdVoter, ...]:
    for _ in poll_until(time.monotonic() + ELECTION_TIMEOUT_S):
        voters, refusal = _check_etcd(directory, name)
        if not refusal:
            return voters
    # The last check may have begun during an election, and have waited for a silent member since.
    voters, refusal = _check_etcd(directory, name)
    if refusal:
        raise ConflictError(f"{name} is not removed: {refusal}")
    return voters


def _remove_from_etcd(directory: Path, name: str, run: CommandRun) -> str:
    """Remove the host's member if it has one, and return why that is not possible yet, or ""."""
    voters, refusal = _check_etcd(directory, name)
    if not refusal and any(each.host == name for each in voters):
        move_etcd_leader_away(directory, voters, name)
        remove_etcd_member(directory, voters, name)
        run.report(f"{name}: removed its member of etcd")
    return refusal
