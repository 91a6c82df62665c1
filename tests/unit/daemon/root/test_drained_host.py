"""A drained host with real actors: discovery, jobs, and the stored drain."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from support.simple_tree import FIRST_PORT, SimpleTree, agent, cluster, simple_tree

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.actors.messages.maintenance import DrainReply, DrainRequest
from quaestor_actors.adapters.records.drain_file import DRAIN_FILE_NAME
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.spec import JobSpec, MissedRuns


@pytest.fixture
def tree(tmp_path: Path) -> Iterator[SimpleTree]:
    with simple_tree(tmp_path, cluster(agent())) as found:
        found.pass_time(1.0)
        yield found


def drain(tree: SimpleTree, *, is_drained: bool = True) -> str:
    tree.send(tree.root, DrainRequest(request_id="", is_drained=is_drained))
    tree.pass_time(1.0)
    return next(each for each in reversed(tree.heard) if isinstance(each, DrainReply)).refusal


def test__drain__holds_for_new_members_and_a_new_tree_and_keeps_a_drain_by_hand(tree: SimpleTree) -> None:
    tree.command(MemberCommand.DRAIN, "Worker/1")
    drain(tree)
    assert not tree.discoverable
    (tree.directory / DRAIN_FILE_NAME).unlink()
    tree.kill("root")
    tree.pass_time(2.0)
    tree.reload(cluster(agent(count=3)))
    tree.pass_time(2.0)
    assert (tree.states["Worker/3"], tree.discoverable) == ("serving", {})
    drain(tree, is_drained=False)
    assert tree.discoverable.keys() == {FIRST_PORT + 1, FIRST_PORT + 2}
    assert not list(tree.directory.rglob(DRAIN_FILE_NAME))


def test__drain_that_cannot_be_stored__is_refused(tree: SimpleTree) -> None:
    (tree.directory / "logs" / DRAIN_FILE_NAME).mkdir()
    assert drain(tree).startswith("cannot write")
    assert (tree.status().drain, len(tree.discoverable)) == (None, 2)


def test__damaged_file__counts_as_a_drain(tree: SimpleTree) -> None:
    (tree.directory / "logs" / DRAIN_FILE_NAME).write_text("{")
    tree.kill("root")
    tree.pass_time(2.0)
    assert (tree.status().drain or "").startswith("drained by the file")


@pytest.mark.parametrize(("missed", "outcome"), [(MissedRuns.SKIP, "skipped"), (MissedRuns.CATCH_UP, "running")])
def test__job__starts_no_run_on_a_drained_host(tree: SimpleTree, missed: MissedRuns, outcome: str) -> None:
    drain(tree)
    job = agent("Job", count=1, job=JobSpec(schedule="* * * * *", missed=missed), probe=ProbeSpec(kind=ProbeKind.NONE))
    tree.reload(cluster(agent(), replace(job, ports=(), service_names=())))
    tree.pass_time(61.0)
    assert not tree.starts_of("Job/1")
    drain(tree, is_drained=False)
    view = tree.shown("Job/1").job
    assert view is not None
    assert view.runs[0].outcome == outcome
