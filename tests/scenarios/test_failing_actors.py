"""Parts of quaestor die at any moment: members go on, a successor takes over, and the cluster can be used again."""

import shutil
import signal

import pytest
from scenarios.second_round import use_again
from support.simulation import ETCD, agent

STORE = agent("Store", count=1, port=6001)
SERVING = {"Worker/1": "serving", "Worker/2": "serving"}


@pytest.mark.parametrize("etcd", [(), (ETCD,)], ids=["alone", "with etcd"])
@pytest.mark.parametrize("victim", ["agent/Worker", "registry", "prober", "balancer", "root", "launcher"])
def test__killed_part__members_keep_their_processes_and_marks(simulate, victim, etcd):
    cluster = simulate(agent(count=3), *etcd)
    cluster.configure(agent(count=3, commandLineArguments="2"), *etcd)
    cluster.command("apply --yes")
    cluster.command("stop Worker/2")
    before = cluster.pids
    for _ in range(2):
        cluster.kill(victim)
        if victim == "launcher":
            cluster.launch()
        elif victim not in {"balancer", "root"}:
            assert cluster.watch_offers() == [[5001, 5003]]
        cluster.advance(3)
        assert (cluster.pids, len(cluster.started()), cluster.offered) == (before, 6, [5001, 5003])
        assert cluster.states == {"Worker/1": "serving", "Worker/2": "stopped", "Worker/3": "serving"}
    cluster.command("start Worker/2")
    use_again(cluster)


def test__reboot__starts_all_members_again(simulate):
    cluster = simulate(agent())
    cluster.command("stop Worker/2")
    cluster.kill("machine")
    cluster.launch()
    assert cluster.states == SERVING
    use_again(cluster)


@pytest.mark.parametrize("harm", ["kill", "hang"])
def test__carrier_that_dies_or_hangs__is_replaced_with_its_supervisors(simulate, harm):
    cluster = simulate(agent(), STORE)
    before = cluster.pids
    getattr(cluster, harm)("agents")
    cluster.advance(15)
    restarts = {name: each["restarts"] for name, each in cluster.actors.items() if name.startswith("agent")}
    assert (restarts, cluster.pids) == ({"agents": 1, "agent/Worker": 1, "agent/Store": 1}, before)
    use_again(cluster)


def test__new_registry_and_late_supervisors__no_location_leaves_the_balancer_or_etcd(simulate):
    cluster = simulate(agent(), ETCD)
    keys = set(cluster.etcd.read(""))
    cluster.hang("agents")
    cluster.kill("registry")
    cluster.advance(7)
    assert (cluster.offered, set(cluster.etcd.read(""))) == ([5001, 5002], keys)
    cluster.resume("agents")
    cluster.command("stop Worker/2")
    assert cluster.offered == [5001]


def test__actors_that_keep_dying__the_launcher_starts_a_new_tree(simulate):
    cluster = simulate(agent())
    before, root = cluster.pids, cluster.process("root")
    for _ in range(40):
        for name in ("balancer", "agents"):
            if root.is_alive and cluster.actors[name]["state"] == "running":
                cluster.kill(name)
        cluster.advance(0.3)
    cluster.advance(20)
    assert (root.is_alive, cluster.pids, cluster.offered) == (False, before, [5001, 5002])
    use_again(cluster)


def test__adopted_member_ends__its_failure_is_known_to_the_next_supervisor(simulate):
    cluster = simulate(agent())
    cluster.kill("agent/Worker")
    cluster.exit("Worker/1")
    failed = cluster.member("Worker/1")
    assert (failed["reason"].startswith("ended; exit status unknown"), failed["failed_at"] is None) == (True, False)
    cluster.kill("agent/Worker")
    cluster.advance(1)
    after = cluster.member("Worker/1")
    assert (after["failed_at"], after["last_failure"]) == (failed["failed_at"], failed["last_failure"])


@pytest.mark.parametrize("seed", range(3))
def test__supervisor_dies_just_after_a_start__its_successor_finds_the_member(simulate, seed):
    cluster = simulate(agent(), seed=seed)
    cluster.kill("agent/Worker", after=0)
    cluster.exit("Worker/1")
    cluster.advance(1)
    assert not cluster.call_off_kill()
    _, process = cluster.started("Worker/1")
    member = cluster.member("Worker/1")
    assert (member["pid"], member["incarnation"], cluster.offered) == (process.pid, 2, [5001, 5002])
    use_again(cluster)


@pytest.mark.parametrize("after", range(8))
def test__supervisor_dies_during_a_restart__the_member_restarts_once(simulate, after):
    cluster = simulate(agent())
    cluster.kill("agent/Worker", after=after)
    cluster.command("restart Worker/1")
    cluster.advance(20)
    assert (cluster.states, len(cluster.started("Worker/1"))) == (SERVING, 2)


def test__commands_that_were_carried_out__are_not_repeated_by_a_successor(simulate):
    cluster = simulate(agent())
    for verb in ("start", "stop", "start"):
        cluster.command(f"{verb} Worker/1")
    cluster.kill("agent/Worker")
    cluster.advance(5)
    assert len(cluster.started("Worker/1")) == 2


def test__replaced_supervisor__registers_only_serving_members(simulate):
    cluster = simulate(agent())
    cluster.set_health("Worker/1", "unreachable")
    cluster.kill("agent/Worker")
    assert cluster.watch_offers() == [[5002]]


# What a new supervisor finds


def test__pid_of_a_lost_member_is_used_again__the_other_process_is_left_alone(simulate):
    cluster = simulate(agent(count=1))
    former = cluster.process("Worker/1")
    cluster.kill("agent/Worker")
    cluster.exit(former)
    cluster.processes.next_pid = former.pid
    stranger = cluster.processes.start("other")
    cluster.advance(1)
    assert (stranger.pid, stranger.signals, cluster.states) == (former.pid, [], {"Worker/1": "serving"})
    assert cluster.process("Worker/1") is not stranger


@pytest.mark.parametrize("has_state_file", [True, False])
def test__children_of_members__are_not_taken_for_members__and_go_on(simulate, has_state_file):
    cluster = simulate(agent())
    stays, ends = cluster.started()
    children = [cluster.processes.fork(each, leaves_group=True) for each in (stays, stays, ends)]
    if not has_state_file:
        cluster.lose_state_file("Worker")
    cluster.kill("agent/Worker")
    cluster.exit(ends, 1)
    cluster.advance(20)
    assert (cluster.states, cluster.process("Worker/1")) == (SERVING, stays)
    assert cluster.member("Worker/2")["pid"] == cluster.started()[2].pid
    assert [each.signals for each in children] == [[]] * 3


def test__state_files_cannot_be_written__members_are_found_by_their_tags(simulate):
    cluster = simulate(agent())
    shutil.rmtree(cluster.runtime / "agents")
    cluster.exit("Worker/1")
    before = cluster.pids
    cluster.kill("agent/Worker")
    cluster.advance(1)
    assert (cluster.pids, cluster.states, cluster.offered) == (before, SERVING, [5001, 5002])


# While a supervisor backs off


def kill_twice(cluster, name):
    cluster.kill(name)
    cluster.kill(name)
    assert cluster.actors[name]["state"] != "running"


def test__command__is_carried_out_by_the_next_supervisor(simulate):
    cluster = simulate(agent())
    kill_twice(cluster, "agent/Worker")
    cluster.command("stop Worker/2")
    assert (cluster.states["Worker/2"], list(cluster.pids)) == ("stopped", ["Worker/1"])


def test__agent_is_removed__its_members_end_and_are_deregistered(simulate):
    cluster = simulate(STORE, agent())
    kill_twice(cluster, "agent/Store")
    cluster.apply(agent())
    cluster.advance(30)
    assert (list(cluster.running), cluster.offered) == (list(SERVING), [5001, 5002])


def test__cluster_stops__all_members_end(simulate):
    cluster = simulate(agent())
    kill_twice(cluster, "agents")
    cluster.terminate()
    cluster.advance(30)
    assert (cluster.exit_code, cluster.running) == (0, {})


def test__supervisor_dies_while_the_cluster_stops__its_members_still_end(simulate):
    cluster = simulate(agent(maxShutdownTimeSeconds=3))
    cluster.process("Worker/1").ignores.add(signal.SIGTERM)
    cluster.terminate()
    cluster.kill("agent/Worker")
    cluster.advance(10)
    assert (cluster.exit_code, cluster.running) == (0, {})


# During a change


@pytest.mark.parametrize("after", range(0, 24, 2))
def test__root_dies_while_an_agent_is_removed__its_members_end(simulate, after):
    cluster = simulate(STORE, agent(), applyChanges="automatic")
    cluster.process("Store/1").ignores = {signal.SIGTERM}
    cluster.configure(agent())
    cluster.kill("root", after=after)
    cluster.advance(4)
    cluster.call_off_kill()
    cluster.kill("root")
    cluster.advance(60)
    assert (cluster.states, list(cluster.running), len(cluster.started())) == (SERVING, list(SERVING), 3)
    assert "agent/Store" not in cluster.actors


def test__removed_agent_is_configured_again_after_the_root_has_died__it_serves_again(simulate):
    cluster = simulate(STORE, agent())
    cluster.process("Store/1").ignores = {signal.SIGTERM}
    cluster.apply(agent())
    cluster.kill("root")
    cluster.advance(1)
    cluster.apply(STORE, agent())
    cluster.advance(60)
    assert cluster.states == {"Store/1": "serving", **SERVING}
    use_again(cluster, "Store")


def test__etcd_is_added_and_removed__the_registry_moves__also_if_its_carrier_dies(simulate):
    cluster = simulate(agent())
    for agents in ((agent(), ETCD), (agent(),)):
        cluster.apply(*agents)
        cluster.kill("agents")
        cluster.advance(10)
        assert (cluster.process("registry") is cluster.process("agents")) == (ETCD not in agents)
        assert cluster.offered == [5001, 5002]
    use_again(cluster)
