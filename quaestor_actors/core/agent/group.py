"""Decides which members of an agent start, which restart together, and when the agent gives up.

    waiting -> running -> stopping
                 |  ^
                 |  +---- started by hand, or with a new configuration
                 +--> gave_up      too many restarts, or the failure of a member that the others need
                 +--> done         its members have done their work (auto shutdown)

`core.member.lifecycle` decides about each member alone. This machine decides what that means for the other members.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import replace
from types import MappingProxyType
from typing import assert_never

from quaestor_actors.core.agent import failing_calls, offers, one_off, ports, rolling, successors, trial
from quaestor_actors.core.agent.failing_calls import Watch
from quaestor_actors.core.agent.launch import OF_JOB
from quaestor_actors.core.agent.offers import Offers
from quaestor_actors.core.agent.rolling import Rollout
from quaestor_actors.core.agent.state import (
    CallsCounted,
    DeadlinesDue,
    Event,
    GateClosed,
    GateOpened,
    Group,
    MemberFact,
    MembersReconfigured,
    OffersAnswered,
    Phase,
    ReplaceAll,
    RestartMember,
    RestartRolling,
    RunDue,
    StartAll,
    StopAll,
)
from quaestor_actors.core.agent.successors import Fate, Verdict
from quaestor_actors.core.agent.trial import Trial
from quaestor_actors.core.member import lifecycle
from quaestor_actors.core.member.state import (
    AT_REST,
    CHECKED,
    LIVE,
    UP,
    Admitted,
    BecameIdle,
    DeadlinePassed,
    DrainRequested,
    Effect,
    Fact,
    Member,
    MemberDone,
    MemberGaveUp,
    MemberRules,
    MemberState,
    Notice,
    PortHeld,
    RegisterMember,
    ReplaceRequested,
    RestartDue,
    RulesChanged,
    SpawnFailed,
    StartProbe,
    StartRequested,
    StopRequested,
    SwitchProcesses,
    UndrainRequested,
    WatchIdle,
    beside,
    own_name,
)
from quaestor_actors.core.restart import AutoShutdown, Strategy

Step = tuple[Group, tuple[Effect, ...]]
RELEASED = "another member needs its port or its data"


def member_names(agent_type: str, count: int) -> list[str]:
    """Return the ids of an agent's members: `TYPE/1` ... `TYPE/count`."""
    return [f"{agent_type}/{number}" for number in range(1, count + 1)]


def create(configured: Mapping[str, str]) -> Group:
    """Return a group of these members, none of which is started yet."""
    members = {name: Member(member_id=name, reason="cluster start") for name in configured}
    goal = MappingProxyType(dict(configured))
    return Group(members=MappingProxyType(members), configured=goal, trial=Trial(goal=goal))


def decide(
    group: Group,
    events: Iterable[Event],
    now: float,
    rules: MemberRules,
    draw: float,
    *,
    free_starts: int | None = None,
) -> Step:
    """Return the group after events that came at the same time, and the effects that they call for, in order.

    With `free_starts`, no more members start now, apart from those that replace a failed process.
    """
    decision = _Decision(group, now, rules, draw, free_starts)
    for event in events:
        decision.handle(event)
    decision.settle()
    return decision.result()


def resume(group: Group, alive: Iterable[str], now: float, rules: MemberRules, draw: float) -> Step:
    """Take over a group whose supervisor died; `alive` names the members whose recorded process still runs."""
    decision = _Decision(group, now, rules, draw)
    living = frozenset(alive)
    for member in group.everyone:
        decision.add(lifecycle.resume(member, alive=member.member_id in living, now=now, rules=rules, draw=draw))
    decision.settle()
    return decision.result()


def leave(group: Group) -> Group:
    """Return the group as its supervisor leaves it when the cluster ends in order: the next start begins anew."""
    return replace(group, is_kept=False)


def next_deadline(group: Group) -> float | None:
    """Return when time alone next changes the group; None: no member waits for time."""
    times = [group.settles_at, *(member.deadline for member in group.everyone)]
    return min((at for at in times if at is not None), default=None)


def all_stopped(group: Group) -> bool:
    """Return whether no member has a process, or waits for the next try."""
    return all(member.state in AT_REST or member.state is MemberState.PENDING for member in group.everyone)


def _rests_on_purpose(member: Member) -> bool:
    """Return whether an operator stopped the member, or it has done its work."""
    return not member.wanted and member.afterwards is MemberState.STOPPED


class _Decision:
    """One decision under way: the group so far, and the effects that it has caused."""

    def __init__(
        self, group: Group, now: float, rules: MemberRules, draw: float, free_starts: int | None = None
    ) -> None:
        self._group = group
        self._members = dict(group.members)
        self._beside = dict(group.beside)
        self._effects: list[Effect] = []
        self._notices: list[Notice] = []
        self._idle: set[str] = set()
        self._confirmed: set[str] = set()
        """The processes that all balancers offer at this moment."""
        self._refused: dict[str, str] = {}
        """Those whose time for that is over, with the reason."""
        self._ready: set[str] = set()
        """The successors that take over as soon as they are confirmed."""
        self._is_run_due = False
        self._now = now
        self._rules = rules
        self._draw = draw
        self._free_starts = free_starts

    def result(self) -> Step:
        group = replace(self._group, members=MappingProxyType(self._members), beside=MappingProxyType(self._beside))
        return group, tuple(self._effects)

    def add(self, step: tuple[Member, tuple[Effect | Notice, ...]]) -> None:
        """Take over the decision of one member's machine."""
        member, caused = step
        is_own = member.member_id in self._members
        if is_own:
            self._members[member.member_id] = member
        else:
            self._beside[own_name(member.member_id)] = member
        for each in caused:
            if not isinstance(each, Notice):
                self._effects.append(each)
            elif is_own:
                # The failure of a successor takes nothing away from the agent.
                self._notices.append(each)

    def _find(self, name: str) -> Member | None:
        return self._members.get(name) or self._beside.get(own_name(name))

    def _apply(self, names: Iterable[str], fact: Fact) -> None:
        """Let the machines of these members decide on a fact."""
        for name in names:
            if (member := self._find(name)) is not None:
                self.add(lifecycle.decide(member, fact, self._now, self._rules, self._draw))

    def _enter(self, phase: Phase, reason: str) -> None:
        self._group = replace(self._group, phase=phase, reason=reason)

    # Events

    def handle(self, event: Event) -> None:  # noqa: C901, PLR0912 - a table
        match event:
            case StartAll():
                self._start_all(event)
            case GateOpened():
                self._group = replace(self._group, gate_open=True)
                if self._group.phase is Phase.WAITING:
                    self._enter(Phase.RUNNING, "")
            case GateClosed():
                self._group = replace(self._group, gate_open=False)
                if self._group.phase in {Phase.RUNNING, Phase.WAITING}:
                    self._enter(Phase.WAITING, event.reason)
            case StopAll():
                self._enter(Phase.STOPPING, event.reason)
                stopped = [member.member_id for member in self._everyone]
                self._apply(stopped, StopRequested(reason=event.reason, force=event.force))
            case ReplaceAll():
                self._replace_all(event)
            case MembersReconfigured():
                self._reconfigure(event)
            case MemberFact():
                self._member_fact(event)
            case RestartMember():
                if self._prepare_start(event.member_id):
                    self._restart([event.member_id], event.reason, by_hand=True)
            case RestartRolling():
                names = tuple(name for name in event.members if self._prepare_start(name))
                rollout = Rollout(reason=event.reason, left=names, number=self._group.rollout.number + 1)
                self._group = replace(self._group, rollout=rollout, ends_first=False)
            case RunDue():
                self._is_run_due = True
                self._apply(list(self._group.configured), StartRequested(reason=event.reason))
            case OffersAnswered():
                self._take_answers(event)
            case CallsCounted():
                self._judge_calls(event)
            case DeadlinesDue():
                due = [m.member_id for m in self._everyone if m.deadline is not None and m.deadline <= self._now]
                self._apply(due, DeadlinePassed())
            case _:
                assert_never(event)

    @property
    def _everyone(self) -> tuple[Member, ...]:
        return *self._members.values(), *self._beside.values()

    def _start_all(self, event: StartAll) -> None:
        continues = self._group.is_kept and self._group.phase is not Phase.STOPPING
        self._group = replace(self._group, gate_open=event.gate_open, is_kept=True)
        if event.fresh and continues and self._group.phase is Phase.DONE:
            return
        if event.fresh:
            # A member that was lost with the cluster has not failed, so it does not back off either.
            at_rest = AT_REST | {MemberState.BACKING_OFF}
            down = [m for m in self._members.values() if m.state in at_rest or not m.wanted]
            if continues:
                down = [m for m in down if not _rests_on_purpose(m)]
            else:
                self._group = replace(self._group, has_completed=False)
                self._apply(list(self._members), UndrainRequested(reason="cluster start"))
            names = [m.member_id for m in down if m.member_id in self._group.configured]
            self._apply(names, StartRequested(reason="cluster start"))
            self._group = replace(self._group, restarts=())
        if event.fresh or self._group.phase in {Phase.WAITING, Phase.RUNNING}:
            self._run()

    def _replace_all(self, event: ReplaceAll) -> None:
        if self._group.phase is Phase.STOPPING:
            return
        names = [name for name in self._members if name in self._group.configured]
        self._group = replace(self._group, restarts=(), held=frozenset(names))
        self._run()
        self._restart(names, event.reason)

    def _restart(self, names: Iterable[str], reason: str, *, by_hand: bool = False) -> None:
        """Replace the processes of members, and start members that have none."""
        for name in names:
            live = self._members[name].state in LIVE
            if live and not self._members[name].wanted:
                self._apply([name], StartRequested(reason=reason))
            again = ReplaceRequested(reason=reason, by_hand=by_hand) if live else StartRequested(reason=reason)
            self._apply([name], again)

    def _reconfigure(self, event: MembersReconfigured) -> None:
        # A job that becomes a service no longer waits for its time.
        jobs = [name for name, before in self._group.configured.items() if before.startswith(OF_JOB)]
        released = event.released - self._group.trial.released
        if event.change == self._group.trial.number:
            self._hand_over(released)
        else:
            self._group = replace(self._group, calls=Watch())
        change = trial.begin(self._group.trial, self._members, event.trial, self._now)
        self._group = replace(
            self._group, trial=change, ports=event.ports, former_ports=event.former_ports, ends_first=False
        )
        has_new = self._configure(change.configured, added=event.added, gone=RELEASED if released else event.gone)
        self._apply(list(self._group.configured), RulesChanged())
        if self._group.phase in {Phase.STOPPING, Phase.DONE}:
            return
        if not self._rules.is_job:
            self._apply([name for name in jobs if name in self._group.configured], StartRequested(reason=event.added))
        self._retry_changed(has_new=has_new)

    def _hand_over(self, names: AbstractSet[str]) -> None:
        """Let the proven successors of members take over, because the places of the old processes are needed."""
        change = self._group.trial
        for name in filter(self._is_for_change, sorted(names) if change.is_proven else ()):
            successor, member = self._beside.get(name), self._members.get(name)
            if successor is not None and successor.state in UP and member and member.state in UP:
                self._switch(name)

    def _configure(self, configured: Mapping[str, str], *, added: str, gone: str) -> bool:
        """Have these members from now on, and start and stop the difference; return whether any is new."""
        new = {name: self._new_member(name, added) for name in configured if name not in self._members}
        others = {name: member for name, member in self._members.items() if name not in configured}
        self._members = {name: new.get(name) or self._members[name] for name in configured} | others
        self._group = replace(self._group, configured=configured)
        back = [name for name in configured if not self._members[name].configured]
        for name in (*back, *others):
            self._members[name] = replace(self._members[name], configured=name in configured)
        self._apply(others, StopRequested(reason=gone))
        if self._group.phase is Phase.DONE:
            self._apply(new, StopRequested(reason=f"auto shutdown: {self._group.reason}"))
        elif self._group.phase is not Phase.STOPPING:
            self._apply(back, StartRequested(reason=added))
        return bool(new or back)

    def _new_member(self, name: str, added: str) -> Member:
        former = self._group.trial.former
        reason = added if self._members or (former is not None and name not in former) else "cluster start"
        last = self._group.retired.get(name, 0)
        return Member(member_id=name, reason=reason, since=self._now, incarnation=last, retired=last)

    def _retry_changed(self, *, has_new: bool) -> None:
        """Restart failed members and finished tasks whose `LaunchSpec` has changed."""
        configured = {} if self._rules.is_one_off else self._group.configured
        changed = [n for n, m in self._members.items() if n in configured and m.process is None and m.fingerprint]
        changed = [name for name in changed if self._members[name].fingerprint != configured[name]]
        if changed or has_new:
            self._run_again()
        failed = {MemberState.FAILED, MemberState.BACKING_OFF}
        down = (self._members[name] for name in changed)
        retry = [m.member_id for m in down if m.state in failed or m.completed or m.has_failed_run]
        self._apply(retry, StartRequested(reason="its configuration changed"))

    def _member_fact(self, event: MemberFact) -> None:
        if event.member_id not in self._members:
            if isinstance(event.fact, PortHeld):
                self._end_first(own_name(event.member_id), event.fact)
            self._apply([event.member_id], event.fact)
            return
        if isinstance(event.fact, StartRequested) and not self._prepare_start(event.member_id):
            return
        if isinstance(event.fact, BecameIdle) and event.fact.incarnation == self._members[event.member_id].incarnation:
            self._idle.add(event.member_id)
        if isinstance(event.fact, StopRequested):
            self._group = replace(self._group, rollout=rolling.without(self._group.rollout, event.member_id))
        self._apply([event.member_id], event.fact)

    def _end_first(self, name: str, held: PortHeld) -> None:
        """Give up a successor whose port does not become free while its member runs."""
        successor = self._beside.get(name)
        if successor is None or successor.incarnation != held.incarnation:
            return
        if held.holder != name and self._group.trial.is_open:
            # The plan has released that member.
            return
        by_hand = name in self._group.rollout.under_way
        rollout = rolling.again(self._group.rollout, name) if by_hand else self._group.rollout
        self._group = replace(self._group, rollout=rollout, ends_first=True)
        self._stop_beside(name, f"port {held.port} is in use, and cannot be shared")
        self._apply([beside(name)], SpawnFailed(incarnation=held.incarnation, reason="the member ends first"))

    def _prepare_start(self, name: str) -> bool:
        """Return whether an operator may start a member; if so, the agent runs again in case it did not."""
        if self._group.phase is Phase.STOPPING or name not in self._group.configured:
            return False
        self._run_again()
        return True

    def _run_again(self) -> None:
        if self._group.phase in {Phase.GAVE_UP, Phase.DONE}:
            self._run()
            self._group = replace(self._group, restarts=())

    def _run(self) -> None:
        self._enter(Phase.RUNNING if self._group.gate_open else Phase.WAITING, "")

    # The consequences for the other members

    def settle(self) -> None:
        """Draw all consequences: strategy, intensity, auto shutdown, recycling, and the next starts."""
        while self._notices:
            notices, self._notices = self._notices, []
            # Ends of the same moment arrive in any order. The specification's order decides whose strategy comes first.
            order = list(self._members)
            for notice in sorted(notices, key=lambda each: order.index(each.member_id)):
                self._handle_notice(notice)
        self._release_held()
        self._judge_unconfirmed()
        if self._rules.is_one_off:
            self._advance_one_off()
        else:
            self._advance_change()
        self._forget_ended()
        self._advance_rollout()
        if self._group.phase is Phase.RUNNING:
            self._replace_rolling()
            self._rest_job()
            self._admit_pending()
        gone = [n for n, m in self._members.items() if n not in self._group.configured and m.state in AT_REST]
        self._note_retired({name: self._used(name) for name in gone})
        for name in gone:
            del self._members[name]
        self._note_asked()
        self._note_settling()

    def _forget_ended(self) -> None:
        """Forget second processes that have ended; their places are free for the next ones."""
        ended = [name for name, other in self._beside.items() if not other.wanted and other.state in AT_REST]
        # The next process of the member must have a number that no other process had.
        self._note_retired({name: self._used(name) for name in ended})
        for name in ended:
            del self._beside[name]

    def _note_retired(self, incarnations: Mapping[str, int]) -> None:
        if incarnations:
            self._group = replace(self._group, retired=MappingProxyType({**self._group.retired, **incarnations}))

    def _handle_notice(self, notice: Notice) -> None:
        if self._group.phase not in {Phase.RUNNING, Phase.WAITING}:
            return
        change, member = self._group.trial, self._members[notice.member_id]
        if change.is_had_by(member) and (not isinstance(notice, MemberDone) or change.has_ended_early(member)):
            self._handle_failed_trial(notice)
            return
        match notice:
            case RestartDue():
                self._restart_due(notice)
            case MemberGaveUp():
                if self._rules.essential or self._rules.strategy is not Strategy.ONE_FOR_ONE:
                    self._give_up(f"{notice.member_id}: {notice.reason}")
            case MemberDone():
                self._member_done(notice)
            case _:
                assert_never(notice)

    def _handle_failed_trial(self, notice: Notice) -> None:
        """Keep the failure of a specification on trial away from the members that have the last good one."""
        if isinstance(notice, RestartDue) and notice.member_id not in self._group.held:
            tried = (n for n in self._companions(notice.member_id) if self._group.trial.is_had_by(self._members[n]))
            self._restart_with(notice.member_id, list(tried))

    def _restart_due(self, notice: RestartDue) -> None:
        if notice.member_id in self._group.held:
            # It is part of a common restart that is already under way and already counted.
            return
        intensity = self._rules.intensity
        if intensity is not None:
            recent = (*intensity.recent(self._group.restarts, self._now), self._now)
            self._group = replace(self._group, restarts=recent)
            if len(recent) > intensity.limit:
                within = f"{len(recent)} restarts within {intensity.period_s:g} s (limit {intensity.limit})"
                own = StopRequested(reason=f"{notice.reason}; given up after {within}", afterwards=MemberState.FAILED)
                self._apply([notice.member_id], own)
                self._give_up(f"{notice.member_id}: {notice.reason}; {within}")
                return
        self._restart_with(notice.member_id, self._companions(notice.member_id))

    def _restart_with(self, name: str, companions: list[str]) -> None:
        if not companions:
            return
        self._group = replace(self._group, held=self._group.held | {name} | frozenset(companions))
        reason = f"restarted with {name} ({self._rules.strategy.value})"
        self._apply(reversed(companions), ReplaceRequested(reason=reason))

    def _companions(self, name: str) -> list[str]:
        """Return the members that restart together with one, by the strategy; members at rest are left out."""
        if self._rules.strategy is Strategy.ONE_FOR_ONE:
            return []
        order = list(self._members)
        others = order if self._rules.strategy is Strategy.ONE_FOR_ALL else order[order.index(name) + 1 :]
        # A member that failed by itself is still wanted, so its state counts, too.
        active = {n for n, member in self._members.items() if member.wanted and member.state not in AT_REST}
        return [other for other in others if other != name and other in active]

    def _give_up(self, reason: str) -> None:
        self._enter(Phase.GAVE_UP, reason)
        self._group = replace(self._group, held=frozenset())
        # A member that failed by itself, or that an operator stopped, keeps its own reason.
        others = [m.member_id for m in self._members.values() if m.state not in AT_REST and m.wanted]
        self._apply(others, StopRequested(reason=f"{reason}; agent given up", afterwards=MemberState.FAILED))

    def _member_done(self, notice: MemberDone) -> None:
        match self._rules.auto_shutdown:
            case AutoShutdown.NEVER:
                return
            case AutoShutdown.ALL_SIGNIFICANT if any(m.state not in AT_REST for m in self._members.values()):
                return
            case _:
                self._enter(Phase.DONE, f"{notice.member_id} {notice.reason}")
                self._apply(list(self._members), StopRequested(reason=f"auto shutdown: {self._group.reason}"))

    def _release_held(self) -> None:
        """Let members that restart together start, as soon as none of them is ending or backing off.

        Some of them may be up without having been asked to end: their supervisor died before it had written down that
        they restart, and its successor found them so.
        """
        busy = {MemberState.DRAINING, MemberState.STOPPING, MemberState.BACKING_OFF}
        held = [self._members[name] for name in self._group.held if name in self._members]
        if held and not any(member.state in busy for member in held):
            self._group = replace(self._group, held=frozenset())

    def _advance_rollout(self) -> None:
        group = self._group
        progress = rolling.advanced(group.rollout, self._members, group.offers.unconfirmed)
        if progress.is_active and group.phase not in {Phase.RUNNING, Phase.WAITING}:
            progress = rolling.aborted(progress, group.reason or "the agent stops")
        if progress != group.rollout:
            self._group = replace(group, rollout=progress)

    def _replace_rolling(self) -> None:
        """Replace outdated and recycled members, and members of a rolling restart, as far as the limits allow."""
        if self._group.held:
            return
        self._try_check()
        goals = self._choose_goals()
        left, by_hand = self._group.rollout.left, self._group.rollout.reason
        # A member without a process serves no clients, so it may start at once.
        down = [name for name in left if self._members[name].state not in CHECKED]
        rollout = rolling.begun(self._group.rollout, self._members, down)
        self._apply(down, StartRequested(reason=by_hand))
        limit = self._rules.max_unavailable
        max_surge = 0 if self._group.ends_first else self._rules.max_surge
        staying = self._group.trial.goal if self._group.trial.former is not None else goals
        choice = rolling.choose(
            # A member that has been given up, and that the change removes, must not hold up the others.
            {name: each for name, each in self._members.items() if name in staying or each.state not in AT_REST},
            goals,
            limit,
            self._idle,
            dict.fromkeys(rollout.left, by_hand),
            max_surge=max_surge,
            beside=frozenset(self._beside),
            unconfirmed=self._group.offers.unconfirmed,
        )
        begun = {**choice.replaced, **choice.followed}
        rollout = rolling.begun(rollout, self._members, [name for name in rollout.left if name in begun])
        failed = [n for n, m in self._members.items() if m.state is MemberState.FAILED and n in self._group.configured]
        if not max_surge:
            rollout = rolling.unless_stuck(rollout, failed, limit)
        self._group = replace(self._group, rollout=rollout)
        left_to_change = self._group.trial.left()
        self._take_on(n for n in choice.replaced if n in left_to_change and goals[n] != self._group.configured.get(n))
        self._await_offers([*down, *choice.replaced])
        for name, reason in choice.replaced.items():
            self._apply([name], ReplaceRequested(reason=reason, by_hand=reason == by_hand))
        for name, reason in choice.followed.items():
            self._start_successor(name, reason)
        for name in choice.watched:
            self._members[name] = replace(self._members[name], idle_watched=True)
            self._effects.append(WatchIdle(member_id=name, incarnation=self._members[name].incarnation))

    def _choose_goals(self) -> Mapping[str, str]:
        """Return the fingerprint to which each member changes now, and start those that have no process."""
        change = self._group.trial
        if self._rules.is_one_off:
            return self._keep(self._group.configured, self._members)
        kept = {name: port for name, port in self._group.former_ports.items() if name not in change.taken}
        blocked = ports.find_blocked(self._group.ports, self._everyone, kept) if self._group.ports else frozenset[str]()
        if change.former is not None:
            followed = frozenset(
                name for name, other in self._beside.items() if other.wanted and self._is_for_change(name)
            )
            goals = trial.choose_goals(change, self._members, followed=followed, blocked=blocked)
            self._start_with(goals)
            return goals
        if not blocked:
            return self._group.configured
        outdated = rolling.outdated(self._members, self._group.configured)
        if not self._beside and blocked.issuperset(outdated):
            # Each has the port of the next one.
            self._apply(outdated, ReplaceRequested(reason=rolling.CHANGED))
        return self._keep(self._group.configured, blocked)

    def _keep(self, goals: Mapping[str, str], names: Iterable[str]) -> Mapping[str, str]:
        """Return goals by which these members keep their processes."""
        return {**goals, **{name: self._members[name].fingerprint for name in names if name in self._members}}

    def _rest_job(self) -> None:
        """Keep a job from starting for any other reason than a run that is due."""
        if self._rules.is_job and not self._is_run_due:
            pending = [name for name, member in self._members.items() if member.state is MemberState.PENDING]
            self._apply(pending, StopRequested(reason="waits for its time"))

    def _admit_pending(self) -> None:
        """Let pending members start, as many at the same time as the rules allow."""
        limit = self._rules.start_concurrency if self._rules.probed else None
        everyone = self._everyone
        starting = sum(member.state is MemberState.STARTING for member in everyone)
        for member in everyone:
            name = own_name(member.member_id)
            if limit is not None and starting >= limit:
                return
            if member.state is not MemberState.PENDING or not member.wanted or name in self._group.held:
                continue
            if name not in self._group.configured:
                continue
            if self._free_starts is not None:
                # Clients miss a member that has failed. All others can wait for their turn.
                if self._free_starts <= 0 and not member.failures:
                    continue
                self._free_starts -= 1
            self._admit(member)
            starting += 1

    def _admit(self, member: Member) -> None:
        """Let a member start, under a number that no other process of its name has had."""
        name = own_name(member.member_id)
        if skipped := max(0, self._used(name) - member.incarnation):
            # Only processes that took the place of another one count as restarts.
            incarnation, retired = member.incarnation + skipped, member.retired + skipped
            self.add((replace(member, incarnation=incarnation, retired=retired), ()))
        fingerprint = self._group.configured[name] if member.member_id == name else self._goal_of(name)
        self._apply([member.member_id], Admitted(fingerprint=fingerprint))

    def _used(self, name: str) -> int:
        """Return the highest number that a process of this name has."""
        own = (member.incarnation for member in (self._members.get(name), self._beside.get(name)) if member is not None)
        return max(*own, self._group.retired.get(name, 0), 0)

    # A changed specification, and the successors beside members

    def _use_trial(self, changed: Trial) -> None:
        if changed is (before := self._group.trial):
            return
        self._group = replace(self._group, trial=changed)
        if changed.former is not None and changed.taken is not before.taken:
            self._configure(
                changed.configured, added="added to the configuration", gone=changed.stopped or "no longer configured"
            )

    def _goal_of(self, name: str) -> str:
        """Return the fingerprint that a successor of a member gets."""
        return self._group.trial.goal[name] if self._is_for_change(name) else self._group.configured[name]

    def _is_for_change(self, name: str) -> bool:
        """Return whether the successor of a member tries the change. That of a rolling restart changes nothing."""
        change = self._group.trial
        return change.is_open and name not in self._group.rollout.under_way and name in change.left()

    def _take_on(self, names: Iterable[str]) -> None:
        """Give members the new specification; their processes end now, or they have none."""
        if names := list(names):
            change = trial.take(self._group.trial, names, self._now, is_proven=False)
            up = (n for n in names if self._rules.probed and n in self._members and self._members[n].state in UP)
            self._use_trial(replace(change, served=change.served.union(up)))
            self._await_offers(names)

    def _start_with(self, goals: Mapping[str, str]) -> None:
        """Let new members, and those without a process, start with the new specification."""
        configured = self._group.configured
        changed = (name for name, goal in goals.items() if goal != configured.get(name) and name not in self._beside)
        self._start_anew([name for name in changed if name not in configured or self._members[name].state not in LIVE])

    def _start_anew(self, names: list[str]) -> None:
        known = [name for name in names if name in self._members]
        self._take_on(names)
        down = [name for name in known if self._members[name].state not in LIVE]
        self._apply(down, StartRequested(reason=rolling.CHANGED))

    def _advance_one_off(self) -> None:
        """Judge the runs of a one-off step, and start or stop them for a change."""
        if self._group.phase is Phase.STOPPING:
            return
        self._use_trial(one_off.judge(self._group.trial, self._members))
        change, configured = self._group.trial, self._group.configured
        if configured and one_off.have_completed(configured, self._members):
            self._group = replace(self._group, has_completed=True)
        is_limited = one_off.has_time_limit(change, self._members, had_one=self._group.has_time_limit)
        self._group = replace(self._group, has_time_limit=is_limited)
        late = [name for name, at in self._list_run_deadlines().items() if at <= self._now]
        self._apply(late, StopRequested(reason=one_off.describe_overdue(self._rules.max_run_s)))
        if due := one_off.find_due(change, self._members):
            self._run_again()
            self._start_anew(due)
            return
        for name, fingerprint in configured.items():
            if name in self._members and one_off.has_failed_for_other(self._members[name], fingerprint):
                self._run_again()
                if self._group.has_completed:
                    self._members[name] = one_off.restore(self._members[name], self._now)
                else:
                    self._apply([name], StartRequested(reason=rolling.CHANGED))

    def _list_run_deadlines(self) -> dict[str, float]:
        return one_off.list_deadlines(self._members, self._rules.max_run_s) if self._group.has_time_limit else {}

    def _start_successor(self, name: str, reason: str) -> None:
        """Start a process that takes the place of a member as soon as it serves."""
        member = self._members[name]
        self._beside[name] = Member(
            member_id=beside(name),
            reason=reason,
            since=self._now,
            incarnation=member.incarnation,
            retired=member.retired,
        )

    def _try_check(self) -> None:
        """Check one member in the new way beside the former one, before that decides about any of them."""
        if not self._group.trial.tries_check or self._beside:
            return
        for name, member in self._members.items():
            if member.state in UP and member.process is not None and name in self._group.configured:
                # The check does not own the process: whatever it finds, the process goes on.
                tried = Member(
                    member_id=beside(name),
                    state=MemberState.STARTING,
                    reason="the new health check is tried",
                    since=self._now,
                    incarnation=member.incarnation,
                    process=member.process,
                    port=member.port,
                    foreign=True,
                    fingerprint=member.fingerprint,
                    deadline=self._now + self._rules.startup_deadline_s,
                )
                self._beside[name] = tried
                self._effects.append(StartProbe(member_id=tried.member_id, incarnation=tried.incarnation))
                return
        if not any(trial.is_well(self._members[name]) for name in self._group.configured if name in self._members):
            # Nobody serves by the former check, so the new one may be the remedy.
            self._use_trial(replace(self._group.trial, is_proven=True))

    def _judge_check(self, name: str, tried: Member) -> None:
        change, member = self._group.trial, self._members.get(name)
        failure = trial.find_failure(tried)
        if member is None or member.process is None or (tried.process is not None and member.process != tried.process):
            self._stop_beside(name, "the health check need not be tried any more")
        elif failure and change.tries_check:
            self._use_trial(trial.fail(change, name, f"the changed health check fails: {tried.check or failure}"))
            self._stop_beside(name, "the previous health check continues")
        elif not change.tries_check:
            is_right = change.is_proven and change.has_new_check
            self._stop_beside(name, f"the health check {'is right' if is_right else 'need not be tried any more'}")

    def _advance_change(self) -> None:
        """Let successors that serve take over, and stop the change if a new process has failed."""
        waiting = {beside(name) for name in self._beside if self._awaits_offer(name)} | self._group.offers.unconfirmed
        change = trial.judge(
            self._group.trial, self._members, self._beside, self._now, self._rules.settle_s, unconfirmed=waiting
        )
        self._use_trial(change)
        if change.is_open and self._group.phase is Phase.GAVE_UP and trial.count_missing(change, self._members):
            # The change may be the remedy.
            self._run_again()
        for name, other in list(self._beside.items()):
            member = self._members.get(name)
            # A successor gets a number of its own with its start.
            is_same = member is not None and other.fingerprint and other.incarnation == member.incarnation
            if other.wanted and (is_same or other.foreign):
                self._judge_check(name, other)
            elif other.wanted:
                self._judge_successor(name, other)

    def _judge_successor(self, name: str, successor: Member) -> None:
        member = self._members.get(name)
        if member is None or name not in self._group.configured:
            self._stop_beside(name, "the member is no longer configured")
            return
        change, by_hand = self._group.trial, name in self._group.rollout.under_way
        verdict = successors.judged(successor, member, change, goal=self._goal_of(name), by_hand=by_hand)
        # Without a trial or an operator, there is nothing that could fail. So both processes serve on.
        may_fail = by_hand or self._is_for_change(name)
        if may_fail and verdict.fate in {Fate.WAITS, Fate.TAKES_OVER} and beside(name) in self._refused:
            verdict = Verdict(fate=Fate.FAILED, reason=self._refused[beside(name)])
        match verdict.fate:
            case Fate.WAITS:
                return
            case Fate.TAKES_OVER if self._awaits_offer(name):
                self._ready.add(name)
            case Fate.TAKES_OVER:
                self._switch(name)
            case Fate.NOT_NEEDED:
                self._stop_beside(name, verdict.reason)
            case Fate.FAILED:
                if self._is_for_change(name):
                    self._use_trial(trial.fail(change, name, verdict.reason))
                if by_hand:
                    what = "" if beside(name) in self._refused else " did not serve after its restart"
                    why = f"{name}{what}: {verdict.reason}"
                    self._group = replace(self._group, rollout=rolling.aborted(self._group.rollout, why))
                self._stop_beside(name, f"{verdict.reason}; the previous process keeps running")
            case _:
                assert_never(verdict.fate)

    def _stop_beside(self, name: str, reason: str) -> None:
        self._apply([beside(name)], StopRequested(reason=reason))

    def _switch(self, name: str) -> None:
        """Let a successor take the place of a member, whose former process drains and ends."""
        former, successor = self._members[name], self._beside[name]
        self._members[name] = replace(successor, member_id=name)
        self._beside[name] = replace(former, member_id=beside(name))
        if self._is_for_change(name):
            self._use_trial(trial.take(self._group.trial, [name], self._now, is_proven=True))
        if beside(name) not in self._confirmed:
            self._await_offers([name])
        self._effects.append(SwitchProcesses(member_id=name))
        if self._rules.probed:
            self._effects.append(StartProbe(member_id=name, incarnation=successor.incarnation))
        if former.drained is not None:
            self._apply([name], DrainRequested(reason=former.drained))
        elif successor.port is not None:
            registered = RegisterMember(member_id=name, incarnation=successor.incarnation, port=successor.port)
            self._effects.append(registered)
        self._stop_beside(name, "its successor serves")

    def _note_settling(self) -> None:
        change = self._group.trial
        if self._rules.is_one_off:
            at = min(self._list_run_deadlines().values(), default=None)
        else:
            at = trial.find_settle_time(change, self._members, self._beside, self._rules.settle_s)
            # After the settling time, only the balancers' answer is missing.
            at = None if at is not None and at <= self._now and self._group.offers.asked else at
        if at != self._group.settles_at:
            self._group = replace(self._group, settles_at=at)

    # What the balancers offer

    def _use_offers(self, changed: Offers) -> None:
        if changed is not self._group.offers:
            self._group = replace(self._group, offers=changed)

    def _await_offers(self, names: list[str]) -> None:
        """Go on only when the balancers offer the next processes of these members."""
        if names and self._rules.offer_limit_s is not None:
            self._use_offers(replace(self._group.offers, unconfirmed=self._group.offers.unconfirmed.union(names)))

    def _awaits_offer(self, name: str) -> bool:
        """Return whether the successor of a member needs an answer of the balancers, and has none."""
        if self._rules.offer_limit_s is None or name not in self._members or beside(name) in self._confirmed:
            return False
        return offers.is_separate(self._beside[name], self._members[name])

    def _take_answers(self, event: OffersAnswered) -> None:
        limit_s = self._rules.offer_limit_s
        for answer in event.answers:
            name, process = answer.member_id, self._find(answer.member_id)
            if name not in self._group.offers.asked or process is None or process.incarnation != answer.incarnation:
                continue
            self._use_offers(offers.note(self._group.offers, answer, self._now))
            if not answer.objection:
                self._confirmed.add(name)
            elif limit_s is not None and self._now >= self._group.offers.objections[name].since + limit_s:
                self._refused[name] = f"its new process was not offered within {limit_s:g} s: {answer.objection}"

    def _judge_calls(self, event: CallsCounted) -> None:
        """Stop the change if a new process fails clearly more calls than the old version, and wait while it may."""
        change = self._group.trial
        if event.change != change.number or not change.compares_calls:
            return
        watch, failures = failing_calls.judge(
            self._group.calls, event.look, self._now, has_stopped_old=bool(change.served)
        )
        self._group = replace(self._group, calls=watch)
        for watched, reason in failures.items():
            name, second = watched.member, self._beside.get(watched.member)
            if second is not None and second.wanted and second.incarnation == watched.incarnation:
                self._stop_beside(name, f"{reason}; the previous process keeps running")
            change = trial.fail(change, name, reason)
        self._use_trial(replace(change, is_doubted=not failures and failing_calls.has_doubt(watch, self._now)))

    def _judge_unconfirmed(self) -> None:
        """Stop what waits for a member that is not offered in time, and forget the members that nothing waits for."""
        if not (unconfirmed := self._group.offers.unconfirmed):
            return
        for name in sorted(unconfirmed & self._refused.keys()):
            if self._group.trial.is_open and self._group.trial.changes(name):
                self._use_trial(trial.fail(self._group.trial, name, self._refused[name]))
            if name in self._group.rollout.under_way:
                aborted = rolling.aborted(self._group.rollout, f"{name}: {self._refused[name]}")
                self._group = replace(self._group, rollout=aborted)
        group = self._group
        has_outdated = bool(rolling.outdated(self._members, group.configured))
        awaited = frozenset(
            name
            for name in unconfirmed
            if self._rules.offer_limit_s is not None
            and name not in group.rollout.left
            and offers.can_be_offered(self._members.get(name), group.configured.get(name))
            and (has_outdated or name in group.rollout.under_way or (group.trial.is_open and group.trial.changes(name)))
        )
        if awaited != unconfirmed:
            self._use_offers(replace(group.offers, unconfirmed=awaited))

    def _note_asked(self) -> None:
        """Name the processes for whose next step only the balancers' answer is missing."""
        change, unconfirmed = self._group.trial, self._group.offers.unconfirmed
        # A process may be offered at first, and withheld before it has proven the change.
        is_proving = change.is_open and not change.is_proven

        def is_due(process: Member) -> bool:
            name = own_name(process.member_id)
            is_tried = is_proving and change.is_tried_by(process)
            is_settling = is_tried and name not in self._ready and self._now < process.since + self._rules.settle_s
            return process.state is MemberState.SERVING and not is_settling

        # On a shared port, the balancers may still be connected to the previous process.
        members = (
            self._members[name] for name in sorted(unconfirmed & self._members.keys()) if name not in self._beside
        )
        seconds = (
            second
            for name, second in self._beside.items()
            if self._awaits_offer(name) and (name in self._ready or is_proving)
        )
        asked = (each.member_id for each in (*seconds, *members) if is_due(each))
        self._use_offers(offers.ask_about(self._group.offers, tuple(asked)))
