"""Problems with the groups that services of this user have joined on this machine."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from quaestor_actors.adapters.machine.package_version import package_version
from quaestor_actors.cli.doctor.etcd import of_endpoints
from quaestor_actors.cli.doctor.etcd_risks import describe_space, find_risks
from quaestor_actors.cli.server_options import parsed_address
from quaestor_actors.core.diagnosis.problems import Finding, Severity
from quaestor_actors.core.etcd.majority import majority_of, names
from quaestor_actors.core.etcd.space import describe_built_in_shortage, is_full_refusal
from quaestor_actors.core.location import ClientTls
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.errors import QuaestorError
from quaestor_actors.operations.queries.peers import ask_shown, folder
from quaestor_actors.operations.views.peers import FOLLOWS, LEADS, UNKNOWN, GroupView, groups_of, has_elections
from quaestor_actors.operations.views.peers_etcd import StoreView, store_of
from quaestor_actors.util.running_code import Installation


def of_peers() -> Iterator[Finding]:
    """Yield the problems of the peers daemon, its groups, and their etcds."""
    try:
        shown = ask_shown()
    except QuaestorError as error:
        yield Finding(
            check="peers",
            severity=Severity.ERROR,
            what=str(error),
            where=folder(),
            remedy="if it hangs, end it: services start the next one, and no leader changes",
        )
        return
    if shown is None:
        return
    yield from of_version(shown, installed=package_version())
    groups = groups_of(shown)
    yield from of_groups(groups)
    yield from of_machines(groups)
    for store in shown["stores"]:
        yield from _of_store(store)


def of_version(shown: Mapping[str, Any], *, installed: str) -> Iterator[Finding]:
    """Yield the problem if the daemon is of another version than this command, or its files were replaced."""
    what = first = ""
    if shown["version"] != installed:
        what = f"the peers daemon is quaestor {shown['version']}, and {installed} is installed"
    elif (code := shown.get("code")) and Installation(*code).is_replaced():
        what = f"{code[0]} was replaced or removed since the peers daemon started, and it still runs the previous code"
        first = "" if Path(code[0]).is_dir() else "install the package there again; then "
    if what:
        yield Finding(
            check="peers",
            severity=Severity.WARNING,
            what=what,
            where=f"pid {shown['pid']}",
            remedy=f"{first}kill {shown['pid']}: services start the next one in their version, and no leader changes",
        )


def of_groups(groups: Sequence[GroupView]) -> Iterator[Finding]:
    """Yield groups that nobody can lead, and groups with two leaders."""
    for group in groups:
        if has_elections(group) and all(peer.role not in {LEADS, FOLLOWS, UNKNOWN} for peer in group.peers):
            yield Finding(
                check="peers",
                severity=Severity.WARNING,
                what=f"the group {group.group} has no member that may lead: all are on standby",
                where=group.group,
                remedy="start a member without `standby`",
            )
    here = [group for group in groups if any(peer.is_here for peer in group.peers)]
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


def of_machines(groups: Sequence[GroupView]) -> Iterator[Finding]:
    """Yield names that two machines have, so that people confuse their members."""
    boots: dict[str, dict[str, str]] = {}
    for group in groups:
        for peer in group.peers:
            if peer.boot:
                boots.setdefault(peer.machine, {}).setdefault(peer.boot, f"{group.group}/{peer.identifier}")
    for machine, members in boots.items():
        if len(members) > 1:
            yield Finding(
                check="peers",
                severity=Severity.WARNING,
                what=f"{len(members)} machines are called {machine}: those of {' and '.join(members.values())}",
                where=machine,
                remedy="give each machine a name of its own (hostnamectl set-hostname), and restart its services",
            )


def _of_store(shown: Mapping[str, Any]) -> Iterator[Finding]:
    """Yield the problems of an etcd. One that does not answer is not asked again."""
    if shown["is_own"]:
        yield from of_own_etcd(store_of(shown))
    elif shown["trouble"]:
        remedy = "start etcd there, or correct the firewall in between; services continue by themselves"
        yield _of_trouble(store_of(shown), remedy)
    else:
        files = shown["tls"]
        tls = None
        if files is not None:
            tls = ClientTls(
                ca_certificate_file=files["ca"],
                client_certificate=files["cert"],
                client_private_key_file=files["key"],
            )
        endpoints = tuple(parsed_address(each) for each in shown["endpoints"])
        yield from of_endpoints(endpoints, tls)
        spec = StoreSpec(
            endpoints=endpoints,
            use_tls=tls is not None,
            tls=tls or ClientTls(),
            user=shown.get("user"),
            password_file=shown.get("password_file"),
        )
        yield from find_risks(spec, None)


def of_own_etcd(store: StoreView) -> Iterator[Finding]:
    """Yield the problems of an etcd that the peers daemon keeps, alone or with other hosts."""
    count, missing = len(store.hosts), names(each.address for each in store.lost) if store.lost else ""
    if store.trouble:
        # The address of this host has the number in the names of the files.
        port = next((f"-{each.address.rpartition(':')[2]}" for each in store.hosts if each.is_here), "")
        remedy = f"start a service on {missing}" if missing else f"{folder()}/etcd{port}.log may have the reason"
        yield _of_trouble(store, remedy)
    elif missing:
        yield Finding(
            check="etcd",
            severity=Severity.WARNING,
            what=f"{missing} {'does' if len(store.lost) == 1 else 'do'} not answer; {count - len(store.lost)} of "
            f"{count} hosts are left, and {majority_of(count)} are needed",
            where=store.name,
            remedy="start a service there, or name another host instead, in `hosts` of all services",
        )
    yield from describe_space(store.space, describe_built_in_shortage(store.space), where=store.name)
    if count and count % 2 == 0:
        yield Finding(
            check="etcd",
            severity=Severity.WARNING,
            what=f"etcd has {count} hosts: it survives the loss of {count // 2 - 1 or 'none'}, as one with {count - 1} "
            "does",
            where=store.name,
            remedy="name one host more, or one less, in `hosts` of all services",
        )


def _of_trouble(store: StoreView, remedy: str) -> Finding:
    what = "etcd does not answer, so groups get no new leader"
    if is_full_refusal(store.trouble):
        what, remedy = "etcd is full, so no member can join", "make room; services continue by themselves"
    return Finding(
        check="etcd",
        severity=Severity.ERROR,
        what=f"{what}: {store.trouble}",
        where=store.name,
        remedy=remedy,
    )
