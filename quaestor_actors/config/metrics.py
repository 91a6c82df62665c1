"""Reads the `metrics` section, with the address at which Prometheus scrapes the metrics."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quaestor_actors.config.checks.ports import PortClaim
from quaestor_actors.config.keys.filling import build_spec
from quaestor_actors.config.keys.sections import ConfigSection
from quaestor_actors.config.server import read_server_section
from quaestor_actors.core.keys.balancer import LoadBalancerKeys
from quaestor_actors.core.keys.cluster import ClusterKeys, MetricsKeys
from quaestor_actors.core.spec import MetricsSpec

if TYPE_CHECKING:
    from quaestor_actors.config.yaml.report import ConfigReport


def read_metrics_section(
    section: ConfigSection[ClusterKeys] | ConfigSection[LoadBalancerKeys], report: ConfigReport
) -> tuple[MetricsSpec | None, tuple[PortClaim, ...]]:
    """Return the metrics server's settings and the port that it needs, and report errors in `metrics`."""
    inner = read_server_section(section, "metrics", MetricsKeys, report, port=9150)
    if inner is None or inner.keys.port is None:
        return None, ()
    place = inner.locate_key("port")
    claim = PortClaim(program_label="the metrics", host_name=inner.keys.host, port=inner.keys.port, place=place)
    return build_spec(MetricsSpec, inner.keys, port=inner.keys.port), (claim,)
