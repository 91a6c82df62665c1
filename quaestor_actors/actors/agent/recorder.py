"""Records an agent's state for its next supervisor, its events for operators, and its restarts for metrics."""

from __future__ import annotations

from dataclasses import replace

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.adapters.records import success_file
from quaestor_actors.adapters.records.counter_file import MetricCounterFile, remove_agent_counters
from quaestor_actors.adapters.records.state_file import AgentStateFile
from quaestor_actors.core.agent.events import RESTART_KINDS, list_events, list_restarts
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.metrics.counter_files import name_restart_file


class Recorder:
    def __init__(self, agent: AgentContext) -> None:
        self._agent, self._name = agent, agent.plan.spec.agent_type
        self.state_file = agent.env.create_adapter(AgentStateFile, agent.state_path)
        self._counters = MetricCounterFile(agent.state_path.with_name(name_restart_file(self._name)))
        agent.hold(MetricCounterFile, self._counters.close)
        self._runs_path = agent.log_directory / f"{self._name}.succeeded"
        self._saved_runs: frozenset[str] = frozenset()
        self._saved = AgentState()
        self._has_failed = False

    @property
    def has_unsaved_changes(self) -> bool:
        return self._has_failed or not self._counters.has_file

    def load(self) -> AgentState:
        """Return the last supervisor's state. What differs from it at the next `save` becomes events."""
        self._saved = self.state_file.load()
        if self._agent.rules.is_one_off:
            try:
                self._saved_runs = success_file.read_successful_runs(self._runs_path)
            except OSError as error:
                self._agent.log.warning("cannot read %s: %s", self._runs_path, error.strerror or error)
        return replace(self._saved, successful_runs=self._saved_runs)

    def save(self) -> None:
        """If the state cannot be written, members keep running. The next supervisor then finds them by their tags."""
        state, path = self._agent.state, self.state_file.path
        try:
            self.state_file.save(state)
            if runs := state.successful_runs - self._saved_runs:
                success_file.add_successful_runs(path := self._runs_path, runs)
                self._saved_runs = state.successful_runs
        except OSError as error:
            if not self._has_failed:
                self._agent.log.error("cannot write %s: %s", path, error.strerror or error)  # noqa: TRY400 - a full disk is no bug
            self._has_failed = True
        else:
            self._has_failed = False
        before, self._saved = self._saved, state
        if self._agent.plan.spec.job is not None:
            # The events of a job are about its runs, and none of them is a restart.
            before = replace(before, members=state.members)
        for name, kind in list_restarts(before, state):
            self._counters.add((MemberName.parse(name).number - 1) * len(RESTART_KINDS) + RESTART_KINDS.index(kind))
        self._agent.events.write(list_events(before, state, agent=self._name, at=self._agent.events.now))
        self._counters.restore_file()

    def remove_counters(self) -> None:
        remove_agent_counters(self.state_file.path.parent, self._name)
