"""Adds a new host to the list of all hosts, and gets the token with which it joins."""

from __future__ import annotations

import os
import socket
from collections.abc import Mapping
from pathlib import Path

from quaestor_actors.actors.messages.maintenance import JoinTokenRequest
from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.core.etcd.agent import ETCD_MEMBER_NAME
from quaestor_actors.core.hosts.list_edit import COOKIE_FILE, HostListEdit, ListedHost
from quaestor_actors.core.location import split_address
from quaestor_actors.core.spec import ADMIN_PORT
from quaestor_actors.core.states import HostConnectionState
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.operations.actions.host_list import (
    HostListChange,
    ask_launcher,
    explain_unready_etcd,
    fetch_settled_hosts,
    is_reachable,
)
from quaestor_actors.operations.actions.join_files import read_setting
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.queries.cookies import refuse_cookie_change
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.waiting.command_run import CommandRun
from quaestor_actors.transport.running_clusters import load_cluster_cookie
from quaestor_actors.util.atomic_file import sync_directory, write_atomically
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.paths import make_absolute


@dataclass(frozen=True, slots=True, kw_only=True)
class AdmissionOptions:
    """What the user has said about a new host, and about this machine if it is alone. None: derive it."""

    name: str
    address: str
    valid_s: float
    admin_port: int | None = None
    own_name: str | None = None
    own_address: str | None = None


def admit_host(cluster: RunningCluster, options: AdmissionOptions, run: CommandRun) -> str | None:
    """List a host everywhere, and return its token, or None if it has joined already. Earlier tokens are revoked.

    Raises:
        ConflictError: a host refuses, or the name belongs to another machine.
        OperationError: a step has failed. Calling this again continues.
    """
    hosts = fetch_settled_hosts(cluster, run)
    refuse_cookie_change(cluster)
    if cluster.own_host:
        new = _describe_new(hosts, cluster.own_host, options)
        if new.name in hosts and is_reachable(hosts[new.name]):
            return None
        edit = HostListEdit(added=(new,), cookie_file=COOKIE_FILE)
        change = HostListChange(cluster=cluster, edit=edit, subject=new.name, run=run)
        for name in change.check():
            ask_launcher(cluster, name, JoinTokenRequest(request_id="", host=new.name))
        change.apply()
        for lost in (each for each in hosts.values() if each.name != new.name and _is_lost_voter(each)):
            run.report(
                f"etcd takes no new member while one is lost: start {lost.name}, or run "
                f"`{format_advised_command('hosts', 'remove', lost.name)}`, before {new.name} joins"
            )
    else:
        _add_second_host(cluster, options, run)
        run.wait(cluster, lambda: explain_unready_etcd(cluster, ()))
    request = JoinTokenRequest(request_id="", host=options.name, valid_s=options.valid_s)
    return str(ask_launcher(cluster, cluster.own_host, request).token)


def _is_lost_voter(host: HostView) -> bool:
    members = () if is_reachable(host) or host.tree is None else host.tree.members
    return any(each.member == ETCD_MEMBER_NAME for each in members)


def _describe_new(hosts: Mapping[str, HostView], own: str, options: AdmissionOptions) -> ListedHost:
    listed = next((each for each in hosts.values() if each.name.lower() == options.name.lower()), None)
    port = options.admin_port or split_address((listed or hosts[own]).address)[1]
    if listed and listed.address != f"{options.address}:{port}" and listed.state != HostConnectionState.AWAITED:
        raise ConflictError(
            f"{listed.name} is the host at {listed.address}; choose another name, or run "
            f"`quaestor hosts remove {listed.name}` first"
        )
    return ListedHost(name=listed.name if listed else options.name, address=options.address, admin_port=port)


def _add_second_host(cluster: RunningCluster, options: AdmissionOptions, run: CommandRun) -> None:
    record = cluster.record
    if record.configuration is None:
        raise ConflictError("this cluster was started from Python, and has no configuration files")
    new = ListedHost(name=options.name, address=options.address, admin_port=options.admin_port or ADMIN_PORT)
    own = [] if record.configured_as else [_describe_own(new, options)]
    own_name = record.configured_as or own[0].name
    if own_name.lower() == new.name.lower():
        raise ConflictError(f"{own_name} is the name of this machine; give the new host another one")
    edit = HostListEdit(added=(*own, new), cookie_file=COOKIE_FILE)
    change = HostListChange(cluster=cluster, edit=edit, subject=new.name, run=run, own_name=own_name)
    created = _write_cookie(Path(record.configuration), load_cluster_cookie(cluster.directory, record))
    try:
        (reply,) = change.check().values()
    except ConflictError:
        if created is not None:
            created.unlink()
        raise
    where = f"becomes the host {own_name} at {own[0].address}" if own else "gets a second host"
    run.report(f"this machine {where}; its actors restart once")
    for action in reply.plan.actions if reply.plan else ():
        if action.subject != cluster.name:
            run.report(f"  {action.verb} {action.subject}{f': {action.effect}' if action.effect else ''}")
    if created is not None:
        run.report(f"{own_name}: wrote {created}")
    change.apply()


def _describe_own(new: ListedHost, options: AdmissionOptions) -> ListedHost:
    name = options.own_name or socket.gethostname().partition(".")[0]
    if not name[:1].isalpha():
        raise ConflictError(f"this machine's name {name!r} does not begin with a letter; choose one with --own-name")
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as route:
            route.bind((options.own_address or "", 0))
            # This only chooses a route, and sends nothing.
            route.connect((new.address, new.admin_port))
            address = route.getsockname()[0]
    except OSError as error:
        raise ConflictError(
            f"there is no route from {options.own_address or 'this machine'} to {new.address}: {error.strerror}; "
            "check ADDRESS and --own-address"
        ) from error
    if address == new.address:
        raise ConflictError(f"{address} is the address of this machine; name that of the new host")
    return ListedHost(name=name, address=address, admin_port=new.admin_port)


def _write_cookie(main: Path, cookie: bytes) -> Path | None:
    """Write the cookie where the configuration will name it, and return that file; None: it exists already."""
    try:
        name = read_setting(main, main.read_bytes(), "cookieFile", os.environ) or COOKIE_FILE
        file = Path(make_absolute(main.parent / name))
        if os.path.lexists(file):
            return None
        write_atomically(file, cookie, is_synced=True)
        sync_directory(file.parent)
    except OSError as error:
        raise OperationError(
            f"cannot create the cookie's file: {error}; set cookieFile in {main} to a path that you can write"
        ) from error
    return file
