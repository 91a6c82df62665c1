"""Warns if an etcd that the cluster starts is reachable from the network without protection."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quaestor_actors.core.etcd.exposure import OPEN_ETCD_REMEDY, OPEN_ETCD_WARNING, find_unprotected_addresses
from quaestor_actors.core.spec import KEY_VALUE_STORE

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.yaml.report import ConfigReport
    from quaestor_actors.core.spec import ClusterSpec


def warn_of_exposed_etcd(
    spec: ClusterSpec, agents: Iterable[AgentSection], environ: Mapping[str, str], report: ConfigReport
) -> None:
    """Warn if the arguments of the cluster's etcd expose it to the network without protection.

    Only `doctor` can check an external etcd.
    """
    if addresses := find_unprotected_addresses(spec, environ):
        place = next(agent.agent_name_position for agent in agents if agent.agent_type == KEY_VALUE_STORE)
        report.warn(place, f"{OPEN_ETCD_WARNING}, at {', '.join(addresses)}; {OPEN_ETCD_REMEDY}")
