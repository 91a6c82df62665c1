"""Executes a chaos run, which injects faults step by step and checks that the cluster recovers."""

from __future__ import annotations

import signal
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from quaestor_actors.adapters.machine.interruption import treat_sigterm_as_ctrl_c
from quaestor_actors.chaos.checks import MAX_OUTAGE_S, explain_unhealthy, list_services
from quaestor_actors.chaos.cluster import ChaosCluster
from quaestor_actors.chaos.faults import InjectedFault, inject_fault
from quaestor_actors.chaos.plan import ChaosStep, FaultKind, FaultNotPossibleError, FaultTargetRole, PlannedFault
from quaestor_actors.chaos.processes import ProcessSnapshot
from quaestor_actors.chaos.report import ChaosStepReport
from quaestor_actors.chaos.sampling import UsageSampler, UsageTrend
from quaestor_actors.chaos.watcher import DiscoveryClient, InvariantWatcher

_START_TIMEOUT_S = 60.0
_RECOVERY_TIMEOUT_S = 45.0
"""On a busy machine, replacing a hung member takes most of this time.

Its supervisor has to notice the hang, send the stop signal, kill the process, and start a new one.
"""
_REACTION_TIMEOUT_S = 20.0
_LEFTOVER_TIMEOUT_S = 5.0
_POLL_INTERVAL_S = 0.1


class CheckFailedError(Exception):
    """The message says which check failed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChaosRunResult:
    duration_s: float
    steps: tuple[ChaosStepReport, ...]
    failed_checks: tuple[str, ...]
    usage_trends: tuple[UsageTrend, ...]
    request_count: int
    answer_count: int
    was_interrupted: bool


def run_chaos_plan(
    cluster: ChaosCluster, plan: Iterable[ChaosStep], *, seconds: float | None, print_line: Callable[[str], None]
) -> ChaosRunResult:
    """Run chaos steps until they end, the time is up or a check fails, and then stop the cluster.

    Ctrl+C and SIGTERM end the run gracefully. Call it from the main thread, with a cluster that does not run yet.
    No further step begins once the cluster has been under test for `seconds`, which do not include its start.
    """
    balancer = cluster.config_copy.cluster_spec.balancer
    watcher = InvariantWatcher(cluster, response_timeout_s=balancer.response_timeout_s if balancer else 0.0)
    services = list_services(cluster.config_copy.cluster_spec)
    can_ask = balancer is not None and balancer.certificate is None and services
    client = DiscoveryClient(balancer, services, watcher.add_answer) if balancer is not None and can_ask else None
    try:
        with treat_sigterm_as_ctrl_c():
            return _ChaosRun(cluster, watcher, client, print_line).execute(plan, seconds)
    finally:
        if client is not None:
            client.close()
        watcher.close()


class _ChaosRun:
    def __init__(
        self,
        cluster: ChaosCluster,
        watcher: InvariantWatcher,
        client: DiscoveryClient | None,
        print_line: Callable[[str], None],
    ) -> None:
        self._cluster = cluster
        self._watcher = watcher
        self._client = client
        self._print_line = print_line
        self._started_at = time.monotonic()
        self._sampler = UsageSampler()
        self._reports: list[ChaosStepReport] = []
        self._active: list[InjectedFault] = []

    def execute(self, plan: Iterable[ChaosStep], seconds: float | None) -> ChaosRunResult:
        broken: list[str] = []
        interrupted = False
        try:
            self._start()
            served_s = self._elapsed_s()
            for step in plan:
                self._run_step(step)
                if seconds is not None and self._elapsed_s() >= served_s + seconds:
                    break
        except KeyboardInterrupt:
            interrupted = True
            self._print("interrupted")
        except CheckFailedError as error:
            broken.append(str(error))
            self._print(f"BROKEN: {error}")
        self._undo_all()
        asked, answered = (self._client.request_count, self._client.answer_count) if self._client else (0, 0)
        broken += [each for each in [*self._stop(), *self._watcher.list_violations()] if each not in broken]
        trends = tuple(self._sampler.compute_trends())
        broken += [each.growth for each in trends if each.growth is not None]
        return ChaosRunResult(
            duration_s=self._elapsed_s(),
            steps=tuple(self._reports),
            failed_checks=tuple(broken),
            usage_trends=trends,
            request_count=asked,
            answer_count=answered,
            was_interrupted=interrupted,
        )

    def _elapsed_s(self) -> float:
        return time.monotonic() - self._started_at

    def _print(self, text: str) -> None:
        self._print_line(f"{self._elapsed_s():7.1f} s  {text}")

    # One step

    def _start(self) -> None:
        self._watcher.pause()
        self._cluster.launch()
        took = self._await_health(_START_TIMEOUT_S)
        if self._client is not None:
            self._client.reset_counters()
        members = sum(
            each.role in {FaultTargetRole.MEMBER, FaultTargetRole.ETCD}
            for each in self._cluster.scan_processes().processes
        )
        self._print(f"{self._cluster.name} serves after {took:.1f} s: {members} members")

    def _run_step(self, step: ChaosStep) -> None:
        self._sleep(step.delay_s)
        at_s, before = self._elapsed_s(), self._cluster.scan_processes()
        done, skipped = self._inject(step)
        ends_launcher = any(_ends_launcher(action) for action in done)
        is_alone = len(step.planned_faults) == 1
        faults = tuple(self._active)
        recovery_s = None
        try:
            self._undo_when_due(is_alone=is_alone)
            if done:
                recovery_s = self._await_health(_RECOVERY_TIMEOUT_S, ends_launcher=ends_launcher)
        finally:
            report = ChaosStepReport(
                number=step.number,
                at_s=at_s,
                faults=tuple(str(action.fault) for action in done),
                done=tuple(each.description for each in faults),
                skipped=tuple(skipped),
                recovery_s=recovery_s,
            )
            self._reports.append(report)
            self._print(str(report))
        self._check_step(faults, before, is_alone=is_alone)

    def _inject(self, step: ChaosStep) -> tuple[list[PlannedFault], list[str]]:
        self._active = []
        done: list[PlannedFault] = []
        skipped: list[str] = []
        # Whether the faults prevent answers is known only after the injection.
        self._watcher.pause()
        if self._client is not None:
            self._client.reset_gap()
        for action in step.planned_faults:
            try:
                self._active.append(inject_fault(self._cluster, action))
                done.append(action)
            except FaultNotPossibleError as error:
                skipped.append(f"{action}: {error}")
        if not any(fault.disrupts for fault in self._active):
            self._watcher.resume()
        return done, skipped

    def _undo_when_due(self, *, is_alone: bool) -> None:
        begun = time.monotonic()
        for fault in sorted(self._active, key=lambda each: each.duration_s):
            if is_alone and fault.reaction is not None:
                self._await_reaction(fault)
            self._sleep(begun + fault.duration_s - time.monotonic())
            if fault.undo is not None:
                fault.undo()
            self._active.remove(fault)

    def _await_reaction(self, fault: InjectedFault) -> None:
        expected = fault.reaction
        give_up_at = time.monotonic() + _REACTION_TIMEOUT_S
        while expected is not None:
            tree = self._cluster.fetch_status()
            if tree is not None and expected.is_met(tree):
                return
            if time.monotonic() > give_up_at:
                raise CheckFailedError(
                    f"{fault.description}: waited {_REACTION_TIMEOUT_S:g} s in vain for {expected.description}"
                )
            self._sleep(_POLL_INTERVAL_S)

    def _undo_all(self) -> None:
        for fault in self._active:
            if fault.undo is not None:
                fault.undo()
        self._active = []
        # An interrupted injection may have filled the disk.
        self._cluster.disk.free()

    def _check_step(self, faults: tuple[InjectedFault, ...], before: ProcessSnapshot, *, is_alone: bool) -> None:
        self._check_violations()
        if self._client is not None and not any(each.disrupts for each in faults):
            gap_s = self._client.longest_gap_s()
            if gap_s > MAX_OUTAGE_S:
                raise CheckFailedError(
                    f"clients were without an answer for {gap_s:.1f} s, though no fault concerned the balancer"
                )
        if is_alone and any(each.spares_members for each in faults):
            _check_same_members(before, self._cluster.scan_processes())
        self._watcher.resume()
        self._sampler.sample(self._cluster.scan_processes())

    # Recovery

    def _await_health(self, timeout_s: float, *, ends_launcher: bool = False) -> float:
        """Wait until the cluster is healthy, and return the seconds that this took.

        `ends_launcher` says that a fault has killed or terminated the launcher. The cluster then counts as healthy only
        after that launcher has exited and a new one was started.
        """
        begun = time.monotonic()
        while True:
            ends_launcher = not self._relaunch_if_ended(expected=ends_launcher) and ends_launcher
            self._check_violations()
            tree = self._cluster.fetch_status()
            answers = None if self._client is None else self._client.latest_ports(since=begun)
            waits = "the launcher has not ended, though it got a signal" if ends_launcher else None
            why = waits or explain_unhealthy(
                self._cluster.config_copy.cluster_spec, tree, self._cluster.scan_processes(), answers
            )
            if why is None:
                return time.monotonic() - begun
            if time.monotonic() - begun > timeout_s:
                raise CheckFailedError(f"not healthy after {timeout_s:g} s: {why}")
            self._sleep(_POLL_INTERVAL_S)

    def _relaunch_if_ended(self, *, expected: bool) -> bool:
        """Launch the cluster again if its launcher has exited, and return whether it was relaunched."""
        code = self._cluster.poll_exit_code()
        if code is None:
            return False
        if not expected:
            raise CheckFailedError(f"the launcher exited with {code}, though no fault should have ended it")
        if code not in {0, -signal.SIGKILL}:
            raise CheckFailedError(f"the launcher exited with {code}")
        self._cluster.launch()
        return True

    def _check_violations(self) -> None:
        if wrong := [*self._watcher.list_violations(), *self._cluster.read_ended_jobs()]:
            raise CheckFailedError(wrong[0])
        if self._client is not None and not self._client.is_running():
            raise CheckFailedError("the client has crashed, see above")

    def _sleep(self, seconds: float) -> None:
        if seconds > 0:
            time.sleep(seconds)

    # The end

    def _stop(self) -> list[str]:
        """Stop the cluster, and return the violations during its shutdown, such as leftover processes."""
        self._watcher.pause()
        if self._cluster.poll_exit_code() is not None:
            # That was reported before.
            return []
        broken = []
        code = self._cluster.stop()
        if code != 0:
            broken.append("the launcher did not stop" if code is None else f"the launcher stopped with {code}")
        give_up_at = time.monotonic() + _LEFTOVER_TIMEOUT_S
        while left := self._cluster.scan_processes().processes:
            if time.monotonic() > give_up_at:
                broken.append(f"left behind: {', '.join(map(str, left))}")
                break
            self._sleep(_POLL_INTERVAL_S)
        return broken


def _check_same_members(before: ProcessSnapshot, after: ProcessSnapshot) -> None:
    roles = (FaultTargetRole.MEMBER, FaultTargetRole.ETCD)
    was, now = ({each.name: each.pid for role in roles for each in seen.with_role(role)} for seen in (before, after))
    if changed := sorted(name for name in was.keys() | now.keys() if was.get(name) != now.get(name)):
        raise CheckFailedError(f"{', '.join(changed)} must keep the same process, but did not")


def _ends_launcher(action: PlannedFault) -> bool:
    return action.target_role is FaultTargetRole.LAUNCHER and action.fault in {FaultKind.KILL, FaultKind.TERMINATE}
