"""Reads the settings of the xDS and DNS servers, by which clients without our SDK find services."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quaestor_actors.config.checks.ports import PortClaim
from quaestor_actors.config.keys.filling import build_spec
from quaestor_actors.config.keys.sections import ConfigSection
from quaestor_actors.config.server import read_server_section
from quaestor_actors.core.keys.balancer import DnsKeys, LoadBalancerKeys, XdsKeys
from quaestor_actors.core.spec import DnsSpec, XdsSpec

if TYPE_CHECKING:
    from quaestor_actors.config.yaml.report import ConfigReport


def read_xds_section(
    section: ConfigSection[LoadBalancerKeys], report: ConfigReport
) -> tuple[XdsSpec | None, tuple[PortClaim, ...]]:
    """Read the `xds` section, report its errors, and return the xDS server's settings and port."""
    inner = read_server_section(section, "xds", XdsKeys, report, port=18000, packages=("xds-protos",))
    if inner is None or inner.keys.port is None:
        return None, ()
    claim = PortClaim(
        program_label="xds", host_name=section.keys.host_name, port=inner.keys.port, place=inner.locate_key("port")
    )
    return build_spec(XdsSpec, inner.keys, port=inner.keys.port), (claim,)


def read_dns_section(
    section: ConfigSection[LoadBalancerKeys], report: ConfigReport
) -> tuple[DnsSpec | None, tuple[PortClaim, ...]]:
    """Return the DNS server's specification and the port that it needs, and report errors in `dns`."""
    inner = read_server_section(section, "dns", DnsKeys, report, port=5353, packages=("dnspython",))
    if inner is None or inner.keys.port is None:
        return None, ()
    keys = inner.keys
    claim = PortClaim(program_label="dns", host_name=keys.host, port=inner.keys.port, place=inner.locate_key("port"))
    return build_spec(DnsSpec, keys, port=inner.keys.port), (claim,)
