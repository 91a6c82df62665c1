"""One decision of an agent while it is being made: the draft of its state, and the moves that all its rules use."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from quaestor_actors.core.agent.member_map import MemberMap, index_members
from quaestor_actors.core.agent.state import AgentSpecChanged, AgentState
from quaestor_actors.core.member.lifecycle import decide_member
from quaestor_actors.core.member.state import (
    HEALTHY_STATES,
    LIVE_STATES,
    Effect,
    Member,
    MemberEvent,
    MemberRules,
    MemberTransition,
    Notice,
    StartRequested,
    StopRequested,
    to_member_id,
)
from quaestor_actors.core.spec import NEVER
from quaestor_actors.core.states import AgentPhase, MemberState
from quaestor_actors.util.drafts import draft, freeze

Decision = tuple[AgentState, tuple[Effect, ...]]


class Transition:
    """`state`, `state.trial` and `state.rollout` are drafts. The other attributes last for this decision only."""

    def __init__(self, before: AgentState, now: float, rules: MemberRules, draw: float) -> None:
        rules = replace(rules, settle_time_s=0.0) if before.trial.is_urgent else rules
        self.before, self.now, self.rules, self.draw = before, now, rules, draw
        self.state = state = draft(before)
        state.trial, state.rollout = draft(before.trial), draft(before.rollout)
        state.members = index_members(before.members)
        state.successors = self.successors = dict(before.successors)
        self.effects: list[Effect] = []
        self.notices: list[Notice] = []
        self.offered: set[str] = set()
        """The processes that all balancers have just confirmed."""
        self.offer_errors: dict[str, str] = {}
        self.awaiting_offer: set[str] = set()
        """The members whose successor takes over as soon as the balancers offer it."""
        self.is_run_due = False

    def finish(self) -> Decision:
        state, before = self.state, self.before
        state.trial, state.rollout = freeze(state.trial, before.trial), freeze(state.rollout, before.rollout)
        return freeze(state, before), tuple(self.effects)

    @property
    def members(self) -> MemberMap:
        return index_members(self.state.members)

    def dispatch(self, names: Iterable[str], event: MemberEvent) -> None:
        """Pass an event to the state machines of members or successors."""
        for name in names:
            if (member := self.state.find_process(name)) is not None:
                self.accept(decide_member(member, event, self.now, self.choose_rules(member), self.draw))

    def accept(self, result: MemberTransition) -> None:
        member, effects = result
        self.put(member)
        for each in effects:
            if not isinstance(each, Notice):
                self.effects.append(each)
            elif member.member_id in self.members:
                # The failure of a successor takes nothing away from the agent.
                self.notices.append(each)

    def put(self, member: Member) -> None:
        if member.member_id in self.state.members:
            self.state.members = self.members.with_entries({member.member_id: member})
        else:
            self.successors[to_member_id(member.member_id)] = member

    def choose_rules(self, member: Member) -> MemberRules:
        rules, trial = self.rules, self.state.trial
        if rules.failure_threshold == NEVER and not trial.is_proven and trial.tries(member):
            # Otherwise the change would wait for it without end.
            rules = replace(rules, failure_threshold=1)
        return replace(rules, is_dependency_away=True) if self.state.dependencies.away else rules

    def find_highest_incarnation(self, name: str) -> int:
        both = filter(None, (self.members.get(name), self.successors.get(name)))
        return max([self.state.retired.get(name, 0), *(each.incarnation for each in both)])

    def retire(self, names: list[str]) -> None:
        """Remember the numbers of processes that are about to be forgotten, so that no later one gets them."""
        if names:
            self.state.retired = {**self.state.retired, **{name: self.find_highest_incarnation(name) for name in names}}

    # Phases

    def enter(self, phase: AgentPhase, reason: str = "") -> None:
        self.state.phase, self.state.reason = phase, reason

    def activate(self) -> None:
        self.enter(AgentPhase.RUNNING if self.state.can_start_members else AgentPhase.WAITING)

    def revive(self) -> None:
        if self.state.phase in {AgentPhase.GAVE_UP, AgentPhase.DONE}:
            self.activate()
            self.state.restart_times = ()

    # Which members have which configuration

    def configure(self, event: AgentSpecChanged) -> bool:
        """Start the members that are added, and stop the removed ones. Return whether any was added."""
        state, old, configured = self.state, self.members, event.configured
        new = {name: self._create(name, event) for name in configured if name not in old}
        back = [name for name in configured if name not in new and not old[name].configured]
        removed = {name: member for name, member in old.items() if name not in configured}
        # A new map also drops the results of the queries about the previous configuration.
        state.members = MemberMap({name: new.get(name) or old[name] for name in configured} | removed)
        state.configured = configured
        for name in (*back, *removed):
            self.put(replace(old[name], configured=name in configured))
        self.dispatch(removed, StopRequested(event.removed_reason))
        if state.phase is AgentPhase.DONE:
            self.dispatch(new, StopRequested(f"auto shutdown: {state.reason}"))
        elif state.phase is not AgentPhase.STOPPING:
            self.dispatch(back, StartRequested(event.added_reason))
        return bool(new or back)

    def _create(self, name: str, event: AgentSpecChanged) -> Member:
        last_good, retired = self.state.trial.last_good, self.state.retired.get(name, 0)
        is_added = self.members or (last_good is not None and name not in last_good)
        reason = event.added_reason if is_added else event.first_reason
        member = Member(member_id=name, reason=reason, since=self.now, incarnation=retired, retired=retired)
        if self.rules.min_members is None:
            return member
        return replace(member, state=MemberState.STOPPED, reason="no call needs it", should_run=False, is_spare=True)

    def follow_trial(self) -> None:
        """Call this after `trial.switched` has changed."""
        if (trial := self.state.trial).last_good is not None:
            reason = trial.stop_reason or "no longer configured"
            self.configure(AgentSpecChanged(trial.configured, removed_reason=reason))

    def fail_trial(self, name: str, reason: str) -> None:
        self.state.trial.fail(name, reason)
        self.follow_trial()

    def switch(self, names: list[str]) -> None:
        """Give the new configuration to the next processes of members that are about to stop, or have none."""
        if not names:
            return
        trial, members = self.state.trial, self.members
        trial.switch(names, self.now)
        if self.rules.has_health_check:
            trial.served |= {name for name in names if name in members and members[name].state in HEALTHY_STATES}
        self.follow_trial()
        self.await_offers(names)

    def switch_and_start(self, names: list[str]) -> None:
        known = [name for name in names if name in self.members]
        self.switch(names)
        down = [name for name in known if self.members[name].state not in LIVE_STATES]
        self.dispatch(down, StartRequested(self.state.trial.replacement_reason))

    def await_offers(self, names: list[str]) -> None:
        if names and self.rules.offer_timeout_s is not None:
            self.state.unoffered |= set(names)
