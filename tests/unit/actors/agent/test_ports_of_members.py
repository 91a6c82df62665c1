"""Members without configured ports get free ones; foreign processes may hold configured ones."""

from __future__ import annotations

import signal
import socket
from collections.abc import Callable
from dataclasses import replace

import pytest
from support.simple_tree import SimpleTree, agent

Start = Callable[..., SimpleTree]


def test__no_port_is_available__is_a_failed_start_with_the_reason(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    tree = start(agent(count=1, ports=()))

    def no_port(_host_name: str) -> int:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    with monkeypatch.context() as patch:
        patch.setattr(tree.processes, "free_port", no_port)
        tree.processes.exit(tree.member("Worker/1"), 1)
        tree.settle()
        assert "no port is available on localhost: Name or service not known" in tree.shown("Worker/1").reason
    tree.pass_time(60.0)
    assert tree.states == {"Worker/1": "serving"}


def test__stranger_on_the_port__has_its_pid_in_the_reason_alone__until_it_serves(start: Start) -> None:
    tree = start(agent(count=1))
    member = tree.member("Worker/1")
    tree.hang(stranger := tree.processes.start("other", port=member.port))
    tree.processes.crash(member)
    tree.settle()
    assert (tree.shown("Worker/1").state, tree.shown("Worker/1").pid) == ("starting", None)
    assert f"pid {stranger.pid}" in tree.shown("Worker/1").reason
    tree.processes.send(stranger, signal.SIGCONT)
    tree.pass_time(5.0)
    assert (tree.shown("Worker/1").state, tree.shown("Worker/1").pid) == ("serving", stranger.pid)


def test__member_ports__are_used_up__the_member_says_so__and_a_wider_range_restarts_no_other(start: Start) -> None:
    tree = start(agent(count=3, ports=()), member_ports="20000-20001")
    assert "all of memberPorts, 20000-20001, are in use; widen" in tree.shown("Worker/3").reason
    before = tree.pids
    tree.processes.start("other", port=20002)
    tree.reload(replace(tree.spec, member_ports="20001-20003"))
    tree.pass_time(60.0)
    assert [tree.member(f"Worker/{number}").port for number in (1, 2, 3)] == [20000, 20001, 20003]
    assert before.items() < tree.pids.items()


def test__member_ports__a_member_that_does_not_listen__keeps_its_port__also_under_a_new_supervisor(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    tree = start(agent(count=2, ports=()), member_ports="20000-20001")
    monkeypatch.setattr(tree.processes, "is_taken", lambda *_: False)
    for _ in range(2):
        tree.processes.crash(tree.member("Worker/2"))
        tree.pass_time(60.0)
        assert tree.member("Worker/2").port == 20001
        tree.kill("agents")
        tree.pass_time(60.0)
