"""A configuration goes from host to host: what the command does with the answers, and how it ends."""

from __future__ import annotations

import io
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import click
import pytest
from support.listings import SHOWN, host, member

from quaestor_actors.actors.messages.configuration import ConfigurationReply, ConfigurationRequest
from quaestor_actors.actors.messages.view import ConfigurationView, HostView, TreeView
from quaestor_actors.cli.commands import host_by_host
from quaestor_actors.core.changes.plan import ChangePlan, PlanAction
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.operations.actions import release_rollout

REPLACE = ChangePlan(actions=(PlanAction(subject="Worker/1", verb="replace", detail="its arguments"),), digest="new-1")
VIEW = ConfigurationView(number=7, result="good", reason="", at=0.0, by="ann", how="apply", former=7)


class World:
    """Three hosts that answer at once, in place of a `RunningCluster`."""

    name, directory, own_host = "shop", Path("shop"), "a2"

    def __init__(self) -> None:
        self.asked: list[str] = []
        self.refusals: dict[str, str] = {}
        self.views = {f"a{number}": VIEW for number in (1, 2, 3)}
        self.outcomes: dict[str, ConfigurationView] = {}
        self.lost: set[str] = set()
        self.plans = dict.fromkeys(self.views, REPLACE)
        self.later_plans: dict[str, ChangePlan] = {}
        """They come when the first host changes."""
        self.states = dict.fromkeys(self.views, "serving")

    def find_again(self) -> World:
        return self

    def fetch_hosts(self, **_: Any) -> dict[str, HostView]:
        return {
            name: host(name, "lost", reason="no longer responds", is_current=False)
            if name in self.lost
            else host(name, "joined", tree=self._tree(name), is_current=True)
            for name in self.views
        }

    def fetch_tree(self) -> TreeView:
        return self._tree(self.own_host)

    def _tree(self, name: str) -> TreeView:
        return replace(SHOWN.tree, members=(member(1, self.states[name]),), actors=(), change=self.views[name])

    def ask_hosts(self, asks: Mapping[str, ConfigurationRequest], **_: Any) -> tuple[Any, Any]:
        answers = {}
        for name, request in asks.items():
            reply = ConfigurationReply(request_id="", refusal=self.refusals.get(name, ""))
            if request.only_plans:
                reply = replace(reply, plan=self.plans[name])
            elif request.digest != self.plans[name].digest:
                reply = replace(reply, refusal="the plan has changed", is_outdated=True)
            else:
                self.plans |= self.later_plans
                self.asked.append(name)
                reply = replace(reply, number=8)
                self.views[name] = self.outcomes.get(name, replace(VIEW, number=8))
            answers[name] = reply
        return self.fetch_hosts(), answers

    def apply(self, hosts: str = "a2,a1,a3", **options: Any) -> None:
        request = ConfigurationRequest(request_id="", by="ann")
        host_by_host.run_rollout(
            release_rollout.plan_rollout(self, hosts, request),
            host_by_host.ChangeOptions(**{"command": "apply", "yes": True, **options}),
        )


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    monkeypatch.setattr("sys.stdin", io.StringIO())
    return World()


def test__every_host_serves_with_it__each_has_had_its_turn(world: World, capsys: pytest.CaptureFixture[str]) -> None:
    world.apply()
    assert world.asked == ["a2", "a1", "a3"]
    assert capsys.readouterr().out.splitlines() == [
        *(f"replace  Worker/1@{name}: its arguments" for name in world.asked),
        *(f"{name}: configuration 8 is in force" for name in world.asked),
    ]


@pytest.mark.parametrize("result", ["rolled_back", "paused", "aborted"])
def test__a_host_fails__the_next_ones_do_not_change(world: World, result: str) -> None:
    world.outcomes["a1"] = replace(VIEW, number=8, result=result, differs="8 failed")
    with pytest.raises(OperationError) as failed:
        world.apply()
    assert world.asked == ["a2", "a1"]
    back = "`quaestor rollback --hosts a2` restores the previous configuration"
    assert str(failed.value) == f"apply on a1 has failed: 8 failed\na3: not changed; a2: changed; {back}"


def test__a_host_refuses_it_or_nobody_confirms__no_host_changes(world: World) -> None:
    with pytest.raises(click.UsageError):
        world.apply(yes=False)
    world.refusals["a3"] = "there is no program w.py"
    with pytest.raises(ConflictError, match=r"^a3: there is no program w\.py\nnothing was done on any host$"):
        world.apply()
    assert world.asked == []


def test__a_host_is_lost__is_refused_by_name(world: World) -> None:
    world.lost = {"a3"}
    with pytest.raises(OperationError, match="a3, which is lost: no longer responds; nothing was done"):
        world.apply("a1,a3")
    assert world.asked == []


def test__own_host_is_silent__is_not_left_out_of_all(world: World) -> None:
    world.lost = {"a2"}
    with pytest.raises(OperationError, match=r"^a2, .*nothing was done"):
        world.apply("all")


def test__no_verdict_in_time__the_command_ends_and_names_the_others(
    world: World, capsys: pytest.CaptureFixture[str]
) -> None:
    world.outcomes["a2"] = replace(VIEW, number=8, result="on_trial")
    with pytest.raises(click.exceptions.Exit) as ended:
        world.apply(timeout_s=0.01)
    assert (ended.value.exit_code, world.asked) == (124, ["a2"])
    error = capsys.readouterr().err
    assert "after 0.01 s apply on a2 is not done, and continues" in error
    assert error.endswith("a1, a3: not changed\n")


def test__another_configuration_comes_meanwhile__the_round_ends(world: World) -> None:
    world.outcomes["a2"] = replace(VIEW, number=9, by="bob")
    with pytest.raises(OperationError, match="a2 has failed: configuration 9 has replaced 8 meanwhile"):
        world.apply()


def test__plan_of_a_later_host_changes__the_round_ends_before_it(world: World) -> None:
    world.later_plans["a1"] = replace(REPLACE, digest="other-1")
    with pytest.raises(OperationError, match=r"the plan of a1 has changed: it was made for other files.*\na3: not"):
        world.apply()
    assert world.asked == ["a2"]


@pytest.mark.parametrize(("digest", "asked"), [("new-2", ["a2", "a1", "a3"]), ("other-2", ["a2"])])
def test__later_host_has_taken_files_by_itself__counts_only_with_the_confirmed_ones(
    world: World, digest: str, asked: list[str]
) -> None:
    world.later_plans["a1"] = ChangePlan(digest=digest)
    with suppress(OperationError):
        world.apply()
    assert world.asked == asked


@pytest.mark.parametrize("digest", ["new-1", "new-1.new-1.new-2", "new-1.new-1.new-1.new-1", "what"])
def test__digest_of_other_plans__no_host_changes(world: World, digest: str) -> None:
    with pytest.raises(ConflictError, match="has changed: "):
        world.apply(digest=digest)
    assert world.asked == []
    world.apply(digest="new-1.new-1.new-1", yes=False)
    assert len(world.asked) == 3


def test__member_of_a_host_was_given_up__the_next_hosts_do_not_change(world: World) -> None:
    world.states["a1"] = "failed"
    with pytest.raises(OperationError, match="Worker/1@a1: failed"):
        world.apply()
    assert world.asked == ["a2", "a1"]
