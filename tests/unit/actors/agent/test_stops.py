"""A member stops in the way that its program needs."""

from __future__ import annotations

import signal
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from support.simple_tree import SimpleTree, agent
from support.tree_changes import TreeChanges

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.restart import RestartType
from quaestor_actors.core.spec import AgentSpec, RecyclingSpec, RestartSpec, ShutdownAction, StopSpec
from quaestor_actors.testing.processes import FakeProcess

Start = Callable[..., SimpleTree]
NO_CHECK = ProbeSpec(kind=ProbeKind.NONE)
TIMED_DRAIN = StopSpec(drain_s=6.0, waits_without_load_report=True)


def app(**changes: Any) -> AgentSpec:
    return agent("App", **({"count": 1, "ports": (), "probe": NO_CHECK} | changes))


def find_command(tree: SimpleTree) -> FakeProcess:
    (command,) = (each for each in tree.processes.alive if each.is_forked)
    return command


@pytest.mark.parametrize(("target", "signals"), [("group", [signal.SIGTERM]), ("main", [])])
def test__signal_target__decides_about_workers__which_end_with_the_main_process(
    start: Start, target: str, signals: list[signal.Signals]
) -> None:
    tree = start(app(stop=StopSpec(signal_target=target)))
    main = tree.member("App/1")
    worker = tree.processes.fork(main)
    main.ignores.add(signal.SIGTERM)
    tree.command(MemberCommand.STOP, "App")
    assert (main.signals, worker.signals) == ([signal.SIGTERM], signals)
    tree.processes.exit(main)
    tree.settle()
    assert not worker.is_alive


def test__stop_command__succeeds__no_signal_comes_before_the_deadline(start: Start) -> None:
    tree = start(app(stop=StopSpec(command="halt {Pid}", deadline_s=20.0)))
    main = tree.member("App/1")
    tree.command(MemberCommand.STOP, "App")
    tree.processes.exit(find_command(tree))
    tree.pass_time(19.0)
    assert main.signals == []
    tree.pass_time(2.0)
    assert (main.signals[0], tree.states) == (signal.SIGKILL, {"App/1": "stopped"})


@pytest.mark.parametrize("can_start", [True, False])
def test__stop_command__fails__the_signal_follows(start: Start, *, can_start: bool) -> None:
    tree = start(app(stop=StopSpec(command="halt")))
    main = tree.member("App/1")
    tree.processes.spawn_faults += [] if can_start else ["No such file or directory"]
    tree.command(MemberCommand.STOP, "App")
    if can_start:
        tree.processes.exit(find_command(tree), 1)
    tree.settle()
    assert (main.signals[0], tree.states) == (signal.SIGTERM, {"App/1": "stopped"})


def test__stop_command__outlives_its_member__ends_before_the_next_process_starts(start: Start) -> None:
    tree = start(app(stop=StopSpec(command="halt")))
    main = tree.member("App/1")
    tree.command(MemberCommand.RESTART, "App")
    command = find_command(tree)
    tree.processes.exit(main)
    tree.pass_time(2.0)
    assert (command.signals, tree.states) == ([], {"App/1": "starting"})
    tree.pass_time(2.0)
    assert (command.is_alive, tree.states, tree.processes.zombies) == (False, {"App/1": "serving"}, [])


@pytest.mark.parametrize("dies", [False, True])
def test__explicit_drain__without_load_reports__is_waited_out(start: Start, *, dies: bool) -> None:
    tree = start(app(stop=TIMED_DRAIN))
    main = tree.member("App/1")
    tree.command(MemberCommand.STOP, "App")
    if dies:
        tree.kill("agent/App")
    tree.pass_time(5.5)
    assert (tree.discoverable, main.signals) == ({}, [])
    tree.pass_time(1.0)
    assert (main.signals[0], tree.shown("App/1").state) == (signal.SIGTERM, "stopped")
    assert "still running" not in tree.shown("App/1").reason


@pytest.mark.parametrize("changes", [{}, {"stop": TIMED_DRAIN, "exclude_from_registry": True}])
def test__default_drain__or_outside_discovery__costs_no_time(start: Start, changes: dict[str, Any]) -> None:
    tree = start(app(**changes))
    tree.command(MemberCommand.STOP, "App")
    assert tree.states == {"App/1": "stopped"}


def test__drain_by_hand__takes_the_explicit_time__which_a_stop_does_not_repeat(start: Start) -> None:
    tree = start(app(stop=TIMED_DRAIN))
    tree.command(MemberCommand.DRAIN, "App")
    tree.pass_time(5.5)
    assert tree.shown("App/1").awaits_idle
    tree.pass_time(1.0)
    assert not tree.shown("App/1").awaits_idle
    tree.command(MemberCommand.STOP, "App")
    assert tree.states == {"App/1": "stopped"}


@pytest.mark.parametrize("max_surge", [0, 1])
def test__rollout_delay__lies_between_members(start: Start, max_surge: int) -> None:
    tree = start(app(count=3, recycling=RecyclingSpec(rollout_delay_s=10.0, max_surge=max_surge)))
    tree.bystander.has_changed = bool(max_surge)
    tree.pass_time(10.5)
    tree.command(MemberCommand.RESTART_ROLLING, "App")
    starts = []
    for seconds in (9.0, 2.0, 7.0, 3.0):
        tree.pass_time(seconds)
        starts.append(len(tree.spawned) - 3)
    assert starts == [1, 2, 2, 3]


def test__rollout_delay__does_not_hold_up_a_single_member(start: Start) -> None:
    tree = start(app(recycling=RecyclingSpec(rollout_delay_s=10.0)))
    tree.command(MemberCommand.RESTART_ROLLING, "App")
    assert len(tree.spawned) == 2


@pytest.mark.parametrize(("code", "state"), [(0, "stopped"), (143, "stopped"), (1, "serving")])
def test__normal_exit_codes__complete_a_transient_member(start: Start, code: int, state: str) -> None:
    tree = start(app(restart=RestartSpec(type=RestartType.TRANSIENT, normal_exit_codes=(2, 143))))
    tree.processes.exit(tree.member("App/1"), code)
    tree.settle()
    assert (tree.states, tree.shown("App/1").completed) == ({"App/1": state}, state == "stopped")


def test__work_that_ends__may_leave_a_helper__until_it_is_stopped(start: Start) -> None:
    tree = start(app(restart=RestartSpec(type=RestartType.TRANSIENT)))
    helper = tree.processes.fork(tree.member("App/1"), leaves_group=True)
    tree.processes.exit(next(each for each in tree.processes.alive if not each.is_forked and each.name == "App"))
    tree.pass_time(5.0)
    assert (tree.shown("App/1").completed, helper.is_alive) == (True, True)
    tree.stop()
    assert not helper.is_alive


def test__orphan__starts_another_while_it_ends__that_ends_too(start: Start) -> None:
    tree = start(app())
    orphan = tree.processes.fork(tree.member("App/1"), leaves_group=True)
    orphan.ignores.add(signal.SIGTERM)
    tree.command(MemberCommand.STOP, "App")
    tree.pass_time(1.0)
    late = tree.processes.fork(orphan, leaves_group=True)
    tree.pass_time(3.0)
    assert not late.is_alive


@pytest.mark.parametrize("changes", [{"member_values": ("a", "b")}, {"arguments": "--gpu {MemberNumber}"}])
def test__member_with_its_own_value__never_runs_twice__nor_beside_its_orphans(
    start: Start, changes: dict[str, Any]
) -> None:
    tree = start(replace(app(count=2, **changes), probe=ProbeSpec()))
    child = tree.processes.fork(tree.member("App/1"), leaves_group=True)
    child.ignores.add(signal.SIGTERM)
    twins = []
    tree.processes.on_spawn = lambda new, before=tree.processes.on_spawn: (
        twins.extend(each for each in tree.processes.alive if each is not new and new.tag.split()[1] in each.tag),
        before(new),
    )
    tree.command(MemberCommand.RESTART_ROLLING, "App")
    tree.pass_time(6.0)
    assert (len(tree.spawned), twins) == (4, [])


def test__cluster_stops__while_an_orphan_has_its_time__it_is_killed(start: Start) -> None:
    tree = start(app(shutdown_action=ShutdownAction.NONE))
    orphan = tree.processes.fork(tree.member("App/1"), leaves_group=True)
    orphan.ignores.add(signal.SIGTERM)
    tree.command(MemberCommand.STOP, "App")
    tree.stop()
    assert not orphan.is_alive


def test__change_of_program_and_stop__the_old_process_stops_in_its_own_way(start: Start) -> None:
    tree = start(app(stop=StopSpec(signal="SIGINT", deadline_s=2.0)))
    old = tree.member("App/1")
    old.ignores.add(signal.SIGINT)
    TreeChanges(tree).begin(app(executable="/bin/other", stop=StopSpec(command="halt", deadline_s=2.0)))
    tree.pass_time(3.0)
    assert old.signals[:2] == [signal.SIGINT, signal.SIGKILL]
    assert "did not end within 2 s" in tree.shown("App/1").reason


def test__change_of_the_stop_alone__holds_for_the_running_process(start: Start) -> None:
    tree = start(app())
    main = tree.member("App/1")
    tree.reload(replace(tree.spec, agents=(app(stop=StopSpec(signal="SIGINT")),)))
    tree.command(MemberCommand.STOP, "App")
    assert main.signals[0] is signal.SIGINT
