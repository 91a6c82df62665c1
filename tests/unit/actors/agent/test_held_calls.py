"""A crash or an overrun names the calls that the queue knows at the member."""

import pytest
from support.simulation import agent

from quaestor_actors.core.pool_question import Blame, PoolAnswer

QUEUE = {"services": {"Worker": {"queue": True}}}
CALL = "POST /convert from 10.0.0.7 (id 3f2a9c)"
NOTIFY = {"ops": {"program": "/bin/true"}}


def hold(cluster, text, *, overrun=""):
    """Let the queue name a call at the present process of Worker/1, and return the questions that it gets."""
    address, questions = f"localhost:{cluster.member('Worker/1')['port']}", []

    def answer(question):
        questions.append(question)
        if overrun and address in question["serving"]:
            return PoolAnswer(overruns={address: overrun}, held={address: text})
        return PoolAnswer(held={address: text} if address in [each[0] for each in question["crashed"]] else {})

    cluster._machine.balancer.answer_pool = answer
    return questions


def crash(cluster, text, *, then_s=0):
    questions = hold(cluster, text)
    cluster.exit("Worker/1", 3)
    cluster.advance(then_s)
    return questions


def explain(cluster):
    return " ".join(cluster.run("explain Worker/1").out.split())


def test__crash__names_its_calls__after_one_question(simulate):
    cluster = simulate(agent(port=None), balancer=QUEUE)
    questions = crash(cluster, CALL, then_s=10)
    assert cluster.member("Worker/1")["reason"] == f"exited with code 3; it held {CALL}; restarted"
    (event,) = (each for each in cluster.events("Worker/1") if each["after"] == "held calls")
    assert event["reason"] == f"exited with code 3; it held {CALL}"
    assert "`quaestor calls --id 3f2a9c`. Otherwise: no error was found" in explain(cluster)
    assert len(questions) == 1


def test__balancer_that_hangs__costs_only_the_text(simulate):
    cluster = simulate(agent(port=None), balancer=QUEUE)
    cluster.hang("balancer")
    crash(cluster, CALL)
    member = cluster.member("Worker/1")
    assert (member["state"], member["reason"]) == ("serving", "exited with code 3; restarted")


def test__series_of_crashes__is_one_cause__and_its_alert_names_the_last_call(simulate):
    cluster = simulate(agent(port=None, stableSeconds=1), balancer=QUEUE, notify=NOTIFY)
    for name in "abc":
        crash(cluster, f"POST /{name} from 10.0.0.7 (id {name})", then_s=35)
    cluster.advance(40)
    (alert,) = cluster.receivers.alerts
    assert alert["reason"].endswith("exited with code 3; it held POST /c from 10.0.0.7 (id c)")
    assert "failed 3 times since" in explain(cluster)


def test__agent_that_gives_up__names_the_call_in_its_alert__but_not_to_callers(simulate):
    worker = agent(count=1, port=None, intensity=0, minProcessCount=0)
    cluster = simulate(worker, balancer=QUEUE, notify=NOTIFY)
    cluster.command("start Worker")
    questions = crash(cluster, CALL, then_s=20)
    assert CALL in cluster.receivers.alerts[0]["reason"]
    assert "exited with code 3" in questions[-1]["failure"]
    assert CALL not in questions[-1]["failure"]


@pytest.mark.parametrize("successors", [0, 1])
def test__overruns__name_their_calls__and_fold_whatever_their_paths(simulate, successors):
    cluster = simulate(agent(port=None, maxCallSeconds=5, maxSurge=successors), balancer=QUEUE)
    # From here on, the simulation allows successors.
    cluster.configure()
    for path in "/a", "/b":
        hold(cluster, CALL, overrun=f"a call of POST {path} has run for longer than maxCallSeconds (5 s)")
        cluster.advance(5)
    assert f"maxCallSeconds (5 s); it held {CALL}" in cluster.member("Worker/1")["reason"]
    assert "`quaestor calls --id 3f2a9c`. Otherwise: see in the output of Worker where" in explain(cluster)
    assert "failed 2 times since" in explain(cluster)


@pytest.mark.parametrize("text", ["x; killed by SIGSEGV; did not serve within 1 s", "out of memory (id `reboot`)"])
def test__callers_text__selects_no_remedy__and_enters_no_command(simulate, text):
    cluster = simulate(agent(port=None), balancer=QUEUE)
    crash(cluster, text)
    assert "`quaestor calls --id ID`. Otherwise: no error was found" in explain(cluster)


def test__crash_on_trial__points_to_the_call_only_second(simulate):
    cluster = simulate(worker := agent(port=None), balancer=QUEUE, failedChange="pause")
    cluster.configure(worker | {"commandLineArguments": "2"})
    cluster.command("apply --yes --canary 1")
    crash(cluster, CALL)
    assert f"a log of its own. Otherwise: it held {CALL}" in explain(cluster)


def test__crashes_of_bad_input__count_towards_no_limit__and_are_no_problem_of_the_member(simulate):
    cluster = simulate(agent(port=None, intensity=1, periodSeconds=600), balancer=QUEUE)
    cluster._machine.balancer.answer_pool = lambda question: PoolAnswer(
        blames={address: Blame.INPUT.value for address, *_ in question["crashed"]}
    )
    for _ in range(4):
        cluster.exit("Worker/1", 3)
        cluster.advance(2)
    assert [cluster.member("Worker/1")[key] for key in ("state", "restarts", "failures")] == ["serving", 4, 0]
