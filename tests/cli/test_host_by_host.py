"""A configuration goes from host to host: what the command does with the answers, and how it ends."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import click
import pytest
from support.listings import SHOWN, host

from quaestor_actors.actors.messages.configuration import ConfigurationReply, ConfigurationRequest
from quaestor_actors.actors.messages.view import ConfigurationView, HostView
from quaestor_actors.cli.acting import rounds
from quaestor_actors.cli.commands import host_by_host
from quaestor_actors.core.operator.plan import Action, Plan
from quaestor_actors.errors import ConflictError, OperationError

REPLACE = Plan(actions=(Action(subject="Worker/1", verb="replace", detail="its arguments"),))
VIEW = ConfigurationView(number=7, result="good", reason="", at=0.0, by="ann", how="apply", former=7)


class World:
    """Three hosts that answer at once."""

    def __init__(self) -> None:
        self.asked: list[str] = []
        self.refusals: dict[str, str] = {}
        self.views = {f"a{number}": VIEW for number in (1, 2, 3)}
        self.outcomes: dict[str, ConfigurationView] = {}
        self.lost: set[str] = set()

    def status(self, _directory: Path) -> dict[str, HostView]:
        return {
            name: host(name, "lost", reason="not heard any more", is_current=False)
            if name in self.lost
            else host(name, "joined", tree=replace(SHOWN.tree, change=view), is_current=True)
            for name, view in self.views.items()
        }

    def ask(self, directory: Path, asks: Mapping[str, ConfigurationRequest], **_: Any) -> tuple[Any, Any]:
        answers = {}
        for name, request in asks.items():
            reply = ConfigurationReply(request_id="", refusal=self.refusals.get(name, ""))
            if request.only_plans:
                reply = replace(reply, plan=REPLACE)
            else:
                self.asked.append(name)
                reply = replace(reply, number=8)
                self.views[name] = self.outcomes.get(name, replace(VIEW, number=8))
            answers[name] = reply
        return self.status(directory), answers

    def apply(self, hosts: str = "all", confirm: Callable[[], None] | None = None, timeout_s: float = 9.0) -> None:
        request = ConfigurationRequest(request_id="", by="ann")
        host_by_host.carry_out(rounds.begin(Path("shop"), hosts, request, timeout_s), confirm)


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    made = World()
    monkeypatch.setattr(rounds, "own_host", lambda _: "a2")
    monkeypatch.setattr(rounds, "ask_hosts", made.ask)
    for module in (rounds, host_by_host):
        monkeypatch.setattr(module, "ask_status", made.status)
    return made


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
    assert str(failed.value) == f"a1 has failed: 8 failed\na3: not changed; a2: changed; {back}"


def test__a_host_refuses_it_or_the_user_does__no_host_changes(world: World) -> None:
    def no() -> None:
        raise click.exceptions.Exit(1)

    with pytest.raises(click.exceptions.Exit):
        world.apply(confirm=no)
    world.refusals["a3"] = "there is no program w.py"
    with pytest.raises(ConflictError, match=r"^a3: there is no program w\.py\nnothing was done on any host$"):
        world.apply()
    assert world.asked == []


def test__a_host_is_lost__is_left_out_of_all__and_refused_by_name(world: World) -> None:
    world.lost = {"a3"}
    with pytest.raises(OperationError, match="a3, which is lost: not heard any more; nothing was done"):
        world.apply("a1,a3")
    assert world.asked == []
    with pytest.raises(OperationError, match="not all hosts have the configuration"):
        world.apply()
    assert world.asked == ["a2", "a1"]


def test__no_verdict_in_time__the_command_ends_and_names_the_others(
    world: World, capsys: pytest.CaptureFixture[str]
) -> None:
    world.outcomes["a2"] = replace(VIEW, number=8, result="on_trial")
    with pytest.raises(click.exceptions.Exit) as ended:
        world.apply(timeout_s=0.01)
    assert (ended.value.exit_code, world.asked) == (124, ["a2"])
    assert "after 0.01 s a2 continues the change; a1, a3: not changed" in capsys.readouterr().err


def test__another_configuration_comes_meanwhile__the_round_ends(world: World) -> None:
    world.outcomes["a2"] = replace(VIEW, number=9, by="bob")
    with pytest.raises(OperationError, match="a2 has failed: configuration 9 came there meanwhile, by bob"):
        world.apply()
