"""One agent with any configuration in the tree of real actors, whose state file may be torn, outdated or read-only.

Whatever its supervisor forgets, and whenever it is killed, its successor finds the members and follows the operators.
"""

from __future__ import annotations

import os
from pathlib import Path

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import initialize, invariant, precondition, rule
from support.profiles import examples
from support.simple_tree import FIRST_PORT, agent, cluster
from support.tree_rules import TreeRules

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.restart import AutoShutdown, Backoff, Intensity, RestartType, Strategy
from quaestor_actors.core.spec import ClusterSpec, Condition, RecyclingSpec, RestartSpec, ShutdownAction, StopSpec
from quaestor_actors.testing.processes import FakeProcess

SUPERVISOR = "agent/Worker"
LARGE = 200_000_000
restarts = st.builds(
    RestartSpec,
    type=st.sampled_from([RestartType.PERMANENT, *RestartType]),
    strategy=st.sampled_from(Strategy),
    intensity=st.sampled_from([None, Intensity(limit=2, period_s=20.0), Intensity(limit=0, period_s=60.0)]),
    backoff=st.just(Backoff(cap_s=4.0, stable_s=20.0)),
    auto_shutdown=st.sampled_from([AutoShutdown.NEVER, *AutoShutdown]),
)
recycling = st.builds(
    RecyclingSpec,
    interval_s=st.sampled_from([0.0, 50.0]),
    memory_bytes=st.sampled_from([0, LARGE // 2]),
    max_unavailable=st.sampled_from([1, 2]),
)
waits_for = st.sampled_from([None, None, *Condition])


@st.composite
def clusters(draw: st.DrawFn) -> ClusterSpec:
    """Return a cluster of one agent, or of two agents where the first depends on the second."""
    count = draw(st.integers(1, 4))
    condition = draw(waits_for)
    worker = agent(
        count=count,
        ports=draw(st.sampled_from([tuple(range(FIRST_PORT, FIRST_PORT + count)), ()])),
        arguments=draw(st.sampled_from(["", "--new"])),
        probe=draw(st.sampled_from([ProbeSpec(), ProbeSpec(failure_threshold=2), ProbeSpec(kind=ProbeKind.NONE)])),
        startup_deadline_s=5.0,
        start_concurrency=draw(st.sampled_from([None, 1, 2])),
        restart=draw(restarts),
        recycling=draw(recycling),
        stop=StopSpec(drain_s=draw(st.sampled_from([0.0, 3.0])), deadline_s=draw(st.sampled_from([0.0, 3.0]))),
        shutdown_action=draw(st.sampled_from([ShutdownAction.KILL, ShutdownAction.NONE])),
        depends_on=() if condition is None else (("Job", condition),),
    )
    job = agent(
        "Job",
        count=1,
        first_port=7001,
        startup_deadline_s=5.0,
        restart=RestartSpec(type=RestartType.TRANSIENT, backoff=Backoff(cap_s=4.0)),
    )
    return cluster(
        *([worker] if condition is None else [job, worker]),
        startup_retries=draw(st.sampled_from([2, 25])),
        heartbeat_interval_s=10.0,
        response_timeout_s=2.0,
    )


class AgentMachine(TreeRules):
    @initialize(seed=st.integers(0, 2**16), spec=clusters())
    def cluster_starts(self, seed: int, spec: ClusterSpec) -> None:
        self.drained: set[str] = set()
        """Members that an operator has drained."""
        self.copies: list[bytes] = []
        self.jobs: list[tuple[FakeProcess, FakeProcess]] = []
        """Members with the jobs that they have started."""
        self.start(spec, seed)

    @property
    def notes(self) -> Path:
        return self.folder / "agents" / "Worker.json"

    # The state file

    @precondition(lambda self: self.notes.exists())
    @rule()
    def state_file_is_copied(self) -> None:
        self.copies.append(self.notes.read_bytes())

    @precondition(lambda self: SUPERVISOR in self.actors and self.notes.exists())
    @rule(keeps=st.floats(0, 1), age=st.integers(0, 4), data=st.data(), ends=st.booleans())
    def state_file_is_damaged(self, keeps: float, age: int, data: st.DataObject, ends: bool) -> None:  # noqa: FBT001 - by name
        self.tree.kill(SUPERVISOR)
        if 0 < age <= len(self.copies):
            self.notes.write_bytes(self.copies[-age])
        elif self.notes.exists():
            os.truncate(self.notes, int(self.notes.stat().st_size * keeps))
        if ends and (process := self.some_member(data)):
            self.tree.processes.exit(process, 1)
        self.tree.bystander.sees_loss_of_notes(str(self.notes))
        self.stopped.clear()
        self.drained.clear()
        self.settle()

    @rule(part=st.floats(0, 1))
    def disk_gets_full_or_free(self, part: float) -> None:
        self.tree.disk.is_full = not self.tree.disk.is_full
        self.tree.disk.part = part

    # The supervisor

    @precondition(lambda self: SUPERVISOR in self.actors)
    @rule(data=st.data(), again=st.none() | st.integers(0, 8))
    def supervisor_and_members_end_together(self, data: st.DataObject, again: int | None) -> None:
        """The successor may also be killed while it adopts members."""
        self.tree.kill(SUPERVISOR)
        for name in list(self.tree.members):
            if data.draw(st.booleans(), label=f"{name} ends unseen"):
                self.tree.processes.exit(self.tree.member(name), 1)
        self.tree.dies_after = None if again is None else (SUPERVISOR, again)
        self.settle()

    @precondition(lambda self: SUPERVISOR in self.actors)
    @rule(data=st.data())
    def process_ends_while_a_successor_adopts(self, data: st.DataObject) -> None:
        if process := self.some_member(data):
            processes = self.tree.processes
            self.tree.kill(SUPERVISOR)
            on_look, processes.on_look = processes.on_look, lambda: processes.exit(process, 1)
            self.settle()
            processes.on_look = on_look

    # Processes

    @rule(data=st.data(), code=st.sampled_from([0, 3]))
    def several_members_end_together(self, data: st.DataObject, code: int) -> None:
        for name in list(self.tree.members):
            if data.draw(st.booleans(), label=f"{name} ends"):
                self.tree.processes.exit(self.tree.member(name), code)
        self.settle()

    @rule(data=st.data())
    def member_leaves_a_daemon_behind(self, data: st.DataObject) -> None:
        """The daemon has inherited the member's environment and port."""
        if process := self.some_member(data):
            self.tree.processes.fork(process, leaves_group=True, takes_port=True)
            self.tree.processes.exit(process, 1)
            self.settle()

    @rule(data=st.data())
    def member_starts_a_job(self, data: st.DataObject) -> None:
        """The job has a session of its own, and the member's environment."""
        if process := self.some_member(data):
            self.jobs.append((process, self.tree.processes.fork(process, leaves_group=True)))

    @invariant()
    def jobs_of_live_members_are_left_alone(self) -> None:
        """A job ends only after its member, and only if the member is stopped for good."""
        assert not [job for member, job in self.jobs if member.is_alive and job.signals]

    @rule(data=st.data())
    def member_grows(self, data: st.DataObject) -> None:
        if process := self.some_member(data):
            process.resident_bytes = LARGE

    # Operators and time

    @rule(command=st.sampled_from(MemberCommand), name=st.sampled_from(["Worker", "Worker/1", "Worker/2", "Worker/3"]))
    def operator(self, command: MemberCommand, name: str) -> None:
        before = set(self.stopped)
        self.command(command, name)
        if self.tree.disk.is_full:
            # A command that cannot be written down is lost with the supervisor.
            self.stopped &= before
        if command is MemberCommand.START:
            self.drained = {member for member in self.drained if not member.startswith(name)}
        if command is MemberCommand.DRAIN and (view := self.view()) is not None and not self.tree.disk.is_full:
            self.drained |= {each.member for each in view.members if each.member.startswith(name) and each.drained}

    @rule(spec=clusters())
    def configuration_changes(self, spec: ClusterSpec) -> None:
        self.reload(spec)
        self.drained &= {each.member for each in self.tree.status().members}

    @rule(late_s=st.sampled_from([-0.01, 0.0, 0.5]))
    def time_passes_to_the_next_deadline(self, late_s: float) -> None:
        self.half_way = None
        self.tree.settle()
        if (at := self.tree.clock.next_due) is not None:
            self.tree.pass_time(max(0.0, at + late_s - self.tree.clock.now()))

    @rule(force=st.booleans(), data=st.data(), after=st.none() | st.integers(0, 8))
    def cluster_stops_and_another_one_starts(self, force: bool, data: st.DataObject, after: int | None) -> None:  # noqa: FBT001 - by name
        """The next cluster adopts running members, and starts stopped and drained ones again."""
        if after is not None and self.actors:
            self.tree.dies_after = (self.some_actor(data), after)
        self.tree.stop(force=force)
        self.half_way = None
        self.tree.pass_time(60.0)
        self.nothing_is_left()
        self.stopped.clear()
        self.drained.clear()
        self.tree.launch()
        self.settle()

    # Invariants

    def look_at(self, view: TreeView) -> None:
        super().look_at(view)
        assert not {each.member for each in view.members if each.state == "serving"} & self.drained
        worker = self.tree.spec.agents[-1]
        if worker.start_concurrency is not None and worker.probe.kind is not ProbeKind.NONE:
            starting = [each for each in view.members if each.member.startswith("Worker/") and each.state == "starting"]
            assert len(starting) <= worker.start_concurrency


TestAgent = AgentMachine.TestCase
TestAgent.settings = settings(max_examples=examples(100), stateful_step_count=25)
