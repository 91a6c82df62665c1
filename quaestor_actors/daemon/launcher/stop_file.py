"""The state file that tells `quaestor down` how to stop members, even after their cluster has stopped."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from quaestor_actors.core.spec import AgentSpec

STOP_FILE_NAME = "stops.json"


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
    """The value of a `StopSignalTarget`. The file has it only if it is another one: 0.2.0 reads no further keys."""


def serialize_stop_records(agents: Iterable[AgentSpec], *, shutdown_deadline_s: float) -> bytes:
    """Serialize the stop signal, deadline and stop order of each agent for the state file.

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
            )
        )
        for agent in agents
    }
    for record in records.values():
        if record["signal_target"] == StopRecord().signal_target:
            del record["signal_target"]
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
