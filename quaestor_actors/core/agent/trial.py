"""Tracks an agent's trial: which members get a changed configuration, and whether they prove it.

The root tells the agent how far it may go (its `TrialStage`; see `core.changes.progress`). To prove the change, one new
process must serve for the settle time. Old processes stop only in the last stage, unless they must stop before a new
one can start. Members that the change removes keep running until the commit, which ends the trial. If the change stops,
the trial keeps the reason.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import field
from enum import IntEnum
from typing import Annotated

from quaestor_actors.core.agent.member_map import index_members
from quaestor_actors.core.member.state import HEALTHY_STATES, LIVE_STATES, Member, to_member_id
from quaestor_actors.core.pool_question import Blame
from quaestor_actors.core.states import MemberState
from quaestor_actors.util.drafts import draft, draftable, freeze
from quaestor_actors.util.records import NOT_STORED, Key

CONFIGURATION_CHANGED_REASON = "its configuration changed"

_Members = Mapping[str, Member]


class TrialStage(IntEnum):
    """How far an agent may go with a change. State files hold the values."""

    WAIT = 0
    PROVE = 1
    """One member tries the new configuration, or a one-off step runs."""
    REPLACE = 2


@draftable
class Trial:
    change_number: Annotated[int, Key("number")] = 0
    """0 if no change has brought the configuration."""
    new: Annotated[Mapping[str, str], NOT_STORED] = field(default_factory=dict)
    """The members' fingerprints."""
    last_good: Annotated[Mapping[str, str] | None, NOT_STORED] = None
    """Empty for a new agent. None means that no rollback is possible, so all members change."""
    stage: TrialStage = TrialStage.REPLACE
    released: frozenset[str] = frozenset()
    """The members that stop before the commit, because others need their ports or their data."""
    max_members: Annotated[int | None, Key("most")] = None
    """The size of a canary."""
    has_new_health_check: Annotated[bool, NOT_STORED] = False
    switched: Annotated[Mapping[str, float], Key("taken")] = field(default_factory=dict)
    """The members that have the new configuration, and since when."""
    unproven: Annotated[Mapping[str, float], Key("attempts")] = field(default_factory=dict)
    """Those of `switched` that have yet to prove it."""
    served: frozenset[str] = frozenset()
    """The members whose healthy old process had to stop first. So their new process must serve, too."""
    is_proven: Annotated[bool, Key("proven")] = False
    is_in_doubt: Annotated[bool, NOT_STORED] = False
    """A new process may fail more calls than the old version (`failing_calls.py`), so the change waits."""
    awaits_blame: Annotated[bool, NOT_STORED] = False
    """A new process has died, and the queues have yet to say whether bad input was the cause."""
    stop_reason: Annotated[str, Key("stopped")] = ""
    is_rollback: Annotated[bool, NOT_STORED] = False
    is_urgent: Annotated[bool, NOT_STORED] = False
    """The old processes fail every call, so none is kept until the verdict, and the new ones need not settle."""
    must_rest: Annotated[bool, NOT_STORED] = False
    """The member that is woken for the trial has yet to rest again, because the next agent may need its memory."""

    @property
    def must_wait(self) -> bool:
        return self.is_in_doubt or self.awaits_blame

    @property
    def goes_back(self) -> bool:
        """The processes that start now have an earlier configuration."""
        return self.is_rollback or bool(self.stop_reason)

    @property
    def replacement_reason(self) -> str:
        return "its configuration was rolled back" if self.goes_back else CONFIGURATION_CHANGED_REASON

    @property
    def configured(self) -> Mapping[str, str]:
        """The members that have to run now, each with its fingerprint."""
        if self.last_good is None:
            return self.new
        kept = {name: old for name, old in self.last_good.items() if name not in self.released}
        now = kept | {name: self.new[name] for name in self.switched if name in self.new}
        return {name: now[name] for name in (*self.new, *kept) if name in now}

    @property
    def is_in_progress(self) -> bool:
        return self.last_good is not None and self.stage > TrialStage.WAIT and not self.stop_reason

    @property
    def replaces_processes(self) -> bool:
        return any(map(self.changes, self.last_good or ()))

    @property
    def compares_error_rates(self) -> bool:
        """A new agent has no old processes, so it is compared with members that the change removes."""
        return self.is_in_progress and (self.replaces_processes or not self.last_good)

    @property
    def keeps_old_health_check(self) -> bool:
        """If the processes change too, the successor tries the new check instead."""
        is_over = self.is_proven and self.stage is TrialStage.REPLACE and self.max_members is None
        return self.has_new_health_check and bool(self.last_good) and not is_over and not self.replaces_processes

    @property
    def tries_health_check(self) -> bool:
        return self.is_in_progress and not self.is_proven and self.keeps_old_health_check

    @property
    def changed_count(self) -> int:
        return 0 if self.last_good is None else sum(map(self.changes, self.new))

    @property
    def _canary_room(self) -> int | None:
        return None if self.max_members is None else max(0, self.max_members - sum(map(self.changes, self.switched)))

    def changes(self, name: str) -> bool:
        """Return whether the change adds a member, or starts it differently."""
        return self.last_good is not None and name in self.new and self.new[name] != self.last_good.get(name)

    def tries(self, process: Member) -> bool:
        """Return whether a process has the changed settings of its member."""
        name = to_member_id(process.member_id)
        return self.changes(name) and process.fingerprint == self.new[name]

    def has_quit(self, member: Member) -> bool:
        """Return whether a member that served before the change has exited normally, without proving it."""
        return member.completed and member.member_id in self.served and member.member_id in self.unproven

    def list_pending(self) -> list[str]:
        """Return the members that have yet to switch, now or at a later stage."""
        if self.stop_reason or self.last_good is None or self._canary_room == 0:
            return []
        return [name for name in self.new if name not in self.switched and self.changes(name)]

    def count_pending(self, members: _Members) -> int:
        left = sum(_can_prove(members.get(name)) for name in self.list_pending())
        return left if (room := self._canary_room) is None else min(left, room)

    def choose_goals(self, members: _Members, *, begun: Container[str], blocked: Container[str]) -> Mapping[str, str]:
        """Return the old or the new fingerprint for each member.

        The members in `begun` have their successor already. Another member still has the new port of a `blocked` one.
        """
        left = self.list_pending()
        if not left or not self.is_in_progress or self.tries_health_check:
            return self.configured
        under_way = [name for name in left if name in begun]
        waiting = [name for name in left if name not in begun and name not in blocked and _can_prove(members.get(name))]
        waiting.sort(key=lambda name: _rank(members.get(name)))
        free = self.count_pending(members) - len(under_way)
        staying = (member for name, member in members.items() if name in self.new)
        is_risky = self.replaces_processes and not self.is_urgent and any(map(is_serving_or_starting, staying))
        if self.must_wait:
            free = 0
        elif is_risky and not self.is_proven:
            free = min(free, 1 - len(under_way) - len(self.unproven))
        elif is_risky and self.stage is not TrialStage.REPLACE:
            free = 0
        chosen = {*under_way, *waiting[: max(0, free)]}
        return {**self.configured, **{name: self.new[name] for name in left if name in chosen}}

    def find_finished_stage(self, members: _Members) -> TrialStage:
        if self.last_good is None:
            needs_proof = bool(self.change_number) and any(index_members(members).select(_should_run_as_configured))
        else:
            tried = self.new if self.tries_health_check else filter(self.changes, self.new)
            needs_proof = any(_can_prove(members.get(name)) for name in tried)
        if (
            (needs_proof and not self.is_proven)
            or self.unproven
            or self.must_wait
            or (self.is_proven and self.must_rest)
        ):
            return TrialStage.WAIT
        return min(self.stage, TrialStage.PROVE if self.count_pending(members) else TrialStage.REPLACE)

    def find_settle_time(
        self, members: _Members, successors: _Members, settle_s: float, unoffered: Container[str] = ()
    ) -> float | None:
        """Return when the first new process proves the change, if any is about to. An `unoffered` one cannot."""
        if self.stop_reason or self.is_proven or self.must_wait:
            return None
        times = self._list_settle_times(members, successors, settle_s)
        return min((at for process, at in times if process not in unoffered), default=None)

    def _list_settle_times(
        self, members: _Members, successors: _Members, settle_s: float
    ) -> Iterator[tuple[str, float]]:
        for name, since in self.switched.items():
            member, is_new = members.get(name), self.last_good is None or self.changes(name)
            if member is None or not is_new or member.fingerprint != self.new.get(name):
                continue
            if member.state in HEALTHY_STATES:
                yield name, max(member.since, since) + settle_s
            elif member.completed:
                yield name, member.since
        for name, each in successors.items() if self.is_in_progress else ():
            is_tried = self.tries_health_check if each.foreign else self.changes(name)
            if is_tried and each.should_run and each.state in HEALTHY_STATES and each.fingerprint == self.new.get(name):
                yield each.member_id, each.since + settle_s

    def _find_failures(self, members: _Members) -> Iterator[tuple[str, str]]:
        """Yield the members that have failed with the new configuration, and why.

        Once all canaries have the change, their failures are ignored, because an operator compares them with the other
        members. After the change has stopped, only members that have not proven it are rolled back.
        """
        goes_on = self.max_members is None or self.stage is not TrialStage.REPLACE or self.count_pending(members) > 0
        is_watched = goes_on and not self.stop_reason
        for name, since in self.switched.items():
            member = members.get(name)
            if member is not None and self.tries(member) and (is_watched or name in self.unproven):
                has_ended = member.state is MemberState.FAILED or self.has_quit(member)
                if failure := find_failure(member, since) or (member.reason if has_ended else ""):
                    yield name, failure

    def _owes_proof(self, name: str, member: Member | None) -> bool:
        if member is None or member.completed or not member.should_run or name not in self.switched:
            return False
        serves = member.state in HEALTHY_STATES and member.fingerprint == self.new.get(name)
        # `scale` may have given it to the last good configuration, too.
        return self.changes(name) and not (serves and self.is_proven)

    # These change a draft

    def switch(self, names: Iterable[str], now: float) -> None:
        times = dict.fromkeys(names, now)
        self.switched, self.unproven = {**self.switched, **times}, {**self.unproven, **times}

    def fail(self, name: str, reason: str) -> None:
        """Stop the change, and roll this member back."""
        self.switched = {other: at for other, at in self.switched.items() if other != name}
        self.unproven = {other: at for other, at in self.unproven.items() if other != name}
        self.stop_reason = self.stop_reason or f"{name}: {reason}"

    def evaluate(
        self, members: _Members, successors: _Members, now: float, settle_s: float, unoffered: Container[str]
    ) -> None:
        """Note the new processes that have failed, or served for the settle time."""
        if self.last_good is None and (self.is_proven or not (self.switched or self.unproven)):
            return
        for name, failure in list(self._find_failures(members)):
            self.fail(name, failure)
        if self.stop_reason:
            return
        if (at := self.find_settle_time(members, successors, settle_s, unoffered)) is not None and at <= now:
            self.is_proven = True
        unproven = {name: since for name, since in self.unproven.items() if self._owes_proof(name, members.get(name))}
        if unproven != self.unproven:
            self.unproven = unproven


def begin_trial(before: Trial, members: _Members, incoming: Trial, now: float) -> Trial:
    """Return the trial for a configuration that has just arrived. If it is the same change, the last one goes on."""
    trial, is_same = draft(incoming), incoming.change_number == before.change_number
    if trial.last_good is None:
        trial.switched = dict.fromkeys(trial.new if trial.change_number else (), now)
        trial.is_proven = is_same and before.is_proven
        # Without a trial, `before` may be the same rollback.
        trial.is_rollback = trial.new == (before.last_good or (before.new if before.is_rollback else None))
    elif not is_same:
        trial.switch([name for name, each in members.items() if each.process is not None and trial.tries(each)], now)
    else:
        # A new root begins with the first step again.
        trial.stage = max(before.stage, trial.stage)
        trial.released |= before.released
        # A canary's failures were the operator's to judge.
        is_promoted = before.max_members is not None and trial.max_members is None
        trial.switched = {name: now if is_promoted else at for name, at in before.switched.items() if name in trial.new}
        trial.unproven, trial.served = before.unproven, before.served
        trial.is_proven, trial.is_in_doubt = before.is_proven, before.is_in_doubt
        trial.is_urgent, trial.must_rest = (
            before.is_urgent,
            trial.must_rest and (before.must_rest or not before.is_proven),
        )
        trial.stop_reason = before.stop_reason or trial.stop_reason
    return freeze(trial, incoming)


def find_failure(member: Member, since: float = 0.0) -> str:
    """Return why a process that was started after `since` has failed, if it has. Bad input is no failure."""
    if member.blame >= Blame.OPEN:
        return ""
    if member.failed_at is not None and member.failed_at >= since:
        return member.cause
    return member.reason if member.is_ending_unhealthy else ""


def is_serving_or_starting(member: Member) -> bool:
    """A start after a failure does not count."""
    is_new = member.should_run and not member.failures and member.state in LIVE_STATES | {MemberState.PENDING}
    return member.state in HEALTHY_STATES or is_new


def _can_prove(member: Member | None) -> bool:
    return member is None or not member.sits_out_changes


def _rank(member: Member | None) -> int:
    """Members that do not serve switch first, because clients lose nothing by that."""
    if member is None or member.state not in HEALTHY_STATES:
        return 0
    # A drained member gets no successor, so it stops only after another one has proven the change.
    return 2 if member.state is MemberState.DRAINED else 1


def _should_run_as_configured(member: Member) -> bool:
    return member.should_run and member.configured
