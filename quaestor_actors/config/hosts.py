"""Reads the hosts of a cluster, finds this machine among them, and checks the cookie that they share."""

from __future__ import annotations

import ipaddress
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Final

from quaestor_actors.config.checks.ports import PortClaim
from quaestor_actors.config.checks.private_file import FileNeed, read_private_file
from quaestor_actors.config.checks.this_host import OwnHostError, identify_this_host, list_local_addresses
from quaestor_actors.config.keys.filling import build_spec
from quaestor_actors.config.keys.messages import suggest_name
from quaestor_actors.config.keys.sections import ConfigSection
from quaestor_actors.config.yaml.values import excerpt
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.keys.cluster import ClusterKeys, HostKeys
from quaestor_actors.core.spec import HostSpec
from quaestor_actors.errors import ConfigFaultKind
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.keyring_paths import find_keyring
from quaestor_actors.util.paths import exists_or_is_unresponsive, make_absolute
from quaestor_actors.util.secret_file import PRIVATE_FILE_RULES

if TYPE_CHECKING:
    from quaestor_actors.config.context import LoadContext
    from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile

_WILDCARD_ADDRESS: Final = "0.0.0.0"  # noqa: S104 - nothing is bound
"""The claim of a host's `adminPort` has this address, because the one that the actors bind is not known."""

_COOKIE_BYTES: Final = 32
"""As long as the key that is derived from the cookie."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfiguredHosts:
    """The valid entries of `hosts` in `clusterConfig`, and which of them is this machine."""

    specs: tuple[HostSpec, ...] = ()
    own_host: HostSpec | None = None
    """None if there are no hosts, or if none is this machine. Then the report says why."""
    has_hosts_key: bool = False
    """Whether `clusterConfig` has the key `hosts`, even with an invalid value."""
    are_all_valid: bool = True
    """If a host is missing from `specs` because of an error, an unknown name may mean that host."""
    claims: tuple[PortClaim, ...] = ()
    """The `adminPort` of each host."""

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(spec.name for spec in self.specs)

    def find(self, name: str) -> HostSpec | None:
        return next((spec for spec in self.specs if spec.name.lower() == name.lower()), None)

    def describe_unknown(self, name: str) -> str:
        return f"there is no host {excerpt(name)} ({suggest_name(name, self.names)})"


def read_hosts(
    section: ConfigSection[ClusterKeys],
    *,
    chosen_host: str | None,
    report: ConfigReport,
    running_host: str | None = None,
) -> ConfiguredHosts:
    """`chosen_host` and `running_host` are as for `identify_this_host`."""
    entry = section.entries.get("hosts")
    if entry is None:
        if "hosts" not in section.invalid_keys:
            _check_single_host(section, chosen_host, report)
        return ConfiguredHosts(has_hosts_key="hosts" in section.invalid_keys)
    if "hosts" in section.invalid_keys:
        return ConfiguredHosts(has_hosts_key=True, are_all_valid=False)
    found = {name: host for name, _, host in section.read_named("hosts", HostKeys, report)}
    if not found:
        message = "expected at least one host, found none; write {NAME: {address: ADDRESS}}, or remove this"
        report.add_error(entry.value_place, message)
    for host in found.values():
        host.require("address", "write the IPv4 address by which the other hosts reach this one", report)
    valid_hosts = {name: host for name, host in found.items() if "address" in host.entries and not host.invalid_keys}
    specs = tuple(
        build_spec(
            HostSpec,
            host.keys,
            name=name,
            address=host.keys.address or "",
            capabilities=tuple(dict.fromkeys(host.keys.capabilities)),
        )
        for name, host in valid_hosts.items()
    )
    is_complete = 0 < len(found) == len(valid_hosts)
    is_reachable = _check_addresses(valid_hosts, report)
    if is_complete and len(specs) == 1 and not expects_others(section):
        report.warn(entry.value_place, "has no effect with one host alone; add others, or remove this")
    own = None
    if is_complete and is_reachable:
        try:
            addresses = {spec.name: (spec.address,) for spec in specs}
            remedy = "choose one with --host"
            name, _ = identify_this_host(
                addresses,
                chosen_host=chosen_host,
                local_ips=list_local_addresses(),
                remedy=remedy,
                running_host=running_host,
            )
            own = next(spec for spec in specs if spec.name == name)
        except OwnHostError as error:
            report.add_error(entry.value_place, str(error), may_be_temporary=error.may_be_temporary, kind=error.kind)
    claims = tuple(
        PortClaim(
            owner=f"the actors of {name}",
            host_name=_WILDCARD_ADDRESS,
            port=host.keys.admin_port,
            place=host.locate_key("adminPort"),
            hosts=frozenset({name}),
        )
        for name, host in valid_hosts.items()
    )
    return ConfiguredHosts(specs=specs, own_host=own, has_hosts_key=True, are_all_valid=is_complete, claims=claims)


def expects_others(section: ConfigSection[ClusterKeys]) -> bool:
    """Return whether a listed host works as one of several even if it is alone, so that its etcd keeps its CA.

    Without `etcd`, it stays on loopback, as in the versions that lack this key.
    """
    return section.keys.cookie_file is not None and section.keys.etcd is not None


def _check_single_host(section: ConfigSection[ClusterKeys], chosen_host: str | None, report: ConfigReport) -> None:
    if chosen_host is not None:
        message = f"has no hosts, so --host {excerpt(chosen_host)} means nothing; add hosts, or leave out --host"
        report.add_error(section.place, message, kind=ConfigFaultKind.NO_HOSTS)
    for key in ("allowedNetworks", "cookieFile"):
        if key in section.entries:
            report.warn(section.entries[key].key_place, "has no effect without hosts")


def _check_addresses(hosts: dict[str, ConfigSection[HostKeys]], report: ConfigReport) -> bool:
    """Return whether the hosts can reach each other."""
    first: dict[tuple[str, int], str] = {}
    loopback = []
    for name, host in hosts.items():
        address = host.keys.address or ""
        other = first.setdefault((address, host.keys.admin_port), name)
        if other != name:
            report.add_error(
                host.locate_key("address"),
                f"{address}:{host.keys.admin_port} is already the address of {other}; write another one",
            )
        if ipaddress.IPv4Address(address).is_loopback:
            loopback.append(host)
    if len(loopback) == len(hosts):
        return True
    for host in loopback:
        message = f"the other hosts cannot reach {host.keys.address}; write an address that they can reach"
        report.add_error(host.locate_key("address"), message)
    return not loopback


# The cookie


def check_cookie(
    section: ConfigSection[ClusterKeys], context: LoadContext, *, host: str, is_needed: bool
) -> str | None:
    """Check the cookie's file, and return its absolute path.

    No file is needed if the environment has the cookie, or if this host's keyring has it for a release.
    """
    is_checked = COOKIE_VARIABLE not in context.environ and "cookieFile" not in section.invalid_keys
    if section.keys.cookie_file is None:
        if is_needed and is_checked:
            remedy = (
                f"{_advise_cookie('cookie')}, and copy it to the others, or set {COOKIE_VARIABLE} in the environment"
            )
            message = f"needs cookieFile, which all hosts share; {remedy}"
            context.report.add_error(section.locate_key("hosts"), message)
        return None
    path = make_absolute(context.directory / section.keys.cookie_file)
    keyring, link = find_keyring(Path(path), context.links, cluster=section.keys.name or "", host=host)
    is_kept = link is not None and exists_or_is_unresponsive(keyring)
    if is_checked and (not is_kept or exists_or_is_unresponsive(context.report.follow_links(path))):
        _check_cookie_file(path, place=section.locate_key("cookieFile"), report=context.report)
    return path


def _advise_cookie(path: str) -> str:
    return f"make one on one host with: (umask 077; head -c {_COOKIE_BYTES} /dev/urandom > {shlex.quote(path)})"


def _check_cookie_file(path: str, *, place: PlaceInFile, report: ConfigReport) -> None:
    to_make = f"{_advise_cookie(path)}, and copy it to the others"
    file = read_private_file(
        path,
        PRIVATE_FILE_RULES,
        FileNeed.ALWAYS,
        hint=to_make,
        place=place,
        report=report,
        max_bytes=_COOKIE_BYTES,
    )
    if file is not None and (size := file.status.st_size) != _COOKIE_BYTES:
        report.add_error(place, f"{path} has {size} bytes instead of {_COOKIE_BYTES}; {_advise_cookie(path)}")
