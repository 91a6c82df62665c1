"""Records an agent's state for its next supervisor, its events for operators, and its restarts for metrics."""

from __future__ import annotations

from dataclasses import replace

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.adapters.records import success_file
from quaestor_actors.adapters.records.counter_file import MetricCounterFile, remove_counter_files_of_agent
from quaestor_actors.adapters.records.state_file import AgentStateFile
from quaestor_actors.core.agent import restart_kind
from quaestor_actors.core.agent.events import list_state_change_events
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.metrics.counter_files import build_restart_counter_file_name


class AgentStateAndEventWriter:
    """Writes the state file, the event log, the restart counters and the successful runs of one agent."""

    def __init__(self, agent: AgentContext) -> None:
        self._agent = agent
        name, path = agent.plan.spec.agent_type, agent.state_path
        self._state_file = agent.env.create_adapter(AgentStateFile, path)
        self._restart_counters = MetricCounterFile(path.with_name(build_restart_counter_file_name(name)))
        agent.hold(MetricCounterFile, self._restart_counters.close)
        self._success_path = agent.log_directory / f"{name}.succeeded"
        self._saved_runs: frozenset[str] = frozenset()
        self._last_saved_state = AgentState()
        self._has_write_failed = False

    @property
    def has_unsaved_changes(self) -> bool:
        """Whether a write has failed, so that `save` must be called again later."""
        return self._has_write_failed or not self._restart_counters.is_backed_by_file

    def load(self) -> AgentState:
        """Load the agent's state that the previous supervisor saved.

        The next `save` compares the new state with this one, and writes the differences to the event log.
        """
        self._last_saved_state = self._state_file.load()
        if self._agent.plan.member_rules.is_one_off:
            try:
                self._saved_runs = success_file.read_successful_runs(self._success_path)
            except OSError as error:
                self._agent.log.warning("cannot read %s: %s", self._success_path, error.strerror or error)
        return replace(self._last_saved_state, successful_runs=self._saved_runs)

    def save(self, group: AgentState) -> None:
        """Save the agent's state, and then the events and restarts that happened since the last save.

        If the state cannot be written, members keep running all the same. The next supervisor then finds them by their
        environment tags.
        """
        path = self._state_file.path
        try:
            self._state_file.save(group)
            if runs := group.successful_runs - self._saved_runs:
                success_file.add_successful_runs(path := self._success_path, runs)
                self._saved_runs = group.successful_runs
        except OSError as error:
            if not self._has_write_failed:
                self._agent.log.error("cannot write %s: %s", path, error.strerror or error)  # noqa: TRY400 - a full disk is no bug
            self._has_write_failed = True
        else:
            self._has_write_failed = False
        before, self._last_saved_state = self._last_saved_state, group
        spec = self._agent.plan.spec
        if spec.job is not None:
            # The events of a job are about its runs, and none of them is a restart.
            before = replace(before, members=group.members)
        for name, kind in restart_kind.list_restarts(before, group):
            number = MemberName.parse(name).number
            self._restart_counters.add(
                (number - 1) * len(restart_kind.RESTART_KINDS) + restart_kind.RESTART_KINDS.index(kind)
            )
        self._agent.events.write(
            list_state_change_events(before, group, agent=spec.agent_type, at=self._agent.events.now)
        )
        self._restart_counters.restore_file_if_removed()

    def remove_state_file(self) -> None:
        """Remove the agent's state file after every member has stopped.

        The event log stays.
        """
        self._state_file.remove()

    def remove_counters(self) -> None:
        """Remove the agent's counter files, when it is no longer configured."""
        remove_counter_files_of_agent(self._state_file.path.parent, self._agent.plan.spec.agent_type)
