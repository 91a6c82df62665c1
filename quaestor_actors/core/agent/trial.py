"""One agent's part in a change: which members take on the new specification, and why the change has stopped.

The root tells the agent its stage (`core.changes.progress`). To prove the change, one new process must serve for the
settling time. Old processes stop only in the last stage, unless they must stop first. Members that the change removes
run on until the commit, which ends the trial.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field, replace
from enum import IntEnum
from types import MappingProxyType

from quaestor_actors.core.member.state import LIVE, UP, Member, MemberState, own_name


class Stage(IntEnum):
    """How far an agent may go with a change. State files hold the values."""

    WAIT = 0
    PROVE = 1
    """One member tries it, or a one-off step runs."""
    REPLACE = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class Trial:
    """The last change of an agent's specification."""

    number: int = 0
    """The number of the change; 0: there is none."""
    goal: Mapping[str, str] = field(default_factory=lambda: MappingProxyType({}))
    """The members of the new specification, each with its fingerprint."""
    former: Mapping[str, str] | None = None
    """The same of the last good one, empty for a new agent; None: there is no way back, so all members change."""
    stage: Stage = Stage.REPLACE
    released: frozenset[str] = frozenset()
    """Members that have had to stop early, because others need their ports or their data."""
    most: int | None = None
    """How many members may take it on; None: all."""
    has_new_check: bool = False
    """Whether the health of members is checked in another way than before."""
    taken: Mapping[str, float] = field(default_factory=lambda: MappingProxyType({}))
    """The members that have to run with the new specification already, each with the time from which on."""
    attempts: Mapping[str, float] = field(default_factory=lambda: MappingProxyType({}))
    """Those of them that have not proven it yet."""
    served: frozenset[str] = frozenset()
    """Members whose previous process passed its health check, and had to stop first. The new one must serve, too."""
    is_proven: bool = False
    """Whether a member has served with it for the settling time."""
    is_doubted: bool = False
    """A new process seems to fail more calls than the old version, so the change waits (`core.agent.failing_calls`)."""
    stopped: str = ""
    """Why the change has stopped; empty: it has not."""

    @property
    def configured(self) -> Mapping[str, str]:
        """The members that have to run now, each with its fingerprint."""
        if self.former is None:
            return self.goal
        kept = {name: old for name, old in self.former.items() if name not in self.released}
        now = kept | {name: self.goal[name] for name in self.taken if name in self.goal}
        return MappingProxyType({name: now[name] for name in (*self.goal, *kept) if name in now})

    @property
    def is_open(self) -> bool:
        """Whether members may take on the new specification, and their failure stops the change."""
        return self.former is not None and self.stage > Stage.WAIT and not self.stopped

    @property
    def replaces(self) -> bool:
        """Whether any member of the last good specification gets another process."""
        return any(map(self.changes, self.former or ()))

    @property
    def compares_calls(self) -> bool:
        """Whether new processes are compared with an old version. That of a new agent is among the removed members."""
        return self.is_open and (self.replaces or not self.former)

    @property
    def keeps_former_check(self) -> bool:
        """Whether members are checked as before. If processes change, too, the successor shows that its check works."""
        is_over = self.is_proven and self.stage is Stage.REPLACE and self.most is None
        return self.has_new_check and bool(self.former) and not is_over and not self.replaces

    @property
    def tries_check(self) -> bool:
        """Whether the new way of checking has to be tried on a process that goes on."""
        return self.is_open and not self.is_proven and self.keeps_former_check

    @property
    def affected(self) -> int:
        """How many members the change starts or replaces while it is on trial."""
        return sum(map(self.changes, self.goal))

    def changes(self, name: str) -> bool:
        """Return whether a member is new, or has another specification than the last good one."""
        if self.former is None or name not in self.goal:
            return False
        return self.goal[name] != self.former.get(name)

    def is_had_by(self, member: Member) -> bool:
        """Return whether a member runs with the new specification, and that is a change for it."""
        return self.changes(member.member_id) and member.fingerprint == self.goal[member.member_id]

    def is_tried_by(self, process: Member) -> bool:
        """Return the same about a member or its second process."""
        name = own_name(process.member_id)
        return self.changes(name) and process.fingerprint == self.goal[name]

    def has_ended_early(self, member: Member) -> bool:
        """Return whether a new process has ended normally, although it had to prove the change by serving."""
        return member.completed and member.member_id in self.served and member.member_id in self.attempts

    def left(self) -> list[str]:
        """Return the members that have still to take on the new specification, now or at a later stage."""
        if self.stopped or (self.most is not None and sum(map(self.changes, self.taken)) >= self.most):
            return []
        return [name for name in self.goal if name not in self.taken and self.changes(name)]


def begin(before: Trial, members: Mapping[str, Member], offered: Trial, now: float) -> Trial:
    """Return the trial of a specification that has just arrived, or the one that goes on with it.

    Args:
        before: the last trial.
        members: all members of the agent.
        offered: the new specification, and how far the agent may go with it.
        now: monotonic seconds.
    """
    is_same = offered.number == before.number
    if offered.former is None:
        everyone = dict.fromkeys(offered.goal if offered.number else (), now)
        return replace(offered, taken=MappingProxyType(everyone), is_proven=is_same and before.is_proven)
    if not is_same:
        running = (name for name, member in members.items() if member.process is not None and offered.is_had_by(member))
        return take(offered, running, now, is_proven=False)
    # A canary's failures were the operator's to judge.
    is_promoted = before.most is not None and offered.most is None
    return replace(
        offered,
        # A new root begins with the first step again.
        stage=max(before.stage, offered.stage),
        released=before.released | offered.released,
        taken=MappingProxyType({n: now if is_promoted else at for n, at in before.taken.items() if n in offered.goal}),
        attempts=before.attempts,
        served=before.served,
        is_proven=before.is_proven,
        is_doubted=before.is_doubted,
        stopped=before.stopped or offered.stopped,
    )


def is_well(member: Member) -> bool:
    """Return whether a member serves, or may soon do so with its present specification."""
    is_new = member.wanted and not member.failures and member.state in LIVE | {MemberState.PENDING}
    return member.state in UP or is_new


def _rests(member: Member | None) -> bool:
    """Return whether an operator has stopped a member. It proves nothing, and changes at the commit."""
    return member is not None and member.is_stopped_by_hand


def count_missing(trial: Trial, members: Mapping[str, Member]) -> int:
    """Return how many members will still take on the new specification, unless the change stops."""
    left = sum(not _rests(members.get(name)) for name in trial.left())
    return left if trial.most is None else max(0, min(left, trial.most - sum(map(trial.changes, trial.taken))))


def choose_goals(
    trial: Trial, members: Mapping[str, Member], *, followed: AbstractSet[str], blocked: AbstractSet[str]
) -> Mapping[str, str]:
    """Return the fingerprint of each member, with the new one for members that may take it on now.

    Args:
        trial: the present one.
        members: all members of the agent.
        followed: members whose successor has started already.
        blocked: members whose new port another member still has.
    """
    left = trial.left()
    if not left or not trial.is_open or trial.tries_check:
        return trial.configured
    under_way = [name for name in left if name in followed]
    waiting = [name for name in left if name not in followed | blocked and not _rests(members.get(name))]
    waiting.sort(key=lambda name: _rank(members.get(name)))
    free = count_missing(trial, members) - len(under_way)
    is_risky = trial.replaces and any(is_well(member) for name, member in members.items() if name in trial.goal)
    if trial.is_doubted:
        free = 0
    elif is_risky and not trial.is_proven:
        free = min(free, 1 - len(under_way) - len(trial.attempts))
    elif is_risky and trial.stage is not Stage.REPLACE:
        free = 0
    chosen = {*under_way, *waiting[: max(0, free)]}
    return MappingProxyType({**trial.configured, **{name: trial.goal[name] for name in left if name in chosen}})


def _rank(member: Member | None) -> int:
    """Return a member's place in the order of a change. Clients lose nothing if it does not serve."""
    if member is None or member.state not in UP:
        return 0
    # A drained member gets no successor, so it stops only after another one has proven the change.
    return 2 if member.state is MemberState.DRAINED else 1


def take(trial: Trial, names: Iterable[str], now: float, *, is_proven: bool) -> Trial:
    """Return the trial after members have taken on the new specification.

    Args:
        trial: the present one.
        names: the members.
        now: monotonic seconds.
        is_proven: whether they have proven it already.
    """
    new = dict.fromkeys(names, now)
    trial = replace(trial, taken=MappingProxyType({**trial.taken, **new}))
    return trial if is_proven else replace(trial, attempts=MappingProxyType({**trial.attempts, **new}))


def find_failure(member: Member, since: float = 0.0) -> str:
    """Return why a process that was started after `since` has failed; empty if it has not."""
    if member.failed_at is not None and member.failed_at >= since:
        return member.cause
    is_unhealthy = member.state in {MemberState.DRAINING, MemberState.STOPPING}
    return member.reason if is_unhealthy and member.wanted and not member.planned else ""


def judge(
    trial: Trial,
    members: Mapping[str, Member],
    beside: Mapping[str, Member],
    now: float,
    settle_s: float,
    *,
    unconfirmed: AbstractSet[str] = frozenset(),
) -> Trial:
    """Return the trial after a check of its processes. Those that are `unconfirmed` by the balancers prove nothing."""
    if trial.is_proven and trial.former is None:
        return trial
    for name, failure in _find_failures(trial, members):
        trial = fail(trial, name, failure)
    if trial.stopped:
        return trial
    if not trial.is_proven and not trial.is_doubted:
        own, second = ({n: m for n, m in each.items() if m.member_id not in unconfirmed} for each in (members, beside))
        if any(at <= now for at in _settle_times(trial, own, second, settle_s)):
            trial = replace(trial, is_proven=True)
    attempts = {name: at for name, at in trial.attempts.items() if _is_open_attempt(trial, name, members.get(name))}
    return trial if attempts == trial.attempts else replace(trial, attempts=MappingProxyType(attempts))


def _is_open_attempt(trial: Trial, name: str, member: Member | None) -> bool:
    """Return whether a member that has taken on the new specification has still to prove it."""
    if member is None or member.completed or not member.wanted or name not in trial.taken:
        return False
    if not trial.changes(name):
        # `scale` has given it to the last good specification, too.
        return False
    serves = member.state in UP and member.fingerprint == trial.goal.get(name)
    return not (serves and trial.is_proven)


def _settle_times(
    trial: Trial, members: Mapping[str, Member], beside: Mapping[str, Member], settle_s: float
) -> Iterator[float]:
    """Yield when each process that serves with the new specification has done so for the settling time."""
    for name, since in trial.taken.items():
        member = members.get(name)
        is_new = trial.former is None or trial.changes(name)
        if member is None or not is_new or member.fingerprint != trial.goal.get(name):
            continue
        if member.state in UP:
            yield max(member.since, since) + settle_s
        elif member.completed:
            yield member.since
    for name, second in beside.items() if trial.is_open else ():
        is_tried = trial.tries_check if second.foreign else trial.changes(name)
        if is_tried and second.wanted and second.state in UP and second.fingerprint == trial.goal.get(name):
            yield second.since + settle_s


def _find_failures(trial: Trial, members: Mapping[str, Member]) -> Iterator[tuple[str, str]]:
    """Yield the members that have failed with the new specification.

    Canaries may fail once they are complete: an operator compares them with the others. After the change has stopped,
    only members that have not proven it go back.
    """
    goes_on = trial.most is None or trial.stage is not Stage.REPLACE or count_missing(trial, members) > 0
    is_watched = goes_on and not trial.stopped
    for name, since in trial.taken.items():
        member = members.get(name)
        if member is None or not trial.is_had_by(member) or not (is_watched or name in trial.attempts):
            continue
        has_ended = member.state is MemberState.FAILED or trial.has_ended_early(member)
        if failure := find_failure(member, since) or (member.reason if has_ended else ""):
            yield name, failure


def fail(trial: Trial, name: str, reason: str) -> Trial:
    """Return the trial as stopped, because the new process of a member has failed. The member goes back."""
    taken, attempts = ({n: at for n, at in each.items() if n != name} for each in (trial.taken, trial.attempts))
    stopped = trial.stopped or f"{name}: {reason}"
    return replace(trial, taken=MappingProxyType(taken), attempts=MappingProxyType(attempts), stopped=stopped)


def find_settle_time(
    trial: Trial, members: Mapping[str, Member], beside: Mapping[str, Member], settle_s: float
) -> float | None:
    """Return when the first new process has served for the settling time; None: none serves, or one has."""
    if trial.stopped or trial.is_proven or trial.is_doubted:
        return None
    return min(_settle_times(trial, members, beside, settle_s), default=None)


def find_finished(trial: Trial, members: Mapping[str, Member]) -> Stage:
    """Return the last stage that the agent has finished."""
    if trial.former is None:
        needs_proof = bool(trial.number) and any(member.wanted for member in members.values() if member.configured)
    else:
        tried = trial.goal if trial.tries_check else filter(trial.changes, trial.goal)
        needs_proof = any(not _rests(members.get(name)) for name in tried)
    if needs_proof and not trial.is_proven:
        return Stage.WAIT
    if trial.attempts or trial.is_doubted:
        return Stage.WAIT
    return min(trial.stage, Stage.PROVE if count_missing(trial, members) else Stage.REPLACE)
