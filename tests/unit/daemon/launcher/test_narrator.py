"""The lines of the launcher about the registry, and about members that delay its stop."""

from __future__ import annotations

import io
import time
from dataclasses import replace

import pytest
from support.listings import member

from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.actors.messages.view import AgentView, MemberView, RegistryView
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.console import TextConsole
from quaestor_actors.daemon.launcher.narrator import Narrator

FOLLOWING = RegistryView(
    store="etcd at 10.0.0.7:2379", state="following", since=0.0, reason="", locations=4, registered=2
)


def printed(*views: RegistryView) -> list[str]:
    """Return the printed lines, without the times."""
    stream = io.StringIO()
    narrator = Narrator(ClusterSpec(name="demo"), TextConsole(stream))
    for view in views:
        narrator.changed(TreeChanged(registry=view))
    return [line.partition(" ")[2] for line in stream.getvalue().splitlines()]


def test__registry__prints_a_line_for_each_new_state() -> None:
    degraded = replace(FOLLOWING, state="degraded", reason="no answer from 10.0.0.7:2379 within 2 s")
    assert printed(
        replace(FOLLOWING, state="connecting"),
        FOLLOWING,
        replace(FOLLOWING, locations=5),
        degraded,
        replace(degraded, reason="no connection"),
        FOLLOWING,
    ) == [
        "registry     following    etcd at 10.0.0.7:2379",
        "registry     degraded     etcd at 10.0.0.7:2379: no answer from 10.0.0.7:2379 within 2 s",
        "registry     following    etcd at 10.0.0.7:2379",
    ]


def test__registry__connecting_is_printed_only_with_a_reason() -> None:
    refused = replace(FOLLOWING, state="connecting", reason="10.0.0.7:2379 refuses")
    fallback = replace(refused, state="fallback")
    assert printed(refused, fallback) == [
        "registry     connecting   etcd at 10.0.0.7:2379: 10.0.0.7:2379 refuses",
        "registry     fallback     etcd at 10.0.0.7:2379: 10.0.0.7:2379 refuses",
    ]


def test__registry__in_memory_is_not_printed() -> None:
    assert printed(replace(FOLLOWING, store="memory")) == []


class TerminalText(io.StringIO):
    """A stream that claims to be a terminal."""

    def isatty(self) -> bool:
        return True


AGENT = AgentView(agent="Worker", phase="stopping", reason="", waits_for=())


def stopping(stream: io.StringIO, *members: MemberView) -> str:
    narrator = Narrator(ClusterSpec(name="demo"), TextConsole(stream))
    narrator.changed(TreeChanged(members=members, agents=(AGENT,)))
    before = len(stream.getvalue())
    narrator.waiting(40.2)
    narrator.say("stopped")
    return stream.getvalue()[before:]


def test__stop__on_a_terminal__names_the_blocker_and_how_to_hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "200")
    soon, late = (member(number, "stopping", deadline=time.time() + 100 * number) for number in (1, 2))
    text = stopping(TerminalText(), soon, late, member(3, "stopped"), member(4))
    line, rest = text.removeprefix("\r\x1b[K").split("\r\x1b[K")
    assert line.startswith("waiting for Worker/2 and 1 more; Ctrl+C again kills members at once; killed in 3m")
    assert rest.endswith("demo         stopped\n")


def test__stop__after_the_members__waits_for_the_actors() -> None:
    assert "40 s left: waiting for the actors to end" in stopping(TerminalText(), member(1, "stopped"))


def test__stop__off_a_terminal__prints_only_changes() -> None:
    assert "waiting" not in stopping(io.StringIO(), member(1, "stopping"))
