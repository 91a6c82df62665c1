"""`plan` and `apply`: their questions and exit codes, also while others change the files or the cluster."""

import io
import json

import pytest
from scenarios.test_commands import nothing
from support.simulation import agent


class Terminal(io.StringIO):
    """A terminal with answers on it."""

    def __init__(self, answers, meanwhile=nothing):
        """Take what happens while the first question is open."""
        super().__init__(answers)
        self._meanwhile = meanwhile

    def readline(self, *_):
        happen, self._meanwhile = self._meanwhile, nothing
        happen()
        return super().readline()

    def isatty(self):
        return True


def workers(count, **keys):
    return agent(count=count, port=None, **keys)


@pytest.fixture
def cluster(simulate):
    """Return a cluster of two members, whose file has three now."""
    cluster = simulate(workers(2))
    cluster.advance(10)
    cluster.configure(workers(3))
    return cluster


def test__apply__shows_the_plan_and_ends_when_it_is_done(cluster):
    plan, done = cluster.command("apply --yes").splitlines()
    assert (plan.startswith("start    Worker/3: "), done) == (True, "start Worker/3: serving")
    again = cluster.run("apply")
    assert (again.code, again.out, again.err.endswith(": nothing would change\n")) == (0, "", True)


def test__apply__without_a_terminal__needs_a_yes(cluster):
    answer = cluster.run("apply", stdin=io.StringIO("y\n"))
    assert (answer.code, "add --yes" in answer.err, len(cluster.states)) == (2, True, 2)


@pytest.mark.parametrize(("said", "code", "members"), [("n", 1, 2), ("y", 0, 3)])
def test__apply__follows_the_answer(cluster, said, code, members):
    assert (cluster.run("apply", stdin=Terminal(f"{said}\n")).code, len(cluster.states)) == (code, members)


def test__apply__invalid_file__exits_2_and_changes_nothing(cluster):
    before = cluster.pids
    cluster.configure(workers(3, bogus=1))
    for command in ("plan", "apply --yes"):
        refused = cluster.run(command)
        assert (refused.code, refused.out, "bogus" in refused.err, cluster.pids) == (2, "", True, before)


def test__other_file_beside_those_of_the_cluster__is_refused(cluster):
    (other := cluster.file.with_name("next.yml")).write_text("not: [valid")
    for command in ("check", "plan"):
        refused = cluster.run(f"{command} -c {other}")
        assert (refused.code, refused.out, "next.yml: is not read" in refused.err) == (2, "", True)


@pytest.mark.parametrize("command", ["plan -c {folder} --cluster hello", "apply --yes"])
def test__change_that_needs_a_restart__is_a_conflict(cluster, command):
    cluster.configure(name="other")
    answer = cluster.run(command.format(folder=cluster.file.parent))
    assert (answer.code, answer.out, len(cluster.states)) == (5, "", 2)
    assert ("name cannot change" in answer.err, "to 'other' while" in answer.err) == (True, True)


def test__apply__after_the_launcher_was_killed__says_how_to_start_it(cluster):
    cluster.kill("launcher")
    refused = cluster.run("apply --yes")
    assert (refused.code, refused.out) == (1, "")
    assert f"no change can be applied; start it again with: quaestor cluster -c {cluster.file.parent}" in refused.err


@pytest.mark.parametrize(("second", "code", "members"), [("n", 1, 2), ("y", 0, 1)])
def test__apply__file_is_saved_while_it_asks__asks_about_the_new_plan(cluster, second, code, members):
    answer = cluster.run("apply", stdin=Terminal(f"y\n{second}\n", lambda: cluster.configure(workers(1))))
    assert (answer.code, answer.err.count("Go on?"), len(cluster.states)) == (code, 2, members)
    assert ("the plan has changed: " in answer.err, "stop     Worker/2: " in answer.out) == (True, True)


def test__apply__file_is_saved_without_a_terminal__is_refused(cluster):
    # The command asks for the status, and then for the plan.
    cluster.meanwhile += [nothing, nothing, lambda: cluster.configure(workers(1))]
    answer = cluster.run("apply --yes")
    assert (answer.code, answer.out.split(":")[0], len(cluster.states)) == (5, "start    Worker/3", 2)
    assert "the plan has changed: " in answer.err


def test__apply_yes__cluster_changes_after_the_plan__shows_and_runs_the_next_one(cluster):
    cluster.meanwhile += [nothing, nothing, lambda: cluster.command("scale Worker 1")]
    assert ("start    Worker/2: " in cluster.command("apply --yes"), len(cluster.states)) == (True, 3)


def test__apply__file_breaks_while_it_asks__exits_2_with_the_place(cluster):
    answer = cluster.run("apply", stdin=Terminal("y\n", lambda: cluster.configure(workers(3, processCount="many"))))
    assert (answer.code, len(cluster.states)) == (2, 2)
    assert f"{cluster.file}:7:17: agents[0].processCount: " in answer.err


def test__apply__digest__confirms_only_its_plan(cluster):
    digest = json.loads(cluster.command("plan -o json"))["digest"]
    assert f"digest: {digest}" in cluster.run("plan").err
    cluster.configure(workers(1))
    codes = [cluster.run(f"apply --yes --digest '{each}'").code for each in (digest, "")]
    assert (codes, len(cluster.states)) == ([5, 2], 2)
    cluster.configure(workers(3))
    cluster.command(f"apply --digest {digest}")
    assert len(cluster.states) == 3


def test__apply__nothing_would_change__but_a_member_crashes__fails(cluster):
    cluster.configure(workers(2))
    cluster.command("stop Worker/1")
    cluster.command("apply")
    for _ in range(2):
        cluster.advance(2)
        cluster.kill("Worker/2")
    answer = cluster.run("apply")
    assert answer.code == 1
    assert "not all members serve with the configuration:\n  Worker/2: backing off: " in answer.err


def test__plan__of_a_file_that_was_just_applied__lists_unfinished_actions(simulate):
    cluster = simulate(agent(drainSeconds=60))
    cluster.set_busy("Worker/1")
    cluster.apply(agent(drainSeconds=60, commandLineArguments="2"))
    planned = cluster.run("plan")
    assert planned.out.splitlines() == [
        "replace  Worker/1: under way: draining: its configuration changed",
        "replace  Worker/2: not begun, as it is not its turn yet",
    ]
    assert "nothing would change" not in planned.err


def test__promote__another_canary_comes_during_the_question__is_refused(cluster):
    def apply_canary(version):
        cluster.configure(workers(2, commandLineArguments=version))
        cluster.command("apply --yes --canary 1")

    apply_canary("2")
    assert cluster.run("promote", stdin=Terminal("y\n", lambda: apply_canary("3"))).code == 5
    assert (cluster.change["number"], cluster.change["result"]) == (3, "canary")


# The cluster finds the saved files first


@pytest.fixture
def watching(simulate):
    cluster = simulate(workers(3), applyChanges="automatic")
    cluster.advance(10)
    return cluster


def save(cluster, version, **keys):
    number = cluster.change["number"]
    cluster.configure(workers(3, commandLineArguments=version, **keys))
    cluster.advance(3)
    assert cluster.change["number"] == number + 1


def test__apply__cluster_takes_the_same_files_while_it_asks__is_no_error(watching):
    watching.configure(workers(4))
    answer = watching.run("apply", stdin=Terminal("y\n", lambda: watching.advance(10)))
    assert (answer.code, answer.err.count("Go on?"), len(watching.states)) == (0, 1, 4)


def test__saved_change__apply_ends_after_its_commit__and_a_failed_one_is_tried_again(watching):
    save(watching, "2")
    watching.command("apply --yes")
    (entry,) = json.loads(watching.command("history 2 -o json"))["entries"]
    assert (entry["result"], entry["steps"]) == ("good", ["prove Worker", "replace Worker", "commit"])
    watching.processes.spawn_faults = ["no such file"] * 2
    save(watching, "3")
    assert watching.change["result"] == "rolled_back"
    answer = watching.run("apply --yes")
    assert (answer.code, "configuration 4 failed" in answer.err) == (1, True)
    watching.command("rollback 2 --yes")


def test__saved_change__a_canary_limits_its_trial__or_comes_too_late(watching):
    save(watching, "2", settleSeconds=600)
    assert "step 1 of 3: prove Worker" in watching.command("status")
    answer = watching.run("apply --yes --canary 1 --timeout 3")
    assert (answer.code, watching.change["number"], watching.change["canary"]) == (124, 2, "1")
    assert "step 1 of 3: prove Worker: waiting for " in answer.err
    save(watching, "3")
    watching.advance(20)
    answer = watching.run("apply --yes --canary 1")
    assert (answer.code, "`applyChanges: manual`" in answer.err) == (5, True)


def test__canary_of_a_configuration_that_was_applied__has_nothing_to_do(cluster):
    cluster.command("apply --yes")
    assert "`applyChanges: manual`" not in cluster.run("apply --yes --canary 1").err
