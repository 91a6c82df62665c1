"""`--watch`, while the cluster sometimes does not answer."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from support.listings import listings

from quaestor_actors.cli.terminal.screen import TerminalProperties
from quaestor_actors.cli.terminal.watch_mode import watch_listing
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.views.listing import OutputFormat, OutputListing

APPENDED = TerminalProperties(is_terminal=False, width=None, height=None, has_colours=False)
IN_PLACE = TerminalProperties(is_terminal=True, width=80, height=24, has_colours=False)
PLAN = listings()["plan"]


def looks(*outcomes: OutputListing[Any] | BaseException) -> Callable[[], OutputListing[Any]]:
    """Return a look with these outcomes, one after the other."""
    following: Iterator[OutputListing[Any] | BaseException] = iter(outcomes)

    def look() -> OutputListing[Any]:
        outcome = next(following)
        if isinstance(outcome, BaseException):
            raise outcome
        return outcome

    return look


def watched(form: OutputFormat, screen: TerminalProperties, *outcomes: OutputListing[Any] | BaseException) -> None:
    """Watch until Ctrl+C is among the outcomes."""
    with pytest.raises(KeyboardInterrupt):
        watch_listing(looks(*outcomes, KeyboardInterrupt()), form, interval_s=0.001, screen=lambda: screen)


def test__outage__and_its_end_are_reported_once(capsys: pytest.CaptureFixture[str]) -> None:
    away = NotRunningError("no cluster is running here")
    watched(OutputFormat.TABLE, APPENDED, PLAN, away, away, PLAN)
    captured = capsys.readouterr()
    assert captured.out.count("replace  Worker/1") == 2
    said = [line.partition(" ")[2] for line in captured.err.splitlines()]
    assert said == ["no cluster is running here; waiting until it answers again", "it answers again"]


def test__outage__in_place__keeps_the_last_answer_below_a_message(capsys: pytest.CaptureFixture[str]) -> None:
    watched(OutputFormat.TABLE, IN_PLACE, PLAN, NotRunningError("no cluster is running here"))
    frames = capsys.readouterr().out.split("\x1b[H")
    assert "this is the last answer: no cluster is running here" in frames[-2].splitlines()[0]
    assert "replace  Worker/1" in frames[-2]


def test__first_look__fails_like_without_watching() -> None:
    with pytest.raises(NotRunningError):
        watch_listing(looks(NotRunningError("gone")), OutputFormat.TABLE, interval_s=0.001, screen=lambda: APPENDED)


def test__machine_forms__are_concatenated(capsys: pytest.CaptureFixture[str]) -> None:
    watched(OutputFormat.JSON, IN_PLACE, PLAN, PLAN)
    assert [json.loads(line)["cluster"] for line in capsys.readouterr().out.splitlines()] == ["demo", "demo"]
    watched(OutputFormat.TSV, APPENDED, PLAN, PLAN)
    first, second = capsys.readouterr().out.rstrip("\n").split("\n\n")
    assert first == second
    watched(OutputFormat.YAML, APPENDED, PLAN, PLAN)
    assert capsys.readouterr().out.count("---\n") == 2
