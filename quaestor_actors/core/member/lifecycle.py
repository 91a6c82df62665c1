"""The lifecycle of one member: a pure state machine that decides on each event of its process.

    pending -> starting -> serving <-> degraded
                  |           |           |
                  |           +-----------+--> draining
                  |           |           |       |
                  +-----------+-----------+-------+--> stopping -> stopped
                  |           |           |       |       |
                  +-----------+-----------+-------+-------+--> backing_off -> pending
                                                          +--> failed (given up)

docs/internals/lifecycle.md has every transition. It also has the state `drained`: as good as serving, but taken out of
discovery by hand.

A crash takes the path `on_exit`, `end`, `restart_or_give_up`. The return takes `spawn`, `on_spawned`, `on_health`,
`serve`.

- A member is up when its process exists, and `serving` when its health check says so.
- Each process of a member has an incarnation number. An event about an older incarnation is dropped.
- Every change carries a reason for people.
- Effects are idempotent. A supervisor may die between any two of them, and the next one repeats the missing ones.
"""

from __future__ import annotations

from typing import assert_never

from quaestor_actors.core.member.state import (
    CHECKED_STATES,
    ENDING_STATES,
    HEALTHY_STATES,
    LIVE_STATES,
    LOW_MEMORY_LIMIT,
    CallOverran,
    CallsTimed,
    CheckRequested,
    CompletedOnOtherHost,
    CpuWaitMeasured,
    DeadlinePassed,
    DeathJudged,
    DeregisterMember,
    DrainRequested,
    Effect,
    EndOrphans,
    FailedRunAwaited,
    ForeignProcessFound,
    FoundBlocked,
    FoundSpoiled,
    Health,
    HealthChecksMissed,
    HealthReported,
    KillProcess,
    LogStacks,
    Measurement,
    Member,
    MemberDone,
    MemberEvent,
    MemberGaveUp,
    MemberRestarts,
    MemberRules,
    MemberTransition,
    MemoryMeasured,
    Notice,
    PortHeldByMember,
    ProcessBecameIdle,
    ProcessExited,
    ProcessSpawned,
    RegisterMember,
    ReplaceRequested,
    RestRequested,
    RetryRequested,
    RulesChanged,
    SettingsAnnounced,
    Slots,
    SlotsChecked,
    SpawnFailed,
    SpawnProcess,
    SpawnResult,
    StartAdmitted,
    StartDeferred,
    StartProbe,
    StartRequested,
    StopProbe,
    StopRequested,
    TerminateProcess,
    UndrainRequested,
    WatchIdle,
    to_member_id,
)
from quaestor_actors.core.pool_question import Blame
from quaestor_actors.core.restart import RestartType, compute_jitter_factor, derive_random_for_name
from quaestor_actors.core.spec import BYTES_PER_MEGABYTE, SECONDS_PER_HOUR
from quaestor_actors.core.states import MemberState
from quaestor_actors.util.drafts import draft, freeze

KILL_RETRY_DELAY_S = 1.0
"""Nothing else can be done about a process that survives SIGKILL."""
FIRST_CHECK_S = 5.0
"""The least time that a starting member gets to pass its health check after nobody has checked it."""
STUCK_GRACE_S = 0.5
"""From the stop signal to SIGKILL, for a process with a stuck call. It is the time to log where that is."""
REST_CHECK_S = 2.0
"""A member goes back to work if it has not proven idle within so long on its way to rest."""
RECYCLING_JITTER = 0.1
"""A fraction of the interval. quaestor-mini-cluster varies it, too."""
NEW_PROCESS_S = 15.0
"""By then, the memory of a process has been measured."""

CHECK_MARGIN_S = 10.0
"""Beyond its timeout, before a check without a result is begun anew. One that is cut off never counts as failed."""

_NOT_OURS = "its process is not this cluster's and keeps running"


def decide_member(before: Member, event: MemberEvent, now: float, rules: MemberRules, draw: float) -> MemberTransition:
    """Return the member after an event, and the effects in their order.

    `draw` is a random number from 0 to 1. Several members may get the same one.
    """
    step = _Transition(before, now, rules, draw)
    step.handle(event)
    return freeze(step.member, before), tuple(step.effects)


def resume_member(before: Member, now: float, rules: MemberRules, draw: float, *, is_alive: bool) -> MemberTransition:
    """Bring a member's process in line with the state that a dead supervisor has recorded."""
    step = _Transition(before, now, rules, draw)
    step.resume(is_alive=is_alive)
    return freeze(step.member, before), tuple(step.effects)


def _is_stale(member: Member, event: MemberEvent) -> bool:
    """Return whether an event is about another incarnation, or about a start or a process that is over."""
    if isinstance(event, SpawnResult):
        is_awaited = member.state in {MemberState.STARTING, MemberState.STOPPING} and not member.has_process
        return event.incarnation != member.incarnation or not is_awaited
    if isinstance(event, ProcessExited | SettingsAnnounced):
        return event.incarnation != member.incarnation or member.process is None
    return isinstance(event, Measurement) and event.incarnation != member.incarnation


class _Transition:
    def __init__(self, before: Member, now: float, rules: MemberRules, draw: float) -> None:
        self.member = draft(before)
        self.effects: list[Effect | Notice] = []
        self.now, self.rules, self.draw = now, rules, draw
        # An event may arrive before the deadline of the stable period is handled.
        if before.state in HEALTHY_STATES and self.has_passed(self.stable_at):
            self.clear_failures()

    def handle(self, event: MemberEvent) -> None:  # noqa: C901, PLR0912, PLR0915 - a table
        member, rules = self.member, self.rules
        if _is_stale(member, event):
            return
        match event:
            case StartRequested():
                self.start(event.reason, is_on_demand=event.is_on_demand)
            case StartAdmitted():
                self.spawn(event.fingerprint)
            case ProcessSpawned():
                self.on_spawned(event)
            case HealthReported():
                self.on_health(event)
            case ProcessExited():
                self.on_exit(event)
            case DeadlinePassed():
                self.on_deadline()
            case StopRequested():
                self.stop(event)
            case RestRequested():
                self.rest(event.reason)
            case ReplaceRequested():
                self.replace(event)
            case RetryRequested():
                self.retry(event.reason)
            case DrainRequested():
                self.drain(event.reason)
            case UndrainRequested():
                self.undrain(event.reason)
            case SlotsChecked():
                self.on_slots(event.slots, has_callers=event.has_callers)
            case CallsTimed():
                self.on_calls(event)
            case CallOverran():
                self.on_overrun(event.reason)
            case FoundSpoiled():
                self.make_due(event.reason)
            case FoundBlocked():
                self.replace(ReplaceRequested(event.reason))
            case DeathJudged():
                self.on_blame(event.blame)
            case ProcessBecameIdle():
                self.on_idle(event)
            case SpawnFailed():
                self.fail_spawn(event.reason)
            case ForeignProcessFound():
                self.on_foreign_process(event)
            case PortHeldByMember():
                self.defer_start(event.reason, rules.drain_s + rules.shutdown_deadline_s)
            case StartDeferred():
                self.defer_start(event.reason, event.extra_time_s)
            case CpuWaitMeasured():
                self.extend_start(member.since + rules.startup_deadline_s + event.waited_s)
            case HealthChecksMissed():
                self.await_first_check()
            case CompletedOnOtherHost():
                self.end(event.reason, is_normal=True)
            case FailedRunAwaited():
                self.repeat_failed_run()
            case CheckRequested():
                # A check that is begun anew again and again would never time out.
                if member.state in HEALTHY_STATES and rules.has_health_check and not member.check_pending:
                    member.check_pending = True
                    self.recheck()
            case RulesChanged():
                self.on_new_rules()
            case SettingsAnnounced():
                self.on_announcement(event)
            case MemoryMeasured():
                self.on_memory(event.resident_bytes)
            case _:
                assert_never(event)

    def enter(self, state: MemberState, reason: str, deadline: float | None = None) -> None:
        member = self.member
        member.state, member.reason, member.since, member.deadline = state, reason, self.now, deadline

    def emit(self, effect: type[SpawnProcess | StartProbe | StopProbe | WatchIdle]) -> None:
        self.effects.append(effect(self.member.member_id, self.member.incarnation))

    def tell_registry(self, effect: type[RegisterMember | DeregisterMember]) -> None:
        if self.member.port is not None:
            self.effects.append(effect(self.member.member_id, self.member.incarnation, self.member.port))

    def withdraw(self) -> None:
        self.tell_registry(DeregisterMember)
        self.emit(StopProbe)

    # The end of a process: nothing follows, or a new process, at once or after a delay, or the member is given up

    def on_exit(self, event: ProcessExited) -> None:
        member = self.member
        reason = self.explain_exit(event)
        if member.state in ENDING_STATES:
            self.end(reason)
        elif self.has_daemonized(event):
            # It counts as a failed start. Without the end of the daemon, each restart would leave one more.
            member.state = MemberState.STARTING
            self.end(f"{reason}, and left {event.orphan} running: it has to stay in the foreground")
            self.end_orphans()
        else:
            if self.rules.is_one_off and event.code is None and not event.is_normal and not member.foreign:
                # Others wait for its result.
                member.is_restart_planned = True
                member.reason = "the exit code of its last run was lost with its supervisor"
            self.end(reason, is_normal=event.is_normal)

    def end(self, reason: str, *, is_normal: bool = False) -> None:
        """Forget the process, and follow the restart type."""
        member, restart = self.member, self.rules.restart
        self.withdraw()
        member.process, member.foreign = None, False
        has_served = member.state in CHECKED_STATES and member.state is not MemberState.STARTING
        may_have_calls = has_served or (member.state in ENDING_STATES and member.blame is Blame.OPEN)
        member.blame, member.crashed_port = Blame.MEMBER, None
        if not member.should_run:
            self.enter(member.afterwards, reason)
            self.end_orphans()
        elif member.is_restart_planned:
            member.is_restart_planned = False
            self.enter(MemberState.PENDING, member.reason)
        elif restart is RestartType.TEMPORARY or (restart is RestartType.TRANSIENT and is_normal):
            self.stay_down(reason, is_normal=is_normal)
        else:
            self.effects.append(self.restart_or_give_up(reason))
            if not is_normal and not member.failed_starts:
                member.crashed_at = self.now
        if may_have_calls and self.rules.has_queue and member.failed_at == self.now and member.port is not None:
            member.blame, member.crashed_port = Blame.OPEN, member.port

    def restart_or_give_up(self, reason: str) -> Notice:
        """`core.agent.quick_restart` foresees the last case, and must change with it."""
        member, rules = self.member, self.rules
        member.cause, member.failed_at, member.is_spare = reason, self.now, False
        member.failures += 1
        if member.failing_since is None:
            member.failing_since = self.now
        if member.state in HEALTHY_STATES:
            member.failed_starts = 0
        elif member.state is MemberState.STARTING:
            member.failed_starts += 1

        if member.failed_starts >= max(1, rules.startup_retries) and not rules.is_dependency_away:
            self.enter(MemberState.FAILED, f"{reason}; given up after {member.failed_starts} failed starts in a row")
            return MemberGaveUp(member.member_id, member.reason)
        if delay_s := rules.backoff.delay_s(member.failures, derive_random_for_name(self.draw, member.member_id)):
            waiting = f"{reason}; failure {member.failures} in a row, next try after {delay_s:.3g} s"
            self.enter(MemberState.BACKING_OFF, waiting, self.now + delay_s)
        else:
            self.enter(MemberState.PENDING, f"{reason}; restarted")
        return MemberRestarts(member.member_id, reason)

    def on_blame(self, blame: Blame) -> None:
        """A backoff would only keep a healthy member from the good calls."""
        member = self.member
        member.blame = blame
        if blame is not Blame.OPEN:
            member.crashed_port = None
        if blame is Blame.INPUT:
            member.crashed_at = None
            self.clear_failures()
        if blame in {Blame.CALL, Blame.INPUT} and member.state is MemberState.BACKING_OFF:
            self.enter(MemberState.PENDING, f"{member.cause}; restarted")

    def stay_down(self, reason: str, *, is_normal: bool) -> None:
        member, restart = self.member, self.rules.restart
        self.enter(MemberState.STOPPED, f"{reason}; not restarted, because its restart type is {restart.value}")
        member.should_run, member.completed, member.is_spare = False, is_normal, False
        if not is_normal:
            member.cause, member.failed_at, member.has_failed_run = reason, self.now, True
        elif self.rules.is_one_off:
            member.reason = reason
            self.clear_history()
        self.effects.append(MemberDone(member.member_id, reason))

    def repeat_failed_run(self) -> None:
        member = self.member
        if member.has_failed_run:
            member.should_run, member.has_failed_run = True, False
            member.state, member.failed_starts = MemberState.STARTING, member.failures
            # The agent has had its notice of this end.
            self.restart_or_give_up(member.cause)

    def explain_exit(self, event: ProcessExited) -> str:
        member, reason = self.member, event.reason
        if was_asked := member.state in ENDING_STATES:
            reason = member.reason if reason == "killed by SIGTERM" else f"{member.reason}; {reason}"
        is_explained = event.is_normal or member.is_restart_planned or member.is_stuck
        if is_explained or not (member.should_run or self.rules.is_one_off):
            return reason
        if event.error and not was_asked:
            # The error comes first, because an operator needs that most.
            return f"{event.error}; {reason}"
        return f"{reason} (last output: {event.output})" if event.output else reason

    def has_daemonized(self, event: ProcessExited) -> bool:
        """Return whether a service has exited normally soon after its start, and left a process behind.

        Work that ends may leave helpers, such as gpg-agent. So a member that may end counts only if it has not passed
        the health check that it has.
        """
        member, rules = self.member, self.rules
        if rules.is_job or rules.is_one_off or not member.should_run or member.is_restart_planned:
            return False
        is_young = member.state in HEALTHY_STATES and self.now < member.since + rules.startup_deadline_s
        is_early = member.state is MemberState.STARTING or (is_young and rules.restart is RestartType.PERMANENT)
        return is_early and event.is_normal and bool(event.orphan)

    def clear_failures(self) -> None:
        self.member.failures = self.member.failed_starts = 0
        self.member.failing_since = None

    def clear_history(self) -> None:
        self.clear_failures()
        self.member.cause = ""
        self.member.failed_at = self.member.crashed_at = self.member.crashed_port = None
        self.member.blame = Blame.MEMBER
        self.member.has_failed_run = self.member.is_excused = False

    # Starting

    def start(self, reason: str, *, is_on_demand: bool = False) -> None:
        member = self.member
        if member.is_resting and member.state is MemberState.DRAINING:
            self.resume_work(reason)
            return
        if member.is_resting:
            member.retired = min(member.retired + 1, member.incarnation)
        member.is_spare = is_on_demand
        if member.state not in LIVE_STATES:
            self.clear_history()
            member.should_run, member.completed = True, False
            self.enter(MemberState.PENDING, reason)
        elif member.state in ENDING_STATES:
            member.should_run = member.is_restart_planned = True
            member.afterwards = MemberState.STOPPED
            member.reason += f"; {reason}"

    def retry(self, reason: str) -> None:
        member = self.member
        self.clear_failures()
        if member.afterwards is MemberState.FAILED:
            # Its agent has given up.
            self.start(reason)
        elif member.state in {MemberState.BACKING_OFF, MemberState.FAILED}:
            self.enter(MemberState.PENDING, f"{member.cause}; {reason}")
        elif member.state is MemberState.DEGRADED and member.health is not Health.UNREACHABLE:
            member.deadline = self.now

    def spawn(self, fingerprint: str) -> None:
        member = self.member
        if member.state is not MemberState.PENDING or not member.should_run:
            return
        self.enter(MemberState.STARTING, member.reason, self.now + self.rules.startup_deadline_s)
        member.incarnation += 1
        member.fingerprint = fingerprint
        # Nothing that was known of the last process holds for this one.
        member.process = member.port = member.watchdog_s = None
        member.foreign = member.is_restart_planned = member.forced = member.completed = False
        member.afterwards = MemberState.STOPPED
        member.health = member.busy_since = None
        member.check, member.failed_checks, member.check_pending = "", 0, False
        member.recycle_at = member.due = None
        member.idle_watched = member.load_unknown = member.is_stuck = False
        self.emit(SpawnProcess)

    def on_spawned(self, event: ProcessSpawned) -> None:
        member = self.member
        if member.is_start_deferred:
            reason = member.reason.removesuffix(f"; {member.check}")
            self.enter(MemberState.STARTING, reason, self.now + self.rules.startup_deadline_s)
            member.check = ""
        member.process, member.port = event.process, event.port
        # A stop may have been requested meanwhile.
        if member.state is MemberState.STOPPING and member.forced:
            self.kill()
        elif member.state is MemberState.STOPPING:
            self.terminate()
        elif self.rules.has_health_check:
            self.emit(StartProbe)
        else:
            self.serve(member.reason)

    def fail_spawn(self, reason: str) -> None:
        self.end(f"{self.member.reason}; {reason}" if self.member.state is MemberState.STOPPING else reason)

    def on_foreign_process(self, event: ForeignProcessFound) -> None:
        member = self.member
        taken = f"port {event.port} is taken by {event.description}"
        if member.state is MemberState.STOPPING or not self.rules.has_health_check:
            self.fail_spawn(taken)
        else:
            member.process, member.port, member.foreign = event.process, event.port, True
            member.reason = taken
            self.emit(StartProbe)

    def defer_start(self, reason: str, extra_s: float | None) -> None:
        """Let the start wait. Its deadline is counted anew whenever the reason changes."""
        member = self.member
        if member.state is not MemberState.STARTING:
            return
        if reason != member.check:
            member.since = self.now
        member.deadline = None if extra_s is None else member.since + extra_s + self.rules.startup_deadline_s
        member.reason = member.reason.removesuffix(f"; {member.check}") + f"; {reason}"
        member.check = reason

    def extend_start(self, until: float) -> None:
        if self.member.state is MemberState.STARTING and self.member.deadline is not None:
            self.member.deadline = max(self.member.deadline, until)

    def await_first_check(self) -> None:
        self.extend_start(self.now + min(self.rules.startup_deadline_s, FIRST_CHECK_S))

    def on_late_start(self) -> None:
        member = self.member
        late = f"did not serve within {self.rules.startup_deadline_s:g} s"
        if member.health is Health.BUSY and not self.has_passed(self.busy_limit):
            # It works already: clients that knew its address were faster than its first check.
            member.deadline = self.busy_limit
        elif member.foreign:
            self.end(f"{member.reason}, which {late}" + (f": {member.check}" if member.check else ""))
        else:
            if not self.rules.needs_other_hosts:
                member.failed_starts += 1
            self.take_down(f"{member.check}; {late}" if member.check else late)

    # Serving

    def serve(self, reason: str) -> None:
        member = self.member
        # Without a health check, nothing shows yet that this start has succeeded.
        if self.rules.has_health_check:
            member.failed_starts = 0
        member.failed_checks, member.load_unknown, member.is_spare = 0, False, False
        if member.recycle_at is None:
            member.recycle_at = self.draw_recycle_time(self.now)
        if member.drained is None:
            self.enter(MemberState.SERVING, reason)
            self.schedule()
            self.tell_registry(RegisterMember)
        elif member.state is MemberState.DEGRADED:
            self.enter_drained(member.drained)
        else:
            self.enter_drained(f"{member.drained}; {reason}")

    def on_new_rules(self) -> None:
        member = self.member
        if member.awaits_calls and not self.rules.has_queue:
            self.on_slots(Slots.BYPASSED)
        has_lost_check = not self.rules.has_health_check and member.state in CHECKED_STATES
        if has_lost_check and member.foreign:
            self.end("its port is taken, and without a health check the process there cannot be used")
        elif has_lost_check and member.state not in HEALTHY_STATES and member.process is not None:
            self.serve(member.reason)
        elif member.state in HEALTHY_STATES or member.state is MemberState.DEGRADED:
            member.due, member.recycle_at = None, self.draw_recycle_time(member.since)
            if member.state in HEALTHY_STATES:
                self.schedule()

    def on_announcement(self, event: SettingsAnnounced) -> None:
        member = self.member
        member.process = event.main_process or member.process
        if event.watchdog_s is not None:
            member.watchdog_s = event.watchdog_s
        # A member that has sent STOPPING=1 is unreachable.
        is_leaving = member.state is MemberState.DEGRADED and member.health is Health.UNREACHABLE
        if member.deadline is not None and (is_leaving or member.state in {MemberState.STARTING, MemberState.STOPPING}):
            member.deadline = max(member.deadline, self.now + event.needed_s)

    # Health checks

    def on_health(self, event: HealthReported) -> None:
        member = self.member
        if member.state not in CHECKED_STATES or not member.has_process:
            return
        is_same_failure = not member.check_pending and (
            member.health in {Health.NOT_SERVING, Health.TIMEOUT} or member.health is event.health is Health.UNREACHABLE
        )
        may_work = event.health is Health.TIMEOUT and self.rules.queue_tells_busy and member.state in HEALTHY_STATES
        member.health = Health.BUSY if may_work else event.health
        member.check, member.check_pending = event.detail, False
        if member.health is Health.SERVING:
            self.on_passed_check()
        elif member.health is Health.BUSY:
            self.on_busy()
        else:
            self.on_failed_check(is_same=is_same_failure)

    def on_passed_check(self) -> None:
        member = self.member
        busy_since, member.busy_since = member.busy_since, None
        member.failed_checks = 0
        if member.state is MemberState.STARTING:
            # While a member serves, its reason still says why its process was started.
            adopted = "; it serves, and is adopted; end it if it is another program" if member.foreign else ""
            self.serve(member.reason + adopted)
        elif member.state is MemberState.DEGRADED:
            self.serve(member.check)
        elif busy_since is not None:
            if member.drained is None:
                member.reason = f"was busy for {self.now - busy_since:.0f} s"
            self.schedule()

    def on_busy(self) -> None:
        """Leave the member running for a limited time. Balancers see for themselves how full it is."""
        member = self.member
        if member.busy_since is None:
            member.busy_since = self.now
        busy = f"busy: {member.check}; replaced if that lasts for {self.rules.max_busy_s:g} s"
        if member.state is MemberState.DEGRADED and not member.failed_checks:
            # Only its connection had ended, and now there is a new one.
            self.serve(busy)
        elif member.state is MemberState.DEGRADED:
            member.reason, member.deadline = busy, self.busy_limit
        elif member.state in HEALTHY_STATES:
            if member.drained is None:
                member.reason = busy
            self.schedule()

    def on_calls(self, event: CallsTimed) -> None:
        """A check that has timed out has failed, unless a call has run meanwhile. Then it is repeated afterwards."""
        member = self.member
        if member.busy_since is None or member.check_pending or member.state not in HEALTHY_STATES:
            return
        if event.idle_s >= self.rules.response_timeout_s:
            member.health = Health.TIMEOUT
            self.on_failed_check(is_same=False)
        elif event.idle_s:
            member.check_pending = True
            self.recheck()
        else:
            # Under a steady load, no check may ever get its turn.
            member.busy_since = max(member.busy_since, self.now - event.answered_s)
            self.schedule()

    def on_failed_check(self, *, is_same: bool) -> None:
        member, rules = self.member, self.rules
        member.busy_since = None
        if member.state is MemberState.STARTING:
            if member.foreign:
                self.end(f"{member.reason}, which does not serve: {member.check}")
        elif member.state is MemberState.DEGRADED and is_same:
            # Only the explanation is new.
            member.reason = member.check
        elif member.health is Health.UNREACHABLE:
            # While the process lives, the connection may come back. The deadline decides whether it did.
            self.degrade(rules.response_timeout_s)
        else:
            member.failed_checks += 1
            if member.failed_checks < rules.failure_threshold:
                self.degrade(rules.probe_interval_s)
            else:
                times = "" if rules.failure_threshold == 1 else f" {member.failed_checks} times in a row"
                self.on_unhealthy(f"{member.check}; unhealthy{times}")

    def degrade(self, timeout_s: float) -> None:
        member = self.member
        if member.state is not MemberState.DEGRADED:
            member.state, member.since = MemberState.DEGRADED, self.now
        member.reason, member.deadline = member.check, self.now + timeout_s
        self.tell_registry(DeregisterMember)

    def on_still_degraded(self) -> None:
        member = self.member
        if member.health is Health.BUSY:
            member.deadline = self.busy_limit
            return
        if member.health is Health.UNREACHABLE and not member.check_pending:
            member.failed_checks += 1
            if member.failed_checks >= self.rules.failure_threshold:
                self.on_unhealthy(f"{member.reason}; unhealthy")
                return
        member.check_pending = True
        member.deadline = self.now + max(self.rules.probe_interval_s, self.rules.response_timeout_s + CHECK_MARGIN_S)
        self.recheck()

    def recheck(self) -> None:
        # A new watch reports its first verdict even if that is the same as before.
        self.emit(StopProbe)
        self.emit(StartProbe)

    def on_unhealthy(self, reason: str) -> None:
        if self.member.foreign:
            self.end(f"{reason}; {_NOT_OURS}")
        else:
            is_silent = self.member.is_stuck or self.member.health is not Health.NOT_SERVING
            self.member.blame = Blame.OPEN if is_silent and self.rules.has_queue else Blame.MEMBER
            self.take_down(reason)

    def on_overrun(self, reason: str) -> None:
        """No backoff follows: bad inputs must not keep a member from good ones, and the limit paces its restarts."""
        if self.member.state in CHECKED_STATES:
            self.clear_failures()
            self.member.is_stuck = True
            self.on_unhealthy(reason)

    # Retiring: deregister, drain, signal, kill

    def stop(self, event: StopRequested) -> None:
        member = self.member
        if member.has_failed_run or member.is_resting:
            member.reason = event.reason
        member.should_run = member.is_restart_planned = member.has_failed_run = member.is_spare = False
        member.forced |= event.force
        member.afterwards = event.afterwards
        if member.state in CHECKED_STATES:
            self.take_down(event.reason, force=event.force)
        elif member.state in ENDING_STATES:
            if event.afterwards is MemberState.FAILED:
                member.reason = event.reason
            if event.force:
                self.kill()
        else:
            if member.state is not MemberState.STOPPED:
                self.enter(event.afterwards, event.reason)
            self.end_orphans()

    def rest(self, reason: str) -> None:
        """A call may have got a slot meanwhile. It is never cut off, however short `drain_s` is."""
        member = self.member
        if member.state is MemberState.SERVING and not member.foreign:
            member.should_run, member.is_spare = False, True
            self.clear_history()
            self.withdraw()
            self.enter(MemberState.DRAINING, reason, self.now + REST_CHECK_S)
            self.await_calls()

    def resume_work(self, reason: str) -> None:
        self.member.should_run = True
        self.emit(StartProbe)
        self.serve(reason)

    def replace(self, event: ReplaceRequested) -> None:
        member = self.member
        if not member.should_run or member.state not in LIVE_STATES:
            return
        if event.is_by_operator:
            self.clear_history()
        member.is_restart_planned = True
        if member.state not in ENDING_STATES:
            self.take_down(event.reason)

    def take_down(self, reason: str, *, force: bool = False) -> None:
        """Begin to stop the process, or let go of a foreign one.

        Only a process that has served and still answers may have requests to finish. One that hangs would not react to
        the stop signal.
        """
        member = self.member
        self.withdraw()
        if member.foreign:
            member.process, member.foreign, member.is_restart_planned = None, False, False
            self.enter(MemberState.PENDING if member.should_run else member.afterwards, f"{reason}; {_NOT_OURS}")
            return
        has_served = member.state is not MemberState.STARTING
        hangs = has_served and self.rules.detects_hangs and member.health is Health.TIMEOUT
        answers = has_served and member.health not in {Health.TIMEOUT, Health.UNREACHABLE}
        left_at = member.since if member.state is MemberState.DRAINED and member.load_unknown else self.now
        self.enter(MemberState.STOPPING, reason)
        if force or hangs:
            self.kill()
        elif answers and left_at + self.rules.drain_s > self.now:
            self.enter(MemberState.DRAINING, reason, left_at + self.rules.drain_s)
            self.await_calls()
        else:
            self.terminate()

    def await_calls(self) -> None:
        """First ask the queues, which know their own calls at any server, and then the process, which knows others."""
        self.member.slots = Slots.TAKEN if self.rules.has_queue else Slots.BYPASSED
        if not self.rules.has_queue:
            self.emit(WatchIdle)

    def on_slots(self, slots: Slots, *, has_callers: bool = False) -> None:
        member = self.member
        if member.state is MemberState.DRAINING:
            self.time_drain(has_callers=has_callers or (slots is Slots.UNKNOWN and member.deadline is None))
        if not member.awaits_calls or slots is member.slots:
            return
        member.slots = slots
        if member.state is MemberState.DRAINED and slots is Slots.STUCK:
            member.idle_watched, member.reason = False, f"{member.drained}; only stuck calls are left"
        elif slots is Slots.STUCK or (member.is_stuck and slots not in {Slots.TAKEN, Slots.GIVEN_UP}):
            member.is_stuck = True
            self.terminate()
        elif slots is not Slots.TAKEN:
            self.emit(WatchIdle)

    def time_drain(self, *, has_callers: bool) -> None:
        """Only a time that the user has set cuts a caller off. An unhealthy process may never answer, though."""
        member = self.member
        is_limited = self.rules.waits_without_load_report or member.is_resting or member.is_ending_unhealthy
        if has_callers and not is_limited:
            member.deadline = None
        elif member.deadline is None:
            member.deadline = self.now + self.rules.drain_s

    def terminate(self) -> None:
        member, limit_s = self.member, self.rules.shutdown_deadline_s
        if member.is_stuck and member.process is not None:
            self.effects.append(LogStacks(member.member_id, member.process))
            limit_s = STUCK_GRACE_S
        if limit_s > 0:
            self.signal(TerminateProcess, self.now + limit_s)
        else:
            self.kill()

    def kill(self) -> None:
        self.signal(KillProcess, self.now + KILL_RETRY_DELAY_S)

    def signal(self, effect: type[TerminateProcess | KillProcess], deadline: float | None) -> None:
        member = self.member
        member.state, member.deadline = MemberState.STOPPING, deadline
        # Without a process, its start is under way, and `on_spawned` sends the signal.
        if member.process is not None:
            self.effects.append(effect(member.member_id, member.process))

    def on_late_stop(self) -> None:
        member, limit_s = self.member, self.rules.shutdown_deadline_s
        if member.is_restart_planned and 0 < limit_s <= self.now - member.since:
            # The next process takes over the reason, and nothing else would tell of the kill.
            overdue = f"; did not end within {limit_s:g} s"
            member.reason = member.reason.removesuffix(overdue) + overdue
        self.kill()

    def end_orphans(self) -> None:
        member = self.member
        if member.incarnation:
            # While one process takes the place of another, what the other has started keeps running.
            only = None if to_member_id(member.member_id) == member.member_id else member.incarnation
            self.effects.append(EndOrphans(member.member_id, only, force=member.forced))

    # Draining by hand: the member stays up and gets no more requests

    def drain(self, reason: str) -> None:
        if self.member.drained is None:
            self.member.drained = reason
            if self.member.state is MemberState.SERVING:
                self.enter_drained(reason)

    def undrain(self, reason: str) -> None:
        self.member.drained = None
        if self.member.state is MemberState.DRAINED:
            self.serve(reason)

    def enter_drained(self, reason: str) -> None:
        self.enter(MemberState.DRAINED, reason)
        self.schedule()
        self.tell_registry(DeregisterMember)
        # So that the reason can tell the operator when its requests have finished.
        self.member.idle_watched = True
        self.await_calls()

    def on_idle(self, event: ProcessBecameIdle) -> None:
        member = self.member
        if member.slots is Slots.TAKEN or (member.slots is Slots.UNKNOWN and member.is_resting):
            return
        may_have_calls = member.slots in {Slots.BYPASSED, Slots.GIVEN_UP} and self.rules.waits_without_load_report
        must_wait = (may_have_calls or member.slots is Slots.UNKNOWN) and not (event.is_observed or member.is_resting)
        match member.state:
            case MemberState.DRAINING if must_wait:
                member.load_unknown = True
            case MemberState.DRAINING:
                self.terminate()
            case MemberState.DRAINED if must_wait:
                member.load_unknown = True
                self.presume_idle_if_due()
                self.schedule()
            case MemberState.DRAINED:
                detail = "no call holds a slot" if member.slots is Slots.FREE else event.detail
                member.idle_watched, member.reason = False, f"{member.drained}; {detail}"
            case _:
                member.idle_watched = False

    def presume_idle_if_due(self) -> None:
        member, drain_s = self.member, self.rules.drain_s
        if self.has_passed(self.idle_at):
            member.idle_watched = False
            member.reason = f"{member.drained}; it reports no load, and has been out of discovery for {drain_s:g} s"

    # Recycling: the member only becomes due. Its agent replaces it when it is its turn

    def draw_recycle_time(self, since: float) -> float | None:
        if self.rules.recycling_interval_s <= 0 or self.member.foreign:
            return None
        jitter = compute_jitter_factor(RECYCLING_JITTER, derive_random_for_name(self.draw, self.member.member_id))
        return since + self.rules.recycling_interval_s * jitter

    def recycle_if_old(self) -> None:
        if self.member.due is None and self.has_passed(self.member.recycle_at):
            self.make_due(f"it is older than {self.rules.recycling_interval_s / SECONDS_PER_HOUR:.3g} h")

    def on_memory(self, resident_bytes: int) -> None:
        used, limit = resident_bytes / BYTES_PER_MEGABYTE, self.rules.recycling_memory_bytes / BYTES_PER_MEGABYTE
        if 0 < limit < used:
            is_new = (self.now if self.member.due is None else self.member.due_at) < self.member.since + NEW_PROCESS_S
            self.make_due(f"it uses {used:.0f} MB of memory, limit {limit:.0f}{LOW_MEMORY_LIMIT * is_new}")

    def make_due(self, reason: str) -> None:
        if not (member := self.member).foreign:
            member.due, member.due_at = reason, self.now if member.due is None else member.due_at

    # Time

    def on_deadline(self) -> None:  # noqa: C901 - a table
        member = self.member
        if not self.has_passed(member.deadline):
            return
        match member.state:
            case MemberState.BACKING_OFF:
                self.enter(MemberState.PENDING, f"{member.cause}; restarted after failure {member.failures} in a row")
            case MemberState.STARTING:
                self.on_late_start()
            case MemberState.SERVING | MemberState.DRAINED | MemberState.DEGRADED if self.has_passed(self.busy_limit):
                self.on_unhealthy(f"answered no health check for {self.rules.max_busy_s:g} s; unhealthy")
            case MemberState.SERVING | MemberState.DRAINED:
                self.presume_idle_if_due()
                self.recycle_if_old()
                self.schedule()
            case MemberState.DEGRADED:
                self.on_still_degraded()
            case MemberState.DRAINING if member.is_resting:
                self.resume_work("it stays, because it may have a call")
            case MemberState.DRAINING:
                if not member.load_unknown:
                    member.reason += f"; requests still running after {self.rules.drain_s:g} s"
                self.terminate()
            case MemberState.STOPPING:
                self.on_late_stop()
            case MemberState.PENDING | MemberState.STOPPED | MemberState.FAILED:
                member.deadline = None
            case _:
                assert_never(member.state)

    def schedule(self) -> None:
        """Set a healthy member's deadline. A time that has passed while it did not serve takes effect at once."""
        recycle_at = self.member.recycle_at if self.member.due is None else None
        times = (self.stable_at, recycle_at, self.busy_limit, self.idle_at)
        self.member.deadline = min((at for at in times if at is not None), default=None)

    def has_passed(self, at: float | None) -> bool:
        return at is not None and self.now >= at

    @property
    def stable_at(self) -> float | None:
        """When its failures cease to count. A long run of a one-off step proves nothing."""
        member = self.member
        return member.since + self.rules.backoff.stable_s if member.failures and not self.rules.is_one_off else None

    @property
    def busy_limit(self) -> float | None:
        """When a busy member becomes unhealthy."""
        since = self.member.busy_since
        return since + self.rules.max_busy_s if since is not None and self.rules.has_health_check else None

    @property
    def idle_at(self) -> float | None:
        """When the clients of a drained member without load reports have had the time to notice."""
        return self.member.since + self.rules.drain_s if self.member.load_unknown and self.member.idle_watched else None

    # A new supervisor takes over. The last one may have performed any of these effects already

    def resume(self, *, is_alive: bool) -> None:
        member = self.member
        member.idle_watched = False
        if member.state not in LIVE_STATES:
            if member.port is not None:
                self.withdraw()
            if not member.should_run and not member.completed:
                self.end_orphans()
        elif member.is_start_deferred:
            self.emit(SpawnProcess)
        elif not member.has_process:
            self.handle(SpawnFailed(member.incarnation, "its supervisor ended while starting it"))
        elif member.process is not None and not is_alive:
            self.on_exit(ProcessExited(member.incarnation, "its process ended while no supervisor watched it"))
        elif member.state is MemberState.STARTING and not self.rules.has_health_check:
            self.serve(member.reason)
        elif member.state in ENDING_STATES:
            self.resume_stop()
        else:
            self.resume_checks()

    def resume_stop(self) -> None:
        self.withdraw()
        if self.member.state is MemberState.DRAINING:
            self.await_calls()
        else:
            is_polite = self.rules.shutdown_deadline_s > 0 and not self.member.forced
            self.signal(TerminateProcess if is_polite else KillProcess, self.member.deadline)

    def resume_checks(self) -> None:
        member = self.member
        self.await_first_check()
        if member.state in {MemberState.DRAINED, MemberState.DEGRADED}:
            self.tell_registry(DeregisterMember)
        if self.rules.has_health_check:
            self.emit(StartProbe)
        if member.state is MemberState.SERVING:
            self.tell_registry(RegisterMember)
        elif member.state is MemberState.DRAINED:
            member.idle_watched = True
            self.await_calls()
