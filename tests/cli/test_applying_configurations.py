"""`quaestor plan` and `quaestor apply` beside a running cluster: their questions, effects and exit codes."""

from __future__ import annotations

import io
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.command_line import quaestor
from support.commanded_tree import CommandedTree, commanded_tree

from quaestor_actors.cli.asking.configuration import read_cluster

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
    """A terminal with an answer on it."""

    def isatty(self) -> bool:
        return True


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """Return the file of the cluster."""
    file = tmp_path / "quaestor.cluster.config.yml"
    file.write_text(CONFIGURATION)
    return file


@pytest.fixture
def commanded(file: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[CommandedTree]:
    """Run the cluster of the file."""
    with commanded_tree(file.parent, read_cluster(file.parent).spec, monkeypatch) as running:
        yield running


@pytest.fixture
def third_member(file: Path, commanded: CommandedTree) -> CommandedTree:
    """Return the running cluster, whose file has one more member now."""
    file.write_text(CONFIGURATION.replace("processCount: 2", "processCount: 3"))
    return commanded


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
