"""The state file that tells `quaestor down` how to stop members, even after their cluster has stopped."""

from __future__ import annotations

import json
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from quaestor_actors.core.spec import AgentSpec

STOP_FILE_NAME = "stops.json"

_KEYS_AFTER_0_2_0 = ("signal_target", "command", "command_settings")
"""The keys that a record has only if they differ from their defaults, because 0.2.0 reads no file with them."""
_COMMAND_SETTINGS = (
    *("environment", "secrets", "working_directory", "user", "umask", "rlimits", "host_name", "member_values"),
    "links",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class StopRecord:
    """The settings for stopping the members of one agent."""

    signal: str = "SIGTERM"
    """The name of the signal that asks the agent's members to stop."""
    within_s: float = 45.0
    """The seconds from the stop signal to SIGKILL. The default equals a cluster's default stop timeout."""
    rank: int = 0
    """The agent's position in the stop order, where lower ranks stop first."""
    ends_with_cluster: bool = False
    signal_target: str = "group"
    """The value of a `StopSignalTarget`."""
    command: str = ""
    """The agent's stop command, or empty."""
    command_settings: Mapping[str, object] | None = None
    """The fields of the agent's specification with which the stop command runs, or None without a command."""

    def build_agent_spec(self, agent: str) -> AgentSpec:
        """Return a specification with the settings of the stop command."""
        from quaestor_actors.core.spec import AgentSpec  # noqa: PLC0415 - only few agents have such a command

        settings = {name: _convert_lists_to_tuples(value) for name, value in (self.command_settings or {}).items()}
        return AgentSpec(agent_type=agent, **settings)


def _convert_lists_to_tuples(value: object) -> Any:
    return tuple(map(_convert_lists_to_tuples, value)) if isinstance(value, list) else value


def serialize_stop_records(agents: Iterable[AgentSpec], *, shutdown_deadline_s: float) -> bytes:
    """Serialize the stop signal or command, the deadline and stop order of each agent for the state file.

    Args:
        agents: the agents of a cluster.
        shutdown_deadline_s: the cluster's time from the signal to SIGKILL, for agents that have none of their own.
    """
    # A command that only reads the state file starts faster without these imports.
    from quaestor_actors.core.spec import ShutdownAction  # noqa: PLC0415 - see above
    from quaestor_actors.core.tree.cluster_agents import compute_stop_ranks  # noqa: PLC0415 - see above

    agents = [agent for agent in agents if not agent.is_builtin_balancer]
    ranks = compute_stop_ranks(agents)
    records = {
        agent.agent_type: asdict(
            StopRecord(
                signal=agent.stop.signal,
                within_s=shutdown_deadline_s if agent.stop.deadline_s is None else agent.stop.deadline_s,
                rank=ranks[agent.agent_type],
                ends_with_cluster=agent.shutdown_action is ShutdownAction.KILL,
                signal_target=agent.stop.signal_target,
                command=agent.stop.command,
                command_settings={name: getattr(agent, name) for name in _COMMAND_SETTINGS}
                if agent.stop.command
                else None,
            )
        )
        for agent in agents
    }
    for record in records.values():
        for key in _KEYS_AFTER_0_2_0:
            if record[key] == getattr(StopRecord(), key):
                del record[key]
    return json.dumps(records).encode()


def read_stop_records(directory: Path) -> dict[str, StopRecord]:
    """Read each agent's stop settings from a cluster's runtime directory.

    The result is empty if the file cannot be read, for example because an older quaestor did not write it.
    """
    try:
        document = json.loads((directory / STOP_FILE_NAME).read_text(encoding="utf-8"))
        return {str(agent): StopRecord(**record) for agent, record in document.items()}
    except (OSError, ValueError, TypeError, AttributeError):
        return {}
