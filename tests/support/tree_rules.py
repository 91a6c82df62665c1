"""Rules of a model-based test of a whole tree of real actors: events, invariants, and the checks at the end."""

from __future__ import annotations

import shutil
import signal
import sys
import tempfile
from dataclasses import replace
from pathlib import Path

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule
from support.bystander import member_of
from support.simple_tree import FIRST_PORT, SimpleTree

from quaestor_actors.actors.agent.offer_requests import RETRY_DELAY_RANGE_S
from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.messages.agent import AgentChanged, MemberCommand
from quaestor_actors.actors.messages.prober import HealthUpdate
from quaestor_actors.actors.messages.registry import AnnounceRegistrations, DeregisterLocations, RegisterLocations
from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.member_name import MemberName, list_member_names
from quaestor_actors.core.probe import ProbeKind
from quaestor_actors.core.spec import AgentSpec, ClusterSpec, Condition, ShutdownAction
from quaestor_actors.core.states import ActorState, AgentPhase, MemberState
from quaestor_actors.daemon.root.child_plans import format_supervisor_name
from quaestor_actors.testing.processes import FakeProcess

WITHOUT_PROCESS = {MemberState.PENDING, MemberState.STOPPED, MemberState.BACKING_OFF, MemberState.FAILED}
WAITING = {
    MemberState.STARTING,
    MemberState.DEGRADED,
    MemberState.DRAINING,
    MemberState.STOPPING,
    MemberState.BACKING_OFF,
}
QUIET_S = 90.0
"""Without faults everything is at rest after this time: all back-offs, deadlines and windows are shorter."""
MEMORY_DISK = Path("/dev/shm")  # noqa: S108 - a fast disk, if there is one; the directory in it is private
SIGNS_OF_HEALTH = st.sampled_from([Health.SERVING, Health.NOT_SERVING, Health.UNREACHABLE])
MESSAGES = st.sampled_from([HealthUpdate, AgentChanged, RegisterLocations, DeregisterLocations, AnnounceRegistrations])


class TreeRules(RuleBasedStateMachine):
    """A state machine without a configuration. Subclasses start the tree, and change its configuration."""

    tree: SimpleTree

    def start(self, spec: ClusterSpec, seed: int) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="quaestor-", dir=MEMORY_DISK if MEMORY_DISK.is_dir() else None))
        self.tree = SimpleTree(self.folder, spec, seed=seed)
        self.stopped: set[str] = set()
        """Members that an operator has stopped."""
        self.done: set[str] = set()
        """Members that complete at the end of the test, because other agents depend on that."""
        self.seen = 0
        self.half_way: int | None = None
        self.settle()

    def settle(self) -> None:
        """Run all pending steps, or only the first ones, so that the next rule interrupts them."""
        before = len(self.tree.spawned)
        if self.half_way is None:
            self.tree.settle()
        else:
            self.tree.world.look()
            for _ in range(self.half_way):
                self.tree.step()
        assert len(self.tree.spawned) - before < 20, "members are started again and again without a delay"

    @property
    def actors(self) -> dict[str, TreeActor]:
        return self.tree.actors

    def some_actor(self, data: st.DataObject) -> str:
        return data.draw(st.sampled_from(sorted(self.actors)), label="actor")

    def some_member(self, data: st.DataObject) -> FakeProcess | None:
        names = sorted(self.tree.members)
        return self.tree.member(data.draw(st.sampled_from(names), label="member")) if names else None

    # Interrupting the actors

    @rule(steps=st.integers(0, 12))
    def next_rule_interrupts(self, steps: int) -> None:
        self.half_way = steps

    @rule()
    def everything_comes_to_rest(self) -> None:
        self.half_way = None
        self.settle()

    # Processes

    @rule(data=st.data(), code=st.sampled_from([0, 3, None]))
    def member_ends(self, data: st.DataObject, code: int | None) -> None:
        if process := self.some_member(data):
            if code is None:
                self.tree.processes.crash(process)
            else:
                self.tree.processes.exit(process, code)
            self.settle()

    @rule(data=st.data())
    def member_hangs(self, data: st.DataObject) -> None:
        if process := self.some_member(data):
            self.tree.hang(process)
            self.settle()

    @rule(data=st.data())
    def member_continues(self, data: st.DataObject) -> None:
        if process := self.some_member(data):
            self.tree.go_on(process)
            self.settle()

    @rule(data=st.data(), health=SIGNS_OF_HEALTH)
    def member_reports_health(self, data: st.DataObject, health: Health) -> None:
        if process := self.some_member(data):
            self.tree.world.healths[process.start_ticks] = health
            self.settle()

    @rule(data=st.data(), is_busy=st.booleans())
    def member_ignores_sigterm(self, data: st.DataObject, is_busy: bool) -> None:  # noqa: FBT001 - by name
        if process := self.some_member(data):
            process.ignores = {signal.SIGTERM}
            if is_busy:
                self.tree.world.busy.add(process.start_ticks)

    @rule(data=st.data(), leaves_group=st.booleans(), takes_port=st.booleans())
    def member_has_a_child(self, data: st.DataObject, leaves_group: bool, takes_port: bool) -> None:  # noqa: FBT001 - by name
        if process := self.some_member(data):
            self.tree.processes.fork(process, leaves_group=leaves_group, takes_port=takes_port)

    @rule(health=SIGNS_OF_HEALTH)
    def new_members_begin(self, health: Health) -> None:
        """Set the first health of new members. Running members keep theirs."""
        for process in self.tree.processes.alive:
            self.tree.world.healths.setdefault(process.start_ticks, self.tree.world.usual_health)
        self.tree.world.usual_health = health

    @rule(count=st.integers(1, 3))
    def starts_will_fail(self, count: int) -> None:
        self.tree.processes.spawn_faults = ["No such file or directory"] * count

    @rule(port=st.integers(FIRST_PORT, FIRST_PORT + 2), is_hidden=st.booleans())
    def stranger_takes_a_port(self, port: int, is_hidden: bool) -> None:  # noqa: FBT001 - by name
        if self.tree.processes.listener(port) is None:
            self.tree.processes.start("stranger", port=port).is_hidden = is_hidden
            self.settle()

    @rule()
    def strangers_end(self) -> None:
        """End foreign processes, and children that members have left behind."""
        left_behind = [each for each in self.tree.processes.alive if each.tag and each not in self.tree.spawned]
        for process in (*self.strangers(), *left_behind):
            self.tree.processes.exit(process)
        self.settle()

    @rule(data=st.data())
    def pid_is_used_again(self, data: st.DataObject) -> None:
        """A member ends while it has no supervisor, and a foreign process gets its pid."""
        process = self.some_member(data)
        name = process and format_supervisor_name(MemberName.parse(member_of(process)).agent)
        if process and name in self.actors:
            self.tree.kill(name)
            self.tree.processes.exit(process)
            self.tree.processes.next_pid = process.pid
            self.tree.processes.start("stranger")
            self.settle()

    # Actors and their messages

    @rule(data=st.data())
    def actor_dies(self, data: st.DataObject) -> None:
        if self.actors:
            self.tree.kill(self.some_actor(data))
            self.settle()

    @rule(data=st.data(), after=st.integers(0, 12))
    def actor_will_die_in_the_middle(self, data: st.DataObject, after: int) -> None:
        if self.actors:
            self.tree.dies_after = (self.some_actor(data), after)

    @rule(data=st.data())
    def actor_hangs_for_a_while(self, data: st.DataObject) -> None:
        if self.actors:
            hung = self.tree.process_of_actor(self.some_actor(data))
            self.tree.hang(hung)
            self.tree.pass_time(1.5)
            self.tree.go_on(hung)
            self.settle()

    @rule(kind=MESSAGES)
    def message_comes_twice(self, kind: type) -> None:
        self.tree.fates[kind] = "doubled"

    @rule(kind=MESSAGES, data=st.data())
    def last_message_of_a_dead_actor_comes_late(self, kind: type, data: st.DataObject) -> None:
        process = self.some_member(data)
        name = process and format_supervisor_name(MemberName.parse(member_of(process)).agent)
        if process is None or name not in self.actors:
            return
        self.tree.fates[kind] = "held"
        self.tree.processes.exit(process, 1)
        self.settle()
        self.tree.fates.pop(kind, None)
        if name in self.actors:
            self.tree.kill(name)
        self.tree.settle()
        self.tree.release_held()
        self.settle()

    @rule(data=st.data(), health=SIGNS_OF_HEALTH)
    def health_update_comes_after_a_restart(self, data: st.DataObject, health: Health) -> None:
        self.tree.settle()
        if process := self.some_member(data):
            self.tree.fates[HealthUpdate] = "held"
            self.tree.world.healths[process.start_ticks] = health
            self.settle()
            self.tree.fates.pop(HealthUpdate, None)
            self.tree.processes.exit(process, 1)
            self.tree.settle()
            before = self.tree.pids
            self.tree.release_held()
            self.tree.settle()
            assert before.items() <= self.tree.pids.items(), "a member ended for the health of its previous process"

    # Operators and time

    def command(self, command: MemberCommand, name: str) -> None:
        if command is not MemberCommand.STOP:
            self.stopped = {name for name in self.stopped if not name.startswith(name)}
        self.check_starts()
        self.tree.command(command, name)
        self.half_way = None
        if command is MemberCommand.STOP and (view := self.view()) is not None:
            going = {MemberState.STOPPED, MemberState.STOPPING, MemberState.DRAINING}
            self.stopped |= {m.member for m in view.members if m.member.startswith(name) and m.state in going}

    def reload(self, spec: ClusterSpec) -> None:
        self.stopped &= names_of(self.tree.spec) & names_of(spec)
        self.tree.reload(spec)
        if any(len(processes) > 1 for processes in self.tree.members.values()):
            # The question about each successor may reach the balancer before its registration, and is repeated.
            self.tree.pass_time(2 * len(self.tree.members) * RETRY_DELAY_RANGE_S[0])

    @rule(seconds=st.sampled_from([0.1, 1.0, 6.0, 20.0, 70.0]))
    def time_passes(self, seconds: float) -> None:
        self.half_way = None
        self.tree.pass_time(seconds)

    @rule(seconds=st.sampled_from([3.0, 100.0, 7200.0]))
    def machine_sleeps(self, seconds: float) -> None:
        self.tree.jump(seconds)

    # Invariants

    def view(self) -> TreeView | None:
        """Return the status if everything is at rest and every actor runs; else None."""
        if self.half_way is not None:
            return None
        view = self.tree.status()
        return view if all(each.state == ActorState.RUNNING for each in view.actors) else None

    def strangers(self) -> list[FakeProcess]:
        actors = {id(self.tree.process_of_actor(name)) for name in self.actors}
        return [each for each in self.tree.processes.alive if not each.tag and id(each) not in actors]

    @invariant()
    def check_starts(self) -> None:
        """Check that no stopped member starts. The bystander checks that no member has two processes."""
        started = {member_of(process) for process in self.tree.spawned[self.seen :]}
        self.seen = len(self.tree.spawned)
        assert not started & self.stopped, "started again, although stopped by hand"

    @invariant()
    def status_is_true(self) -> None:
        if (view := self.view()) is not None:
            self.look_at(view)

    def look_at(self, view: TreeView) -> None:
        """Compare the status with the simulated world."""
        self.status_shows_all_processes(view)
        self.only_serving_members_are_discoverable(view)
        self.waiting_members_have_deadlines(view)

    def status_shows_all_processes(self, view: TreeView) -> None:
        shown = {each.member: each for each in view.members}
        for name, (process,) in self.tree.members.items():
            assert name in shown, f"{name} runs and is not shown"
            assert shown[name].pid == process.pid
        for each in view.members:
            assert each.reason
            assert (each.pid is None) or self.tree.processes.start_ticks(each.pid) is not None, each
            assert each.state not in WITHOUT_PROCESS or each.member not in self.tree.members, each

    def only_serving_members_are_discoverable(self, view: TreeView) -> None:
        expected = {each.port: each.incarnation for each in view.members if each.state == MemberState.SERVING}
        found = {port: each.incarnation for port, each in self.tree.discoverable.items()}
        assert found == expected, (found, view.members)
        for port in found:
            process = self.tree.processes.listener(port)
            assert process is not None, f"no process listens on {port}"
            if not self.is_unprobed(view, port) and not process.hangs:
                assert self.tree.world.health_of(process) is Health.SERVING

    def waiting_members_have_deadlines(self, view: TreeView) -> None:
        running = {each.agent for each in view.agents if each.phase == AgentPhase.RUNNING}
        for each in view.members:
            assert each.state not in WAITING or each.deadline is not None, each
            agent = MemberName.parse(each.member).agent
            if each.state == MemberState.PENDING and agent in running:
                others = [m for m in view.members if m.member.startswith(f"{agent}/") and m is not each]
                assert any(other.deadline is not None for other in others), f"{each.member} waits for no other member"

    def is_unprobed(self, view: TreeView, port: int) -> bool:
        owner = next(each for each in view.members if each.port == port).agent
        specs = {each.agent_type: each for each in self.tree.spec.agents}
        return owner not in specs or specs[owner].probe.kind is ProbeKind.NONE

    @invariant()
    def strangers_are_left_alone(self) -> None:
        for process in self.strangers():
            assert process.pid != process.group or not process.signals, process

    @invariant()
    def no_actor_fails_by_itself(self) -> None:
        """Check that actors crash only if they give up because their children keep ending."""
        crashes = [each for each in self.tree.bystander.crashes if not each.startswith("GaveUpError")]
        assert not crashes, crashes

    @invariant()
    def no_descriptor_is_forgotten(self) -> None:
        watched = {fd for each in self.actors.values() for fd in each._handlers_by_fd}
        assert self.tree.processes.open_descriptors <= watched

    # Checks at the end

    def teardown(self) -> None:
        if not hasattr(self, "tree"):
            return
        has_failed = sys.exc_info()[0] is not None
        try:
            if not has_failed:
                self.every_member_recovers()
                self.cluster_ends()
        finally:
            self.tree.close()
            shutil.rmtree(self.folder)

    def every_member_recovers(self) -> None:
        """Check that every member serves after a while without faults."""
        tree, world = self.tree, self.tree.world
        self.half_way, tree.dies_after, tree.disk.is_full, world.usual_health = None, None, False, Health.SERVING
        for faults in (tree.fates, world.healths, world.busy, tree.processes.spawn_faults):
            faults.clear()
        for process in tree.processes.alive:
            tree.go_on(process)
            process.ignores.clear()
        self.strangers_end()
        tree.pass_time(QUIET_S)
        self.check_starts()
        self.stopped.clear()
        tree.command(MemberCommand.START, *(each.agent_type for each in tree.spec.agents))
        tree.pass_time(QUIET_S / 3)
        self.members_complete()
        view = self.view()
        assert view is not None, "not all actors run"
        assert {each.member for each in view.members} == names_of(tree.spec), view.members
        assert {each.state for each in view.members if each.member not in self.done} <= {MemberState.SERVING}, (
            view.members
        )
        assert not [each for each in view.agents if each.to_replace], view.agents
        self.only_serving_members_are_discoverable(view)

    def members_complete(self) -> None:
        """Let members complete that other agents depend on."""
        for each in self.tree.spec.agents:
            for other, condition in each.depends_on:
                if condition is Condition.COMPLETED:
                    self.done |= {name for name in self.tree.members if name.startswith(f"{other}/")}
        # The exit code of an adopted process is not known, so it is started once more.
        for name in 2 * sorted(self.done):
            if name in self.tree.members:
                self.tree.processes.exit(self.tree.member(name))
                self.tree.pass_time(5.0)

    def cluster_ends(self) -> None:
        """Check that a stop ends everything, dependent agents first, and leaves no process."""
        depends_on = [(each.agent_type, other) for each in self.ending() for other, _ in each.depends_on]
        for process in self.tree.processes.alive:
            process.ignores = {signal.SIGTERM} if process.tag else set()
            process.signals.clear()
        self.tree.stop()
        for _ in range(60):
            for agent, other in depends_on:
                asked = [name for name, (each,) in self.tree.members.items() if each.signals]
                if any(name.startswith(f"{agent}/") for name in self.tree.members):
                    assert not [name for name in asked if name.startswith(f"{other}/")], "asked too early"
            if self.tree.has_stopped:
                break
            self.tree.pass_time(1.0)
        self.nothing_is_left()

    def ending(self) -> tuple[AgentSpec, ...]:
        """Return the agents whose members end with the cluster."""
        return tuple(each for each in self.tree.spec.agents if each.shutdown_action is ShutdownAction.KILL)

    def nothing_is_left(self) -> None:
        assert self.tree.has_stopped
        assert not names_of(replace(self.tree.spec, agents=self.ending())) & self.tree.members.keys()


def names_of(spec: ClusterSpec) -> set[str]:
    """Return all configured members."""
    return {name for each in spec.agents for name in list_member_names(each.agent_type, each.process_count)}
