"""Reads the hosts of a cluster, and finds this machine among them."""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING, Final

from quaestor_actors.config.checks.ports import PortClaim
from quaestor_actors.config.checks.this_host import HostIdentificationError, identify_this_host, list_local_addresses
from quaestor_actors.config.keys.filling import build_spec
from quaestor_actors.config.keys.messages import suggest_known_name
from quaestor_actors.config.keys.sections import ConfigSection
from quaestor_actors.config.yaml.values import format_safe_excerpt
from quaestor_actors.core.keys.cluster import ClusterKeys, HostKeys
from quaestor_actors.core.spec import HostSpec
from quaestor_actors.errors import ConfigFaultKind
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.config.yaml.report import ConfigReport

_WILDCARD_ADDRESS: Final = "0.0.0.0"  # noqa: S104 - nothing is bound
"""The IP address that stands for all network interfaces.

The check for port conflicts uses it for a host's `adminPort`, because the address that the actors bind is not known.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfiguredHosts:
    """The valid entries of `hosts` in `clusterConfig`, and which of them is this machine."""

    valid_host_specs: tuple[HostSpec, ...] = ()
    own_host: HostSpec | None = None
    """The host that is this machine, or None if there are no hosts or none matches.

    If none matches, the report says why.
    """
    has_hosts_key: bool = False
    """Whether `clusterConfig` has the key `hosts`, even with an invalid value."""
    are_all_valid: bool = True
    """Whether every configured host is valid, and so is in `valid_host_specs`.

    If one is missing because of an error, an unknown name may mean that host.
    """
    admin_port_claims: tuple[PortClaim, ...] = ()
    """The `adminPort` of each host, for the check for port conflicts."""

    @property
    def names(self) -> tuple[str, ...]:
        """The names of the hosts, in file order."""
        return tuple(spec.name for spec in self.valid_host_specs)

    def find_host(self, name: str) -> HostSpec | None:
        """Return the host with a name, ignoring case; None if there is none."""
        return next((spec for spec in self.valid_host_specs if spec.name.lower() == name.lower()), None)

    def describe_unknown_host(self, name: str) -> str:
        """Return the error message for a host name that is not configured."""
        return f"there is no host {format_safe_excerpt(name)} ({suggest_known_name(name, self.names)})"


def read_hosts(
    section: ConfigSection[ClusterKeys],
    *,
    chosen_host: str | None,
    report: ConfigReport,
    running_host: str | None = None,
) -> ConfiguredHosts:
    """Read `hosts` of `clusterConfig`, and report errors or that this machine is not among them.

    Args:
        section: the keys of `clusterConfig`.
        chosen_host: the name of this host, if the user gave it.
        report: collects the errors and warnings.
        running_host: as for `identify_this_host`.
    """
    entry = section.entries.get("hosts")
    if entry is None:
        if "hosts" not in section.invalid_keys:
            _report_multi_host_only_settings(section, chosen_host, report)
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
    is_reachable = _check_host_addresses(valid_hosts, report)
    if is_complete and len(specs) == 1 and not is_ready_for_other_hosts(section):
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
        except HostIdentificationError as error:
            report.add_error(entry.value_place, str(error), may_be_temporary=error.may_be_temporary, kind=error.kind)
    claims = tuple(
        PortClaim(
            program_label=f"the actors of {name}",
            host_name=_WILDCARD_ADDRESS,
            port=host.keys.admin_port,
            place=host.locate_key("adminPort"),
            hosts=frozenset({name}),
        )
        for name, host in valid_hosts.items()
    )
    return ConfiguredHosts(
        valid_host_specs=specs, own_host=own, has_hosts_key=True, are_all_valid=is_complete, admin_port_claims=claims
    )


def is_ready_for_other_hosts(section: ConfigSection[ClusterKeys]) -> bool:
    """Return whether a listed host works as one of several even if it is alone, so that its etcd keeps its CA.

    Without `etcd`, it stays on loopback, as in the versions that lack this key.
    """
    return section.keys.cookie_file is not None and section.keys.etcd is not None


def _report_multi_host_only_settings(
    section: ConfigSection[ClusterKeys], chosen_host: str | None, report: ConfigReport
) -> None:
    """Report settings that need several hosts, in a configuration that has no `hosts` key.

    The option `--host` is an error. The keys `allowedNetworks` and `cookieFile` get a warning.
    """
    if chosen_host is not None:
        message = (
            f"has no hosts, so --host {format_safe_excerpt(chosen_host)} means nothing; add hosts, or leave out --host"
        )
        report.add_error(section.place, message, kind=ConfigFaultKind.NO_HOSTS)
    for key in ("allowedNetworks", "cookieFile"):
        if key in section.entries:
            report.warn(section.entries[key].key_place, "has no effect without hosts")


def _check_host_addresses(hosts: dict[str, ConfigSection[HostKeys]], report: ConfigReport) -> bool:
    """Validate the hosts' addresses, and return whether the hosts can reach each other.

    Duplicate hosts and loopback addresses are reported.
    """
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
