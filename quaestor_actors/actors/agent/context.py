"""What all parts of an agent's supervisor share."""

from __future__ import annotations

from abc import abstractmethod

from quaestor_actors.actors.agent.specifications import Specifications
from quaestor_actors.actors.carrier import CarriedActor
from quaestor_actors.actors.event_ring import EventRecorder
from quaestor_actors.actors.messages.agent import AgentPlan, StartAgent
from quaestor_actors.core.agent.state import AgentState, Event
from quaestor_actors.core.member.state import Member, MemberRules, to_member_id
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import AgentSpec


class AgentContext(CarriedActor):
    """The supervisor as its parts see it: the agent's state, settings and files, and the ways back to the decisions."""

    state: AgentState

    def set_up(self, message: StartAgent) -> None:
        self.state_path, self.log_directory = message.state_path, message.log_directory
        self.environment = self.cached("environment", lambda: dict(message.environment))
        """The variables that members inherit."""
        self.specs = Specifications(message.plan, self.state_path.parent.parent)
        self.events = EventRecorder(self, self.log_directory / f"{self.plan.spec.agent_type}.events")
        """All parts share it, so events that wait for disk space keep their order."""

    @property
    def plan(self) -> AgentPlan:
        return self.specs.plan

    @property
    def rules(self) -> MemberRules:
        return self.specs.plan.member_rules

    def find_spec(self, member: Member) -> AgentSpec:
        return self.specs.choose_running(member, self.state)

    def tag(self, member_id: str) -> str:
        """Return how the environment tags of all of a member's processes begin. It is unique on this machine."""
        return f"{self.state_path} {to_member_id(member_id)}"

    def tag_process(self, member_id: str, incarnation: int, port: int | None) -> str:
        return f"{self.tag(member_id)} {incarnation} {port}"

    @abstractmethod
    def apply_events(self, *events: Event) -> None:
        """Decide on events, and perform the effects. Even without any, cleanups and deferred starts go on."""

    @abstractmethod
    def on_start_slot_free(self) -> None: ...

    @abstractmethod
    def follow_main_process(self, member_id: str, pid: int) -> ProcessId | None:
        """See `Processes.follow_main`."""

    @abstractmethod
    def poll_logs(self) -> None:
        """Parts call upwards only through here. In a cycle, they would outlive a removed agent."""
