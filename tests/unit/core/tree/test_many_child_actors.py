"""Many actors on a slow machine: the supervisor creates a few at a time, and kills only those that hang."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from dataclasses import replace
from types import MappingProxyType

import pytest
from unit.core.tree.child_story import ChildStory

from quaestor_actors.core.states import ActorState
from quaestor_actors.core.tree import child_actors, hang_detection
from quaestor_actors.core.tree.child_actors import (
    ActorDeadlinePassed,
    ChildEnded,
    ChildReady,
    ChildrenReconfigured,
    ChildSpec,
    ChildStopped,
    CreateChild,
    Effect,
    Event,
    KillChild,
    ReportAllStopped,
    StartChildren,
    StopChild,
    StopChildren,
)
from quaestor_actors.core.tree.hang_detection import ProcessActivity

COUNT = 300


class SlowMachine:
    """A machine with one processor. The actors use it one after the other, and each needs some seconds to start.

    An actor that is asked to stop needs the same time again, reports that it has stopped, and ends.
    """

    def __init__(self, count: int = COUNT, *, start_s: float, hung: frozenset[str] = frozenset()) -> None:
        self.specs = tuple(
            ChildSpec(name=f"a{n}", stop_rank=0, stop_deadline_s=5.0, max_stop_attempts=3) for n in range(count)
        )
        self.state = child_actors.create_supervisor_state(self.specs)
        self.start_s = start_s
        self.hung = hung
        self.now = 100.0
        self.work: deque[tuple[str, int, bool]] = deque()
        """The actors that wait for the processor: name, incarnation, and whether they stop."""
        self.used_s: dict[str, float] = {}
        self.killed: list[str] = []
        self.most_at_once = 0
        self.created: list[str] = []
        self.has_stopped = False

    def tell(self, event: Event) -> None:
        self.state, effects = child_actors.decide(self.state, event, self.now)
        for each in effects:
            self.perform(each)
        starting = [child for child in self.state.children.values() if child.state is ActorState.STARTING]
        self.most_at_once = max(self.most_at_once, len(starting))

    def perform(self, effect: Effect) -> None:
        match effect:
            case CreateChild(name=name, incarnation=incarnation):
                self.created.append(name)
                self.used_s[name] = 0.0
                self.work.append((name, incarnation, False))
            case StopChild(name=name):
                self.work.append((name, self.state.children[name].incarnation, True))
            case KillChild(name=name, incarnation=incarnation):
                self.killed.append(name)
                self.hung -= {name}
                self.work = deque(item for item in self.work if item[0] != name)
                self.tell(ChildEnded(name=name, incarnation=incarnation))
            case ReportAllStopped():
                self.has_stopped = True
            case _:
                raise AssertionError(effect)

    def activities_of(self, names: list[str]) -> Mapping[str, ProcessActivity]:
        waiting = {name for name, _, _ in self.work} - self.hung
        return MappingProxyType(
            {
                name: ProcessActivity(cpu_s=self.used_s[name], is_waiting_for_cpu_or_disk=name in waiting)
                for name in names
            }
        )

    def run(self, until_s: float) -> None:
        """Let time pass. The processor is never idle, and the supervisor is woken at its deadlines."""
        end = self.now + until_s
        at_work, done_at = None, end
        while self.now < end and not self.has_stopped:
            if at_work not in self.work:
                at_work = next((item for item in self.work if item[0] not in self.hung), None)
                done_at = end if at_work is None else self.now + self.start_s
            due = child_actors.compute_next_deadline(self.state)
            if due is not None and due < done_at:
                assert due > self.now - 1e-9, "the supervisor would be woken for ever"
                self.now = due
                self.tell(
                    ActorDeadlinePassed(activities=self.activities_of(child_actors.list_suspects(self.state, self.now)))
                )
                continue
            self.now = done_at
            if at_work is not None:
                self.work.remove(at_work)
                self.finish(*at_work)

    def finish(self, name: str, incarnation: int, stops: bool) -> None:  # noqa: FBT001 - from the queue
        self.used_s[name] += self.start_s
        if not stops:
            self.tell(ChildReady(name=name, incarnation=incarnation, pid=1))
            return
        self.tell(ChildStopped(name=name, incarnation=incarnation))
        self.tell(ChildEnded(name=name, incarnation=incarnation))


@pytest.mark.long
@pytest.mark.parametrize(("start_s", "at_once"), [(0.5, 8), (3.0, COUNT)])
def test__hundreds_of_slow_actors__start_a_few_at_a_time_and_none_is_killed(start_s: float, at_once: int) -> None:
    machine = SlowMachine(start_s=start_s)
    machine.tell(StartChildren())
    assert len(machine.created) == machine.state.max_concurrent_starts
    machine.run(3600)
    assert {child.state for child in machine.state.children.values()} == {ActorState.RUNNING}
    assert (machine.killed, len(machine.created)) == ([], COUNT)
    assert machine.most_at_once <= at_once


def test__hanging_actors_among_many__are_killed_and_do_not_block_others() -> None:
    hung = frozenset({f"a{n}" for n in range(10)})
    machine = SlowMachine(start_s=0.1, hung=hung)
    machine.tell(StartChildren())
    machine.run(child_actors.READY_DEADLINE_S)
    running = [child for child in machine.state.children.values() if child.state is ActorState.RUNNING]
    assert len(running) > 40
    machine.run(60)
    assert sorted(machine.killed) == sorted(hung)


def test__hundreds_of_actors_that_stop_slowly__none_is_killed() -> None:
    machine = SlowMachine(start_s=0.2)
    machine.tell(StartChildren())
    machine.run(600)
    machine.tell(StopChildren())
    machine.run(3600)
    assert machine.has_stopped
    assert machine.killed == []


def test__stop_before_most_are_created__creates_only_those_with_leftover_processes() -> None:
    machine = SlowMachine(start_s=0.2)
    machine.tell(StartChildren())
    machine.tell(StopChildren(actors_with_orphans=frozenset({"a3", "a200", "a299"})))
    machine.run(600)
    assert machine.has_stopped
    assert machine.created == [f"a{n}" for n in range(8)] + ["a200", "a299"]


def test__actor_removed_before_its_creation__is_created_to_stop_leftover_processes() -> None:
    machine = SlowMachine(start_s=0.2)
    machine.tell(StartChildren())
    machine.tell(ChildrenReconfigured(specs=machine.specs[:-1]))
    machine.run(600)
    assert "a299" in machine.created
    assert machine.state.children.keys() == {spec.name for spec in machine.specs[:-1]}


def test__added_actors__wait_for_a_start_slot() -> None:
    machine = SlowMachine(8, start_s=0.2)
    machine.tell(StartChildren())
    more = tuple(replace(machine.specs[0], name=f"b{n}") for n in range(100))
    machine.tell(ChildrenReconfigured(specs=(*machine.specs, *more)))
    assert len(machine.created) == 8
    machine.run(600)
    assert {child.state for child in machine.state.children.values()} == {ActorState.RUNNING}


def test__actor_in_an_endless_loop__hangs_after_its_allowance_of_processor_time() -> None:
    first = hang_detection.extend_deadline(
        None, ProcessActivity(cpu_s=9.0, is_waiting_for_cpu_or_disk=True), members=0, now=10.0
    )
    assert first is not None
    limit_s = 9.0 + hang_detection.MAX_OVERDUE_CPU_S
    assert hang_detection.extend_deadline(
        first, ProcessActivity(cpu_s=limit_s, is_waiting_for_cpu_or_disk=True), members=0, now=11.0
    )
    assert (
        hang_detection.extend_deadline(
            first, ProcessActivity(cpu_s=limit_s + 1, is_waiting_for_cpu_or_disk=True), members=0, now=11.0
        )
        is None
    )
    assert hang_detection.extend_deadline(
        first, ProcessActivity(cpu_s=limit_s + 1, is_waiting_for_cpu_or_disk=True), members=100, now=11.0
    )


def judgements_until_it_hangs(*, supervisor_awake: float = 0.0, late_s: float = 0.0) -> int:
    """Return how often an actor that sleeps is judged until it counts as hanging."""
    asleep, now, count = ProcessActivity(cpu_s=9.0, is_waiting_for_cpu_or_disk=False), 10.0, 1
    missed = hang_detection.extend_deadline(None, asleep, members=0, now=now)
    while missed is not None:
        now, count = missed.next_check_at + late_s, count + 1
        missed = hang_detection.extend_deadline(
            missed, asleep, members=0, now=now, supervisor_busy_s=now * supervisor_awake
        )
    return count


def test__actor_that_sleeps__hangs_after_some_seconds_and_later_while_its_supervisor_is_held_up() -> None:
    assert judgements_until_it_hangs() == 1 + hang_detection.MAX_OVERDUE_SLEEP_S
    assert judgements_until_it_hangs(supervisor_awake=1.0) > 20
    assert judgements_until_it_hangs(late_s=5.0) > 20


def test__actor_that_waits_for_a_processor__does_not_hang() -> None:
    missed = None
    for second in range(100):
        # At the moment of each look it sleeps.
        activity = ProcessActivity(cpu_s=9.0, cpu_wait_s=0.1 * second, is_waiting_for_cpu_or_disk=False)
        missed = hang_detection.extend_deadline(missed, activity, members=0, now=10.0 + second)
        assert missed is not None


@pytest.mark.parametrize(("work_s", "hangs"), [(0.0, True), (0.001, False)], ids=["dead", "slow"])
def test__actor_that_waits_for_a_disk__hangs_only_if_it_never_runs(work_s, hangs):
    missed = None
    for second in range(round(hang_detection.MAX_DISK_WAIT_S) + 1):
        assert (missed is None) == (second == 0)
        activity = ProcessActivity(
            cpu_s=9.0 + work_s * second, is_waiting_for_cpu_or_disk=True, is_waiting_for_disk=True
        )
        missed = hang_detection.extend_deadline(missed, activity, members=0, now=10.0 + second)
    assert (missed is None) == hangs


@pytest.mark.parametrize("is_runnable", [False, True])
def test__killed_actor_that_does_not_end__is_abandoned_unless_it_waits_for_a_processor(is_runnable):
    story = ChildStory([ChildSpec(name="a", stop_rank=0, stop_deadline_s=5.0)]).tell(StartChildren())
    story.tell(ActorDeadlinePassed(), after_s=child_actors.READY_DEADLINE_S)
    assert story.effects == (KillChild(name="a", incarnation=1),)
    assert child_actors.list_suspects(story.state, story.now + 1.0) == ["a"]
    activity = ProcessActivity(cpu_s=1.0, is_waiting_for_cpu_or_disk=True, is_waiting_for_disk=not is_runnable)
    story.tell(ActorDeadlinePassed(activities={"a": activity}), after_s=1.0)
    assert (child_actors.AbandonChild(name="a", incarnation=1) in story.effects) != is_runnable
