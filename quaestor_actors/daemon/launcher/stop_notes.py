"""A note about how members end, for `quaestor down`: it also ends those that run on after their cluster."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from quaestor_actors.core.spec import AgentSpec

NAME = "stops.json"


@dataclass(frozen=True, slots=True, kw_only=True)
class StopNote:
    """How the members of one agent end."""

    signal: str = "SIGTERM"
    """The polite signal."""
    within_s: float = 45.0
    """From the signal to SIGKILL. The default is that of a cluster."""
    rank: int = 0
    """Agents with a lower one end first."""
    ends_with_cluster: bool = False


def text_of(agents: Iterable[AgentSpec], *, shutdown_deadline_s: float) -> bytes:
    """Return the content of the note for these agents.

    Args:
        agents: of a cluster.
        shutdown_deadline_s: the cluster's time from the signal to SIGKILL, for agents that have none of their own.
    """
    # A command that only reads the note starts faster without them.
    from quaestor_actors.core.spec import ShutdownAction  # noqa: PLC0415 - see above
    from quaestor_actors.core.tree.cluster_agents import stop_ranks  # noqa: PLC0415 - see above

    agents = [agent for agent in agents if not agent.is_builtin_balancer]
    ranks = stop_ranks(agents)
    notes = {
        agent.agent_type: asdict(
            StopNote(
                signal=agent.stop.signal,
                within_s=shutdown_deadline_s if agent.stop.deadline_s is None else agent.stop.deadline_s,
                rank=ranks[agent.agent_type],
                ends_with_cluster=agent.shutdown_action is ShutdownAction.KILL,
            )
        )
        for agent in agents
    }
    return json.dumps(notes).encode()


def read(directory: Path) -> dict[str, StopNote]:
    """Return the notes in a cluster's runtime folder by agent; an earlier version has left none."""
    try:
        document = json.loads((directory / NAME).read_text(encoding="utf-8"))
        return {str(agent): StopNote(**note) for agent, note in document.items()}
    except (OSError, ValueError, TypeError, AttributeError):
        return {}
