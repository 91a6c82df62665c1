"""Asking the only host of a cluster on one machine; its root may be of an earlier version."""

from __future__ import annotations

import subprocess
import sys
from dataclasses import replace

import pytest
from support.simulation import Simulation, agent
from testbed.command_line import quaestor

from quaestor_actors.actors.messages.loads import LoadsReply, LoadsRequest
from quaestor_actors.actors.messages.status import StatusReply, StatusRequest
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.queries import hosts
from quaestor_actors.operations.queries.hosts import LOCAL_HOST_PLACEHOLDER, ROOT_REPLY_TIMEOUT_S, find_running_cluster

ANSWERED_BY_0_2 = {"CommandRequest", "LoadsRequest", "ScaleRequest", "StatusRequest"}
"""Requests that the root of version 0.2.0 answers on one machine; a `HostsRequest` gets an empty answer."""


@pytest.fixture
def cluster(simulate) -> Simulation:
    return simulate(agent(port=None))


def test__one_machine__is_one_host_without_a_name(cluster: Simulation) -> None:
    hosts, answers = find_running_cluster(None).ask_hosts(StatusRequest(request_id=""))
    (host,) = hosts.values()
    assert (host.name, host.is_current, answers) == (LOCAL_HOST_PLACEHOLDER, True, {})
    assert host.tree is not None
    assert {member.member: member.state for member in host.tree.members} == cluster.states
    shown = find_running_cluster(None).fetch_status()
    assert (shown.own_host, shown.hosts) == ("", ())
    assert {each.name for each in shown.all_hosts} == {LOCAL_HOST_PLACEHOLDER}


def test__answers__are_those_of_the_one_host(cluster: Simulation) -> None:
    running = find_running_cluster(None)
    _, answers = running.ask_hosts(LoadsRequest(request_id=""))
    assert answers.keys() == {LOCAL_HOST_PLACEHOLDER}
    assert isinstance(answers[LOCAL_HOST_PLACEHOLDER], LoadsReply)
    cluster._machine.requests.clear()
    hosts, answers = running.ask_hosts({})
    assert (hosts.keys(), answers, cluster._machine.requests) == ({LOCAL_HOST_PLACEHOLDER}, {}, [])


def test__verbs__ask_only_what_an_earlier_version_answers(cluster: Simulation) -> None:
    for verb in ("status", "tree", "explain Worker/1", "restart Worker/1", "scale Worker 3", "wait", "logs Worker/1"):
        assert quaestor(*verb.split()).code in {0, 5}, verb
    assert {"CommandRequest", "ScaleRequest", "StatusRequest"} <= set(cluster._machine.requests) <= ANSWERED_BY_0_2


@pytest.mark.parametrize("command", ["restart Worker/1", "scale Worker 3", "apply --yes"])
@pytest.mark.parametrize(("logs", "code"), [(None, 5), ("logs", 0)], ids=["0.1", "0.2"])
@pytest.mark.usefixtures("cluster")
def test__changes__are_refused_only_for_a_launcher_of_0_1(monkeypatch, command, logs, code):
    running = find_running_cluster(None)
    old = replace(running.record, boot=None, log_directory=logs)
    # Without a boot in the record, the admin is known by its title, which the simulation's lacks.
    admin = runtime_directory.find_running_actor_system(running.directory)
    monkeypatch.setattr(runtime_directory, "find_running_actor_system", lambda _: admin)
    monkeypatch.setattr(runtime_directory, "read_system_record", lambda _: old)
    assert quaestor(*command.split()).code == code


def test__cluster_that_ends_meanwhile__is_not_waited_for_until_the_time_is_over(cluster: Simulation) -> None:
    running = find_running_cluster(None)

    def end() -> None:
        (running.directory / runtime_directory.ACTOR_SYSTEM_FILE_NAME).unlink()
        cluster.hang("root")

    cluster.meanwhile.append(end)
    began = cluster.clock.now()
    with pytest.raises(NotRunningError, match="has just stopped"):
        running.ask(StatusRequest(request_id=""), StatusReply, timeout_s=30.0)
    assert cluster.clock.now() - began <= 2 * ROOT_REPLY_TIMEOUT_S


def test__requests__share_a_connection__until_one_fails(cluster: Simulation, monkeypatch: pytest.MonkeyPatch) -> None:
    connections, connect = [], hosts.connect_to_cluster
    monkeypatch.setattr(hosts, "connect_to_cluster", lambda directory: connections.append(1) or connect(directory))
    running = find_running_cluster(None)
    running.fetch_tree()
    running.fetch_hosts()
    assert len(connections) == 1
    cluster.hang("root")
    with pytest.raises(NotRunningError, match="does not answer"):
        running.fetch_tree()
    cluster.resume("root")
    running.fetch_tree()
    assert len(connections) == 2


def test__logs_and_events__load_neither_the_actor_system_nor_messages() -> None:
    program = "import sys, quaestor_actors.cli.commands.events, quaestor_actors.cli.commands.logs; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout.split()
    assert "quaestor_actors.operations.queries.records" in loaded
    assert "quaestor_actors.transport.actor_system" not in loaded
    assert [name for name in loaded if name.startswith("quaestor_actors.actors")] == []
