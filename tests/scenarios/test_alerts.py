"""People hear of each incident once, and of its end, whatever dies meanwhile."""

import pytest
from support.simulation import ETCD, HOSTS, agent

ONE = agent(count=1, probe="none")
LIMITED = {"intensity": 1, "backoffInitialSeconds": 1, "backoffJitter": 0}
GIVEN_UP, UNHEALTHY = "trigger: Worker/1 was given up", "trigger: Worker/1 is unhealthy"


def notify(**keys):
    return {"ops": {"program": "/bin/true", **keys}}


@pytest.fixture
def cluster(simulate):
    """Return a cluster that gives a member up after two failed starts."""
    return simulate(ONE, agent("Other", count=1, port=6001), notify=notify(), memberMaxStartupRetries=2)


def give_up(cluster, member="Worker/1", *, then_s=20):
    cluster.processes.spawn_faults = ["No such file"] * 2
    cluster.kill(member)
    cluster.advance(then_s)


def fail(cluster, *members):
    """Let the processes of members end three times."""
    for _ in range(3):
        for member in set(members) & set(cluster.running):
            cluster.exit(member, 3)
        cluster.advance(1)


def test__member_that_is_given_up__is_told_until_it_is_well(cluster):
    give_up(cluster)
    assert cluster.receivers.heard == [GIVEN_UP]
    (alert,) = cluster.receivers.alerts
    assert alert["reason"] == cluster.member("Worker/1")["reason"]
    assert alert["command"] == "quaestor explain Worker/1 --cluster hello"
    cluster.command("start Worker/1")
    cluster.advance(20)
    assert cluster.receivers.heard == [GIVEN_UP]
    cluster.advance(20)
    assert cluster.receivers.heard[1:] == ["resolve: resolved after 49.5 s: Worker/1 was given up"]
    assert (cluster.receivers.alerts[1]["id"], cluster.receivers.were_stored) == (alert["id"], True)


def test__agent_that_gives_up__is_one_alert_for_all_its_members(simulate):
    cluster = simulate(agent(count=5, probe="none", **LIMITED), notify=notify())
    fail(cluster, "Worker/1", "Worker/2")
    cluster.advance(100)
    assert cluster.receivers.heard == ["trigger: Worker was given up"]


def test__many_members_that_crash_together__are_one_alert(simulate):
    cluster = simulate(agent(count=6, probe="none"), notify=notify(unhealthySeconds=5))
    members = list(cluster.running)
    for _ in range(10):
        fail(cluster, *members)
    assert cluster.receivers.heard == ["trigger: Worker/1, Worker/2, Worker/3 and 3 more are unhealthy"]
    cluster.advance(100)
    assert cluster.receivers.actions == ["trigger", "resolve"]


def test__what_an_operator_does__alerts_nobody(simulate):
    cluster = simulate(agent(), notify=notify(unhealthySeconds=0))
    cluster.configure(agent(count=1, commandLineArguments="2"))
    for command in ("stop", "start", "drain", "start", "restart", "restart --rolling"):
        cluster.command(f"{command} Worker")
        cluster.advance(35)
    cluster.command("apply --yes")
    cluster.advance(35)
    cluster.terminate()
    assert (cluster.exit_code, cluster.receivers.heard) == (0, [])


@pytest.mark.parametrize("is_silenced", [False, True])
def test__cluster_that_ends_itself__says_so_before__also_if_the_agent_is_silenced(simulate, is_silenced):
    cluster = simulate(ONE | LIMITED | {"essential": True}, notify=notify())
    if is_silenced:
        cluster.command("silence Worker --for 100s")
    fail(cluster, "Worker/1")
    assert (cluster.exit_code, cluster.receivers.heard) == (1, ["trigger: the cluster was given up"])
    assert cluster.receivers.alerts[0]["reason"].startswith("the essential agent Worker gave up")


def test__failed_configurations__are_told_until_one_is_good(simulate):
    cluster = simulate(agent(), notify=notify())
    cluster.advance(10)
    for fault, after in (("first fault", "roll_back"), ("second fault", "pause")):
        cluster.processes.spawn_faults = [fault]
        cluster.apply(agent(commandLineArguments="2"), failedChange=after)
        cluster.advance(70)
        assert fault in cluster.receivers.alerts[-1]["reason"]
    assert cluster.receivers.heard == ["trigger: the changed configuration has failed"] * 2
    cluster.apply(agent(commandLineArguments="3"))
    cluster.advance(20)
    assert cluster.receivers.actions[2:] == ["resolve"]


def test__refused_files__are_told_after_a_while(simulate):
    cluster = simulate(agent(), notify=notify(), applyChanges="automatic")
    cluster.configure(agent(ports="many"))
    cluster.advance(50)
    assert cluster.receivers.heard == []
    cluster.advance(30)
    assert cluster.receivers.heard == ["trigger: the changed configuration has failed"]
    assert "agents[0].ports[0]: " in cluster.receivers.alerts[0]["reason"]
    cluster.configure(agent())
    cluster.advance(15)
    assert cluster.receivers.actions == ["trigger", "resolve"]


def test__machine_without_processes__sends_later(cluster):
    cluster.receivers.can_fork = False
    give_up(cluster, then_s=10)
    cluster.receivers.can_fork = True
    cluster.advance(10)
    assert cluster.receivers.heard == [GIVEN_UP]


def test__member_whose_program_is_gone__is_told_with_that_reason(simulate):
    cluster = simulate(ONE, notify=notify(unhealthySeconds=5))
    cluster.missing["Worker"] = "there is no program /mnt/service"
    cluster.kill("Worker/1")
    cluster.advance(20)
    assert [each["reason"] for each in cluster.receivers.alerts] == ["there is no program /mnt/service"]


def test__floating_member_that_is_fenced__is_told_to_the_receiver_of_its_agent(simulate):
    cron = agent("Cron", port=None, processCount=None, floating={"count": 1})
    cluster = simulate(cron, ETCD, **HOSTS, notify=notify(agents=["Cron"], unhealthySeconds=5))
    cluster.advance(2)
    cluster.etcd.ignore_leases()
    cluster.advance(12)
    assert cluster.receivers.heard == []
    cluster.advance(13)
    assert cluster.receivers.heard == ["trigger: Cron/1 is unhealthy"]
    assert cluster.receivers.alerts[0]["reason"] == "no host that answers runs it; a1 cannot use etcd: no answer"


@pytest.mark.parametrize("actor", ["notifier", "root"])
def test__restart_between_decision_and_alert__loses_and_repeats_nothing(cluster, actor):
    receivers = cluster.receivers
    receivers.problem = "no network"
    give_up(cluster)
    cluster.kill(actor)
    receivers.problem = ""
    cluster.advance(60)
    assert receivers.heard == [GIVEN_UP]
    # The second time, another alert comes while one still waits.
    receivers.problem = "no network"
    give_up(cluster, "Other/1")
    cluster.kill(actor)
    cluster.command("start Worker/1")
    cluster.advance(40)
    receivers.problem = ""
    cluster.advance(100)
    cluster.command("start Other/1")
    cluster.kill(actor)
    cluster.advance(60)
    # The third death of the notifier is an incident, too.
    told = [
        f"{each['action']} {each['summary'].split()[-4]}" for each in receivers.alerts if each["kind"] == "given_up"
    ]
    assert sorted(told) == ["resolve Other/1", "resolve Worker/1", "trigger Other/1", "trigger Worker/1"]


def test__changed_receivers__go_on_with_what_they_know(cluster):
    give_up(cluster)
    cluster.apply(notify=notify(unhealthySeconds=5) | {"new": {"program": "/bin/true"}})
    cluster.advance(60)
    assert cluster.receivers.heard == [GIVEN_UP] * 2
    cluster.apply(notify=None)
    cluster.advance(10)
    assert "notifier" not in cluster.actors


@pytest.mark.parametrize("actor", ["notifier", "root"])
def test__failure_that_outlasts_its_silence__is_told_then_and_its_end_always(cluster, actor):
    cluster.command("silence Worker --for 100s")
    give_up(cluster, then_s=40)
    cluster.kill(actor)
    cluster.advance(55)
    assert (cluster.receivers.heard, len(cluster.status()["silences"])) == ([], 1)
    cluster.advance(15)
    assert (cluster.receivers.heard, cluster.status()["silences"]) == ([GIVEN_UP], [])
    cluster.command("silence Worker --for 1000s")
    cluster.command("start Worker/1")
    cluster.advance(40)
    assert cluster.receivers.actions == ["trigger", "resolve"]


def test__repeats__keep_their_pace_through_a_restart__wait_for_a_silence__and_do_not_pile_up(simulate):
    cluster = simulate(ONE, notify=notify(repeatSeconds=60), memberMaxStartupRetries=2)
    receivers = cluster.receivers
    give_up(cluster)
    cluster.kill("root")
    cluster.advance(40)
    assert receivers.heard == [GIVEN_UP]
    cluster.advance(15)
    assert receivers.heard[1] == f"trigger: still open after {receivers.alerts[1]['duration']}: Worker/1 was given up"
    cluster.command("silence Worker --for 100s")
    cluster.advance(95)
    assert len(receivers.alerts) == 2
    cluster.advance(15)
    assert len(receivers.alerts) == 3
    receivers.problem = "no network"
    cluster.advance(200)
    receivers.problem = ""
    cluster.advance(20)
    assert [each["duration"][:5] for each in receivers.alerts[3:]] == ["5 min"]
    assert len({(each["id"], each["since"]) for each in receivers.alerts}) == 1


# Crash loops


def wait(cluster, seconds):
    """Let time pass, and skip the middle of a long time."""
    cluster.advance(min(seconds, 40))
    if seconds > 40:
        cluster.suspend(seconds - 40)


def crash(cluster, times, period_s, *, code=3):
    for _ in range(times):
        cluster.exit("Worker/1", code)
        wait(cluster, period_s)


@pytest.mark.parametrize("period_s", [20, 33, 86400])
def test__member_that_keeps_crashing__is_one_incident_until_it_stays_up(simulate, period_s):
    cluster = simulate(ONE, notify=notify())
    crash(cluster, 2, period_s)
    assert cluster.receivers.heard == []
    cluster.kill("notifier")
    for _ in range(2):
        crash(cluster, 3, period_s)
        assert cluster.receivers.heard == [UNHEALTHY]
    assert "exited with code 3" in cluster.receivers.alerts[0]["reason"]
    wait(cluster, 2 * period_s + 100)
    cluster.advance(10)
    assert cluster.receivers.actions == ["trigger", "resolve"]


def test__fast_crash_loop__ends_half_a_minute_after_its_last_crash(simulate):
    cluster = simulate(ONE | {"backoffMaxSeconds": 1, "backoffJitter": 0}, notify=notify())
    crash(cluster, 20, 5)
    cluster.advance(35)
    assert cluster.receivers.actions == ["trigger", "resolve"]


def test__normal_exits_and_one_burst_of_crashes__are_no_loop(simulate):
    cluster = simulate(ONE, notify=notify())
    crash(cluster, 4, 600, code=0)
    crash(cluster, 4, 5)
    cluster.advance(100)
    assert cluster.receivers.heard == []


def test__outage_of_a_member_that_crashes_slowly__is_told_each_time(simulate):
    cluster = simulate(ONE, notify=notify())
    crash(cluster, 3, 3600)
    assert cluster.receivers.alerts[0]["reason"].startswith("at least 3 crashes within 2 h 0 min; the last failure: ")
    for count in (2, 3):
        cluster.processes.spawn_faults = ["No such file"] * 8
        cluster.kill("Worker/1")
        cluster.advance(200)
        assert cluster.receivers.heard == [UNHEALTHY] * count
    cluster.command("restart Worker/1")
    cluster.advance(40)
    assert cluster.receivers.actions[-1] == "resolve"


def test__actor_that_crashes_slowly__is_told(cluster):
    for _ in range(3):
        cluster.kill("prober")
        wait(cluster, 600)
    assert cluster.receivers.heard == ["trigger: prober is unhealthy"]
