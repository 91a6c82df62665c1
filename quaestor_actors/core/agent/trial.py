"""Tracks an agent's trial: which members get a changed configuration, and whether they prove it.

The root tells the agent how far it may go (its `TrialStage`; see `core.changes.progress`). To prove the change, one new
process must serve for the settle time. Old processes stop only in the last stage, unless they must stop before a new
one can start. Members that the change removes keep running until the commit, which ends the trial. If the change stops,
the trial keeps the reason.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import field, replace
from enum import IntEnum
from types import MappingProxyType
from typing import Annotated

from quaestor_actors.core.agent.member_map import index_members
from quaestor_actors.core.agent.rolling import CONFIGURATION_CHANGED_REASON
from quaestor_actors.core.member.state import HEALTHY_STATES, LIVE_STATES, SupervisedMember, strip_successor_suffix
from quaestor_actors.core.states import MemberState
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import NOT_STORED, Key


class TrialStage(IntEnum):
    """The stage up to which an agent may apply a configuration change.

    State files hold the values.
    """

    WAIT = 0
    PROVE = 1
    """One member tries the new specification, or a one-off step runs."""
    REPLACE = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class Trial:
    """The state of an agent's trial: which members have the new configuration, and whether it works."""

    change_number: Annotated[int, Key("number")] = 0
    """The number of the configuration change, or 0 if there is none."""
    new_fingerprints: Annotated[Mapping[str, str], NOT_STORED] = field(default_factory=lambda: MappingProxyType({}))
    """The fingerprint of each member in the new specification."""
    last_good_fingerprints: Annotated[Mapping[str, str] | None, NOT_STORED] = None
    """The fingerprint of each member in the last good specification, which is empty for a new agent.

    None means that no rollback is possible, so all members change.
    """
    stage: TrialStage = TrialStage.REPLACE
    members_stopped_for_conflict: Annotated[frozenset[str], Key("released")] = frozenset()
    """The members that were stopped before the commit, because others need their ports or their data."""
    max_members: Annotated[int | None, Key("most")] = None
    """The maximum number of members that get the new specification, or None for all members."""
    has_new_health_check: Annotated[bool, NOT_STORED] = False
    """Whether the configuration on trial changes the members' health check."""
    switch_time_by_member: Annotated[Mapping[str, float], Key("taken")] = field(
        default_factory=lambda: MappingProxyType({})
    )
    """The time at which each member was switched from the old to the new configuration, by member."""
    switch_time_by_unproven_member: Annotated[Mapping[str, float], Key("attempts")] = field(
        default_factory=lambda: MappingProxyType({})
    )
    """The switch times of the members that have not proven the new specification yet."""
    members_serving_before_switch: Annotated[frozenset[str], Key("served")] = frozenset()
    """The members whose healthy old process had to stop before the new one could start.

    Since they served before, their new process must serve, too.
    """
    is_proven: Annotated[bool, Key("proven")] = False
    """Whether a member has served with the new specification for the settle time."""
    seems_to_raise_error_rate: Annotated[bool, NOT_STORED] = False
    """Whether a new process seems to have a higher call error rate than the old version.

    If so, the change waits (`core.agent.failing_calls`).
    """
    change_stop_reason: Annotated[str, Key("stopped")] = ""
    """The reason why the configuration change has stopped, or "" if it has not."""
    is_rollback: Annotated[bool, NOT_STORED] = False
    """Whether the new specification is an earlier one, to which an operator or a failed change returns."""

    @property
    def goes_back(self) -> bool:
        """Whether the processes that start now have an earlier configuration."""
        return self.is_rollback or bool(self.change_stop_reason)

    @property
    def replacement_reason(self) -> str:
        """The reason of a member that gets a process with other settings."""
        return "its configuration was rolled back" if self.goes_back else CONFIGURATION_CHANGED_REASON

    @property
    def fingerprints_to_run_now(self) -> Mapping[str, str]:
        """The members that have to run now, each with its fingerprint."""
        if self.last_good_fingerprints is None:
            return self.new_fingerprints
        kept = {
            name: old
            for name, old in self.last_good_fingerprints.items()
            if name not in self.members_stopped_for_conflict
        }
        now = kept | {
            name: self.new_fingerprints[name] for name in self.switch_time_by_member if name in self.new_fingerprints
        }
        return MappingProxyType({name: now[name] for name in (*self.new_fingerprints, *kept) if name in now})

    @property
    def is_in_progress(self) -> bool:
        """Whether the trial has begun and not stopped, so that members may get the new configuration."""
        return self.last_good_fingerprints is not None and self.stage > TrialStage.WAIT and not self.change_stop_reason

    @property
    def replaces_processes(self) -> bool:
        """Whether the change replaces the process of any existing member."""
        return any(map(self.is_member_new_or_changed, self.last_good_fingerprints or ()))

    @property
    def compares_error_rates(self) -> bool:
        """Whether the trial checks that the new processes fail no more calls than the old ones.

        A new agent has no old processes, so it is compared with members that the change removes.
        """
        return self.is_in_progress and (self.replaces_processes or not self.last_good_fingerprints)

    @property
    def keeps_old_health_check(self) -> bool:
        """Whether members keep their old health check while the new one is on trial.

        If the processes change too, the successor tests the new health check.
        """
        is_over = self.is_proven and self.stage is TrialStage.REPLACE and self.max_members is None
        return (
            self.has_new_health_check
            and bool(self.last_good_fingerprints)
            and not is_over
            and not self.replaces_processes
        )

    @property
    def is_testing_new_health_check(self) -> bool:
        """Whether the new health check has to be tested on a process that keeps running."""
        return self.is_in_progress and not self.is_proven and self.keeps_old_health_check

    @property
    def new_or_changed_member_count(self) -> int:
        """The number of members that the configuration on trial adds or replaces."""
        if self.last_good_fingerprints is None:
            return 0
        return sum(map(self.is_member_new_or_changed, self.new_fingerprints))

    @property
    def free_canary_places(self) -> int | None:
        """How many more members may get the new specification, or None if all may."""
        if self.max_members is None:
            return None
        return max(0, self.max_members - sum(map(self.is_member_new_or_changed, self.switch_time_by_member)))

    def is_member_new_or_changed(self, name: str) -> bool:
        """Return whether the configuration on trial adds this member, or changes how it is started."""
        if self.last_good_fingerprints is None or name not in self.new_fingerprints:
            return False
        return self.new_fingerprints[name] != self.last_good_fingerprints.get(name)

    def is_process_running_new_spec(self, process: SupervisedMember) -> bool:
        """Return whether a process (or successor) of a changed member runs with the configuration on trial."""
        name = strip_successor_suffix(process.member_id)
        return self.is_member_new_or_changed(name) and process.fingerprint == self.new_fingerprints[name]

    def has_member_exited_before_proof(self, member: SupervisedMember) -> bool:
        """Return whether a member that served before the change has exited normally without proving it."""
        return (
            member.completed
            and member.member_id in self.members_serving_before_switch
            and member.member_id in self.switch_time_by_unproven_member
        )

    def list_pending_members(self) -> list[str]:
        """Return the members that have yet to get the new specification, now or at a later stage."""
        if self.change_stop_reason or self.last_good_fingerprints is None or self.free_canary_places == 0:
            return []
        return [
            name
            for name in self.new_fingerprints
            if name not in self.switch_time_by_member and self.is_member_new_or_changed(name)
        ]


def begin_trial(before: Trial, members: Mapping[str, SupervisedMember], incoming: Trial, now: float) -> Trial:
    """Return the trial for a configuration that has just arrived, continued if it is the same change.

    Args:
        before: the last trial.
        members: all members of the agent.
        incoming: the new specification, and how far the agent may go with it.
        now: monotonic seconds.
    """
    is_same = incoming.change_number == before.change_number
    if incoming.last_good_fingerprints is None:
        everyone = dict.fromkeys(incoming.new_fingerprints if incoming.change_number else (), now)
        # Without a trial, `before` may be the same rollback.
        restored = before.last_good_fingerprints or (before.new_fingerprints if before.is_rollback else None)
        return replace(
            incoming,
            switch_time_by_member=MappingProxyType(everyone),
            is_proven=is_same and before.is_proven,
            is_rollback=incoming.new_fingerprints == restored,
        )
    if not is_same:
        running = (
            name
            for name, member in members.items()
            if member.process is not None and incoming.is_process_running_new_spec(member)
        )
        return record_switch_to_new_spec(incoming, running, now, is_proven=False)
    # A canary's failures were the operator's to judge.
    is_promoted = before.max_members is not None and incoming.max_members is None
    return replace(
        incoming,
        # A new root begins with the first step again.
        stage=max(before.stage, incoming.stage),
        members_stopped_for_conflict=before.members_stopped_for_conflict | incoming.members_stopped_for_conflict,
        switch_time_by_member=MappingProxyType(
            {
                n: now if is_promoted else at
                for n, at in before.switch_time_by_member.items()
                if n in incoming.new_fingerprints
            }
        ),
        switch_time_by_unproven_member=before.switch_time_by_unproven_member,
        members_serving_before_switch=before.members_serving_before_switch,
        is_proven=before.is_proven,
        seems_to_raise_error_rate=before.seems_to_raise_error_rate,
        change_stop_reason=before.change_stop_reason or incoming.change_stop_reason,
    )


def is_serving_or_starting(member: SupervisedMember) -> bool:
    """Return whether a member is healthy, or is starting or running without having failed."""
    is_new = (
        member.should_run and not member.consecutive_failures and member.state in LIVE_STATES | {MemberState.PENDING}
    )
    return member.state in HEALTHY_STATES or is_new


def _is_stopped_by_operator(member: SupervisedMember | None) -> bool:
    """Return whether an operator has stopped a member.

    Such a member proves nothing, and gets the new specification at the commit.
    """
    return member is not None and member.is_stopped_by_operator


def count_pending_members(trial: Trial, members: Mapping[str, SupervisedMember]) -> int:
    """Return how many members have yet to be switched to the configuration on trial."""
    left = sum(not _is_stopped_by_operator(members.get(name)) for name in trial.list_pending_members())
    return left if (free := trial.free_canary_places) is None else min(left, free)


def choose_old_or_new_fingerprints(
    trial: Trial,
    members: Mapping[str, SupervisedMember],
    *,
    with_successor: AbstractSet[str],
    blocked_members: AbstractSet[str],
) -> Mapping[str, str]:
    """Choose for each member whether it runs the old or the new configuration now, as a fingerprint.

    Args:
        trial: the current trial.
        members: all members of the agent.
        with_successor: members whose successor has started already.
        blocked_members: members whose new port another member still has.
    """
    left = trial.list_pending_members()
    if not left or not trial.is_in_progress or trial.is_testing_new_health_check:
        return trial.fingerprints_to_run_now
    under_way = [name for name in left if name in with_successor]
    waiting = [
        name
        for name in left
        if name not in with_successor | blocked_members and not _is_stopped_by_operator(members.get(name))
    ]
    waiting.sort(key=lambda name: _compute_rollout_order(members.get(name)))
    free = count_pending_members(trial, members) - len(under_way)
    is_risky = trial.replaces_processes and any(
        is_serving_or_starting(member) for name, member in members.items() if name in trial.new_fingerprints
    )
    if trial.seems_to_raise_error_rate:
        free = 0
    elif is_risky and not trial.is_proven:
        free = min(free, 1 - len(under_way) - len(trial.switch_time_by_unproven_member))
    elif is_risky and trial.stage is not TrialStage.REPLACE:
        free = 0
    chosen = {*under_way, *waiting[: max(0, free)]}
    return MappingProxyType(
        {**trial.fingerprints_to_run_now, **{name: trial.new_fingerprints[name] for name in left if name in chosen}}
    )


def _compute_rollout_order(member: SupervisedMember | None) -> int:
    """Return a member's sort key for the order in which members get a new specification.

    Members that do not serve come first, because clients lose nothing by their replacement.
    """
    if member is None or member.state not in HEALTHY_STATES:
        return 0
    # A drained member gets no successor, so it stops only after another one has proven the change.
    return 2 if member.state is MemberState.DRAINED else 1


def record_switch_to_new_spec(trial: Trial, names: Iterable[str], now: float, *, is_proven: bool) -> Trial:
    """Return the trial after members were switched to the new specification.

    Args:
        trial: the current trial.
        names: the members.
        now: monotonic seconds.
        is_proven: whether they have proven it already.
    """
    new = dict.fromkeys(names, now)
    trial = replace(trial, switch_time_by_member=MappingProxyType({**trial.switch_time_by_member, **new}))
    return (
        trial
        if is_proven
        else replace(
            trial, switch_time_by_unproven_member=MappingProxyType({**trial.switch_time_by_unproven_member, **new})
        )
    )


def find_process_failure(member: SupervisedMember, since: float = 0.0) -> str:
    """Return why a process that was started after `since` has failed; empty if it has not."""
    if member.failed_at is not None and member.failed_at >= since:
        return member.cause
    is_unhealthy = member.state in {MemberState.DRAINING, MemberState.STOPPING}
    return member.reason if is_unhealthy and member.should_run and not member.is_restart_planned else ""


def evaluate_trial(
    trial: Trial,
    members: Mapping[str, SupervisedMember],
    successors: Mapping[str, SupervisedMember],
    now: float,
    settle_s: float,
    *,
    unconfirmed_ids: AbstractSet[str] = frozenset(),
) -> Trial:
    """Return the trial, updated with the new processes that have failed or served for the settle time.

    The processes in `unconfirmed_ids`, which the balancers have not confirmed yet, cannot prove the change.
    """
    if trial.last_good_fingerprints is None and (
        trial.is_proven or not (trial.switch_time_by_member or trial.switch_time_by_unproven_member)
    ):
        return trial
    for name, failure in _find_failed_members(trial, members):
        trial = fail_trial(trial, name, failure)
    if trial.change_stop_reason:
        return trial
    if not trial.is_proven and not trial.seems_to_raise_error_rate:
        own, second = (
            {n: m for n, m in each.items() if m.member_id not in unconfirmed_ids} for each in (members, successors)
        )
        if any(at <= now for at in _iter_settle_times(trial, own, second, settle_s)):
            trial = replace(trial, is_proven=True)
    attempts = {
        name: at
        for name, at in trial.switch_time_by_unproven_member.items()
        if _is_member_unproven(trial, name, members.get(name))
    }
    return (
        trial
        if attempts == trial.switch_time_by_unproven_member
        else replace(trial, switch_time_by_unproven_member=MappingProxyType(attempts))
    )


def _is_member_unproven(trial: Trial, name: str, member: SupervisedMember | None) -> bool:
    """Return whether a member that was switched to the new specification has yet to prove it."""
    if member is None or member.completed or not member.should_run or name not in trial.switch_time_by_member:
        return False
    if not trial.is_member_new_or_changed(name):
        # `scale` has given it to the last good specification, too.
        return False
    serves = member.state in HEALTHY_STATES and member.fingerprint == trial.new_fingerprints.get(name)
    return not (serves and trial.is_proven)


def _iter_settle_times(
    trial: Trial, members: Mapping[str, SupervisedMember], successors: Mapping[str, SupervisedMember], settle_s: float
) -> Iterator[float]:
    """Yield the time at which each process with the new specification completes the settle time."""
    for name, since in trial.switch_time_by_member.items():
        member = members.get(name)
        is_new = trial.last_good_fingerprints is None or trial.is_member_new_or_changed(name)
        if member is None or not is_new or member.fingerprint != trial.new_fingerprints.get(name):
            continue
        if member.state in HEALTHY_STATES:
            yield max(member.since, since) + settle_s
        elif member.completed:
            yield member.since
    for name, second in successors.items() if trial.is_in_progress else ():
        is_tried = (
            trial.is_testing_new_health_check if second.has_foreign_process else trial.is_member_new_or_changed(name)
        )
        if (
            is_tried
            and second.should_run
            and second.state in HEALTHY_STATES
            and second.fingerprint == trial.new_fingerprints.get(name)
        ):
            yield second.since + settle_s


def _find_failed_members(trial: Trial, members: Mapping[str, SupervisedMember]) -> Iterator[tuple[str, str]]:
    """Yield the name and the failure of each member that has failed with the new configuration.

    Once all canaries have the change, their failures are ignored, because an operator compares them with the other
    members. After the change has stopped, only members that have not proven it are yielded, and so rolled back.
    """
    goes_on = (
        trial.max_members is None or trial.stage is not TrialStage.REPLACE or count_pending_members(trial, members) > 0
    )
    is_watched = goes_on and not trial.change_stop_reason
    for name, since in trial.switch_time_by_member.items():
        member = members.get(name)
        if (
            member is None
            or not trial.is_process_running_new_spec(member)
            or not (is_watched or name in trial.switch_time_by_unproven_member)
        ):
            continue
        has_ended = member.state is MemberState.FAILED or trial.has_member_exited_before_proof(member)
        if failure := find_process_failure(member, since) or (member.reason if has_ended else ""):
            yield name, failure


def fail_trial(trial: Trial, name: str, reason: str) -> Trial:
    """Return the trial marked as stopped, because a member's new process has failed.

    The member is rolled back.
    """
    taken, attempts = (
        {n: at for n, at in each.items() if n != name}
        for each in (trial.switch_time_by_member, trial.switch_time_by_unproven_member)
    )
    stopped = trial.change_stop_reason or f"{name}: {reason}"
    return replace(
        trial,
        switch_time_by_member=MappingProxyType(taken),
        switch_time_by_unproven_member=MappingProxyType(attempts),
        change_stop_reason=stopped,
    )


def find_settle_time(
    trial: Trial, members: Mapping[str, SupervisedMember], successors: Mapping[str, SupervisedMember], settle_s: float
) -> float | None:
    """Return the earliest time at which a new process will have served for the whole settle time.

    The result is None if no new process serves, or if the change is already proven.
    """
    if trial.change_stop_reason or trial.is_proven or trial.seems_to_raise_error_rate:
        return None
    return min(_iter_settle_times(trial, members, successors, settle_s), default=None)


def _should_run_as_configured(member: SupervisedMember) -> bool:
    return member.should_run and member.configured


def find_last_finished_trial_stage(trial: Trial, members: Mapping[str, SupervisedMember]) -> TrialStage:
    """Return the last trial stage that the agent has finished."""
    if trial.last_good_fingerprints is None:
        needs_proof = bool(trial.change_number) and any(index_members(members).select(_should_run_as_configured))
    else:
        tried = (
            trial.new_fingerprints
            if trial.is_testing_new_health_check
            else filter(trial.is_member_new_or_changed, trial.new_fingerprints)
        )
        needs_proof = any(not _is_stopped_by_operator(members.get(name)) for name in tried)
    if needs_proof and not trial.is_proven:
        return TrialStage.WAIT
    if trial.switch_time_by_unproven_member or trial.seems_to_raise_error_rate:
        return TrialStage.WAIT
    return min(trial.stage, TrialStage.PROVE if count_pending_members(trial, members) else TrialStage.REPLACE)
