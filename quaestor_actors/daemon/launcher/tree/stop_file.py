"""The state file that tells `quaestor down` how to stop members, even after their cluster has stopped."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from quaestor_actors.core.spec import AgentSpec

STOP_FILE_NAME = "stops.json"

_COMMAND_SETTINGS = (
    *("environment", "secrets", "working_directory", "user", "umask", "rlimits", "host_name", "member_values"),
    "links",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class StopRecord:
    signal: str = "SIGTERM"
    within_s: float = 45.0
    """From the signal to SIGKILL. The default equals a cluster's."""
    rank: int = 0
    """Lower ranks stop first."""
    ends_with_cluster: bool = False
    signal_target: str = "group"
    """The value of a `StopSignalTarget`."""
    command: str = ""
    command_settings: Mapping[str, object] | None = None
    """The fields of the agent's specification with which the stop command runs, or None without a command."""

    def to_agent(self, agent: str) -> AgentSpec:
        """Return a specification with the settings of the stop command."""
        from quaestor_actors.core.spec import AgentSpec  # noqa: PLC0415 - only few agents have such a command

        settings = {name: _to_tuples(value) for name, value in (self.command_settings or {}).items()}
        return AgentSpec(agent_type=agent, **settings)


_DEFAULT_RECORD = StopRecord()


def _to_tuples(value: object) -> Any:
    return tuple(map(_to_tuples, value)) if isinstance(value, list) else value


class StopFile:
    def __init__(self) -> None:
        self._agents: Sequence[AgentSpec] = ()
        self._shutdown_deadline_s: float | None = None
        self._content = b""

    def serialize(self, agents: Sequence[AgentSpec], *, shutdown_deadline_s: float) -> bytes:
        """Return the content, which is built anew only if an agent stops in another way than last time.

        `shutdown_deadline_s` is for agents that have no deadline of their own.
        """
        # A command that only reads the state file starts faster without these imports.
        from quaestor_actors.core.shared_agents import list_unshared_agents  # noqa: PLC0415 - see above
        from quaestor_actors.core.tree.cluster_agents import compute_stop_ranks  # noqa: PLC0415 - see above

        before, after = (
            [(each.agent_type, each.depends_on, _build_record(each, shutdown_deadline_s, 0)) for each in changed]
            for changed in list_unshared_agents(self._agents, agents)
        )
        if before != after or shutdown_deadline_s != self._shutdown_deadline_s:
            supervised = [agent for agent in agents if not agent.is_builtin_balancer]
            ranks = compute_stop_ranks(supervised)
            records = {
                each.agent_type: _build_record(each, shutdown_deadline_s, ranks[each.agent_type]) for each in supervised
            }
            self._content = json.dumps(records).encode()
        self._agents, self._shutdown_deadline_s = agents, shutdown_deadline_s
        return self._content


def _build_record(agent: AgentSpec, shutdown_deadline_s: float, rank: int) -> dict[str, object]:
    from quaestor_actors.core.spec import ShutdownAction  # noqa: PLC0415 - a command that only reads does not load it

    stop = agent.stop
    record: dict[str, object] = {
        "signal": stop.signal,
        "within_s": shutdown_deadline_s if stop.deadline_s is None else stop.deadline_s,
        "rank": rank,
        "ends_with_cluster": agent.shutdown_action is ShutdownAction.KILL,
    }
    # Version 0.2.0 reads no file with the other keys, so they appear only where they differ from their defaults.
    if stop.signal_target != _DEFAULT_RECORD.signal_target:
        record["signal_target"] = stop.signal_target
    if stop.command:
        record |= {
            "command": stop.command,
            "command_settings": {name: getattr(agent, name) for name in _COMMAND_SETTINGS},
        }
    return record


def read_stop_records(directory: Path) -> dict[str, StopRecord]:
    """Return each agent's record, or none if the file cannot be read, or an older quaestor has not written it."""
    try:
        document = json.loads((directory / STOP_FILE_NAME).read_text(encoding="utf-8"))
        return {str(agent): StopRecord(**record) for agent, record in document.items()}
    except OSError, ValueError, TypeError, AttributeError:
        return {}
