"""Creates the parts of an agent's supervisor, each with the context and the parts below it."""

from __future__ import annotations

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.agent.deferred_starts import MemberStarter
from quaestor_actors.actors.agent.gate import AgentStartGate
from quaestor_actors.actors.agent.member_notifications import MemberNotifications
from quaestor_actors.actors.agent.member_orphans import OrphanCleaner
from quaestor_actors.actors.agent.member_probes import MemberProbes
from quaestor_actors.actors.agent.member_processes import MemberProcesses
from quaestor_actors.actors.agent.member_stops import MemberStopper
from quaestor_actors.actors.agent.offer_requests import OfferStatusPoller
from quaestor_actors.actors.agent.registrations import AgentRegistrations
from quaestor_actors.actors.agent.reporter import AgentReporter
from quaestor_actors.actors.agent.state_recorder import AgentStateAndEventWriter
from quaestor_actors.actors.messages.agent import (
    StartAgent,
)
from quaestor_actors.core.process_id import ProcessId


class AgentParts(AgentContext):
    """A supervisor with the parts that perform its effects."""

    def set_up(self, message: StartAgent) -> None:
        """Take the supervisor's first message, and create the parts."""
        super().set_up(message)
        self.gate = AgentStartGate(self)
        self.recorder = AgentStateAndEventWriter(self)
        self.notifications = MemberNotifications(self)
        self.processes = MemberProcesses(self, self.notifications)
        self.orphans = OrphanCleaner(self, self.processes)
        self.stopper = MemberStopper(self, self.processes, self.orphans)
        self.starter = MemberStarter(self, self.processes, self.orphans)
        self.probes = MemberProbes(self, self.notifications)
        self.registrations = AgentRegistrations(self)
        self.offers = OfferStatusPoller(self)
        self.reporter = AgentReporter(self, self.gate, self.starter, self.orphans)

    def follow_main_process(self, member_id: str, pid: int) -> ProcessId | None:
        """See `MemberProcesses.follow_main_process`."""
        return self.processes.follow_main_process(member_id, pid)

    def poll_logs(self) -> None:
        """See `MemberLogFiles.poll_logs`."""
        self.processes.logs.poll_logs()
