"""With `neverRunTwice` or `memberValues`, a process starts only when the previous one has ended, with its children."""

import signal

import pytest
from scenarios.test_stops import fork_stubborn_daemon, list_kills
from support.simulation import agent

DB = agent("Db", count=1, port=None, neverRunTwice=True, maxShutdownTimeSeconds=3)
KINDS = {
    "key": DB,
    "value": agent(
        "Db", count=1, port=None, memberValues=["0"], commandLineArguments="{MemberValue}", maxShutdownTimeSeconds=3
    ),
    "number": agent("Db", count=1, port=None, commandLineArguments="--gpu {MemberNumber}", maxShutdownTimeSeconds=3),
}
NEW = {"environmentVariables": {"VERSION": "2"}}


def recycle(cluster, db):
    cluster.apply(db | {"recyclingIntervalHours": 0.01})
    while cluster.running:
        cluster.advance(0.5)


def end_unseen(cluster, _db):
    process = cluster.process("Db/1")
    cluster.kill("agent/Db")
    cluster.exit(process, 1)


CAUSES = {
    "crash": lambda cluster, _db: cluster.exit("Db/1", 1),
    "restart": lambda cluster, _db: cluster.command("restart Db --no-wait"),
    "rolling restart": lambda cluster, _db: cluster.command("restart Db --rolling --no-wait"),
    "change": lambda cluster, db: cluster.apply(db | NEW),
    "recycling": recycle,
    "end without a supervisor": end_unseen,
}


@pytest.mark.parametrize(
    ("kind", "cause"),
    [*((kind, cause) for kind in ("key", "value") for cause in CAUSES), ("number", "rolling restart")],
)
def test__child_in_its_own_session__ends_before_the_next_process_starts(simulate, kind, cause):
    cluster = simulate(KINDS[kind])
    child = fork_stubborn_daemon(cluster, "Db/1")
    CAUSES[cause](cluster, KINDS[kind])
    cluster.advance(1)
    assert (child.is_alive, len(cluster.started())) == (True, 1)
    if cause in {"crash", "end without a supervisor"}:
        assert f"waits for the end of pid {child.pid}" in cluster.member("Db/1")["reason"]
    else:
        assert cluster.states == {"Db/1": "stopping"}
    cluster.advance(4)
    assert list_kills(cluster) == [f"SIGKILL for pid {child.pid} (Db), which had not ended"]
    assert (child.is_alive, len(cluster.started()), cluster.states) == (False, 2, {"Db/1": "serving"})


@pytest.mark.parametrize("stops", [False, True])
def test__while_it_waits__a_new_supervisor_waits_too__and_stop_stops(simulate, stops):
    cluster = simulate(DB)
    child = fork_stubborn_daemon(cluster, "Db/1")
    cluster.command("restart Db --no-wait")
    cluster.kill("agent/Db")
    cluster.advance(1)
    assert (child.is_alive, len(cluster.started())) == (True, 1)
    if stops:
        cluster.command("stop Db --no-wait")
    cluster.advance(4)
    assert (child.is_alive, cluster.states) == (False, {"Db/1": "stopped" if stops else "serving"})


def test__renamed__waits_for_the_children_of_the_previous_agent(simulate):
    cluster = simulate(DB)
    child = fork_stubborn_daemon(cluster, "Db/1")
    cluster.apply(DB | {"agentType": "Store"})
    cluster.advance(1)
    assert (child.is_alive, len(cluster.started())) == (True, 1)
    cluster.advance(4)
    assert (child.is_alive, list(cluster.running)) == (False, ["Store/1"])


def test__change_that_adds_the_key_is_rolled_back__starts_no_successor(simulate):
    cluster = simulate(DB | {"neverRunTwice": False})
    cluster.apply(DB | NEW)
    cluster.process("Db/1").ignores.add(signal.SIGTERM)
    cluster.command("abort --yes --no-wait")
    cluster.advance(2)
    assert len(cluster.running["Db/1"]) == 1
    cluster.advance(60)
    assert (len(cluster.started()), cluster.states) == (3, {"Db/1": "serving"})


def test__change_that_removes_the_key__starts_no_successor(simulate):
    cluster = simulate(DB)
    plan = cluster.apply(DB | NEW | {"neverRunTwice": False})
    assert ([each.is_alive for each in cluster.started()], "stops first" in plan) == ([False, True], True)


def trainer(values, name="W"):
    return agent(name, count=len(values), port=None, memberValues=list(values), commandLineArguments="{MemberValue}")


def watch_values(cluster, first):
    """Make members slow to stop, and return the values that run, before each start and now."""
    values, spawn, seen = dict(zip(cluster.started(), first, strict=True)), cluster.processes.spawn, []

    def spawn_slow_one(spec, **others):
        watched = spawn(spec, **others)
        process = cluster.processes.process(watched.process.pid)
        process.ignores.add(signal.SIGTERM)
        values[process] = spec.member_value
        seen.append(list_values())
        return watched

    def list_values():
        return sorted(value for process, value in values.items() if process.is_alive)

    for each in values:
        each.ignores.add(signal.SIGTERM)
    cluster.processes.spawn = spawn_slow_one
    return lambda: [*seen, list_values()]


@pytest.mark.parametrize(("values", "name"), [("bca", "W"), ("bc", "W"), ("zabc", "W"), ("xya", "W"), ("abc", "X")])
def test__change__and_the_way_back__run_no_value_twice(simulate, values, name):
    cluster = simulate(trainer("abc"), memberMaxShutdownTimeSeconds=2)
    list_seen = watch_values(cluster, "abc")
    cluster.configure(trainer(values, name))
    cluster.command("apply --yes")
    assert list_seen()[-1] == sorted(values)
    cluster.command("rollback --yes")
    cluster.apply()
    cluster.advance(5)
    cluster.command("abort --yes")
    assert list_seen()[-1] == sorted("abc")
    assert [each for each in list_seen() if len(set(each)) < len(each)] == []


def test__stopped_member__whose_value_moves__stays_stopped(simulate):
    cluster = simulate(trainer("ab"))
    cluster.command("stop W/2")
    cluster.apply(trainer("ba"))
    cluster.advance(10)
    assert cluster.states == {"W/1": "serving", "W/2": "stopped"}


@pytest.mark.parametrize("dies", [None, "root"])
def test__value_moves_to_another_agent__its_holder_ends_first(simulate, dies):
    def gpus(**values):
        keys = {"port": None, "commandLineArguments": "{MemberValue}"}
        return [agent(name, count=len(each), memberValues=each, **keys) for name, each in values.items()]

    cluster = simulate(*gpus(Chat=["0", "1"], Embed=["2"]))
    (holder := cluster.process("Chat/2")).ignores.add(signal.SIGTERM)
    cluster.apply(*gpus(Chat=["0"], Embed=["2", "1"]))
    if dies:
        cluster.kill(dies)
    cluster.advance(10)
    assert (holder.signals[0], cluster.started("Embed/2")) == (signal.SIGTERM, [])
    cluster.exit(holder)
    cluster.advance(10)
    assert list(cluster.running) == ["Chat/1", "Embed/1", "Embed/2"]
