"""A member stops in the way that its program needs, and takes its children with it."""

import signal

import pytest
from support.simulation import agent

TERM, KILL = signal.SIGTERM, signal.SIGKILL


def app(**keys):
    return agent("App", **{"count": 1, "port": None, "probe": "none", **keys})


def find_stop_command(cluster):
    (command,) = (each for each in cluster.processes.alive if each.is_forked)
    return command


def fork_stubborn_daemon(cluster, member):
    child = cluster.processes.fork(cluster.process(member), leaves_group=True)
    child.ignores.add(TERM)
    return child


def list_kills(cluster):
    return [each["reason"] for each in cluster.events() if each["after"] == "killed"]


def test__member_ignores_sigterm_and_has_children__all_are_killed_at_the_deadline(simulate):
    cluster = simulate(agent(count=1, maxShutdownTimeSeconds=7))
    stubborn = cluster.process("Worker/1")
    child = cluster.processes.fork(stubborn, takes_port=True)
    stubborn.ignores = child.ignores = {TERM}
    cluster.command("stop Worker/1 --no-wait")
    cluster.advance(6.875)
    assert (stubborn.is_alive, cluster.offered) == (True, [])
    cluster.advance(0.125)
    assert (stubborn.is_alive, child.is_alive, cluster.states) == (False, False, {"Worker/1": "stopped"})
    assert list_kills(cluster) == [
        f"SIGKILL for pid {stubborn.pid} (Worker), pid {child.pid} (Worker), which had not ended"
    ]


@pytest.mark.parametrize(
    ("has_xds", "stopped", "serves_on", "offered"),
    [(True, "Worker/1", True, 1), (False, "Worker/1", False, 1), (True, "Worker", False, 0)],
)
def test__idle_member_beside_another__serves_on_until_xds_clients_have_heard_of_its_stop(
    simulate, has_xds, stopped, serves_on, offered
):
    cluster = simulate(agent(count=2), balancer={"xds": {"port": 18000}} if has_xds else {})
    process = cluster.process("Worker/1")
    cluster.command(f"stop {stopped} --no-wait")
    cluster.advance(0.375)
    assert (process.is_alive, len(cluster.offered)) == (serves_on, offered)
    cluster.advance(0.125)
    assert not process.is_alive


@pytest.mark.parametrize("command", ["stop", "restart"])
@pytest.mark.parametrize("target", ["group", "main"])
@pytest.mark.parametrize("finishes", [True, False])
def test__wrapper_ends_at_once__its_server_gets_one_signal_and_all_the_time(simulate, command, target, finishes):
    cluster = simulate(app(stopSignalTarget=target, maxShutdownTimeSeconds=20))
    server = cluster.processes.fork(cluster.process("App/1"))
    worker = cluster.processes.fork(server, leaves_group=True)
    server.ignores.add(TERM)
    cluster.command(f"{command} App --no-wait")
    cluster.advance(19)
    assert (server.signals, worker.signals, cluster.states) == ([TERM], [], {"App/1": "stopping"})
    if finishes:
        cluster.exit(server)
    cluster.advance(0.5 if finishes else 1.5)
    assert (server.is_alive, worker.is_alive) == (False, command == "restart")
    assert cluster.states == {"App/1": "stopped" if command == "stop" else "serving"}
    assert [f"pid {server.pid} (App)" in each for each in list_kills(cluster)] == ([] if finishes else [True])
    assert cluster.processes.zombies == []


def test__wrapper_crashes__its_server_is_killed_and_the_restart_waits_for_nothing(simulate):
    cluster = simulate(app())
    server = cluster.processes.fork(cluster.process("App/1"))
    cluster.exit("App/1", 1)
    assert (server.signals, cluster.states, len(cluster.started())) == ([KILL], {"App/1": "serving"}, 2)


@pytest.mark.parametrize("keys", [{}, {"stopCommand": "true"}], ids=["signal", "command"])
@pytest.mark.parametrize("finishes", [True, False])
def test__supervisor_dies_after_the_main_process__the_next_one_goes_on_waiting_and_sends_nothing(
    simulate, keys, finishes
):
    cluster = simulate(app(maxShutdownTimeSeconds=20, **keys))
    cluster.advance(1)
    main = cluster.process("App/1")
    if not keys:
        cluster.processes.fork(main).ignores.add(TERM)
    cluster.command("restart App --no-wait")
    cluster.exit(main)
    last = find_stop_command(cluster)
    cluster.kill("agent/App")
    cluster.advance(19)
    assert (last.signals, cluster.states) == ([] if keys else [TERM], {"App/1": "stopping"})
    if finishes:
        cluster.exit(last)
    cluster.advance(0.5 if finishes else 1.5)
    assert (last.is_alive, cluster.states) == (False, {"App/1": "serving"})


def test__pipeline__the_reader_gets_the_signal_only_after_its_writer(simulate):
    cluster = simulate(app())
    server, reader = (cluster.processes.fork(cluster.process("App/1")) for _ in range(2))
    server.output_pipe = reader.input_pipe = 7
    server.ignores.add(TERM)
    cluster.command("stop App --no-wait")
    cluster.advance(10)
    assert (server.signals, reader.signals) == ([TERM], [])
    cluster.exit(server)
    assert (reader.signals, cluster.states) == ([TERM], {"App/1": "stopped"})


@pytest.mark.parametrize("evidence", ["su", "port"])
def test__service_in_a_session_of_its_own__does_not_outlive_a_restart(simulate, evidence):
    cluster = simulate(app(port=5001))
    main = cluster.process("App/1")
    server = cluster.processes.fork(main, leaves_group=True, takes_port=evidence == "port")
    main.name, main.port = "su" if evidence == "su" else main.name, None
    cluster.command("restart App")
    assert (server.signals[0], len(cluster.started())) == (TERM, 2)


def test__busy_member__is_drained_before_it_is_asked_to_end(simulate):
    cluster = simulate(agent(count=1, drainSeconds=20))
    cluster.set_busy(busy := cluster.process("Worker/1"))
    cluster.command("stop Worker/1 --no-wait")
    cluster.advance(10)
    assert (cluster.states, cluster.offered, busy.signals) == ({"Worker/1": "draining"}, [], [])
    cluster.set_busy(busy, is_busy=False)
    assert (cluster.states, busy.signals) == ({"Worker/1": "stopped"}, [TERM])


def test__cluster_stops__members_finish_their_requests_until_the_deadline__all_at_once(simulate):
    cluster = simulate(agent(drainSeconds=100), memberMaxShutdownTimeSeconds=1)
    for process in cluster.started():
        cluster.set_busy(process)
    cluster.terminate()
    cluster.advance(99)
    assert ([each.signals for each in cluster.started()], cluster.exit_code) == ([[], []], None)
    cluster.advance(2)
    assert (cluster.exit_code, cluster.running) == (0, {})


def test__second_signal__kills_at_once(simulate):
    cluster = simulate(app(maxShutdownTimeSeconds=600))
    cluster.process("App/1").ignores.add(TERM)
    cluster.terminate()
    assert cluster.exit_code is None
    cluster.terminate()
    assert (cluster.exit_code, cluster.running) == (0, {})


@pytest.mark.parametrize("hangs", [True, False])
def test__suspended_member__goes_on_and_ends_in_order(simulate, hangs):
    cluster = simulate(agent(count=1))
    member = cluster.process("Worker/1")
    member.code_when_asked = 0
    if hangs:
        cluster.hang(member)
    cluster.command("stop Worker/1")
    assert member.signals[:3] == [signal.SIGSTOP, TERM, signal.SIGCONT] if hangs else member.signals == [TERM]
    assert "exited with code 0" in cluster.member("Worker/1")["reason"]


@pytest.mark.parametrize(("target", "signals"), [("group", [TERM]), ("main", [])])
def test__signal_target__decides_about_workers__which_end_with_the_main_process(simulate, target, signals):
    cluster = simulate(app(stopSignalTarget=target))
    worker = cluster.processes.fork(main := cluster.process("App/1"))
    main.ignores.add(TERM)
    cluster.command("stop App --no-wait")
    assert (main.signals, worker.signals) == ([TERM], signals)
    cluster.exit(main)
    assert (cluster.running, worker.is_alive) == ({}, False)


def test__stop_command__succeeds__no_signal_comes_before_the_deadline(simulate):
    cluster = simulate(app(stopCommand="true {Pid}", maxShutdownTimeSeconds=20))
    main = cluster.process("App/1")
    cluster.command("stop App --no-wait")
    cluster.exit(find_stop_command(cluster))
    cluster.advance(19)
    assert main.signals == []
    cluster.advance(2)
    assert (main.signals[0], cluster.states) == (KILL, {"App/1": "stopped"})


@pytest.mark.parametrize("can_start", [True, False])
def test__stop_command__fails__the_signal_follows(simulate, can_start):
    cluster = simulate(app(stopCommand="true"))
    main = cluster.process("App/1")
    cluster.processes.spawn_faults += [] if can_start else ["No such file or directory"]
    cluster.command("stop App --no-wait")
    if can_start:
        cluster.exit(find_stop_command(cluster), 1)
    assert (cluster.states, main.signals[0]) == ({"App/1": "stopped"}, TERM)


@pytest.mark.parametrize("finishes", [True, False])
def test__stop_command__outlives_its_member__has_the_whole_time_before_the_next_process_starts(simulate, finishes):
    cluster = simulate(app(stopCommand="true", maxShutdownTimeSeconds=20))
    cluster.command("restart App --no-wait")
    command = find_stop_command(cluster)
    cluster.exit("App/1")
    cluster.advance(19)
    assert (command.signals, cluster.states) == ([], {"App/1": "stopping"})
    if finishes:
        cluster.exit(command)
    cluster.advance(2)
    assert (command.is_alive, cluster.states, cluster.processes.zombies) == (False, {"App/1": "serving"}, [])
    assert list_kills(cluster) == ([] if finishes else [f"SIGKILL for pid {command.pid} (App), which had not ended"])


@pytest.mark.parametrize("dies", [False, True])
def test__explicit_drain__without_load_reports__is_waited_out(simulate, dies):
    cluster = simulate(app(drainSeconds=6))
    main = cluster.process("App/1")
    cluster.command("stop App --no-wait")
    if dies:
        cluster.kill("agent/App")
    cluster.advance(5.5)
    assert (cluster.offered, main.signals) == ([], [])
    cluster.advance(1)
    assert (main.signals[0], cluster.states) == (TERM, {"App/1": "stopped"})
    assert "still running" not in cluster.member("App/1")["reason"]


@pytest.mark.parametrize("keys", [{}, {"drainSeconds": 6, "excludeFromServiceRegistry": True}])
def test__default_drain__or_outside_discovery__costs_no_time(simulate, keys):
    cluster = simulate(app(**keys))
    cluster.command("stop App --no-wait")
    assert cluster.states == {"App/1": "stopped"}


def test__drain_by_hand__takes_the_explicit_time__which_a_stop_does_not_repeat(simulate):
    cluster = simulate(app(drainSeconds=6))
    cluster.command("drain App --no-wait")
    cluster.advance(5.5)
    assert cluster.member("App/1")["awaits_idle"]
    cluster.advance(1)
    assert not cluster.member("App/1")["awaits_idle"]
    cluster.command("stop App --no-wait")
    assert cluster.states == {"App/1": "stopped"}


def test__change_of_program_and_stop__the_old_process_stops_in_its_own_way(simulate):
    cluster = simulate(app(stopSignal="SIGINT", maxShutdownTimeSeconds=2))
    (old := cluster.process("App/1")).ignores.add(signal.SIGINT)
    cluster.apply(app(executablePath="/bin/sh", stopCommand="true", maxShutdownTimeSeconds=2))
    cluster.advance(4)
    assert old.signals[:2] == [signal.SIGINT, KILL]
    assert "did not end within 2 s" in cluster.member("App/1")["reason"]


def test__change_of_the_stop_alone__holds_for_the_running_process(simulate):
    cluster = simulate(app())
    main = cluster.process("App/1")
    cluster.apply(app(stopSignal="SIGINT"))
    cluster.command("stop App")
    assert main.signals[0] is signal.SIGINT


# Children in their own sessions


def test__member_is_restarted__its_daemon_goes_on__and_is_stopped_with_it(simulate):
    cluster = simulate(agent(maxShutdownTimeSeconds=4))
    daemons = [fork_stubborn_daemon(cluster, name) for name in cluster.running]
    cluster.command("restart Worker/1")
    cluster.advance(5)
    assert [each.is_alive for each in daemons] == [True, True]
    cluster.command("stop Worker/1 --no-wait")
    assert cluster.states["Worker/1"] == "stopping"
    cluster.advance(5)
    assert ([each.is_alive for each in daemons], daemons[0].signals[0]) == ([False, True], TERM)


def test__work_that_ends__may_leave_a_helper__until_it_is_stopped(simulate):
    cluster = simulate(app(restart="transient"))
    helper = cluster.processes.fork(cluster.process("App/1"), leaves_group=True)
    cluster.exit("App/1")
    cluster.advance(5)
    assert (cluster.member("App/1")["completed"], helper.is_alive) == (True, True)
    cluster.terminate()
    assert not helper.is_alive


def test__orphan__starts_another_while_it_ends__that_ends_too(simulate):
    cluster = simulate(app(maxShutdownTimeSeconds=3))
    orphan = fork_stubborn_daemon(cluster, "App/1")
    cluster.command("stop App --no-wait")
    cluster.advance(1)
    late = cluster.processes.fork(orphan, leaves_group=True)
    cluster.advance(3)
    assert not late.is_alive


def test__cluster_stops__while_an_orphan_has_its_time__it_is_killed(simulate):
    cluster = simulate(app(clusterShutdownAction="None", restart="transient"))
    orphan = fork_stubborn_daemon(cluster, "App/1")
    cluster.exit("App/1")
    cluster.command("stop App --no-wait")
    cluster.terminate()
    assert not orphan.is_alive


def test__memory_of_children__counts_for_recycling(simulate):
    cluster = simulate(app(recyclingMemoryMegabytes=100))
    child = cluster.processes.fork(cluster.process("App/1"), leaves_group=True)
    child.resident_bytes = 200_000_000
    cluster.advance(25)
    assert (child.is_alive, "recycled: it uses" in cluster.member("App/1")["reason"]) == (False, True)


def test__memory_that_children_share__counts_once_for_recycling(simulate, monkeypatch):
    cluster = simulate(app(recyclingMemoryMegabytes=100))
    monkeypatch.setattr(cluster.processes, "share_bytes", lambda _: 20_000_000)
    for _ in range(3):
        cluster.processes.fork(cluster.process("App/1")).resident_bytes = 45_000_000
    cluster.advance(25)
    assert len(cluster.started()) == 1
