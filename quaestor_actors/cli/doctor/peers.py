"""The checks of `quaestor doctor` for the groups that this user's services have joined on this machine."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.adapters.machine.package_version import get_package_version
from quaestor_actors.cli.doctor.etcd import check_etcd_endpoints, check_etcd_risks, check_space
from quaestor_actors.cluster.snapshot_states import PeerRole
from quaestor_actors.core.diagnosis.problems import Finding, Severity
from quaestor_actors.core.etcd.majority import compute_majority, format_address_list
from quaestor_actors.core.etcd.space import describe_built_in_space_warning, is_database_full_error
from quaestor_actors.errors import QuaestorError
from quaestor_actors.operations.queries.backup_etcd import build_store_spec
from quaestor_actors.operations.queries.peers import fetch_daemon_status, get_daemon_directory
from quaestor_actors.operations.views.peers import GroupView, has_elections, parse_groups
from quaestor_actors.operations.views.peers_etcd import GroupEtcdView, parse_group_etcd
from quaestor_actors.util.running_code import QuaestorInstallation

if TYPE_CHECKING:
    from quaestor_actors.cluster.snapshot import DaemonEtcdSnapshot, DaemonSnapshot


def check_peers() -> Iterator[Finding]:
    try:
        reply = fetch_daemon_status()
    except QuaestorError as error:
        yield Finding(
            check="peers",
            severity=Severity.ERROR,
            what=str(error),
            where=get_daemon_directory(),
            remedy="if it hangs, end it: the services start a new daemon, and the leaders stay",
        )
        return
    if reply is None:
        return
    yield from check_peers_daemon_version(reply, installed=get_package_version())
    groups = parse_groups(reply)
    yield from check_groups(groups)
    yield from check_machine_names(groups)
    for store in reply["stores"]:
        yield from _check_etcd(store)


def check_peers_daemon_version(reply: DaemonSnapshot, *, installed: str) -> Iterator[Finding]:
    """Yield a finding if the daemon's version differs from this command's, or its files were replaced."""
    what = first = ""
    if reply["version"] != installed:
        what = f"the peers daemon is quaestor {reply['version']}, and {installed} is installed"
    elif (code := reply.get("code")) and QuaestorInstallation(*code).is_replaced():
        what = f"{code[0]} was replaced or removed since the peers daemon started, and it still runs the previous code"
        first = "" if Path(code[0]).is_dir() else "install the package there again; then "
    if what:
        yield Finding(
            check="peers",
            severity=Severity.WARNING,
            what=what,
            where=f"pid {reply['pid']}",
            remedy=f"{first}kill {reply['pid']}: the services start a daemon of their version, and the leaders stay",
        )


def check_groups(groups: Sequence[GroupView]) -> Iterator[Finding]:
    """Yield a finding for each group that no member can lead, or that has two leaders."""
    for group in groups:
        if has_elections(group) and all(
            peer.role not in {PeerRole.LEADS, PeerRole.FOLLOWS, PeerRole.UNKNOWN} for peer in group.peers
        ):
            yield Finding(
                check="peers",
                severity=Severity.WARNING,
                what=f"the group {group.group} has no member that may lead: all are on standby",
                where=group.group,
                remedy="start a member without `standby`",
            )
    here = [group for group in groups if any(peer.is_local for peer in group.peers)]
    for name in sorted({group.group for group in here}):
        stores = [group.store.name for group in here if group.group == name]
        if len(stores) > 1:
            yield Finding(
                check="peers",
                severity=Severity.ERROR,
                what=f"the group {name} is in {len(stores)} etcds, and has a leader in each",
                where="; ".join(stores),
                remedy="name the same etcd for all its members: `etcd` of Cluster, or QUAESTOR_ETCD",
            )


def check_machine_names(groups: Sequence[GroupView]) -> Iterator[Finding]:
    """People would confuse the members of machines that share a name."""
    boots: dict[str, dict[str, str]] = {}
    for group in groups:
        for peer in group.peers:
            if peer.boot_id:
                boots.setdefault(peer.machine, {}).setdefault(peer.boot_id, f"{group.group}/{peer.identifier}")
    for machine, members in boots.items():
        if len(members) > 1:
            yield Finding(
                check="peers",
                severity=Severity.WARNING,
                what=(f"{len(members)} machines are called {machine}: those of {' and '.join(members.values())}"),
                where=machine,
                remedy="give each machine a name of its own (hostnamectl set-hostname), and restart its services",
            )


def _check_etcd(store: DaemonEtcdSnapshot) -> Iterator[Finding]:
    """An etcd that does not answer the peers daemon is not asked again."""
    if store["is_own"]:
        yield from check_built_in_etcd(parse_group_etcd(store))
    elif store["trouble"]:
        remedy = "start etcd there, or correct the firewall in between or the login; services continue by themselves"
        yield _report_error(parse_group_etcd(store), remedy)
    else:
        spec = build_store_spec(store)
        yield from check_etcd_endpoints(spec.endpoints, spec.tls if spec.use_tls else None)
        yield from check_etcd_risks(spec, None)


def check_built_in_etcd(store: GroupEtcdView) -> Iterator[Finding]:
    """Yield the findings for an etcd that the peers daemon runs itself, alone or with other hosts."""
    count = len(store.hosts)
    missing = format_address_list(each.address for each in store.lost_hosts) if store.lost_hosts else ""
    if store.last_error:
        # The file names contain the port of this host's address.
        port = next((f"-{each.address.rpartition(':')[2]}" for each in store.hosts if each.is_local), "")
        remedy = (
            f"start a service on {missing}; if one runs there, check the firewall"
            if missing
            else f"{get_daemon_directory()}/etcd{port}.log may have the reason"
        )
        yield _report_error(store, remedy)
    elif missing:
        yield Finding(
            check="etcd",
            severity=Severity.WARNING,
            what=f"{missing} {'does' if len(store.lost_hosts) == 1 else 'do'} not answer; "
            f"{count - len(store.lost_hosts)} of {count} hosts are left, and {compute_majority(count)} are needed",
            where=store.name,
            remedy="start a service there, check the firewall, or name another host in `hosts` of all services",
        )
    yield from check_space(store.space, describe_built_in_space_warning(store.space), where=store.name)
    if count and count % 2 == 0:
        yield Finding(
            check="etcd",
            severity=Severity.WARNING,
            what=f"etcd has {count} hosts: it survives the loss of {count // 2 - 1 or 'none'}, "
            f"as one with {count - 1} "
            "does",
            where=store.name,
            remedy="name one host more, or one less, in `hosts` of all services",
        )


def _report_error(store: GroupEtcdView, remedy: str) -> Finding:
    what = "etcd does not answer, so groups get no new leader"
    if is_database_full_error(store.last_error):
        what, remedy = "etcd is full, so no member can join", "make room; services continue by themselves"
    return Finding(
        check="etcd",
        severity=Severity.ERROR,
        what=f"{what}: {store.last_error}",
        where=store.name,
        remedy=remedy,
    )
