"""Pure functions that build the entries of a host's actors and agents for the cluster overview."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from quaestor_actors.actors.messages.view import UNKNOWN_MEMBER_STATE, HostView
from quaestor_actors.core.hosts.selector import append_host_to_member_name

if TYPE_CHECKING:
    from quaestor_actors.web.documents import OverviewActorEntry, OverviewAgentEntry


def build_actor_entries(view: HostView) -> Mapping[str, OverviewActorEntry]:
    """Return the actors of a host by name, in the order of their start."""
    return {
        append_host_to_member_name(each.name, view.name): {
            "name": each.name,
            "parent": each.parent,
            "cluster_host": view.name,
            "state": each.state if view.is_current else UNKNOWN_MEMBER_STATE,
            "reason": each.reason,
            "pid": each.pid,
            "restarts": each.restarts,
        }
        for each in (() if view.tree is None else view.tree.actors)
    }


def build_agent_entries(view: HostView) -> Mapping[str, OverviewAgentEntry]:
    """Return the agents of a host by name."""
    return {
        append_host_to_member_name(each.agent, view.name): {
            "agent": each.agent,
            "cluster_host": view.name,
            "phase": each.phase if view.is_current else UNKNOWN_MEMBER_STATE,
            "reason": each.reason,
            "strategy": each.strategy,
            "restart": each.restart,
            "restart_limit": each.restart_limit,
            "restart_period_s": each.restart_period_s,
            "depends_on": list(each.depends_on),
            "waits_for": list(each.waits_for),
            "is_one_off": each.is_one_off,
        }
        for each in (() if view.tree is None else view.tree.agents)
    }
