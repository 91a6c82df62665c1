"""Floating members on one host of two: no process runs without its claim in etcd."""

import signal

import pytest
from support.simulation import ETCD, HOSTS, agent

KEYS = "quaestor/clusters/hello/"
LEASE_S = 10
PINNED = agent(count=1, port=6001)


def floating(count=2):
    return agent("Cron", count=count, processCount=None, floating={"count": count})


@pytest.fixture
def cluster(simulate):
    cluster = simulate(floating(), PINNED, ETCD, **HOSTS)
    cluster.advance(2)
    return cluster


def read_tokens(cluster):
    return {name: entry.create_revision for name, entry in cluster.etcd.read(f"{KEYS}claims/").items()}


def check(cluster):
    """Check that all members run here under claims, and that one is restarted under the same claim."""
    tokens = read_tokens(cluster)
    assert (set(cluster.states.values()), tokens.keys()) == ({"serving"}, {"Cron/1", "Cron/2"})
    view = cluster.status()["coordination"]
    assert (view["coordinator"], view["hosts"], view["trouble"]) == ("a1", ["a1"], "")
    assert view["places"] == [{"member": name, "host": "a1", "claimed_by": "a1"} for name in ("Cron/1", "Cron/2")]
    cluster.kill("Cron/1")
    cluster.advance(2)
    assert (cluster.offered, read_tokens(cluster)) == ([5001, 5002, 6001], tokens)


def test__only_host__runs_all_members_under_claims(cluster):
    reasons = [cluster.member(name)["reason"] for name in ("Cron/1", "Worker/1")]
    assert (reasons, len(cluster.started())) == (["placed on this host", "cluster start"], 3)
    assert "nothing would change" in cluster.run("apply").err
    check(cluster)


@pytest.mark.parametrize("actor", ["coordinator", "agent/Cron", "registry", "root"])
def test__killed_actor__changes_nothing(cluster, actor):
    before = cluster.pids, read_tokens(cluster)
    cluster.kill(actor)
    cluster.advance(5)
    assert (cluster.pids, read_tokens(cluster)) == before
    check(cluster)


@pytest.mark.parametrize("actor", ["coordinator", "agent/Cron", "root"])
@pytest.mark.parametrize("after", [0, 2, 5])
def test__actor_that_dies_during_a_change__all_members_run_again_soon(cluster, actor, after):
    cluster.configure(floating(1), PINNED, ETCD)
    cluster.kill(actor, after=after)
    cluster.run("apply --yes --no-wait")
    cluster.advance(5)
    cluster.call_off_kill()
    cluster.command("apply --yes")
    cluster.advance(5)
    assert (cluster.states, list(read_tokens(cluster))) == ({"Cron/1": "serving", "Worker/1": "serving"}, ["Cron/1"])
    cluster.apply(floating(), PINNED, ETCD)
    cluster.advance(10)
    check(cluster)


@pytest.mark.parametrize("port", [5001, 5002])
def test__changed_count__moves_no_member_that_keeps_its_port(cluster, port):
    cluster.advance(10)
    for cron in (floating(1) | {"ports": [port]}, floating()):
        cluster.configure(cron, PINNED, ETCD)
        cluster.command("apply --yes")
        cluster.advance(2)
        assert cluster.offered == [*cron["ports"], 6001]
    assert (len(cluster.started()) == 4) == (port == 5001)
    check(cluster)


def test__lost_lease__kills_floating_members_at_once_and_they_restart_with_newer_tokens(cluster):
    for _ in range(2):
        before, tokens = cluster.running, read_tokens(cluster)
        cluster.etcd.revoke(f"{KEYS}hosts/a1")
        cluster.advance(30)
        signals = {name: process.signals[:1] for name, (process,) in before.items()}
        assert signals == {"Cron/1": [signal.SIGKILL], "Cron/2": [signal.SIGKILL], "Worker/1": []}
        assert min(read_tokens(cluster).values()) > max(tokens.values())
    check(cluster)


def test__etcd_does_not_answer__floating_members_end_before_the_lease_and_status_shows_it(cluster):
    cluster.etcd.ignore_leases()
    # The lease was kept alive during the last second.
    cluster.advance(LEASE_S - 2.1)
    assert len(cluster.running) == 3
    cluster.advance(1.2)
    view = cluster.status()["coordination"]
    assert (list(cluster.running), view["trouble"], view["coordinator"]) == (["Worker/1"], "no answer", "")
    cluster.etcd.recover()
    cluster.advance(30)
    check(cluster)
    events = (each for each in cluster.events() if each["kind"] == "host" and each["subject"] != "a2")
    assert [(each["subject"], each["before"], each["after"]) for each in events] == [
        ("coordinator", None, "a1"),
        ("a1", "in touch", "out of touch"),
        ("coordinator", "a1", "nobody"),
        ("coordinator", None, "a1"),
        ("a1", "out of touch", "in touch"),
    ]


def test__hanging_coordinator__no_member_starts_after_the_end_of_the_term(cluster):
    cluster.hang("coordinator")
    cluster.advance(LEASE_S)
    # The watchdog would have killed them by now.
    cluster.exit("Cron/1")
    cluster.advance(20)
    assert len(cluster.started()) == 3
    assert "it any more: its lease could not be kept alive" in cluster.member("Cron/1")["reason"]
    cluster.resume("coordinator")
    cluster.advance(30)
    check(cluster)


def test__member_that_is_placed_elsewhere__is_released_after_its_end(cluster):
    cluster.etcd.write({f"{KEYS}hosts/a2": "a2", f"{KEYS}slots/Cron/2": "a2"})
    cluster.advance(15)
    assert (list(cluster.running), list(read_tokens(cluster))) == (["Worker/1", "Cron/1"], ["Cron/1"])
    assert len(cluster.started()) == 3


def test__stop__ends_floating_members_and_deletes_the_hosts_keys__and_the_next_start_has_them_again(cluster):
    cluster.terminate()
    # The stop must wait neither for the end of the lease nor for an actor that waits in vain.
    cluster.advance(1)
    assert (cluster.exit_code, cluster.processes.alive) == (0, [])
    assert cluster.etcd.read(KEYS).keys() == {"agreement", "release", "slots/Cron/1", "slots/Cron/2"}
    assert not (cluster.runtime / "agents" / "floating.term").exists()
    cluster.launch()
    cluster.advance(2)
    check(cluster)


@pytest.mark.parametrize(("actor", "prefix"), [("coordinator", f"{KEYS}hosts/"), ("registry", "services/")])
def test__actor_that_keeps_dying__its_lease_ends_and_the_first_that_works_has_a_new_one(cluster, actor, prefix):
    def read_leases():
        return {each.lease for each in cluster.etcd.read(prefix).values()}

    (first,) = read_leases()
    for _ in range(7):
        cluster.kill(actor)
        cluster.advance(6.5)
    assert first not in read_leases()
    cluster.advance(30)
    check(cluster)
    assert read_leases()
