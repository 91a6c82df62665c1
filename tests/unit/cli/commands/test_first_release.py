"""Changes with a launcher or a command of an earlier version."""

from dataclasses import fields, replace

import pytest
from scenarios.test_apply import Terminal, workers
from support.simple_tree import agent

from quaestor_actors.actors.messages.operator import PlanReply, PlanRequest
from quaestor_actors.core.changes.plan import ChangePlan
from quaestor_actors.daemon.launcher.changes import ConfigurationTracker


@pytest.fixture
def cluster(simulate, monkeypatch):
    """Return a cluster whose launcher tells of no history and no digests, as that of 0.1.0."""
    monkeypatch.setattr(ConfigurationTracker, "view", None)
    cluster = simulate(workers(2))
    hear = cluster._machine._hear

    def hear_without_digest(message):
        is_plan = isinstance(getattr(message, "plan", None), ChangePlan)
        hear(replace(message, plan=replace(message.plan, digest="")) if is_plan else message)

    cluster._machine._hear = hear_without_digest
    cluster.advance(10)
    cluster.configure(workers(3))
    return cluster


def test__apply__shows_the_plan_and_ends_when_it_is_done(cluster):
    plan, done = cluster.command("apply --yes").splitlines()
    assert (plan.startswith("start    Worker/3: "), done) == (True, "start Worker/3: serving")
    assert "ConfigurationRequest" not in cluster._machine.requests


@pytest.mark.parametrize(("second", "code", "members"), [("n", 1, 2), ("y", 0, 1)])
def test__apply__file_is_saved_while_it_asks__asks_about_the_new_plan(cluster, second, code, members):
    answer = cluster.run("apply", stdin=Terminal(f"y\n{second}\n", lambda: cluster.configure(workers(1))))
    cluster.advance(1)
    assert (answer.code, answer.err.count("Go on?"), len(cluster.states)) == (code, 2, members)


def test__apply__nothing_would_change__but_a_member_crashes__fails(cluster):
    cluster.configure(workers(2))
    for _ in range(2):
        cluster.advance(2)
        cluster.kill("Worker/2")
    answer = cluster.run("apply")
    assert (answer.code, "Worker/2: backing off: " in answer.err) == (1, True)


def test__plan__for_a_command_of_0_2_0__whose_agents_lack_the_later_fields(start):
    tree = start(agent(ports=()))
    sent = agent(count=3, ports=())
    names = [field.name for field in fields(sent)]
    for name in names[names.index("never_run_twice") :]:
        object.__delattr__(sent, name)
    tree.send(tree.root, PlanRequest(request_id="", spec=replace(tree.spec, agents=(sent,))))
    tree.settle()
    (reply,) = (each for each in tree.heard if isinstance(each, PlanReply))
    assert [(each.verb, each.subject) for each in reply.plan.actions] == [("start", "Worker/3")]
