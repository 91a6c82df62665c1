"""`quaestor plan` and `quaestor apply` beside a running cluster: their questions, effects and exit codes."""

from __future__ import annotations

import io
import json
import signal
from collections.abc import Callable, Iterator
from dataclasses import fields, replace
from functools import partial
from pathlib import Path

import pytest
from support.commanded_tree import CommandedTree, commanded_tree
from testbed.command_line import quaestor

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.actors.messages.operator import PlanReply, PlanRequest, ScaleRequest
from quaestor_actors.core.changes.history import APPLIED_BY_FILE_WATCHER_TEXT
from quaestor_actors.operations.queries.configuration import read_cluster_config

CONFIGURATION = """
clusterConfig:
  name: hello
agents:
  - agentType: Worker
    executablePath: /bin/sleep
    processCount: 2
    serviceNames: [Worker]
    clusterShutdownAction: Kill
"""


class Terminal(io.StringIO):
    """A terminal with answers on it."""

    def __init__(self, answers: str, *meanwhile: Callable[[], object]) -> None:
        """Take what happens while the first question is open."""
        super().__init__(answers)
        self._meanwhile = list(meanwhile)

    def readline(self, *_: object) -> str:  # type: ignore[override]
        while self._meanwhile:
            self._meanwhile.pop(0)()
        return super().readline()

    def isatty(self) -> bool:
        return True


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """Return the file of the cluster."""
    file = tmp_path / "quaestor.cluster.config.yml"
    file.write_text(CONFIGURATION)
    return file


@pytest.fixture
def commanded(file: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> Iterator[CommandedTree]:
    """Run the cluster of the file; the parameter is whether its launcher keeps a history, unlike one of 0.1.0."""
    with commanded_tree(file.parent, read_cluster_config(file.parent).spec, monkeypatch) as running:
        if getattr(request, "param", True):
            running.note_configuration("launched")
        yield running


@pytest.fixture
def third_member(file: Path, commanded: CommandedTree) -> CommandedTree:
    """Return the running cluster, whose file has one more member now."""
    file.write_text(CONFIGURATION.replace("processCount: 2", "processCount: 3"))
    return commanded


def count(file: Path, members: object) -> None:
    file.write_text(CONFIGURATION.replace("processCount: 2", f"processCount: {members}"))


either_launcher = pytest.mark.parametrize("commanded", [True, False], ids=["present", "0.1.0"], indirect=True)


@either_launcher
def test__apply__shows_the_plan_and_ends_when_it_is_done(third_member: CommandedTree) -> None:
    answer = quaestor("apply", "--yes")
    assert answer.code == 0
    plan, *done = answer.out.splitlines()
    assert plan.startswith("start    Worker/3: ")
    assert done == ["start Worker/3: serving"]
    assert set(third_member.tree.states) == {"Worker/1", "Worker/2", "Worker/3"}
    again = quaestor("apply")
    assert (again.code, again.out) == (0, "")
    assert again.err.endswith(": nothing would change\n")


def test__apply__without_a_terminal__needs_a_yes(third_member: CommandedTree, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO("y\n"))
    answer = quaestor("apply")
    assert answer.code == 2
    assert "add --yes" in answer.err
    assert len(third_member.tree.states) == 2


@pytest.mark.parametrize(("said", "code", "members"), [("n", 1, 2), ("y", 0, 3)])
def test__apply__follows_the_answer(
    third_member: CommandedTree, monkeypatch: pytest.MonkeyPatch, said: str, code: int, members: int
) -> None:
    monkeypatch.setattr("sys.stdin", Terminal(f"{said}\n"))
    assert quaestor("apply").code == code
    assert len(third_member.tree.states) == members


@pytest.mark.parametrize("command", ["plan -c {folder} --cluster hello", "apply --yes"])
def test__change_that_needs_a_restart__is_a_conflict(file: Path, commanded: CommandedTree, command: str) -> None:
    file.write_text(CONFIGURATION.replace("name: hello", "name: other"))
    answer = quaestor(*command.format(folder=file.parent).split())
    assert (answer.code, answer.out) == (5, "")
    assert "its name cannot change to 'other' while it runs" in answer.err
    assert commanded.tree.spec.name == "hello"


@either_launcher
@pytest.mark.parametrize(("second", "code", "members"), [("n", 1, 2), ("y", 0, 1)])
def test__apply__file_is_saved_while_it_asks__asks_about_the_new_plan(
    third_member: CommandedTree, file: Path, monkeypatch: pytest.MonkeyPatch, second: str, code: int, members: int
) -> None:
    monkeypatch.setattr("sys.stdin", Terminal(f"y\n{second}\n", partial(count, file, 1)))
    answer = quaestor("apply")
    assert (answer.code, answer.err.count("Go on?"), len(third_member.tree.states)) == (code, 2, members)
    assert "the plan has changed: " in answer.err
    assert "stop     Worker/2: " in answer.out


def test__apply__file_is_saved_without_a_terminal__is_refused(third_member: CommandedTree, file: Path) -> None:
    # The command asks for the status, and then for the plan.
    third_member.happens = [lambda: None, lambda: None, partial(count, file, 1)]
    answer = quaestor("apply", "--yes")
    assert (answer.code, answer.out.split(":")[0], len(third_member.tree.states)) == (5, "start    Worker/3", 2)
    assert "the plan has changed: " in answer.err


def test__apply_yes__cluster_changes_after_the_plan__shows_and_runs_the_next_one(third_member: CommandedTree) -> None:
    def scale() -> None:
        third_member.tree.send(third_member.tree.root, ScaleRequest(request_id="", agent="Worker", count=1))
        third_member.tree.pass_time(1.0)

    third_member.happens = [lambda: None, lambda: None, scale]
    answer = quaestor("apply", "--yes")
    assert (answer.code, "start    Worker/2: " in answer.out, len(third_member.tree.states)) == (0, True, 3)


def test__apply__file_breaks_while_it_asks__exits_2_with_the_place(
    third_member: CommandedTree, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", Terminal("y\n", partial(count, file, "many")))
    answer = quaestor("apply")
    assert (answer.code, len(third_member.tree.states)) == (2, 2)
    assert f"{file}:7:19: agents[0].processCount: " in answer.err


def test__apply__watch_takes_the_same_files_while_it_asks__is_no_error(
    third_member: CommandedTree, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", Terminal("y\n", partial(third_member.take_files, APPLIED_BY_FILE_WATCHER_TEXT)))
    answer = quaestor("apply")
    assert (answer.code, answer.err.count("Go on?"), len(third_member.tree.states)) == (0, 1, 3)


def test__apply__digest__confirms_only_its_plan(third_member: CommandedTree, file: Path) -> None:
    shown = quaestor("plan", "-c", str(file.parent))
    digest = json.loads(quaestor("plan", "-c", str(file.parent), "-o", "json").out)["digest"]
    assert f"digest: {digest}" in shown.err
    count(file, 1)
    assert quaestor("apply", "--yes", "--digest", digest).code == 5
    assert quaestor("apply", "--yes", "--digest", "").code == 2
    assert len(third_member.tree.states) == 2
    count(file, 3)
    assert (quaestor("apply", "--digest", digest).code, len(third_member.tree.states)) == (0, 3)


@pytest.mark.parametrize(("how", "code"), [(APPLIED_BY_FILE_WATCHER_TEXT, 5), ("apply", 0)])
def test__apply__canary_of_a_good_configuration__is_too_late_after_the_watch(
    third_member: CommandedTree, how: str, code: int
) -> None:
    third_member.take_files(how)
    answer = quaestor("apply", "--yes", "--canary", "1")
    assert (answer.code, "`applyChanges: manual`" in answer.err) == (code, bool(code))


@either_launcher
def test__apply__nothing_would_change__but_a_member_crashes__fails(commanded: CommandedTree) -> None:
    commanded.tree.command(MemberCommand.STOP, "Worker/1")
    assert quaestor("apply").code == 0
    for _ in range(2):
        commanded.tree.pass_time(2.0)
        commanded.tree.processes.send(commanded.tree.member("Worker/2"), signal.SIGKILL)
        commanded.tree.settle()
    answer = quaestor("apply")
    assert answer.code == 1
    assert "not all members serve with the configuration:\n  Worker/2: backing off: " in answer.err


def test__plan__for_a_command_of_0_2_0__whose_agents_lack_the_later_fields(commanded: CommandedTree) -> None:
    tree = commanded.tree
    agent = replace(tree.spec.agents[0], process_count=3)
    names = [field.name for field in fields(agent)]
    for name in names[names.index("never_run_twice") :]:
        object.__delattr__(agent, name)
    tree.send(tree.root, PlanRequest(request_id="", spec=replace(tree.spec, agents=(agent,))))
    tree.settle()
    (reply,) = (each for each in tree.heard if isinstance(each, PlanReply))
    assert [(each.verb, each.subject) for each in reply.plan.actions] == [("start", "Worker/3")]
