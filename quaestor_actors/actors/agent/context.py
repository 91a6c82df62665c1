"""What all parts of an agent's supervisor share."""

from __future__ import annotations

from abc import abstractmethod

from quaestor_actors.actors.agent.specifications import AgentSpecifications
from quaestor_actors.actors.carrier import CarriedActor
from quaestor_actors.actors.event_ring import EventRecorder
from quaestor_actors.actors.messages.agent import AgentPlan, StartAgent
from quaestor_actors.core.agent.state import AgentState, Event
from quaestor_actors.core.process_id import ProcessId


class AgentContext(CarriedActor):
    """The supervisor as its parts see it: the agent's state, settings and files, and the ways back to the decisions."""

    state: AgentState

    def set_up(self, message: StartAgent) -> None:
        """Take the supervisor's first message."""
        self.state_path, self.log_directory = message.state_path, message.log_directory
        self.tag = str(message.state_path)
        """The agent's part of its members' environment tags, which is unique on this machine."""
        self.environment = self.cache_result_during_message("environment", lambda: dict(message.environment))
        """The variables that members inherit."""
        self.specs = AgentSpecifications(message.plan, self.state_path.parent.parent)
        self.events = EventRecorder(self, self.log_directory / f"{self.plan.spec.agent_type}.events")
        """The event log. All parts share it, so events that wait for disk space keep their order."""

    @property
    def plan(self) -> AgentPlan:
        """The agent's current settings."""
        return self.specs.plan

    @abstractmethod
    def apply_events(self, *events: Event) -> None:
        """Decide on events, and perform the effects. Even without any, cleanups and deferred starts go on."""

    @abstractmethod
    def on_start_slot_free(self) -> None:
        """Start the members that have waited for a slot."""

    @abstractmethod
    def follow_main_process(self, member_id: str, pid: int) -> ProcessId | None:
        """See `MemberProcesses.follow_main_process`."""

    @abstractmethod
    def poll_logs(self) -> None:
        """See `MemberLogFiles.poll_logs`."""
