"""A release that passes its health check, and fails its calls, fails the change: whole trees on the stopped clock."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest
from support.bystander import member_of
from support.simple_traffic import SimpleTraffic
from support.simple_tree import SimpleTree, agent, cluster, simple_tree

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.actors.messages.launcher import ApplyClusterSpec, ConfigurationTrialEnded
from quaestor_actors.core.changes.planning import RunningMember, plan_change
from quaestor_actors.core.changes.verdict import Canary, ChangeVerdict, ConfigurationChange
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.spec import AgentSpec, BalancerSpec, RecyclingSpec

SETTLE_S = 2.0
WEB = agent("Web", count=3, ports=(), recycling=RecyclingSpec(settle_s=SETTLE_S))
ALONE = replace(WEB, process_count=1)
OTHER = replace(WEB, agent_type="Other")
STOPS_FIRST = replace(WEB, recycling=RecyclingSpec(settle_s=SETTLE_S, max_surge=0))
KINDS = {
    "successor": WEB,
    "one member": ALONE,
    "stops first": STOPS_FIRST,
    "one member that never runs twice": replace(ALONE, never_run_twice=True),
    "one member that stops first on a fixed port": replace(STOPS_FIRST, process_count=1, ports=(5001,)),
}
PROMPT_S = 7.0
"""Covers the first probation of an ejected process."""
ONE = Canary(count=1)


class Site:
    """A tree under load, whose processes fail as `old` and `new` say."""

    def __init__(self, tree: SimpleTree, calls_per_s: float) -> None:
        self.tree = tree
        self.old: dict[str, float] = {}
        self.new: dict[str, float] = {}
        """The error rates by member; the empty name stands for all others."""
        self.first = set(self.alive)
        for balancer in tree.world.balancers:
            balancer.traffic = self.make_traffic(calls_per_s)
        tree.world.make_traffic = lambda: self.make_traffic(calls_per_s)
        self.wait(0.0)

    def make_traffic(self, calls_per_s: float) -> SimpleTraffic:
        return SimpleTraffic(calls_per_s=calls_per_s, error_rate=self._error_rate, now=self.tree.clock.now())

    def _error_rate(self, port: int) -> float:
        process = [each for each in self.tree.spawned if each.port == port][-1]
        rates = self.old if process.pid in self.first else self.new
        return rates.get(member_of(process), rates.get("", 0.0))

    @property
    def alive(self) -> set[int]:
        return {process.pid for processes in self.tree.members.values() for process in processes}

    @property
    def verdicts(self) -> list[ChangeVerdict]:
        return [each.verdict for each in self.tree.heard if isinstance(each, ConfigurationTrialEnded)]

    @property
    def fault(self) -> str:
        return next((each.error for each in self.verdicts if each.error), "")

    def wait(self, seconds: float) -> None:
        self.tree.pass_time(seconds)
        for balancer in self.tree.world.balancers:
            balancer.follow_traffic()

    def change(self, *agents: AgentSpec, canary: Canary | None = None) -> None:
        """Begin a change as the launcher does; without agents, the first one gets other arguments."""
        tree, (first, *others) = self.tree, self.tree.spec.agents
        spec = replace(tree.spec, agents=agents or (replace(first, arguments="v2"), *others))
        steps = plan_change(tree.spec, None, spec, dict.fromkeys(tree.members, RunningMember())).steps
        tree.send(
            tree.root,
            ApplyClusterSpec(
                spec=spec, change=ConfigurationChange(number=2, previous_spec=tree.spec, steps=steps, canary=canary)
            ),
        )
        tree.settle()


Start = Callable[..., Site]


@pytest.fixture
def begin(tmp_path: Path) -> Iterator[Start]:
    with ExitStack() as stack:

        def run(*agents: AgentSpec, calls_per_s: float = 50.0, old: dict[str, float] | None = None) -> Site:
            tree = stack.enter_context(simple_tree(tmp_path, cluster(*agents, balancer=BalancerSpec(frontends=2))))
            tree.bystander.has_changed = True
            tree.world.usual_health = Health.SERVING
            tree.pass_time(1.0)
            site = Site(tree, calls_per_s)
            site.old = old or {}
            site.wait(5.0)
            return site

        yield run


@pytest.mark.parametrize("rate", [1.0, 0.3])
@pytest.mark.parametrize("kind", KINDS)
def test__bad_release__fails_the_change_with_the_numbers_of_both_versions(begin: Start, kind: str, rate: float) -> None:
    site = begin(KINDS[kind])
    site.new = {"": rate}
    site.change()
    site.wait(PROMPT_S)
    assert re.fullmatch(
        r"Web/1: its new process failed \d+ of \d+ calls of Web, and the old version 0 of \d+", site.fault
    )
    assert len(site.first - site.alive) == (kind not in {"successor", "one member"})


@pytest.mark.parametrize(
    ("old", "new", "calls_per_s"),
    [
        ({}, {}, 50),
        ({"": 0.4}, {"": 0.4}, 50),
        ({"": 1.0}, {"": 0.2}, 50),
        ({"Web/1": 1.0}, {}, 50),
        ({}, {"": 1.0}, 0),
    ],
    ids=["no errors", "both fail alike", "it mends", "an old member is bad", "no calls"],
)
@pytest.mark.parametrize("kind", KINDS)
def test__release_that_is_no_worse__passes_after_the_settling_time(
    begin: Start, kind: str, old: dict[str, float], new: dict[str, float], calls_per_s: float
) -> None:
    site = begin(KINDS[kind], old=old, calls_per_s=calls_per_s)
    site.new = new
    site.change()
    site.wait(SETTLE_S + 0.1)
    assert site.verdicts == [ChangeVerdict(number=2)]


def test__few_calls__the_change_waits_until_they_are_enough(begin: Start) -> None:
    site = begin(ALONE, calls_per_s=2.0)
    site.new = {"": 1.0}
    site.change()
    site.wait(12.0)
    assert ("its new process failed" in site.fault, site.alive) == (True, site.first)


@pytest.mark.parametrize(("spec", "kept"), [(WEB, 3), (STOPS_FIRST, 2)], ids=["successor", "stops first"])
def test__errors_in_the_step_replace__fail_the_change(begin: Start, spec: AgentSpec, kept: int) -> None:
    site = begin(replace(spec, process_count=4))
    site.new = {"Web/2": 1.0}
    # As programs that need a second to start.
    started, now = dict.fromkeys(site.tree.discoverable, 0.0), site.tree.clock.now
    site.tree.world.withholds = lambda _, each: now() < started.setdefault(each.location.port, now()) + 1.0
    site.change()
    site.wait(SETTLE_S + 1.0 + PROMPT_S)
    assert site.fault.startswith("Web/2: its new process failed")
    assert len(site.first & site.alive) == kept


@pytest.mark.parametrize("kind", KINDS)
def test__canary_that_begins_to_fail__fails_also_after_actors_have_died(begin: Start, kind: str) -> None:
    site = begin(KINDS[kind])
    site.change(canary=ONE)
    site.wait(25.0)
    assert site.verdicts == [ChangeVerdict(number=2, is_canary=True)]
    site.tree.kill("agents")
    site.tree.kill("balancer")
    site.wait(3.0)
    site.new, canary = {"": 1.0}, site.tree.member("Web/1")
    site.wait(PROMPT_S)
    assert site.fault.startswith("Web/1: its new process failed")
    assert not canary.is_alive


@pytest.mark.parametrize("kind", ["successor", "stops first", "one member"])
def test__promote__does_not_get_past_a_failing_canary(begin: Start, kind: str) -> None:
    site = begin(KINDS[kind])
    site.change(canary=ONE)
    site.wait(SETTLE_S + 1.0)
    site.new, kept = {"": 1.0}, site.first & site.alive
    site.wait(0.7)
    assert not site.fault
    site.change()
    site.wait(PROMPT_S)
    assert [bool(each.error) for each in site.verdicts if not each.is_canary] == [True]
    assert kept <= site.alive


@pytest.mark.parametrize("fail", [("new",), ("old", "new")], ids=["a moment of errors", "an outage of all"])
def test__canary__survives(begin: Start, fail: tuple[str, ...]) -> None:
    site = begin(WEB)
    site.change(canary=ONE)
    site.wait(10.0)
    for version in fail:
        setattr(site, version, {"": 1.0})
    site.wait(0.3 if len(fail) == 1 else 15.0)
    site.old = site.new = {}
    site.wait(15.0)
    assert not site.fault


def test__outage_that_begins_before_the_last_old_member_leaves__counts_against_neither(begin: Start) -> None:
    site = begin(ALONE)
    site.old = site.new = {"": 1.0}
    site.change(canary=ONE)
    site.wait(15.0)
    assert site.verdicts == [ChangeVerdict(number=2, is_canary=True)]


def test__frontend_that_hangs__another_one_gives_the_numbers(begin: Start) -> None:
    site = begin(WEB)
    site.change(canary=ONE)
    site.wait(SETTLE_S + 1.0)
    site.tree.hang(site.tree.process_of_actor("balancer"))
    site.wait(3.0)
    site.new = {"": 1.0}
    site.wait(12.0)
    assert site.fault.startswith("Web/1: its new process failed")


def test__renamed_agent__is_compared_with_the_members_that_it_replaces(begin: Start) -> None:
    site = begin(WEB)
    site.new = {"": 1.0}
    site.change(replace(WEB, agent_type="Shop"))
    site.wait(PROMPT_S)
    assert (site.fault[:5], site.alive) == ("Shop/", site.first)


def test__second_service_of_an_agent__is_compared_by_itself(begin: Start) -> None:
    site = begin(replace(WEB, service_names=("Web", "Admin")))
    site.new = {"": 1.0}
    site.change(replace(WEB, service_names=("Shop", "Admin"), arguments="v2"))
    site.wait(PROMPT_S)
    assert "calls of Admin," in site.fault


@pytest.mark.parametrize("added", [(replace(WEB, process_count=4),), (WEB, OTHER)], ids=["member", "agent"])
def test__addition__has_no_old_version(begin: Start, added: tuple[AgentSpec, ...]) -> None:
    site = begin(WEB)
    site.new = {"": 1.0}
    site.change(*added)
    site.wait(SETTLE_S + 0.1)
    assert site.verdicts == [ChangeVerdict(number=2)]


def test__other_agent_of_the_service__is_not_the_old_version(begin: Start) -> None:
    site = begin(ALONE, OTHER, old={"Web/1": 1.0})
    site.new = {"": 1.0}
    site.change(canary=ONE)
    site.wait(20.0)
    assert site.verdicts == [ChangeVerdict(number=2, is_canary=True)]


def test__rolling_restart__is_not_aborted(begin: Start) -> None:
    site = begin(WEB)
    site.new = {"": 1.0}
    site.tree.command(MemberCommand.RESTART_ROLLING, "Web")
    site.wait(1.0)
    assert not site.first & site.alive


def test__after_the_commit__nobody_is_asked(begin: Start) -> None:
    site = begin(WEB)
    site.change()
    site.wait(SETTLE_S + 0.1)
    site.tree.reload(replace(site.tree.spec, agents=(replace(WEB, arguments="v2"),)))
    looks = [each.looks for each in site.tree.world.balancers]
    site.wait(10.0)
    assert [each.looks for each in site.tree.world.balancers] == looks
    assert all(looks)
