"""A supervisor that looks for its members leaves their children alone, which have the same marks."""

from __future__ import annotations

import signal
from collections.abc import Callable

import pytest
from support.simple_tree import SimpleTree, agent

from quaestor_actors.actors.messages.agent import MemberCommand

Start = Callable[..., SimpleTree]


def lose_notes(tree: SimpleTree) -> None:
    notes = tree.directory / "agents" / "Worker.json"
    notes.unlink()
    tree.bystander.sees_loss_of_notes(str(notes))


@pytest.mark.parametrize("has_notes", [True, False])
def test__member_with_jobs__supervisor_is_replaced__all_go_on(start: Start, has_notes: bool) -> None:  # noqa: FBT001 - by name
    tree = start(agent(count=1))
    before = tree.pids
    jobs = [tree.processes.fork(tree.member("Worker/1"), leaves_group=True) for _ in range(3)]
    if not has_notes:
        lose_notes(tree)
    tree.kill("agent/Worker")
    tree.pass_time(1.0)
    assert tree.pids == before
    assert [job.signals for job in jobs] == [[]] * 3


@pytest.mark.parametrize("has_notes", [True, False])
def test__member_has_ended_unseen__it_is_replaced__and_its_job_goes_on(start: Start, has_notes: bool) -> None:  # noqa: FBT001 - by name
    tree = start(agent(count=1))
    former = tree.member("Worker/1")
    job = tree.processes.fork(former, leaves_group=True)
    if not has_notes:
        lose_notes(tree)
    tree.kill("agent/Worker")
    tree.processes.exit(former, 1)
    tree.pass_time(20.0)
    assert tree.states == {"Worker/1": "serving"}
    assert tree.member("Worker/1") not in {former, job}
    assert (job.is_alive, job.signals) == (True, [])


def test__member_is_restarted__its_job_goes_on__and_is_stopped_with_it(start: Start) -> None:
    tree = start(agent(count=2))
    jobs = [tree.processes.fork(tree.member(f"Worker/{number}"), leaves_group=True) for number in (1, 2)]
    jobs[0].ignores.add(signal.SIGTERM)
    tree.command(MemberCommand.RESTART, "Worker/1")
    tree.pass_time(5.0)
    assert [job.is_alive for job in jobs] == [True, True]
    tree.command(MemberCommand.STOP, "Worker/1")
    tree.pass_time(5.0)
    assert [job.is_alive for job in jobs] == [False, True]
    assert signal.SIGTERM in jobs[0].signals


def test__member_was_started_twice__one_is_left(start: Start) -> None:
    tree = start(agent(count=1))
    member = tree.member("Worker/1")
    second = tree.processes.start(member.name, port=6000, tag=member.tag.replace(" 1 5001", " 2 6000"))
    tree.kill("agent/Worker")
    tree.pass_time(1.0)
    assert (member.is_alive, second.is_alive) == (True, False)


@pytest.mark.parametrize(
    "rest", ["", "Worker/1", "Worker/1 x 5001", "Worker/1 2 ", "Worker 2 5001", "Worker/1 -2 5001"]
)
def test__nonsense_in_an_environment__is_nobody_s_mark(start: Start, rest: str) -> None:
    tree = start(agent(count=1))
    before = tree.pids
    stranger = tree.processes.start("stranger", tag=f"{tree.directory}/agents/Worker.json {rest}")
    tree.kill("agent/Worker")
    tree.pass_time(1.0)
    assert (tree.pids, tree.states) == (before, {"Worker/1": "serving"})
    assert not tree.bystander.crashes
    assert not stranger.signals
