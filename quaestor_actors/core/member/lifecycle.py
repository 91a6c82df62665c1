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

- A member is up when its process exists, and `serving` when its health check says so.
- Each process of a member has an incarnation number. A fact about an older incarnation is dropped.
- Every change carries a reason for people.
- Effects are idempotent. A supervisor may die between any two of them, and its successor repeats the missing ones.
"""

from __future__ import annotations

from dataclasses import replace
from typing import assert_never

from quaestor_actors.core.member.state import (
    HEALTH_CHECKED_STATES,
    HEALTHY_STATES,
    LIVE_STATES,
    CompletedOnOtherHost,
    CpuWaitMeasured,
    DeadlinePassed,
    DependantFailed,
    DeregisterMember,
    DrainRequested,
    Effect,
    EndOrphans,
    FailedRunAwaited,
    ForeignProcessFound,
    Health,
    HealthChecksMissed,
    HealthReported,
    KillProcess,
    MemberEndedWithoutRestart,
    MemberEvent,
    MemberFailedAndWillRestart,
    MemberGaveUp,
    MemberRules,
    MemberTransition,
    MemoryMeasured,
    PortHeldByMember,
    ProcessBecameIdle,
    ProcessExited,
    ProcessSpawned,
    RegisterMember,
    ReplaceRequested,
    RetryRequested,
    RulesChanged,
    SettingsAnnounced,
    SpawnFailed,
    SpawnProcess,
    StartAdmitted,
    StartDeferred,
    StartProbe,
    StartRequested,
    StopProbe,
    StopRequested,
    SupervisedMember,
    TerminateProcess,
    UndrainRequested,
    WatchForIdleProcess,
    strip_successor_suffix,
)
from quaestor_actors.core.restart import RestartType, compute_jitter_factor, derive_random_for_name
from quaestor_actors.core.spec import BYTES_PER_MEGABYTE, SECONDS_PER_HOUR
from quaestor_actors.core.states import MemberState
from quaestor_actors.util.data_classes import dataclass

KILL_RETRY_DELAY_S = 1.0
"""The seconds after which SIGKILL is sent again to a process that has survived it.

Nothing else can be done about such a process.
"""
FIRST_CHECK_AFTER_RESUME_S = 5.0
"""The least time that a starting member gets to pass its health check after nobody has checked it."""
RECYCLING_JITTER = 0.1
"""The fraction by which the recycling interval varies at random.

quaestor-mini-cluster, the C# program that this project derives from, varies it too.
"""

_SIGTERM_REASON = "killed by SIGTERM"
"""The exit reason of a process that got the stop signal, and ended at once."""


_StartResult = (
    ProcessSpawned | ForeignProcessFound | PortHeldByMember | StartDeferred | CompletedOnOtherHost | SpawnFailed
)
_Observation = HealthReported | ProcessBecameIdle | CpuWaitMeasured | MemoryMeasured


@dataclass(frozen=True, slots=True)
class _Context:
    """What one decision is made with; see `decide_member`."""

    now: float
    rules: MemberRules
    random_draw: float


def decide_member(  # noqa: C901, PLR0911, PLR0912 - a table
    member: SupervisedMember, fact: MemberEvent, now: float, rules: MemberRules, random_draw: float
) -> MemberTransition:
    """Apply an event to a member, and return its new state and the effects to perform in order.

    Args:
        member: its state before.
        fact: the event.
        now: monotonic seconds.
        rules: the durations and limits of its agent.
        random_draw: a random number from 0 to 1; several members may get the same one.
    """
    ctx = _Context(now, rules, random_draw)
    # A fact may arrive before the deadline of the stable period is handled.
    member = _reset_failures_if_stable(member, ctx)
    if _is_stale(member, fact):
        return member, ()
    match fact:
        case StartRequested():
            return _on_start_requested(member, fact, now)
        case RetryRequested():
            return _on_retry_requested(member, fact, now)
        case FailedRunAwaited():
            return _repeat_failed_run(member, ctx), ()
        case DependantFailed():
            return member, _build_recheck_effects(member) if member.state in HEALTHY_STATES else ()
        case StopRequested():
            return _on_stop_requested(member, fact, ctx)
        case ReplaceRequested():
            return _on_replace_requested(member, fact, ctx)
        case DrainRequested():
            return _on_drain_requested(member, fact, ctx)
        case UndrainRequested():
            return _on_undrain_requested(member, fact, ctx)
        case StartAdmitted():
            return _on_start_admitted(member, fact, ctx)
        case RulesChanged():
            return _on_rules_changed(member, ctx)
        case ProcessSpawned():
            return _on_process_spawned(member, fact, ctx)
        case ForeignProcessFound():
            return _on_foreign_process_found(member, fact, ctx)
        case PortHeldByMember():
            return _on_port_held_by_other_member(member, fact, ctx), ()
        case StartDeferred():
            return _defer_start(member, fact, ctx), ()
        case CompletedOnOtherHost():
            return _apply_restart_policy(member, fact.reason, ctx, is_normal=True)
        case SpawnFailed():
            return _on_spawn_failed(member, fact, ctx)
        case ProcessExited():
            return _on_process_exited(member, fact, ctx)
        case HealthReported():
            return _on_health_reported(member, fact, ctx)
        case SettingsAnnounced():
            return _on_settings_announced(member, fact, now), ()
        case ProcessBecameIdle():
            return _on_became_idle(member, fact, ctx)
        case CpuWaitMeasured():
            return _on_cpu_wait_measured(member, fact, rules), ()
        case HealthChecksMissed():
            return _allow_time_for_health_check(member, ctx), ()
        case MemoryMeasured():
            return _on_memory_measured(member, fact, rules), ()
        case DeadlinePassed():
            if member.state_deadline is None or now < member.state_deadline:
                return member, ()
            return _on_deadline_passed(member, ctx)
        case _:
            assert_never(fact)


def _is_stale(member: SupervisedMember, fact: MemberEvent) -> bool:
    """Return whether a fact is about another incarnation, or about a start or a process that is over."""
    if isinstance(fact, _StartResult):
        is_awaited = member.state in {MemberState.STARTING, MemberState.STOPPING} and member.process is None
        return fact.incarnation != member.incarnation or not is_awaited or member.has_foreign_process
    if isinstance(fact, ProcessExited | SettingsAnnounced):
        return fact.incarnation != member.incarnation or member.process is None
    return isinstance(fact, _Observation) and fact.incarnation != member.incarnation


def _enter_state(
    member: SupervisedMember, state: MemberState, reason: str, now: float, deadline: float | None
) -> SupervisedMember:
    return replace(member, state=state, reason=reason, since=now, state_deadline=deadline)


def _forget_process(member: SupervisedMember) -> SupervisedMember:
    return replace(member, process=None, has_foreign_process=False)


def _reset_failure_counts(member: SupervisedMember) -> SupervisedMember:
    return replace(member, consecutive_failures=0, failing_since=None, failed_starts=0)


def _reset_failure_history(member: SupervisedMember) -> SupervisedMember:
    return replace(
        _reset_failure_counts(member),
        cause="",
        failed_at=None,
        crashed_at=None,
        has_failed_without_restart=False,
        is_excused=False,
    )


# Starting


def _on_start_requested(member: SupervisedMember, fact: StartRequested, now: float) -> MemberTransition:
    match member.state:
        case MemberState.PENDING | MemberState.STOPPED | MemberState.FAILED | MemberState.BACKING_OFF:
            fresh = replace(_reset_failure_history(member), should_run=True, completed=False)
            return _enter_state(fresh, MemberState.PENDING, fact.reason, now, None), ()
        case MemberState.STOPPING | MemberState.DRAINING:
            reason = f"{member.reason}; {fact.reason}"
            return replace(
                member, should_run=True, is_restart_planned=True, afterwards=MemberState.STOPPED, reason=reason
            ), ()
        case MemberState.STARTING | MemberState.SERVING | MemberState.DRAINED | MemberState.DEGRADED:
            return member, ()
        case _:
            assert_never(member.state)


def _on_retry_requested(member: SupervisedMember, fact: RetryRequested, now: float) -> MemberTransition:
    if member.afterwards is MemberState.FAILED:
        # Its agent has given up.
        return _on_start_requested(_reset_failure_counts(member), StartRequested(reason=fact.reason), now)
    if member.consecutive_failures or member.failed_starts:
        member = _reset_failure_counts(member)
    if member.state in {MemberState.BACKING_OFF, MemberState.FAILED}:
        return _enter_state(member, MemberState.PENDING, f"{member.cause}; {fact.reason}", now, None), ()
    if member.state is MemberState.DEGRADED and member.health is not Health.UNREACHABLE:
        return replace(member, state_deadline=now), ()
    return member, ()


def _on_start_admitted(member: SupervisedMember, fact: StartAdmitted, ctx: _Context) -> MemberTransition:
    if member.state is not MemberState.PENDING or not member.should_run:
        return member, ()
    incarnation = member.incarnation + 1
    started = replace(
        _enter_state(member, MemberState.STARTING, member.reason, ctx.now, ctx.now + ctx.rules.startup_deadline_s),
        incarnation=incarnation,
        process=None,
        port=None,
        has_foreign_process=False,
        fingerprint=fact.fingerprint,
        is_restart_planned=False,
        should_kill_without_stop_signal=False,
        afterwards=MemberState.STOPPED,
        completed=False,
        failed_checks=0,
        health=None,
        busy_since=None,
        check="",
        is_health_recheck_pending=False,
        recycle_at=None,
        due=None,
        idle_watched=False,
        is_load_unknown=False,
        watchdog_s=None,
    )
    return started, (SpawnProcess(member_id=member.member_id, incarnation=incarnation),)


def _on_process_spawned(member: SupervisedMember, fact: ProcessSpawned, ctx: _Context) -> MemberTransition:
    running = replace(member, process=fact.process, port=fact.port)
    if member.check and member.state is MemberState.STARTING:
        # Its start was deferred.
        reason = member.reason.removesuffix(f"; {member.check}")
        running = _enter_state(
            replace(running, check=""), member.state, reason, ctx.now, ctx.now + ctx.rules.startup_deadline_s
        )
    if member.state is MemberState.STOPPING:
        # The stop was requested during the start, so the new process has to end.
        return (
            _kill_process(running, ctx.now)
            if member.should_kill_without_stop_signal
            else _send_stop_signal(running, ctx)
        )
    if not ctx.rules.has_health_check:
        return _enter_serving(running, running.reason, ctx)
    return running, (StartProbe(member_id=member.member_id, incarnation=member.incarnation),)


def _on_foreign_process_found(member: SupervisedMember, fact: ForeignProcessFound, ctx: _Context) -> MemberTransition:
    taken = f"port {fact.port} is taken by {fact.process_description}"
    if member.state is MemberState.STOPPING:
        return _apply_restart_policy(member, f"{member.reason}; {taken}", ctx)
    if not ctx.rules.has_health_check:
        return _apply_restart_policy(member, taken, ctx)
    found = replace(member, process=fact.process, port=fact.port, has_foreign_process=True, reason=taken)
    return found, (StartProbe(member_id=member.member_id, incarnation=member.incarnation),)


def _on_port_held_by_other_member(member: SupervisedMember, fact: PortHeldByMember, ctx: _Context) -> SupervisedMember:
    """Defer a member's start until the other member that has its port has had the time to stop."""
    extra_time_s = ctx.rules.drain_s + ctx.rules.shutdown_deadline_s
    deferred = StartDeferred(incarnation=fact.incarnation, reason=fact.reason, extra_time_s=extra_time_s)
    return _defer_start(member, deferred, ctx)


def _defer_start(member: SupervisedMember, fact: StartDeferred, ctx: _Context) -> SupervisedMember:
    """Return a starting member, updated to wait (for a port, for example) before its process is spawned.

    Its startup deadline is counted anew whenever the reason for waiting changes.
    """
    if member.state is not MemberState.STARTING:
        return member
    since = member.since if fact.reason == member.check else ctx.now
    deadline = None if fact.extra_time_s is None else since + fact.extra_time_s + ctx.rules.startup_deadline_s
    reason = member.reason.removesuffix(f"; {member.check}")
    return _enter_state(replace(member, check=fact.reason), member.state, f"{reason}; {fact.reason}", since, deadline)


def _on_spawn_failed(member: SupervisedMember, fact: SpawnFailed, ctx: _Context) -> MemberTransition:
    reason = f"{member.reason}; {fact.reason}" if member.state is MemberState.STOPPING else fact.reason
    return _apply_restart_policy(member, reason, ctx)


def _on_cpu_wait_measured(member: SupervisedMember, fact: CpuWaitMeasured, rules: MemberRules) -> SupervisedMember:
    """Extend a starting member's deadline by the time that it has waited for a CPU.

    A hundred members may start at the same moment, and must not time out because they slow each other down.
    """
    if member.state is not MemberState.STARTING or member.state_deadline is None:
        return member
    fair = member.since + rules.startup_deadline_s + fact.waited_s
    return replace(member, state_deadline=max(member.state_deadline, fair))


def _allow_time_for_health_check(member: SupervisedMember, ctx: _Context) -> SupervisedMember:
    """Extend the deadline of a starting member, which may have become ready while nobody checked."""
    if member.state is not MemberState.STARTING or member.state_deadline is None:
        return member
    first_check_at = ctx.now + min(ctx.rules.startup_deadline_s, FIRST_CHECK_AFTER_RESUME_S)
    return replace(member, state_deadline=max(member.state_deadline, first_check_at))


def _on_startup_timeout(member: SupervisedMember, ctx: _Context) -> MemberTransition:
    if member.health is Health.BUSY and not _is_busy_for_too_long(member, ctx):
        # It works already: clients that knew its address were faster than its first check.
        return replace(member, state_deadline=_compute_when_busy_becomes_unhealthy(member, ctx.rules)), ()
    late = f"did not serve within {ctx.rules.startup_deadline_s:g} s"
    if member.has_foreign_process:
        check = f": {member.check}" if member.check else ""
        return _apply_restart_policy(member, f"{member.reason}, which {late}{check}", ctx)
    reason = f"{member.check}; {late}" if member.check else late
    failed_starts = member.failed_starts + (not ctx.rules.needs_members_on_other_hosts)
    return _take_out_of_service(replace(member, failed_starts=failed_starts), reason, ctx)


# Serving


def _enter_serving(member: SupervisedMember, reason: str, ctx: _Context) -> MemberTransition:
    """Move a member to the serving state and register it, unless an operator has drained it.

    A good health check resets the count of failed starts. Without health checks they still count.
    """
    failed_starts = 0 if ctx.rules.has_health_check else member.failed_starts
    healthy = replace(member, failed_starts=failed_starts, failed_checks=0, is_load_unknown=False)
    serving = _enter_state(healthy, MemberState.SERVING, reason, ctx.now, None)
    if serving.recycle_at is None:
        serving = replace(serving, recycle_at=_compute_recycle_time(serving, ctx.now, ctx))
    if serving.drained is not None:
        drained_reason = serving.drained if member.state is MemberState.DEGRADED else f"{serving.drained}; {reason}"
        return _enter_drained(serving, drained_reason, ctx)
    return replace(serving, state_deadline=_compute_serving_deadline(serving, ctx.rules)), _build_register_effects(
        serving
    )


def _compute_serving_deadline(member: SupervisedMember, rules: MemberRules) -> float | None:
    """Return the next time at which a serving member must be checked, or None if there is none.

    It is the earliest of four times: when its failure counts are reset, when its process is due for recycling, when it
    has been busy for too long, and when its drain is over.
    """
    # A time that passed while the member did not serve takes effect at once.
    times = [
        _compute_stable_time(member, rules),
        member.recycle_at if member.due is None else None,
        _compute_when_busy_becomes_unhealthy(member, rules),
        member.since + rules.drain_s if member.is_load_unknown and member.idle_watched else None,
    ]
    return min((at for at in times if at is not None), default=None)


def _compute_stable_time(member: SupervisedMember, rules: MemberRules) -> float | None:
    """Return when a serving member's failures cease to count. A long run of a one-off step proves nothing."""
    return member.since + rules.backoff.stable_s if member.consecutive_failures and not rules.is_one_off else None


def _reset_failures_if_stable(member: SupervisedMember, ctx: _Context) -> SupervisedMember:
    """Return the member with its failure counts reset if it has served for the stable period."""
    at = _compute_stable_time(member, ctx.rules)
    return (
        _reset_failure_counts(member) if at is not None and ctx.now >= at and member.state in HEALTHY_STATES else member
    )


def _build_register_effects(member: SupervisedMember) -> tuple[Effect, ...]:
    """Return the effects that make the member discoverable; none if it has no port."""
    if member.port is None:
        return ()
    return (RegisterMember(member_id=member.member_id, incarnation=member.incarnation, port=member.port),)


def _build_deregister_effects(member: SupervisedMember) -> tuple[Effect, ...]:
    """Return the effects that remove the member from discovery."""
    if member.port is None:
        return ()
    return (DeregisterMember(member_id=member.member_id, incarnation=member.incarnation, port=member.port),)


def _build_out_of_service_effects(member: SupervisedMember) -> tuple[Effect, ...]:
    """Return the effects that remove the member from discovery, and end its health checks."""
    return (*_build_deregister_effects(member), StopProbe(member_id=member.member_id, incarnation=member.incarnation))


def _on_rules_changed(member: SupervisedMember, ctx: _Context) -> MemberTransition:
    is_checked = member.state in HEALTH_CHECKED_STATES
    if not ctx.rules.has_health_check and is_checked and member.has_foreign_process:
        return _apply_restart_policy(
            member, "its port is taken, and without a health check the process there cannot be used", ctx
        )
    if (
        not ctx.rules.has_health_check
        and is_checked
        and member.state not in HEALTHY_STATES
        and member.process is not None
    ):
        return _enter_serving(member, member.reason, ctx)
    if member.state not in HEALTHY_STATES | {MemberState.DEGRADED}:
        return member, ()
    changed = replace(member, due=None, recycle_at=_compute_recycle_time(member, member.since, ctx))
    if changed.state is MemberState.DEGRADED:
        return changed, ()
    return replace(changed, state_deadline=_compute_serving_deadline(changed, ctx.rules)), ()


# Draining by hand: the member stays up and gets no more requests


def _on_drain_requested(member: SupervisedMember, fact: DrainRequested, ctx: _Context) -> MemberTransition:
    if member.drained is not None:
        return member, ()
    drained = replace(member, drained=fact.reason)
    return _enter_drained(drained, fact.reason, ctx) if member.state is MemberState.SERVING else (drained, ())


def _enter_drained(member: SupervisedMember, reason: str, ctx: _Context) -> MemberTransition:
    """Move a member to the drained state, and remove it from discovery.

    The member is also watched for idleness, so that its `reason` can tell the operator when its requests have finished.
    """
    drained = _enter_state(member, MemberState.DRAINED, reason, ctx.now, None)
    drained = replace(drained, idle_watched=True, state_deadline=_compute_serving_deadline(drained, ctx.rules))
    return drained, (*_build_deregister_effects(drained), _build_watch_idle_effect(drained))


def _on_undrain_requested(member: SupervisedMember, fact: UndrainRequested, ctx: _Context) -> MemberTransition:
    undrained = member if member.drained is None else replace(member, drained=None)
    if member.state is not MemberState.DRAINED:
        return undrained, ()
    return _enter_serving(undrained, fact.reason, ctx)


def _build_watch_idle_effect(member: SupervisedMember) -> WatchForIdleProcess:
    return WatchForIdleProcess(member_id=member.member_id, incarnation=member.incarnation)


def _on_became_idle(member: SupervisedMember, fact: ProcessBecameIdle, ctx: _Context) -> MemberTransition:
    must_wait = ctx.rules.waits_without_load_report and not fact.is_observed
    if member.state is MemberState.DRAINING:
        return (replace(member, is_load_unknown=True), ()) if must_wait else _send_stop_signal(member, ctx)
    if member.state is MemberState.DRAINED and must_wait:
        return _end_timed_drain_if_due(replace(member, is_load_unknown=True), ctx), ()
    if member.state is MemberState.DRAINED:
        return replace(member, idle_watched=False, reason=f"{member.drained}; {fact.detail}"), ()
    return replace(member, idle_watched=False), ()


def _end_timed_drain_if_due(member: SupervisedMember, ctx: _Context) -> SupervisedMember:
    """Count a drained member without load reports as idle once its clients have had the time to notice."""
    if member.is_load_unknown and member.idle_watched and ctx.now >= member.since + ctx.rules.drain_s:
        reason = f"{member.drained}; it reports no load, and has been out of discovery for {ctx.rules.drain_s:g} s"
        member = replace(member, idle_watched=False, reason=reason)
    return replace(member, state_deadline=_compute_serving_deadline(member, ctx.rules))


# Recycling: a healthy process is replaced because of its age or size, once it is idle


def _compute_recycle_time(member: SupervisedMember, since: float, ctx: _Context) -> float | None:
    """Return the time at which a process that serves from `since` on is due for recycling, or None if never."""
    if ctx.rules.recycling_interval_s <= 0 or member.has_foreign_process:
        return None
    return since + ctx.rules.recycling_interval_s * compute_jitter_factor(
        RECYCLING_JITTER, derive_random_for_name(ctx.random_draw, member.member_id)
    )


def _mark_for_recycling_if_old(member: SupervisedMember, ctx: _Context) -> SupervisedMember:
    if member.recycle_at is not None and ctx.now >= member.recycle_at and member.due is None:
        hours = ctx.rules.recycling_interval_s / SECONDS_PER_HOUR
        member = replace(member, due=f"it is older than {hours:.3g} h")
    return replace(member, state_deadline=_compute_serving_deadline(member, ctx.rules))


def _on_memory_measured(member: SupervisedMember, fact: MemoryMeasured, rules: MemberRules) -> SupervisedMember:
    if member.has_foreign_process or not 0 < rules.recycling_memory_bytes < fact.resident_bytes:
        return member
    used, limit = (count / BYTES_PER_MEGABYTE for count in (fact.resident_bytes, rules.recycling_memory_bytes))
    return replace(member, due=f"it uses {used:.0f} MB of memory, limit {limit:.0f}")


# Health checks


def _on_health_reported(member: SupervisedMember, fact: HealthReported, ctx: _Context) -> MemberTransition:
    if member.state not in HEALTH_CHECKED_STATES or (member.process is None and not member.has_foreign_process):
        return member, ()
    was_asked = member.is_health_recheck_pending
    was_unreachable = member.health is fact.health is Health.UNREACHABLE
    had_failed = member.health in {Health.NOT_SERVING, Health.TIMEOUT}
    member = replace(member, health=fact.health, check=fact.detail, is_health_recheck_pending=False)
    if fact.health is Health.BUSY:
        return _on_health_busy(member, ctx)
    if fact.health is Health.SERVING:
        return _on_health_serving(member, fact.detail, ctx)
    member = replace(member, busy_since=None)
    if member.state is MemberState.STARTING:
        if member.has_foreign_process:
            return _apply_restart_policy(member, f"{member.reason}, which does not serve: {fact.detail}", ctx)
        return member, ()
    if member.state is MemberState.DEGRADED and not was_asked and (was_unreachable or had_failed):
        # The same failed check, with another explanation.
        return replace(member, reason=fact.detail), ()
    if fact.health is not Health.UNREACHABLE:
        return _on_health_check_failed(member, ctx)
    # While the process lives, the connection may come back. The deadline decides whether it did.
    return _enter_degraded(member, ctx.now, ctx.rules.response_timeout_s)


def _on_settings_announced(member: SupervisedMember, fact: SettingsAnnounced, now: float) -> SupervisedMember:
    # A member that has sent STOPPING=1 is unreachable.
    has_timeout = member.state in {MemberState.STARTING, MemberState.STOPPING} or (
        member.state is MemberState.DEGRADED and member.health is Health.UNREACHABLE
    )
    deadline = member.state_deadline
    return replace(
        member,
        process=fact.main_process or member.process,
        state_deadline=max(deadline, now + fact.needed_s) if has_timeout and deadline is not None else deadline,
        watchdog_s=member.watchdog_s if fact.watchdog_s is None else fact.watchdog_s,
    )


def _on_health_serving(member: SupervisedMember, detail: str, ctx: _Context) -> MemberTransition:
    busy_since, member = member.busy_since, replace(member, busy_since=None)
    match member.state:
        case MemberState.STARTING:
            # While a member serves, its reason still says why its process was started.
            adopted_reason = f"{member.reason}; it serves, and is adopted; end it if it is another program"
            reason = adopted_reason if member.has_foreign_process else member.reason
            return _enter_serving(member, reason, ctx)
        case MemberState.DEGRADED:
            return _enter_serving(member, detail, ctx)
        case _:
            member = replace(member, failed_checks=0)
            if busy_since is None:
                return member, ()
            reason = f"was busy for {ctx.now - busy_since:.0f} s" if member.drained is None else member.reason
            return replace(member, reason=reason, state_deadline=_compute_serving_deadline(member, ctx.rules)), ()


def _on_health_busy(member: SupervisedMember, ctx: _Context) -> MemberTransition:
    """Handle a health check that finds a member busy, by leaving it running for a limited time.

    Balancers see for themselves how full it is.
    """
    if member.busy_since is None:
        member = replace(member, busy_since=ctx.now)
    match member.state:
        case MemberState.STARTING:
            return member, ()
        case MemberState.DEGRADED if member.failed_checks == 0:
            # Only its connection had ended, and now there is a new one.
            return _enter_serving(member, _describe_busy_member(member, ctx.rules), ctx)
        case MemberState.DEGRADED:
            deadline = _compute_when_busy_becomes_unhealthy(member, ctx.rules)
            return replace(member, reason=_describe_busy_member(member, ctx.rules), state_deadline=deadline), ()
        case _:
            reason = _describe_busy_member(member, ctx.rules) if member.drained is None else member.reason
            return replace(member, reason=reason, state_deadline=_compute_serving_deadline(member, ctx.rules)), ()


def _describe_busy_member(member: SupervisedMember, rules: MemberRules) -> str:
    return f"busy: {member.check}; replaced if that lasts for {rules.max_busy_s:g} s"


def _compute_when_busy_becomes_unhealthy(member: SupervisedMember, rules: MemberRules) -> float | None:
    """Return the time at which a busy member counts as unhealthy, or None if it is not busy."""
    return member.busy_since + rules.max_busy_s if member.busy_since is not None and rules.has_health_check else None


def _is_busy_for_too_long(member: SupervisedMember, ctx: _Context) -> bool:
    at = _compute_when_busy_becomes_unhealthy(member, ctx.rules)
    return at is not None and ctx.now >= at


def _on_busy_for_too_long(member: SupervisedMember, ctx: _Context) -> MemberTransition:
    return _on_unhealthy(member, f"answered no health check for {ctx.rules.max_busy_s:g} s; unhealthy", ctx)


def _enter_degraded(member: SupervisedMember, now: float, timeout_s: float) -> MemberTransition:
    since = member.since if member.state is MemberState.DEGRADED else now
    degraded = _enter_state(member, MemberState.DEGRADED, member.check, since, now + timeout_s)
    return degraded, _build_deregister_effects(member)


def _on_degraded_deadline(member: SupervisedMember, ctx: _Context) -> MemberTransition:
    """Handle a degraded member's deadline by declaring it unhealthy or checking its health again."""
    if member.health is Health.BUSY:
        if _is_busy_for_too_long(member, ctx):
            return _on_busy_for_too_long(member, ctx)
        return replace(member, state_deadline=_compute_when_busy_becomes_unhealthy(member, ctx.rules)), ()
    if member.health is Health.UNREACHABLE and not member.is_health_recheck_pending:
        member = replace(member, failed_checks=member.failed_checks + 1)
        if member.failed_checks >= ctx.rules.failure_threshold:
            return _on_unhealthy(member, f"{member.reason}; unhealthy", ctx)
    again = replace(member, is_health_recheck_pending=True, state_deadline=ctx.now + ctx.rules.probe_interval_s)
    return again, _build_recheck_effects(member)


def _build_recheck_effects(member: SupervisedMember) -> tuple[Effect, ...]:
    # A new watch reports its first verdict even if that is the same as before.
    stop = StopProbe(member_id=member.member_id, incarnation=member.incarnation)
    return stop, StartProbe(member_id=member.member_id, incarnation=member.incarnation)


def _on_health_check_failed(member: SupervisedMember, ctx: _Context) -> MemberTransition:
    member = replace(member, failed_checks=member.failed_checks + 1)
    if member.failed_checks < ctx.rules.failure_threshold:
        return _enter_degraded(member, ctx.now, ctx.rules.probe_interval_s)
    times = "" if ctx.rules.failure_threshold == 1 else f" {member.failed_checks} times in a row"
    return _on_unhealthy(member, f"{member.check}; unhealthy{times}", ctx)


def _on_unhealthy(member: SupervisedMember, reason: str, ctx: _Context) -> MemberTransition:
    if member.has_foreign_process:
        return _apply_restart_policy(member, f"{reason}; its process is not this cluster's and keeps running", ctx)
    return _take_out_of_service(member, reason, ctx)


# Stopping: deregister, drain, signal, kill


def _on_stop_requested(member: SupervisedMember, fact: StopRequested, ctx: _Context) -> MemberTransition:
    forced = member.should_kill_without_stop_signal or fact.force
    if member.has_failed_without_restart:
        member = replace(member, reason=fact.reason)
    member = replace(
        member,
        should_run=False,
        is_restart_planned=False,
        should_kill_without_stop_signal=forced,
        afterwards=fact.state_after_stop,
        has_failed_without_restart=False,
    )
    match member.state:
        case MemberState.PENDING | MemberState.BACKING_OFF | MemberState.FAILED:
            return _enter_state(member, fact.state_after_stop, fact.reason, ctx.now, None), _build_orphan_cleanup(
                member
            )
        case MemberState.STOPPED:
            return member, _build_orphan_cleanup(member)
        case MemberState.STARTING | MemberState.SERVING | MemberState.DRAINED | MemberState.DEGRADED:
            return _take_out_of_service(member, fact.reason, ctx, force=fact.force)
        case MemberState.DRAINING | MemberState.STOPPING:
            if fact.state_after_stop is MemberState.FAILED:
                member = replace(member, reason=fact.reason)
            return _kill_process(member, ctx.now) if fact.force else (member, ())
        case _:
            assert_never(member.state)


def _on_replace_requested(member: SupervisedMember, fact: ReplaceRequested, ctx: _Context) -> MemberTransition:
    if not member.should_run or member.state not in LIVE_STATES:
        return member, ()
    if fact.is_by_operator:
        member = _reset_failure_history(member)
    if member.state in {MemberState.DRAINING, MemberState.STOPPING}:
        return replace(member, is_restart_planned=True), ()
    return _take_out_of_service(replace(member, is_restart_planned=True), fact.reason, ctx)


def _take_out_of_service(
    member: SupervisedMember, reason: str, ctx: _Context, *, force: bool = False
) -> MemberTransition:
    """Take a member out of service by stopping its process, or by releasing a foreign process.

    A process that the cluster did not start keeps running.
    """
    if not member.has_foreign_process:
        return _begin_stop(member, reason, ctx, force=force)
    released = f"{reason}; its process is not this cluster's and keeps running"
    effects = _build_out_of_service_effects(member)
    member = _forget_process(member)
    if member.should_run:
        return _enter_state(
            replace(member, is_restart_planned=False), MemberState.PENDING, released, ctx.now, None
        ), effects
    return _enter_state(member, member.afterwards, released, ctx.now, None), effects


def _begin_stop(member: SupervisedMember, reason: str, ctx: _Context, *, force: bool) -> MemberTransition:
    """Begin to stop a member's process: deregister it, then drain, signal or kill it.

    The process must be one that this cluster has started.

    Only a process that has served and still answers may have requests to finish. A process that hangs is killed at
    once: it would not react to the stop signal.
    """
    effects = _build_out_of_service_effects(member)
    answers = member.health not in {Health.TIMEOUT, Health.UNREACHABLE}
    has_served = member.state in HEALTHY_STATES | {MemberState.DEGRADED}
    has_requests = has_served and answers
    hangs = has_served and ctx.rules.can_distinguish_busy_from_hung and member.health is Health.TIMEOUT
    was_drained_by_hand = member.state is MemberState.DRAINED and member.is_load_unknown
    drained_at = (member.since if was_drained_by_hand else ctx.now) + ctx.rules.drain_s
    stopping = _enter_state(member, MemberState.STOPPING, reason, ctx.now, None)
    if force or hangs:
        stopping, caused = _kill_process(stopping, ctx.now)
    elif has_requests and drained_at > ctx.now:
        stopping = _enter_state(member, MemberState.DRAINING, reason, ctx.now, drained_at)
        caused = (_build_watch_idle_effect(member),)
    else:
        stopping, caused = _send_stop_signal(stopping, ctx)
    return stopping, (*effects, *caused)


def _send_stop_signal(member: SupervisedMember, ctx: _Context) -> MemberTransition:
    """Ask the process to exit, and set the deadline after which it is killed."""
    if ctx.rules.shutdown_deadline_s <= 0:
        return _kill_process(member, ctx.now)
    asked = replace(member, state=MemberState.STOPPING, state_deadline=ctx.now + ctx.rules.shutdown_deadline_s)
    if member.process is None:
        # Its start is still under way; `_on_process_spawned` sends the signal.
        return asked, ()
    return asked, (TerminateProcess(member_id=member.member_id, process=member.process),)


def _kill_process(member: SupervisedMember, now: float) -> MemberTransition:
    """Kill the process group at once, without the stop signal."""
    if member.process is None:
        return replace(member, state_deadline=now + KILL_RETRY_DELAY_S), ()
    killed = replace(member, state=MemberState.STOPPING, state_deadline=now + KILL_RETRY_DELAY_S)
    return killed, (KillProcess(member_id=member.member_id, process=member.process),)


def _build_orphan_cleanup(member: SupervisedMember) -> tuple[Effect, ...]:
    """Return the effects that end the processes that a member started and left behind."""
    if not member.incarnation:
        return ()
    # While one process takes the place of another, what the other has started keeps running.
    only = None if strip_successor_suffix(member.member_id) == member.member_id else member.incarnation
    return (EndOrphans(member_id=member.member_id, incarnation=only, force=member.should_kill_without_stop_signal),)


# The end of a process: nothing follows, or a new process, at once or after a delay, or the member is given up


def _on_process_exited(member: SupervisedMember, fact: ProcessExited, ctx: _Context) -> MemberTransition:
    was_asked = member.state in {MemberState.STOPPING, MemberState.DRAINING}
    reason = fact.reason
    if was_asked:
        reason = member.reason if fact.reason == _SIGTERM_REASON else f"{member.reason}; {fact.reason}"
    if (member.should_run or ctx.rules.is_one_off) and not member.is_restart_planned and not fact.is_normal:
        reason = _add_output_to_reason(reason, fact, was_asked=was_asked)
    if not was_asked and _has_daemonized(member, fact, ctx):
        # Without the end of the daemon, each restart would leave one more.
        reason = f"{reason}, and left {fact.leftover_process} running: it has to stay in the foreground"
        after, effects = _apply_restart_policy(replace(member, state=MemberState.STARTING), reason, ctx)
        return after, (*effects, *_build_orphan_cleanup(member))
    if (
        ctx.rules.is_one_off
        and fact.code is None
        and not fact.is_normal
        and not was_asked
        and not member.has_foreign_process
    ):
        # Others wait for its result.
        member = replace(
            member, is_restart_planned=True, reason="the exit code of its last run was lost with its supervisor"
        )
    return _apply_restart_policy(member, reason, ctx, is_normal=fact.is_normal and not was_asked)


def _add_output_to_reason(reason: str, fact: ProcessExited, *, was_asked: bool) -> str:
    """Return the reason for a process's exit, combined with its error line or its last output.

    The error comes first, because an operator needs that most.
    """
    if fact.error and not was_asked:
        return f"{fact.error}; {reason}"
    return f"{reason} (last output: {fact.output})" if fact.output else reason


def _has_daemonized(member: SupervisedMember, fact: ProcessExited, ctx: _Context) -> bool:
    """Return whether a service exited normally soon after its start, and left a daemon in the background.

    Work that ends may leave helpers, such as gpg-agent. So a member that may end counts only if it has not passed the
    health check that it has.
    """
    if ctx.rules.is_job or ctx.rules.is_one_off:
        return False
    is_new = member.state is MemberState.STARTING or (
        ctx.rules.restart is RestartType.PERMANENT
        and member.state in HEALTHY_STATES
        and ctx.now < member.since + ctx.rules.startup_deadline_s
    )
    return (
        bool(fact.leftover_process)
        and fact.is_normal
        and is_new
        and member.should_run
        and not member.is_restart_planned
    )


def _apply_restart_policy(
    member: SupervisedMember, reason: str, ctx: _Context, *, is_normal: bool = False
) -> MemberTransition:
    """Handle the end of a member's process by restarting or stopping the member, per its restart type."""
    effects = _build_out_of_service_effects(member)
    if not member.should_run:
        stopped = _enter_state(_forget_process(member), member.afterwards, reason, ctx.now, None)
        return stopped, (*effects, *_build_orphan_cleanup(member))
    if member.is_restart_planned:
        ended = replace(_forget_process(member), is_restart_planned=False)
        return _enter_state(ended, MemberState.PENDING, member.reason, ctx.now, None), effects
    if ctx.rules.restart is RestartType.TEMPORARY or (ctx.rules.restart is RestartType.TRANSIENT and is_normal):
        done = f"{reason}; not restarted, because its restart type is {ctx.rules.restart.value}"
        ended = replace(_forget_process(member), should_run=False, completed=is_normal)
        if not is_normal:
            ended = replace(ended, cause=reason, failed_at=ctx.now, has_failed_without_restart=True)
        elif ctx.rules.is_one_off:
            done, ended = reason, _reset_failure_history(ended)
        stopped = _enter_state(ended, MemberState.STOPPED, done, ctx.now, None)
        return stopped, (*effects, MemberEndedWithoutRestart(member_id=member.member_id, reason=reason))
    again, caused = _restart_or_give_up(member, reason, ctx)
    if not is_normal and not again.failed_starts:
        again = replace(again, crashed_at=ctx.now)
    return again, (*effects, *caused)


def _repeat_failed_run(member: SupervisedMember, ctx: _Context) -> SupervisedMember:
    if not member.has_failed_without_restart:
        return member
    start = replace(
        member,
        state=MemberState.STARTING,
        should_run=True,
        has_failed_without_restart=False,
        failed_starts=member.consecutive_failures,
    )
    # The agent has had its notice of this end.
    return _restart_or_give_up(start, member.cause, ctx)[0]


def _restart_or_give_up(member: SupervisedMember, reason: str, ctx: _Context) -> MemberTransition:
    failures = member.consecutive_failures + 1
    failed_starts = (
        0 if member.state in HEALTHY_STATES else member.failed_starts + (member.state is MemberState.STARTING)
    )
    ended = replace(
        _forget_process(member),
        cause=reason,
        failed_at=ctx.now,
        consecutive_failures=failures,
        failing_since=ctx.now if member.failing_since is None else member.failing_since,
        failed_starts=failed_starts,
    )
    if failed_starts >= max(1, ctx.rules.startup_retries) and not ctx.rules.is_dependency_away:
        given_up = f"{reason}; given up after {failed_starts} failed starts in a row"
        notice = MemberGaveUp(member_id=member.member_id, reason=given_up)
        return _enter_state(ended, MemberState.FAILED, given_up, ctx.now, None), (notice,)
    due = MemberFailedAndWillRestart(member_id=member.member_id, reason=reason)
    delay_s = ctx.rules.backoff.delay_s(failures, derive_random_for_name(ctx.random_draw, member.member_id))
    if delay_s == 0.0:
        return _enter_state(ended, MemberState.PENDING, f"{reason}; restarted", ctx.now, None), (due,)
    waiting = f"{reason}; failure {failures} in a row, next try after {delay_s:.3g} s"
    return _enter_state(ended, MemberState.BACKING_OFF, waiting, ctx.now, ctx.now + delay_s), (due,)


# Time


def _on_deadline_passed(member: SupervisedMember, ctx: _Context) -> MemberTransition:
    match member.state:
        case MemberState.STARTING:
            return _on_startup_timeout(member, ctx)
        case MemberState.SERVING | MemberState.DRAINED:
            if _is_busy_for_too_long(member, ctx):
                return _on_busy_for_too_long(member, ctx)
            return _mark_for_recycling_if_old(_end_timed_drain_if_due(member, ctx), ctx), ()
        case MemberState.DEGRADED:
            return _on_degraded_deadline(member, ctx)
        case MemberState.DRAINING:
            late = replace(member, reason=f"{member.reason}; requests still running after {ctx.rules.drain_s:g} s")
            return _send_stop_signal(member if member.is_load_unknown else late, ctx)
        case MemberState.STOPPING:
            late = replace(member, state_deadline=None)
            overdue = f"; did not end within {ctx.rules.shutdown_deadline_s:g} s"
            if 0 < ctx.rules.shutdown_deadline_s <= ctx.now - member.since and member.is_restart_planned:
                # The next process takes over the reason, and nothing else would tell of the kill.
                late = replace(late, reason=member.reason.removesuffix(overdue) + overdue)
            return _kill_process(late, ctx.now)
        case MemberState.BACKING_OFF:
            reason = f"{member.cause}; restarted after failure {member.consecutive_failures} in a row"
            return _enter_state(member, MemberState.PENDING, reason, ctx.now, None), ()
        case MemberState.PENDING | MemberState.STOPPED | MemberState.FAILED:
            return replace(member, state_deadline=None), ()
        case _:
            assert_never(member.state)


# A new supervisor takes over


def resume_member(
    member: SupervisedMember, *, is_alive: bool, now: float, rules: MemberRules, random_draw: float
) -> MemberTransition:
    """Resume supervising a member in a new supervisor, after the previous supervisor has died.

    Return the member, and the effects that bring its process in line with its state.

    The previous supervisor may have performed any of these effects already.

    Args:
        member: its state, as the predecessor wrote it down.
        is_alive: whether the recorded process still runs, by its pid and start time.
        now: see `decide_member`.
        rules: see `decide_member`.
        random_draw: see `decide_member`.
    """
    ctx = _Context(now, rules, random_draw)
    member = replace(_reset_failures_if_stable(member, ctx), idle_watched=False)
    if member.state not in LIVE_STATES:
        orphan_cleanup = _build_orphan_cleanup(member) if not member.should_run and not member.completed else ()
        return member, (*(_build_out_of_service_effects(member) if member.port is not None else ()), *orphan_cleanup)
    if member.is_start_deferred:
        return member, (SpawnProcess(member_id=member.member_id, incarnation=member.incarnation),)
    if member.process is None and not member.has_foreign_process:
        lost = SpawnFailed(incarnation=member.incarnation, reason="its supervisor ended while starting it")
        return (member, ()) if _is_stale(member, lost) else _on_spawn_failed(member, lost, ctx)
    if member.process is not None and not is_alive:
        exited = ProcessExited(
            incarnation=member.incarnation, reason="its process ended while no supervisor watched it"
        )
        return _on_process_exited(member, exited, ctx)
    if member.state is MemberState.STARTING and not rules.has_health_check:
        return _enter_serving(member, member.reason, ctx)
    if member.state is MemberState.DRAINED:
        member = replace(member, idle_watched=True)
    member = _allow_time_for_health_check(member, ctx)
    return member, _build_resume_effects(member, rules)


def _build_resume_effects(member: SupervisedMember, rules: MemberRules) -> tuple[Effect, ...]:
    probe = (StartProbe(member_id=member.member_id, incarnation=member.incarnation),) if rules.has_health_check else ()
    match member.state:
        case MemberState.SERVING:
            return (*probe, *_build_register_effects(member))
        case MemberState.DRAINED:
            return (*_build_deregister_effects(member), *probe, _build_watch_idle_effect(member))
        case MemberState.DRAINING:
            return (*_build_out_of_service_effects(member), _build_watch_idle_effect(member))
        case MemberState.STOPPING if member.process is not None:
            asked: Effect = TerminateProcess(member_id=member.member_id, process=member.process)
            uses_stop_signal = rules.shutdown_deadline_s > 0 and not member.should_kill_without_stop_signal
            end = asked if uses_stop_signal else KillProcess(member_id=member.member_id, process=member.process)
            return (*_build_out_of_service_effects(member), end)
        case MemberState.DEGRADED:
            return (*_build_deregister_effects(member), *probe)
        case _:
            return probe
