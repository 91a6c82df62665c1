"""The root holds a status request until its tree changes."""

from __future__ import annotations

import math

import pytest
from support.simple_tree import agent, cluster, simple_tree

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.actors.messages.status import StatusDifferenceReply, StatusRequest
from quaestor_actors.actors.tree_versions import TreeCopy
from quaestor_actors.daemon.root.feed import MIN_CHANGE_INTERVAL_S


@pytest.fixture
def tree(tmp_path):
    with simple_tree(tmp_path, cluster(agent())) as running:
        running.pass_time(5.0)
        yield running


def ask(tree, copy: TreeCopy, name: str, wait_s: float) -> None:
    tree.send(tree.root, StatusRequest(request_id=name, known_version=copy.version, wait_s=wait_s))
    tree.settle()


def answers(tree, name: str):
    replies = (each for each in tree.heard if isinstance(each, StatusDifferenceReply))
    return [each.difference for each in replies if each.request_id == name]


def follow(tree) -> TreeCopy:
    ask(tree, TreeCopy(), "first", math.inf)
    tree.pass_time(MIN_CHANGE_INTERVAL_S)
    (whole,) = answers(tree, "first")
    return TreeCopy().apply(whole)


def test__held_request__waits_at_rest__and_gets_only_the_change(tree) -> None:
    ask(tree, follow(tree), "held", math.inf)
    tree.pass_time(600.0)
    assert answers(tree, "held") == []
    tree.command(MemberCommand.DRAIN, "Worker/2")
    (difference,) = answers(tree, "held")
    assert [each.member for each in difference.members] == ["Worker/2"]


def test__held_request__ends_empty_at_its_deadline(tree) -> None:
    copy = follow(tree)
    ask(tree, copy, "held", 2.0)
    tree.pass_time(1.9)
    assert answers(tree, "held") == []
    tree.pass_time(0.2)
    (difference,) = answers(tree, "held")
    assert copy.apply(difference) is copy


def test__change_just_after_another__comes_after_a_pause__but_a_plain_request_gets_it_at_once(tree) -> None:
    copy = follow(tree)
    tree.command(MemberCommand.DRAIN, "Worker/1")
    ask(tree, copy, "plain", 0.0)
    ask(tree, copy := copy.apply(*answers(tree, "plain")), "held", math.inf)
    tree.command(MemberCommand.DRAIN, "Worker/2")
    assert answers(tree, "held") == []
    tree.pass_time(MIN_CHANGE_INTERVAL_S)
    assert "Worker/2" in [each.member for each in answers(tree, "held")[0].members]
