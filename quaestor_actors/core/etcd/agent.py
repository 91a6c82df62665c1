"""Reads the settings of a cluster's etcd from `KeyValueStore`, the agent that describes that etcd.

The agent is in the configuration of every host, even of a host that runs no etcd process.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from typing import Final

from quaestor_actors.core.etcd.flags import (
    HOST_CERTIFICATE_FILE,
    convert_variable_to_flag,
    has_generated_arguments,
    parse_flags,
)
from quaestor_actors.core.placeholders import fill_placeholders
from quaestor_actors.core.spec import KEY_VALUE_STORE, AgentSpec, ClusterSpec
from quaestor_actors.util.data_classes import dataclass

ETCD_MEMBER_NAME: Final = f"{KEY_VALUE_STORE}/1"
DEFAULT_QUOTA_BYTES: Final = 2 << 30


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdQuotaSettings:
    """What decides when an etcd's database counts as nearly full."""

    is_managed: bool = False
    """Whether a cluster or the peers daemon manages the etcd."""
    quota_bytes: int = DEFAULT_QUOTA_BYTES
    """It is assumed for an etcd that does not report its own. 0 means no quota."""


def find_etcd_agent(spec: ClusterSpec) -> AgentSpec | None:
    return next((agent for agent in spec.agents if agent.agent_type == KEY_VALUE_STORE), None)


def manages_etcd(spec: ClusterSpec) -> bool:
    """Return whether a cluster starts its own etcd with generated arguments, on any of its hosts."""
    agent = find_etcd_agent(spec)
    if agent is None:
        return False
    # `process_count` is that of this host. An external etcd has no `hosts` in its specification.
    return bool(agent.hosts) or (
        agent.process_count > 0 and (agent.executable is None or has_generated_arguments(_split_arguments(agent)))
    )


def find_managed_etcd(spec: ClusterSpec) -> AgentSpec | None:
    """Return the agent of the etcd that this host starts with generated arguments, or None."""
    agent = find_etcd_agent(spec)
    return agent if agent is not None and spec.stores and _is_managed_here(agent) else None


def is_multi_host_etcd(agent: AgentSpec) -> bool:
    """Return whether this host starts the agent with generated arguments, as one of several members of an etcd."""
    return _is_managed_here(agent) and "," in read_etcd_flags(agent)["initial-cluster"]


def _is_managed_here(agent: AgentSpec) -> bool:
    return (
        agent.agent_type == KEY_VALUE_STORE
        and agent.process_count > 0
        and has_generated_arguments(_split_arguments(agent))
    )


def find_certificate_directory(agent: AgentSpec) -> str | None:
    """Return the directory of the cookie-derived certificates of a managed etcd, or None for another etcd."""
    directory, found, rest = (agent.tls.client_certificate or "").rpartition(f"/{HOST_CERTIFICATE_FILE}")
    return directory if found and not rest else None


def read_etcd_flags(agent: AgentSpec) -> dict[str, str]:
    """Return the values of etcd's flags by name. As for etcd, arguments take precedence over the environment."""
    port = next(iter(agent.ports), None)
    variables = {
        flag: fill_placeholders(value, host_name=agent.host_name, port=port)
        for name, value in (*agent.secrets, *agent.environment)
        if (flag := convert_variable_to_flag(name)) is not None
    }
    return variables | parse_flags(
        fill_placeholders(word, host_name=agent.host_name, port=port) for word in _split_arguments(agent)
    )


def derive_quota_settings(spec: ClusterSpec) -> EtcdQuotaSettings:
    agent = find_etcd_agent(spec)
    return EtcdQuotaSettings(
        is_managed=manages_etcd(spec), quota_bytes=read_quota({} if agent is None else read_etcd_flags(agent))
    )


def read_quota(flags: Mapping[str, str]) -> int:
    """Return the quota in bytes that etcd's flags set, or 0 if it has no quota."""
    try:
        quota = int(flags.get("quota-backend-bytes") or "0", base=0)
    except ValueError:
        # etcd itself refuses that.
        quota = 0
    # A negative number switches the quota off.
    return max(0, quota or DEFAULT_QUOTA_BYTES)


def _split_arguments(agent: AgentSpec) -> list[str]:
    try:
        return shlex.split(agent.arguments)
    except ValueError:
        # A quote is not closed. The start itself reports that.
        return []
