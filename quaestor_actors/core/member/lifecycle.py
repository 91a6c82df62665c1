"""The life of one member: a pure state machine that decides on each event in the life of its process.

    pending -> starting -> serving <-> degraded
                  |           |           |
                  |           +-----------+--> draining
                  |           |           |       |
                  +-----------+-----------+-------+--> stopping -> stopped
                  |           |           |       |       |
                  +-----------+-----------+-------+-------+--> backing_off -> pending
                                                          +--> failed (given up)

docs/lifecycle.md has every transition. It also has the state `drained`: as good as serving, but taken out of discovery
by hand.

- A member is up when its process exists, and `serving` when its health check says so.
- Each process of a member has an incarnation number. A fact about an older incarnation is dropped.
- Every change carries a reason for people.
- Effects are idempotent. A supervisor may die between any two of them, and its successor repeats the missing ones.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Final, assert_never

from quaestor_actors.core.member.state import (
    CHECKED,
    LIVE,
    UP,
    Admitted,
    BecameIdle,
    CompletedElsewhere,
    DeadlinePassed,
    DeregisterMember,
    DrainRequested,
    Effect,
    EndRemains,
    Fact,
    Health,
    HealthReported,
    Kill,
    Member,
    MemberDone,
    MemberGaveUp,
    MemberRules,
    MemberState,
    MemoryMeasured,
    PortHeld,
    ProcessExited,
    RegisterMember,
    ReplaceRequested,
    RestartDue,
    RulesChanged,
    Spawn,
    Spawned,
    SpawnFailed,
    StartDeferred,
    StartProbe,
    StartRequested,
    Step,
    StopProbe,
    StopRequested,
    StrangerFound,
    Terminate,
    UndrainRequested,
    WaitedForProcessor,
    WatchIdle,
    own_name,
)
from quaestor_actors.core.restart import RestartType, own_draw, vary
from quaestor_actors.core.spec import BYTES_PER_MEGABYTE, SECONDS_PER_HOUR

KILL_AGAIN_S = 1.0
"""A process that still exists this long after SIGKILL is killed again; nothing else can be done about it."""
RECYCLING_SPREAD = 0.1
"""Part of the recycling interval by which chance varies it, as the original does."""

_WITHOUT_PROCESS: Final[dict[str, Any]] = {"process": None, "foreign": False}
_FORGIVEN: Final[dict[str, Any]] = {"failures": 0, "failing_since": None, "failed_starts": 0}
_FORGOTTEN: Final[dict[str, Any]] = {**_FORGIVEN, "cause": "", "failed_at": None, "has_failed_run": False}
_AS_ASKED = "killed by SIGTERM"
"""The end of a process that was asked to end, and did so at once."""


def decide(member: Member, fact: Fact, now: float, rules: MemberRules, draw: float) -> Step:  # noqa: C901, PLR0911, PLR0912 - a table
    """Return the member after a fact, and the effects that the fact calls for, in order.

    Args:
        member: its state before.
        fact: the event.
        now: monotonic seconds.
        rules: the durations and limits of its agent.
        draw: a random number from 0 to 1; several members may get the same one.
    """
    # A fact may arrive before the deadline of the stable period is handled.
    member = _forgive(member, now, rules)
    match fact:
        case StartRequested():
            return _start_requested(member, fact, now)
        case StopRequested():
            return _stop_requested(member, fact, now, rules)
        case ReplaceRequested():
            return _replace_requested(member, fact, now, rules)
        case DrainRequested():
            return _drain_requested(member, fact, now, rules)
        case UndrainRequested():
            return _undrain_requested(member, fact, now, rules, draw)
        case Admitted():
            return _admitted(member, fact, now, rules)
        case RulesChanged():
            return _rules_changed(member, now, rules, draw)
        case Spawned():
            return _spawned(member, fact, now, rules, draw)
        case StrangerFound():
            return _stranger_found(member, fact, now, rules, draw)
        case PortHeld():
            return _port_held(member, fact, now, rules), ()
        case StartDeferred():
            return _defer_start(member, fact, now, rules), ()
        case CompletedElsewhere():
            is_awaited = _awaits_process(member, fact.incarnation)
            return _after_end(member, fact.reason, now, rules, draw, normal=True) if is_awaited else (member, ())
        case SpawnFailed():
            return _spawn_failed(member, fact, now, rules, draw)
        case ProcessExited():
            return _exited(member, fact, now, rules, draw)
        case HealthReported():
            return _health_reported(member, fact, now, rules, draw)
        case BecameIdle():
            return _became_idle(member, fact, now, rules)
        case WaitedForProcessor():
            return _waited(member, fact, rules), ()
        case MemoryMeasured():
            return _memory_measured(member, fact, rules), ()
        case DeadlinePassed():
            if member.deadline is None or now < member.deadline:
                return member, ()
            return _deadline_passed(member, now, rules, draw)
        case _:
            assert_never(fact)


def _enter(
    member: Member, state: MemberState, reason: str, now: float, deadline: float | None, **changes: Any
) -> Member:
    """Return the member in another state, with other fields changed at the same time."""
    return replace(member, state=state, reason=reason, since=now, deadline=deadline, **changes)


# Starting


def _start_requested(member: Member, fact: StartRequested, now: float) -> Step:
    match member.state:
        case MemberState.PENDING | MemberState.STOPPED | MemberState.FAILED | MemberState.BACKING_OFF:
            fresh = _enter(
                member, MemberState.PENDING, fact.reason, now, None, wanted=True, completed=False, **_FORGOTTEN
            )
            return fresh, ()
        case MemberState.STOPPING | MemberState.DRAINING:
            reason = f"{member.reason}; {fact.reason}"
            return replace(member, wanted=True, planned=True, afterwards=MemberState.STOPPED, reason=reason), ()
        case MemberState.STARTING | MemberState.SERVING | MemberState.DRAINED | MemberState.DEGRADED:
            return member, ()
        case _:
            assert_never(member.state)


def _admitted(member: Member, fact: Admitted, now: float, rules: MemberRules) -> Step:
    if member.state is not MemberState.PENDING or not member.wanted:
        return member, ()
    incarnation = member.incarnation + 1
    started = _enter(
        member,
        MemberState.STARTING,
        member.reason,
        now,
        now + rules.startup_deadline_s,
        incarnation=incarnation,
        process=None,
        port=None,
        foreign=False,
        fingerprint=fact.fingerprint,
        planned=False,
        forced=False,
        afterwards=MemberState.STOPPED,
        completed=False,
        failed_checks=0,
        health=None,
        busy_since=None,
        check="",
        check_pending=False,
        recycle_at=None,
        due=None,
        idle_watched=False,
    )
    return started, (Spawn(member_id=member.member_id, incarnation=incarnation),)


def _awaits_process(member: Member, incarnation: int) -> bool:
    awaited = member.state in {MemberState.STARTING, MemberState.STOPPING} and member.process is None
    return awaited and not member.foreign and incarnation == member.incarnation


def _spawned(member: Member, fact: Spawned, now: float, rules: MemberRules, draw: float) -> Step:
    if not _awaits_process(member, fact.incarnation):
        return member, ()
    running = replace(member, process=fact.process, port=fact.port)
    if member.check and member.state is MemberState.STARTING:
        # Its start was deferred.
        reason = member.reason.removesuffix(f"; {member.check}")
        running = _enter(running, member.state, reason, now, now + rules.startup_deadline_s, check="")
    if member.state is MemberState.STOPPING:
        # The stop was requested during the start, so the new process has to end.
        return _kill(running, now) if member.forced else _terminate(running, now, rules)
    if not rules.probed:
        return _serve(running, running.reason, now, rules, draw)
    return running, (StartProbe(member_id=member.member_id, incarnation=member.incarnation),)


def _stranger_found(member: Member, fact: StrangerFound, now: float, rules: MemberRules, draw: float) -> Step:
    if not _awaits_process(member, fact.incarnation):
        return member, ()
    taken = f"port {fact.port} is taken by {fact.holder}"
    if member.state is MemberState.STOPPING:
        return _after_end(member, f"{member.reason}; {taken}", now, rules, draw)
    if not rules.probed:
        return _after_end(member, taken, now, rules, draw)
    found = replace(member, process=fact.process, port=fact.port, foreign=True, reason=taken)
    return found, (StartProbe(member_id=member.member_id, incarnation=member.incarnation),)


def _port_held(member: Member, fact: PortHeld, now: float, rules: MemberRules) -> Member:
    """Give the member that has the port the time to stop."""
    patience_s = rules.drain_s + rules.shutdown_deadline_s
    deferred = StartDeferred(incarnation=fact.incarnation, reason=fact.reason, patience_s=patience_s)
    return _defer_start(member, deferred, now, rules)


def _defer_start(member: Member, fact: StartDeferred, now: float, rules: MemberRules) -> Member:
    """Let a member wait for its process. Its time limits count anew whenever it waits for something else."""
    if member.state is not MemberState.STARTING or not _awaits_process(member, fact.incarnation):
        return member
    since = member.since if fact.reason == member.check else now
    deadline = None if fact.patience_s is None else since + fact.patience_s + rules.startup_deadline_s
    reason = member.reason.removesuffix(f"; {member.check}")
    return _enter(member, member.state, f"{reason}; {fact.reason}", since, deadline, check=fact.reason)


def _spawn_failed(member: Member, fact: SpawnFailed, now: float, rules: MemberRules, draw: float) -> Step:
    if not _awaits_process(member, fact.incarnation):
        return member, ()
    reason = f"{member.reason}; {fact.reason}" if member.state is MemberState.STOPPING else fact.reason
    return _after_end(member, reason, now, rules, draw)


def _waited(member: Member, fact: WaitedForProcessor, rules: MemberRules) -> Member:
    """Give a starting member the time back that others have taken: a hundred members may start at the same moment."""
    if member.state is not MemberState.STARTING or fact.incarnation != member.incarnation or member.deadline is None:
        return member
    fair = member.since + rules.startup_deadline_s + fact.waited_s
    return replace(member, deadline=max(member.deadline, fair))


def _start_overdue(member: Member, now: float, rules: MemberRules, draw: float) -> Step:
    if member.health is Health.BUSY and not _is_stuck(member, now, rules):
        # It works already: clients that knew its address were faster than its first check.
        return replace(member, deadline=_stuck_at(member, rules)), ()
    late = f"did not serve within {rules.startup_deadline_s:g} s"
    if member.foreign:
        check = f": {member.check}" if member.check else ""
        return _after_end(member, f"{member.reason}, which {late}{check}", now, rules, draw)
    reason = f"{member.check}; {late}" if member.check else late
    failed_starts = member.failed_starts + (not rules.waits_for_hosts)
    return _take_down(replace(member, failed_starts=failed_starts), reason, now, rules)


# Serving


def _serve(member: Member, reason: str, now: float, rules: MemberRules, draw: float) -> Step:
    """Return the member in service: discoverable, unless an operator has drained it.

    A good health check forgives failed starts. Without health checks they still count.
    """
    failed_starts = 0 if rules.probed else member.failed_starts
    serving = _enter(member, MemberState.SERVING, reason, now, None, failed_starts=failed_starts, failed_checks=0)
    if serving.recycle_at is None:
        serving = replace(serving, recycle_at=_recycle_at(serving, now, rules, draw))
    if serving.drained is not None:
        drained_reason = serving.drained if member.state is MemberState.DEGRADED else f"{serving.drained}; {reason}"
        return _drain(serving, drained_reason, now, rules)
    return replace(serving, deadline=_serving_deadline(serving, rules)), _register(serving)


def _serving_deadline(member: Member, rules: MemberRules) -> float | None:
    """Return when time alone next changes a member that serves.

    By then its failures are forgiven, or its process is too old, or it was busy for too long.
    """
    stable_at = member.since + rules.backoff.stable_s if member.failures else None
    # A time that passed while the member did not serve takes effect at once.
    times = [stable_at, member.recycle_at if member.due is None else None, _stuck_at(member, rules)]
    return min((at for at in times if at is not None), default=None)


def _forgive(member: Member, now: float, rules: MemberRules) -> Member:
    """Return the member without its failures if it has served for the stable period."""
    is_stable = member.state in UP and now >= member.since + rules.backoff.stable_s
    return replace(member, **_FORGIVEN) if member.failures and is_stable else member


def _register(member: Member) -> tuple[Effect, ...]:
    """Make the member discoverable, if it has a port."""
    if member.port is None:
        return ()
    return (RegisterMember(member_id=member.member_id, incarnation=member.incarnation, port=member.port),)


def _deregister(member: Member) -> tuple[Effect, ...]:
    """Make the member undiscoverable."""
    if member.port is None:
        return ()
    return (DeregisterMember(member_id=member.member_id, incarnation=member.incarnation, port=member.port),)


def _withdraw(member: Member) -> tuple[Effect, ...]:
    """Make the member undiscoverable, and end its health checks."""
    return (*_deregister(member), StopProbe(member_id=member.member_id, incarnation=member.incarnation))


def _rules_changed(member: Member, now: float, rules: MemberRules, draw: float) -> Step:
    is_checked = member.state in CHECKED
    if not rules.probed and is_checked and member.foreign:
        return _after_end(
            member, "its port is taken, and without a health check the process there cannot be used", now, rules, draw
        )
    if not rules.probed and is_checked and member.state not in UP and member.process is not None:
        return _serve(member, member.reason, now, rules, draw)
    if member.state not in UP | {MemberState.DEGRADED}:
        return member, ()
    changed = replace(member, due=None, recycle_at=_recycle_at(member, member.since, rules, draw))
    if changed.state is MemberState.DEGRADED:
        return changed, ()
    return replace(changed, deadline=_serving_deadline(changed, rules)), ()


# Draining by hand: the member stays up and gets no more requests


def _drain_requested(member: Member, fact: DrainRequested, now: float, rules: MemberRules) -> Step:
    if member.drained is not None:
        return member, ()
    drained = replace(member, drained=fact.reason)
    return _drain(drained, fact.reason, now, rules) if member.state is MemberState.SERVING else (drained, ())


def _drain(member: Member, reason: str, now: float, rules: MemberRules) -> Step:
    """Return the member out of discovery; its reason will tell the operator when its requests have finished."""
    drained = _enter(member, MemberState.DRAINED, reason, now, None, idle_watched=True)
    drained = replace(drained, deadline=_serving_deadline(drained, rules))
    return drained, (*_deregister(drained), _watch_idle(drained))


def _undrain_requested(member: Member, fact: UndrainRequested, now: float, rules: MemberRules, draw: float) -> Step:
    undrained = member if member.drained is None else replace(member, drained=None)
    if member.state is not MemberState.DRAINED:
        return undrained, ()
    return _serve(undrained, fact.reason, now, rules, draw)


def _watch_idle(member: Member) -> WatchIdle:
    return WatchIdle(member_id=member.member_id, incarnation=member.incarnation)


def _became_idle(member: Member, fact: BecameIdle, now: float, rules: MemberRules) -> Step:
    if fact.incarnation != member.incarnation:
        return member, ()
    if member.state is MemberState.DRAINING:
        return _terminate(member, now, rules)
    if member.state is MemberState.DRAINED:
        return replace(member, idle_watched=False, reason=f"{member.drained}; {fact.detail}"), ()
    return replace(member, idle_watched=False), ()


# Recycling: a healthy process is replaced because of its age or size, once it is idle


def _recycle_at(member: Member, now: float, rules: MemberRules, draw: float) -> float | None:
    """Return when a process that serves from now on is too old; None: never."""
    if rules.recycling_interval_s <= 0 or member.foreign:
        return None
    return now + rules.recycling_interval_s * vary(RECYCLING_SPREAD, own_draw(draw, member.member_id))


def _mark_old(member: Member, now: float, rules: MemberRules) -> Member:
    if member.recycle_at is not None and now >= member.recycle_at and member.due is None:
        hours = rules.recycling_interval_s / SECONDS_PER_HOUR
        member = replace(member, due=f"it is older than {hours:.3g} h")
    return replace(member, deadline=_serving_deadline(member, rules))


def _memory_measured(member: Member, fact: MemoryMeasured, rules: MemberRules) -> Member:
    is_current = fact.incarnation == member.incarnation and not member.foreign
    if not is_current or not 0 < rules.recycling_bytes < fact.resident_bytes:
        return member
    used, limit = (count / BYTES_PER_MEGABYTE for count in (fact.resident_bytes, rules.recycling_bytes))
    return replace(member, due=f"it uses {used:.0f} MB of memory, limit {limit:.0f}")


# Health checks


def _health_reported(member: Member, fact: HealthReported, now: float, rules: MemberRules, draw: float) -> Step:
    if fact.incarnation != member.incarnation:
        return member, ()
    if member.state not in CHECKED or (member.process is None and not member.foreign):
        return member, ()
    was_asked = member.check_pending
    was_unreachable = member.health is fact.health is Health.UNREACHABLE
    had_failed = member.health in {Health.NOT_SERVING, Health.TIMEOUT}
    member = replace(member, health=fact.health, check=fact.detail, check_pending=False)
    if fact.health is Health.BUSY:
        return _busy(member, now, rules, draw)
    if fact.health is Health.SERVING:
        return _healthy(member, fact.detail, now, rules, draw)
    member = replace(member, busy_since=None)
    if member.state is MemberState.STARTING:
        if member.foreign:
            return _after_end(member, f"{member.reason}, which does not serve: {fact.detail}", now, rules, draw)
        return member, ()
    if member.state is MemberState.DEGRADED and not was_asked and (was_unreachable or had_failed):
        # The same failed check, with another explanation.
        return replace(member, reason=fact.detail), ()
    if fact.health is not Health.UNREACHABLE:
        return _check_failed(member, now, rules, draw)
    # While the process lives, the connection may come back. The deadline decides whether it did.
    return _degrade(member, now, rules.response_timeout_s)


def _healthy(member: Member, detail: str, now: float, rules: MemberRules, draw: float) -> Step:
    busy_since, member = member.busy_since, replace(member, busy_since=None)
    match member.state:
        case MemberState.STARTING:
            # While a member serves, its reason still says why its process was started.
            taken_over = f"{member.reason}; it serves, and is adopted; end it if it is another program"
            reason = taken_over if member.foreign else member.reason
            return _serve(member, reason, now, rules, draw)
        case MemberState.DEGRADED:
            return _serve(member, detail, now, rules, draw)
        case _:
            member = replace(member, failed_checks=0)
            if busy_since is None:
                return member, ()
            reason = f"was busy for {now - busy_since:.0f} s" if member.drained is None else member.reason
            return replace(member, reason=reason, deadline=_serving_deadline(member, rules)), ()


def _busy(member: Member, now: float, rules: MemberRules, draw: float) -> Step:
    """Leave a member alone that works and has no time for its check; balancers see for themselves how full it is."""
    if member.busy_since is None:
        member = replace(member, busy_since=now)
    match member.state:
        case MemberState.STARTING:
            return member, ()
        case MemberState.DEGRADED if member.failed_checks == 0:
            # Only its connection had ended, and now there is a new one.
            return _serve(member, _busy_reason(member, rules), now, rules, draw)
        case MemberState.DEGRADED:
            return replace(member, reason=_busy_reason(member, rules), deadline=_stuck_at(member, rules)), ()
        case _:
            reason = _busy_reason(member, rules) if member.drained is None else member.reason
            return replace(member, reason=reason, deadline=_serving_deadline(member, rules)), ()


def _busy_reason(member: Member, rules: MemberRules) -> str:
    return f"busy: {member.check}; replaced if that lasts for {rules.busy_s:g} s"


def _stuck_at(member: Member, rules: MemberRules) -> float | None:
    """Return when a busy member has made no progress for too long; None: it is not busy."""
    return member.busy_since + rules.busy_s if member.busy_since is not None and rules.probed else None


def _is_stuck(member: Member, now: float, rules: MemberRules) -> bool:
    at = _stuck_at(member, rules)
    return at is not None and now >= at


def _stuck(member: Member, now: float, rules: MemberRules, draw: float) -> Step:
    return _unhealthy(member, f"answered no health check for {rules.busy_s:g} s; unhealthy", now, rules, draw)


def _degrade(member: Member, now: float, patience_s: float) -> Step:
    return _enter(member, MemberState.DEGRADED, member.check, now, now + patience_s), _deregister(member)


def _still_degraded(member: Member, now: float, rules: MemberRules, draw: float) -> Step:
    """Judge a member whose time to recover is over, or have it checked again."""
    if member.health is Health.BUSY:
        if _is_stuck(member, now, rules):
            return _stuck(member, now, rules, draw)
        return replace(member, deadline=_stuck_at(member, rules)), ()
    if member.health is Health.UNREACHABLE and not member.check_pending:
        member = replace(member, failed_checks=member.failed_checks + 1)
        if member.failed_checks >= rules.failure_threshold:
            return _unhealthy(member, f"{member.reason}; unhealthy", now, rules, draw)
    # A new watch reports its first verdict even if that is the same as before.
    again = replace(member, check_pending=True, deadline=now + rules.probe_interval_s)
    stop = StopProbe(member_id=member.member_id, incarnation=member.incarnation)
    return again, (stop, StartProbe(member_id=member.member_id, incarnation=member.incarnation))


def _check_failed(member: Member, now: float, rules: MemberRules, draw: float) -> Step:
    member = replace(member, failed_checks=member.failed_checks + 1)
    if member.failed_checks < rules.failure_threshold:
        return _degrade(member, now, rules.probe_interval_s)
    times = "" if rules.failure_threshold == 1 else f" {member.failed_checks} times in a row"
    return _unhealthy(member, f"{member.check}; unhealthy{times}", now, rules, draw)


def _unhealthy(member: Member, reason: str, now: float, rules: MemberRules, draw: float) -> Step:
    if member.foreign:
        return _after_end(member, f"{reason}; its process is not this cluster's and keeps running", now, rules, draw)
    return _take_down(member, reason, now, rules)


# Stopping: deregister, drain, signal, kill


def _stop_requested(member: Member, fact: StopRequested, now: float, rules: MemberRules) -> Step:
    forced = member.forced or fact.force
    member = replace(
        member, wanted=False, planned=False, forced=forced, afterwards=fact.afterwards, has_failed_run=False
    )
    match member.state:
        case MemberState.PENDING | MemberState.BACKING_OFF | MemberState.FAILED:
            return _enter(member, fact.afterwards, fact.reason, now, None), _end_remains(member)
        case MemberState.STOPPED:
            return member, _end_remains(member)
        case MemberState.STARTING | MemberState.SERVING | MemberState.DRAINED | MemberState.DEGRADED:
            return _take_down(member, fact.reason, now, rules, force=fact.force)
        case MemberState.DRAINING | MemberState.STOPPING:
            if fact.afterwards is MemberState.FAILED:
                member = replace(member, reason=fact.reason)
            return _kill(member, now) if fact.force else (member, ())
        case _:
            assert_never(member.state)


def _replace_requested(member: Member, fact: ReplaceRequested, now: float, rules: MemberRules) -> Step:
    if not member.wanted or member.state not in LIVE:
        return member, ()
    if fact.by_hand:
        member = replace(member, **_FORGOTTEN)
    if member.state in {MemberState.DRAINING, MemberState.STOPPING}:
        return replace(member, planned=True), ()
    return _take_down(replace(member, planned=True), fact.reason, now, rules)


def _take_down(member: Member, reason: str, now: float, rules: MemberRules, *, force: bool = False) -> Step:
    """Take a member out of service: stop its process, or let it go if the cluster did not start it."""
    if not member.foreign:
        return _stop(member, reason, now, rules, force=force)
    released = f"{reason}; its process is not this cluster's and keeps running"
    effects = _withdraw(member)
    member = replace(member, **_WITHOUT_PROCESS)
    if member.wanted:
        return _enter(member, MemberState.PENDING, released, now, None, planned=False), effects
    return _enter(member, member.afterwards, released, now, None), effects


def _stop(member: Member, reason: str, now: float, rules: MemberRules, *, force: bool) -> Step:
    """Begin to stop a process of this cluster.

    Only a process that has served and still answers may have requests to finish. A process that hangs is killed at
    once: it would not react to the polite signal.
    """
    effects = _withdraw(member)
    answers = member.health not in {Health.TIMEOUT, Health.UNREACHABLE}
    has_served = member.state in UP | {MemberState.DEGRADED}
    has_requests = has_served and answers
    hangs = has_served and rules.knows_busy and member.health is Health.TIMEOUT
    stopping = _enter(member, MemberState.STOPPING, reason, now, None)
    if force or hangs:
        stopping, caused = _kill(stopping, now)
    elif has_requests and rules.drain_s > 0:
        stopping = _enter(member, MemberState.DRAINING, reason, now, now + rules.drain_s)
        caused = (_watch_idle(member),)
    else:
        stopping, caused = _terminate(stopping, now, rules)
    return stopping, (*effects, *caused)


def _terminate(member: Member, now: float, rules: MemberRules) -> Step:
    """Send the polite signal to the process group, and set the deadline after which it is killed."""
    if rules.shutdown_deadline_s <= 0:
        return _kill(member, now)
    asked = replace(member, state=MemberState.STOPPING, deadline=now + rules.shutdown_deadline_s)
    if member.process is None:
        # Its start is still under way; `_spawned` sends the signal.
        return asked, ()
    return asked, (Terminate(member_id=member.member_id, process=member.process),)


def _kill(member: Member, now: float) -> Step:
    """End the process group without asking."""
    if member.process is None:
        return replace(member, deadline=now + KILL_AGAIN_S), ()
    killed = replace(member, state=MemberState.STOPPING, deadline=now + KILL_AGAIN_S)
    return killed, (Kill(member_id=member.member_id, process=member.process),)


def _end_remains(member: Member) -> tuple[Effect, ...]:
    """End the processes that a member started and left behind."""
    if not member.incarnation:
        return ()
    # While one process takes the place of another, what the other has started goes on.
    only = None if own_name(member.member_id) == member.member_id else member.incarnation
    return (EndRemains(member_id=member.member_id, incarnation=only, force=member.forced),)


# The end of a process: nothing follows, or a new process, at once or after a pause, or the member is given up


def _exited(member: Member, fact: ProcessExited, now: float, rules: MemberRules, draw: float) -> Step:
    if fact.incarnation != member.incarnation or member.process is None:
        return member, ()
    was_asked = member.state in {MemberState.STOPPING, MemberState.DRAINING}
    reason = fact.reason
    if was_asked:
        reason = member.reason if fact.reason == _AS_ASKED else f"{member.reason}; {fact.reason}"
    if (member.wanted or rules.is_one_off) and not member.planned and not fact.normal:
        reason = _with_output(reason, fact, was_asked=was_asked)
    if not was_asked and _is_daemon(member, fact, now, rules):
        # Without the end of the daemon, each restart would leave one more.
        reason = f"{reason}, and left {fact.left} running: it has to stay in the foreground"
        after, effects = _after_end(replace(member, state=MemberState.STARTING), reason, now, rules, draw)
        return after, (*effects, *_end_remains(member))
    if rules.is_one_off and fact.code is None and not fact.normal and not was_asked and not member.foreign:
        # Others wait for its result.
        member = replace(member, planned=True, reason="the exit code of its last run was lost with its supervisor")
    return _after_end(member, reason, now, rules, draw, normal=fact.normal and not was_asked)


def _with_output(reason: str, fact: ProcessExited, *, was_asked: bool) -> str:
    """Return why a process has ended, with its own words. Its error comes first: an operator needs that most."""
    if fact.error and not was_asked:
        return f"{fact.error}; {reason}"
    return f"{reason} (last output: {fact.output})" if fact.output else reason


def _is_daemon(member: Member, fact: ProcessExited, now: float, rules: MemberRules) -> bool:
    """Return whether a process exited normally soon after its start, and goes on in the background."""
    is_new = member.state is MemberState.STARTING or now < member.since + rules.startup_deadline_s
    return bool(fact.left) and fact.normal and is_new and member.wanted and not member.planned


def _after_end(
    member: Member, reason: str, now: float, rules: MemberRules, draw: float, *, normal: bool = False
) -> Step:
    """Return the member without its process, and what follows by its restart type."""
    effects = _withdraw(member)
    if not member.wanted:
        stopped = _enter(member, member.afterwards, reason, now, None, **_WITHOUT_PROCESS)
        return stopped, (*effects, *_end_remains(member))
    if member.planned:
        return _enter(member, MemberState.PENDING, member.reason, now, None, planned=False, **_WITHOUT_PROCESS), effects
    if rules.restart is RestartType.TEMPORARY or (rules.restart is RestartType.TRANSIENT and normal):
        done = f"{reason}; not restarted, because its restart type is {rules.restart.value}"
        failed: dict[str, Any] = {} if normal else {"cause": reason, "failed_at": now, "has_failed_run": True}
        stopped = _enter(
            member, MemberState.STOPPED, done, now, None, wanted=False, completed=normal, **failed, **_WITHOUT_PROCESS
        )
        return stopped, (*effects, MemberDone(member_id=member.member_id, reason=reason))
    again, caused = _try_again(member, reason, now, rules, draw)
    return again, (*effects, *caused)


def _try_again(member: Member, reason: str, now: float, rules: MemberRules, draw: float) -> Step:
    failures = member.failures + 1
    failed_starts = 0 if member.state in UP else member.failed_starts + (member.state is MemberState.STARTING)
    counts = {
        "cause": reason,
        "failed_at": now,
        "failures": failures,
        "failing_since": now if member.failing_since is None else member.failing_since,
        "failed_starts": failed_starts,
        **_WITHOUT_PROCESS,
    }
    if failed_starts >= max(1, rules.startup_retries):
        given_up = f"{reason}; given up after {failed_starts} failed starts in a row"
        notice = MemberGaveUp(member_id=member.member_id, reason=given_up)
        return _enter(member, MemberState.FAILED, given_up, now, None, **counts), (notice,)
    due = RestartDue(member_id=member.member_id, reason=reason)
    delay_s = rules.backoff.delay_s(failures, own_draw(draw, member.member_id))
    if delay_s == 0.0:
        return _enter(member, MemberState.PENDING, f"{reason}; restarted", now, None, **counts), (due,)
    waiting = f"{reason}; failure {failures} in a row, next try after {delay_s:.3g} s"
    return _enter(member, MemberState.BACKING_OFF, waiting, now, now + delay_s, **counts), (due,)


# Time


def _deadline_passed(member: Member, now: float, rules: MemberRules, draw: float) -> Step:
    match member.state:
        case MemberState.STARTING:
            return _start_overdue(member, now, rules, draw)
        case MemberState.SERVING | MemberState.DRAINED:
            if _is_stuck(member, now, rules):
                return _stuck(member, now, rules, draw)
            return _mark_old(member, now, rules), ()
        case MemberState.DEGRADED:
            return _still_degraded(member, now, rules, draw)
        case MemberState.DRAINING:
            late = replace(member, reason=f"{member.reason}; requests still running after {rules.drain_s:g} s")
            return _terminate(late, now, rules)
        case MemberState.STOPPING:
            late = replace(member, deadline=None)
            return _kill(late, now)
        case MemberState.BACKING_OFF:
            reason = f"{member.cause}; restarted after failure {member.failures} in a row"
            return _enter(member, MemberState.PENDING, reason, now, None), ()
        case MemberState.PENDING | MemberState.STOPPED | MemberState.FAILED:
            return replace(member, deadline=None), ()
        case _:
            assert_never(member.state)


# A new supervisor takes over


def resume(member: Member, *, alive: bool, now: float, rules: MemberRules, draw: float) -> Step:
    """Return a member of a supervisor that died, and the effects that bring its process in line with its state.

    The predecessor may have performed any of these effects already.

    Args:
        member: its state, as the predecessor wrote it down.
        alive: whether the recorded process still runs, by its pid and start time.
        now: see `decide`.
        rules: see `decide`.
        draw: see `decide`.
    """
    member = replace(_forgive(member, now, rules), idle_watched=False)
    if member.state not in LIVE:
        remains = _end_remains(member) if not member.wanted and not member.completed else ()
        return member, (*(_withdraw(member) if member.port is not None else ()), *remains)
    if member.is_deferred:
        return member, (Spawn(member_id=member.member_id, incarnation=member.incarnation),)
    if member.process is None and not member.foreign:
        lost = SpawnFailed(incarnation=member.incarnation, reason="its supervisor ended while starting it")
        return _spawn_failed(member, lost, now, rules, draw)
    if member.process is not None and not alive:
        exited = ProcessExited(
            incarnation=member.incarnation, reason="its process ended while no supervisor watched it"
        )
        return _exited(member, exited, now, rules, draw)
    if member.state is MemberState.STARTING and not rules.probed:
        return _serve(member, member.reason, now, rules, draw)
    if member.state is MemberState.DRAINED:
        member = replace(member, idle_watched=True)
    return member, _resumed(member, rules)


def _resumed(member: Member, rules: MemberRules) -> tuple[Effect, ...]:
    probe = (StartProbe(member_id=member.member_id, incarnation=member.incarnation),) if rules.probed else ()
    match member.state:
        case MemberState.SERVING:
            return (*probe, *_register(member))
        case MemberState.DRAINED:
            return (*_deregister(member), *probe, _watch_idle(member))
        case MemberState.DRAINING:
            return (*_withdraw(member), _watch_idle(member))
        case MemberState.STOPPING if member.process is not None:
            asked: Effect = Terminate(member_id=member.member_id, process=member.process)
            polite = rules.shutdown_deadline_s > 0 and not member.forced
            end = asked if polite else Kill(member_id=member.member_id, process=member.process)
            return (*_withdraw(member), end)
        case MemberState.DEGRADED:
            return (*_deregister(member), *probe)
        case _:
            return probe
