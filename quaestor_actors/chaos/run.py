"""One run: inject faults step by step, and check that the cluster recovers after each step."""

from __future__ import annotations

import signal
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from quaestor_actors.adapters.machine.interruption import treat_sigterm_as_ctrl_c
from quaestor_actors.chaos.checks import ANSWER_WITHIN_S, services_of, why_unhealthy
from quaestor_actors.chaos.client import Client
from quaestor_actors.chaos.cluster import ChaosCluster
from quaestor_actors.chaos.faults import InjectedFault, inject
from quaestor_actors.chaos.plan import Fault, NotPossibleError, PlannedFault, Step, Target
from quaestor_actors.chaos.processes import ProcessSnapshot
from quaestor_actors.chaos.report import StepReport
from quaestor_actors.chaos.sampling import Sampling, Trend
from quaestor_actors.chaos.watcher import Watcher

START_S = 60.0
RECOVERY_S = 45.0
"""The cluster must recover from a step within this time. On a busy machine a hung member needs most of it: the agent
notices it, asks it to end, kills it, and starts it again."""
EXPECTED_S = 20.0
LEFT_S = 5.0
_POLL_S = 0.1

Say = Callable[[str], None]


class BrokenError(Exception):
    """A check has failed; the text says which."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RunResult:
    """The result of a run."""

    seconds: float
    steps: tuple[StepReport, ...]
    broken: tuple[str, ...]
    trends: tuple[Trend, ...]
    asked: int
    answered: int
    interrupted: bool


def run(cluster: ChaosCluster, plan: Iterable[Step], *, seconds: float | None, say: Say) -> RunResult:
    """Carry out a plan until its end, the end of the time, or a failed check; then stop the cluster.

    Ctrl+C and SIGTERM end it in order. Call it from the main thread.

    Args:
        cluster: a cluster that does not run yet.
        plan: the steps.
        seconds: no further step begins when the cluster has been under test so long, without its start; None: the
            plan is carried out to its end.
        say: called with each line of the timeline.
    """
    balancer = cluster.copy.spec.balancer
    watcher = Watcher(cluster, response_timeout_s=balancer.response_timeout_s if balancer else 0.0)
    services = services_of(cluster.copy.spec)
    can_ask = balancer is not None and balancer.certificate is None and services
    client = Client(balancer, services, watcher.add_answer) if balancer is not None and can_ask else None
    try:
        with treat_sigterm_as_ctrl_c():
            return _ChaosRun(cluster, watcher, client, say).go(plan, seconds)
    finally:
        if client is not None:
            client.close()
        watcher.close()


class _ChaosRun:
    def __init__(self, cluster: ChaosCluster, watcher: Watcher, client: Client | None, say: Say) -> None:
        self._cluster = cluster
        self._watcher = watcher
        self._client = client
        self._tell = say
        self._began = time.monotonic()
        self._sampling = Sampling()
        self._steps: list[StepReport] = []
        self._active: list[InjectedFault] = []

    def go(self, plan: Iterable[Step], seconds: float | None) -> RunResult:
        broken: list[str] = []
        interrupted = False
        try:
            self._start()
            served_s = self._seconds()
            for step in plan:
                self._step(step)
                if seconds is not None and self._seconds() >= served_s + seconds:
                    break
        except KeyboardInterrupt:
            interrupted = True
            self._say("interrupted")
        except BrokenError as error:
            broken.append(str(error))
            self._say(f"BROKEN: {error}")
        self._undo_faults()
        asked, answered = (self._client.asked, self._client.answered) if self._client else (0, 0)
        broken += [each for each in [*self._end(), *self._watcher.broken()] if each not in broken]
        trends = tuple(self._sampling.trends())
        broken += [each.growth for each in trends if each.growth is not None]
        return RunResult(
            seconds=self._seconds(),
            steps=tuple(self._steps),
            broken=tuple(broken),
            trends=trends,
            asked=asked,
            answered=answered,
            interrupted=interrupted,
        )

    def _seconds(self) -> float:
        return time.monotonic() - self._began

    def _say(self, text: str) -> None:
        self._tell(f"{self._seconds():7.1f} s  {text}")

    # One step

    def _start(self) -> None:
        self._watcher.pause_answer_checks()
        self._cluster.launch()
        took = self._wait_until_healthy(START_S)
        if self._client is not None:
            self._client.count_from_now()
        members = sum(each.role in {Target.MEMBER, Target.ETCD} for each in self._cluster.look().processes)
        self._say(f"{self._cluster.name} serves after {took:.1f} s: {members} members")

    def _step(self, step: Step) -> None:
        self._rest(step.pause_s)
        at_s, before = self._seconds(), self._cluster.look()
        done, skipped = self._inject(step)
        ends_launcher = any(_ends_launcher(action) for action in done)
        is_alone = len(step.actions) == 1
        faults = tuple(self._active)
        recovery_s = None
        try:
            self._undo_in_time(is_alone=is_alone)
            if done:
                recovery_s = self._wait_until_healthy(RECOVERY_S, ends_launcher=ends_launcher)
        finally:
            report = StepReport(
                number=step.number,
                at_s=at_s,
                faults=tuple(str(action.fault) for action in done),
                done=tuple(each.what for each in faults),
                skipped=tuple(skipped),
                recovery_s=recovery_s,
            )
            self._steps.append(report)
            self._say(str(report))
        self._check(faults, before, is_alone=is_alone)

    def _inject(self, step: Step) -> tuple[list[PlannedFault], list[str]]:
        self._active = []
        done: list[PlannedFault] = []
        skipped: list[str] = []
        # Whether the faults prevent answers is known only after the injection.
        self._watcher.pause_answer_checks()
        if self._client is not None:
            self._client.restart_gap()
        for action in step.actions:
            try:
                self._active.append(inject(self._cluster, action))
                done.append(action)
            except NotPossibleError as error:
                skipped.append(f"{action}: {error}")
        if not any(fault.blocks_answers for fault in self._active):
            self._watcher.resume_answer_checks()
        return done, skipped

    def _undo_in_time(self, *, is_alone: bool) -> None:
        """Undo each fault when its time is over."""
        begun = time.monotonic()
        for fault in sorted(self._active, key=lambda each: each.lasts_s):
            if is_alone and fault.expects is not None:
                self._await_expectation(fault)
            self._rest(begun + fault.lasts_s - time.monotonic())
            if fault.undo is not None:
                fault.undo()
            self._active.remove(fault)

    def _await_expectation(self, fault: InjectedFault) -> None:
        expected = fault.expects
        give_up_at = time.monotonic() + EXPECTED_S
        while expected is not None:
            tree = self._cluster.status()
            if tree is not None and expected.is_met(tree):
                return
            if time.monotonic() > give_up_at:
                raise BrokenError(f"{fault.what}: waited {EXPECTED_S:g} s in vain for {expected.what}")
            self._rest(_POLL_S)

    def _undo_faults(self) -> None:
        for fault in self._active:
            if fault.undo is not None:
                fault.undo()
        self._active = []
        # An interrupted injection may have filled the disk.
        self._cluster.disk.free()

    def _check(self, faults: tuple[InjectedFault, ...], before: ProcessSnapshot, *, is_alone: bool) -> None:
        self._raise_violations()
        if self._client is not None and not any(each.blocks_answers for each in faults):
            gap_s = self._client.longest_gap_s()
            if gap_s > ANSWER_WITHIN_S:
                raise BrokenError(
                    f"clients were without an answer for {gap_s:.1f} s, though no fault concerned the balancer"
                )
        if is_alone and any(each.touches_no_member for each in faults):
            _expect_same_members(before, self._cluster.look())
        self._watcher.resume_answer_checks()
        self._sampling.take(self._cluster.look())

    # Recovery

    def _wait_until_healthy(self, timeout_s: float, *, ends_launcher: bool = False) -> float:
        """Wait until the cluster is healthy, if `ends_launcher` with a new launcher; return how long that took."""
        begun = time.monotonic()
        while True:
            ends_launcher = not self._relaunch_if_ended(expected=ends_launcher) and ends_launcher
            self._raise_violations()
            tree = self._cluster.status()
            answers = None if self._client is None else self._client.latest(since=begun)
            waits = "the launcher has not ended, though it got a signal" if ends_launcher else None
            why = waits or why_unhealthy(self._cluster.copy.spec, tree, self._cluster.look(), answers)
            if why is None:
                return time.monotonic() - begun
            if time.monotonic() - begun > timeout_s:
                raise BrokenError(f"not healthy after {timeout_s:g} s: {why}")
            self._rest(_POLL_S)

    def _relaunch_if_ended(self, *, expected: bool) -> bool:
        """Launch the cluster again if its launcher has ended; return whether it had."""
        code = self._cluster.ended_with()
        if code is None:
            return False
        if not expected:
            raise BrokenError(f"the launcher exited with {code}, though no fault should have ended it")
        if code not in {0, -signal.SIGKILL}:
            raise BrokenError(f"the launcher exited with {code}")
        self._cluster.launch()
        return True

    def _raise_violations(self) -> None:
        if wrong := [*self._watcher.broken(), *self._cluster.ended_jobs()]:
            raise BrokenError(wrong[0])
        if self._client is not None and not self._client.is_asking():
            raise BrokenError("the client has crashed, see above")

    def _rest(self, seconds: float) -> None:
        if seconds > 0:
            time.sleep(seconds)

    # The end

    def _end(self) -> list[str]:
        """Stop the cluster, and return the violations at its end."""
        self._watcher.pause_answer_checks()
        if self._cluster.ended_with() is not None:
            # That was reported before.
            return []
        broken = []
        code = self._cluster.stop()
        if code != 0:
            broken.append("the launcher did not stop" if code is None else f"the launcher stopped with {code}")
        give_up_at = time.monotonic() + LEFT_S
        while left := self._cluster.look().processes:
            if time.monotonic() > give_up_at:
                broken.append(f"left behind: {', '.join(map(str, left))}")
                break
            self._rest(_POLL_S)
        return broken


def _expect_same_members(before: ProcessSnapshot, after: ProcessSnapshot) -> None:
    roles = (Target.MEMBER, Target.ETCD)
    was, now = ({each.name: each.pid for role in roles for each in seen.of(role)} for seen in (before, after))
    if changed := sorted(name for name in was.keys() | now.keys() if was.get(name) != now.get(name)):
        raise BrokenError(f"{', '.join(changed)} must keep the same process, but did not")


def _ends_launcher(action: PlannedFault) -> bool:
    return action.role is Target.LAUNCHER and action.fault in {Fault.KILL, Fault.TERMINATE}
