"""Alerts that need a part which the simulated cluster lacks: actors of users, certificates, and the API."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime, timedelta

import pytest
from support.simple_alerts import Receivers
from support.simple_tree import SimpleTree, agent, receiver

from quaestor_actors.actors.alerts import notifier_actor
from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.core.alerts.links import PageAddresses
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.restart import RestartType
from quaestor_actors.core.spec import ActorSpec
from quaestor_actors.daemon.root import child_plans

Start = Callable[..., SimpleTree]
UNPROBED = ProbeSpec(kind=ProbeKind.NONE)


def test__actor_that_crashes_again_and_again__is_told(start: Start) -> None:
    broken = ActorSpec(name="Broken", class_name="support.user_actors:Missing", restart=RestartType.PERMANENT)
    tree = start(agent(), notify=(receiver(),), actors=(broken,))
    people = Receivers(tree.world, tree.directory / "logs")
    tree.pass_time(300.0)
    assert people.heard == ["trigger: Broken is unhealthy"]


def test__renewed_certificate__ends_its_incident_within_a_minute(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    tree = start(agent(count=1, probe=UNPROBED), notify=(receiver(),))
    people, now = Receivers(tree.world, tree.directory / "logs"), datetime.fromtimestamp(tree.clock.wall_clock(), UTC)
    validity = [now - timedelta(days=89), now + timedelta(days=1)]
    monkeypatch.setattr(child_plans, "list_certificates", lambda _: (("own.pem", "own.key"),))
    monkeypatch.setattr(notifier_actor, "read_validity_period", lambda *_: validity)
    tree.kill("notifier")
    tree.pass_time(10.0)
    validity[:] = now, now + timedelta(days=90)
    tree.pass_time(60.0)
    assert [(each["action"], each["kind"]) for each in people.alerts] == [
        ("trigger", "certificate"),
        ("resolve", "certificate"),
    ]


# Restarts


# Crash loops


def crash(tree: SimpleTree, times: int, period_s: float, *, code: int = 3) -> None:
    """Let the process of Worker/1 end at regular intervals."""
    for _ in range(times):
        tree.processes.exit(tree.member("Worker/1"), code=code)
        wait(tree, period_s)


def wait(tree: SimpleTree, seconds: float) -> None:
    """Let time pass, and skip the middle of a long time."""
    tree.pass_time(min(seconds, 40.0))
    if seconds > 40.0:
        tree.jump(seconds - 40.0)


def test__alert_and_its_end__link_to_the_member(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    # Without a server for it, the tree has no API.
    monkeypatch.setattr(child_plans, "list_page_addresses", lambda *_: PageAddresses(usual="https://ops/q"))
    tree = start(agent(count=1, probe=UNPROBED), notify=(receiver(),))
    people = Receivers(tree.world, tree.directory / "logs")
    crash(tree, 3, 33.0)
    tree.command(MemberCommand.STOP, "Worker/1")
    tree.pass_time(5.0)
    assert [each["link"] for each in people.alerts] == ["https://ops/q/#member=Worker/1"] * 2


# Silences
