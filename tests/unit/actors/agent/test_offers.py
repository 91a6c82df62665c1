"""An old process stays until every balancer offers its successor: whole trees on the stopped clock."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.simple_tree import SimpleTree, agent, cluster, simple_tree
from thespian.actors import ActorAddress

from quaestor_actors.actors.agent.registrations import AgentRegistrations
from quaestor_actors.actors.agent.specifications import AgentSpecifications
from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.messages.agent import AgentPlan, MemberCommand
from quaestor_actors.actors.messages.launcher import ApplyClusterSpec, ConfigurationTrialEnded
from quaestor_actors.core.agent.offers import MIN_OFFER_TIMEOUT_S
from quaestor_actors.core.agent.rules import build_registrations
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.changes.planning import RunningMember, plan_change
from quaestor_actors.core.changes.verdict import ConfigurationChange
from quaestor_actors.core.member.state import Health, MemberRules, SupervisedMember
from quaestor_actors.core.registry.store_followers import BALANCER_PROPAGATION_DELAY_S
from quaestor_actors.core.spec import AgentSpec, BalancerSpec, RecyclingSpec, StoreSpec
from quaestor_actors.core.states import MemberState

Start = Callable[..., SimpleTree]

FREE = agent("Web", ports=(), recycling=RecyclingSpec(settle_s=0.0))
STOPS_FIRST = replace(FREE, recycling=RecyclingSpec(settle_s=0.0, max_surge=0))


@pytest.fixture
def begin(tmp_path: Path) -> Iterator[Start]:
    with ExitStack() as stack:

        def run(*agents: AgentSpec, **changes: Any) -> SimpleTree:
            spec = cluster(*agents, **{"balancer": BalancerSpec(frontends=2), **changes})
            tree = stack.enter_context(simple_tree(tmp_path, spec))
            tree.bystander.has_changed = True
            tree.world.usual_health = Health.SERVING
            tree.pass_time(1.0)
            return tree

        yield run


def withhold_new(tree: SimpleTree) -> Callable[[], None]:
    """Let one frontend withhold all locations that it does not know yet; return what ends that."""
    known = set(tree.discoverable)
    tree.world.withholds = lambda frontend, each: frontend == 2 and each.location.port not in known
    return lambda: setattr(tree.world, "withholds", lambda *_: False)


def alive(tree: SimpleTree) -> set[int]:
    return {process.pid for processes in tree.members.values() for process in processes}


def test__rolling_restart__each_old_process_stays_until_all_frontends_offer_its_successor(begin: Start) -> None:
    tree = begin(FREE)
    old, offer = alive(tree), withhold_new(tree)
    tree.command(MemberCommand.RESTART_ROLLING, "Web")
    tree.pass_time(3.0)
    assert old < alive(tree)
    assert len(tree.discoverable) == 3
    assert "its new process is not offered yet: balancer/2 does not offer Web" in tree.shown("Web/1").reason
    offer()
    tree.pass_time(2.0)
    assert (len(alive(tree)), old & alive(tree)) == (2, set())
    assert "not offered" not in tree.shown("Web/1").reason


def test__many_agents_ask_at_once__a_balancer_answers_them_together_and_each_gets_its_own_answer(begin: Start) -> None:
    names = [f"Web{number}" for number in range(20)]
    tree = begin(*(agent(name, count=1, ports=(), recycling=FREE.recycling) for name in names))
    withhold_new(tree)
    tree.command(MemberCommand.RESTART_ROLLING, "all")
    tree.pass_time(6.0)
    tree.splits_batches = False
    before = [each.looks for each in tree.world.balancers]
    tree.pass_time(2.0)
    assert all(0 < each.looks - looks < len(names) for each, looks in zip(tree.world.balancers, before, strict=True))
    for name in names:
        assert f"does not offer {name} at" in tree.shown(f"{name}/1").reason


@pytest.mark.parametrize(("spec", "kept"), [(FREE, 2), (STOPS_FIRST, 1)], ids=["successor", "stops first"])
def test__rolling_restart__fails_with_the_reason_of_the_balancer(begin: Start, spec: AgentSpec, kept: int) -> None:
    tree = begin(spec)
    old = alive(tree)
    withhold_new(tree)
    tree.command(MemberCommand.RESTART_ROLLING, "Web")
    tree.pass_time(MIN_OFFER_TIMEOUT_S + 2)
    (aborted,) = (each.aborted for each in tree.status().agents if each.aborted)
    assert "not offered within 10 s: balancer/2 " in aborted
    assert aborted.endswith("its request capacity is 0; Web/2 not restarted")
    assert (len(alive(tree)), len(old & alive(tree))) == (2, kept)


@pytest.mark.parametrize(("actor", "kept"), [("agents", 1), ("registry", 2), ("balancer/2", 2), ("root", 2)])
def test__actor_dies_meanwhile__the_wait_goes_on(begin: Start, actor: str, kept: int) -> None:
    tree = begin(FREE if kept == 2 else STOPS_FIRST, stores=(StoreSpec(endpoints=(("etcd", 2379),)),))
    old, offer = alive(tree), withhold_new(tree)
    tree.command(MemberCommand.RESTART_ROLLING, "Web")
    tree.pass_time(1.0)
    tree.kill(actor)
    tree.pass_time(3.0)
    assert len(old & alive(tree)) == kept
    offer()
    tree.pass_time(5.0)
    assert (len(alive(tree)), old & alive(tree)) == (2, set())


def test__frontend_that_hangs__is_named(begin: Start) -> None:
    tree = begin(FREE)
    old = alive(tree)
    tree.hang(tree.process_of_actor("balancer/2"))
    tree.command(MemberCommand.RESTART_ROLLING, "Web")
    tree.pass_time(4.0)
    assert old < alive(tree)
    assert tree.shown("Web/1").reason.endswith("the actor balancer/2 does not answer within 1.5 s")


def test__cluster_with_etcd_and_no_balancer__gives_the_followers_of_etcd_a_moment(begin: Start) -> None:
    tree = begin(FREE, balancer=None, stores=(StoreSpec(endpoints=(("etcd", 2379),)),))
    old = alive(tree)
    tree.command(MemberCommand.RESTART_ROLLING, "Web/1")
    tree.pass_time(BALANCER_PROPAGATION_DELAY_S * 0.9)
    assert old < alive(tree)
    tree.pass_time(BALANCER_PROPAGATION_DELAY_S)
    assert len(old & alive(tree)) == 1


def test__members_that_no_balancer_offers__are_replaced_without_delay(begin: Start) -> None:
    tree = begin(FREE)
    old = alive(tree)
    tree.world.withholds = lambda *_: True
    tree.command(MemberCommand.RESTART_ROLLING, "Web")
    assert not old & alive(tree)


@pytest.mark.parametrize(("spec", "kept"), [(FREE, 2), (STOPS_FIRST, 1)], ids=["successor", "stops first"])
def test__replacement_without_a_trial__waits_without_a_limit(begin: Start, spec: AgentSpec, kept: int) -> None:
    """As in a rollback: there is no other configuration to return to."""
    tree = begin(spec)
    old, offer = alive(tree), withhold_new(tree)
    tree.reload(replace(tree.spec, agents=(replace(spec, arguments="v2"),)))
    tree.pass_time(3 * MIN_OFFER_TIMEOUT_S)
    assert len(old & alive(tree)) == kept
    offer()
    tree.pass_time(2.0)
    assert (len(alive(tree)), old & alive(tree)) == (2, set())


def try_out(tree: SimpleTree, new: AgentSpec) -> None:
    """Begin a change as the launcher does."""
    spec = replace(tree.spec, agents=(new,))
    steps = plan_change(tree.spec, None, spec, dict.fromkeys(tree.members, RunningMember())).steps
    tree.send(
        tree.root,
        ApplyClusterSpec(spec=spec, change=ConfigurationChange(number=2, previous_spec=tree.spec, steps=steps)),
    )
    tree.settle()


def verdicts(tree: SimpleTree) -> list[str]:
    return [each.verdict.error for each in tree.heard if isinstance(each, ConfigurationTrialEnded)]


CHANGES = {
    "successor": (FREE, replace(FREE, arguments="v2"), 2),
    "stops first": (STOPS_FIRST, replace(STOPS_FIRST, arguments="v2"), 1),
    "rename": (FREE, replace(FREE, agent_type="Shop"), 2),
    "scale down": (STOPS_FIRST, replace(STOPS_FIRST, arguments="v2", process_count=1), 1),
}


@pytest.mark.parametrize("is_offered_in_time", [True, False])
@pytest.mark.parametrize("name", CHANGES)
def test__change__is_good_only_when_its_processes_are_offered(
    begin: Start, name: str, *, is_offered_in_time: bool
) -> None:
    first, new, kept = CHANGES[name]
    tree = begin(first)
    old, offer = alive(tree), withhold_new(tree)
    try_out(tree, new)
    tree.pass_time(1.0)
    assert (verdicts(tree), len(old & alive(tree))) == ([], kept)
    if is_offered_in_time:
        offer()
        tree.pass_time(1.0)
        assert verdicts(tree) == [""]
    else:
        tree.pass_time(MIN_OFFER_TIMEOUT_S + 1)
        (failure,) = verdicts(tree)
        assert failure.startswith(f"{new.agent_type}/1: its new process was not offered within 10 s: balancer/2 ")
        assert len(old & alive(tree)) == kept


def test__process_that_is_withheld_while_it_settles__proves_nothing(begin: Start) -> None:
    tree = begin(FREE)
    known = set(tree.discoverable)
    try_out(tree, replace(FREE, agent_type="Shop", recycling=RecyclingSpec(settle_s=2.0)))
    tree.pass_time(1.0)
    tree.world.withholds = lambda _, each: each.location.port not in known
    tree.pass_time(2.0)
    assert verdicts(tree) == []


def test__at_rest__nobody_is_asked(begin: Start) -> None:
    tree = begin(STOPS_FIRST)
    try_out(tree, replace(STOPS_FIRST, arguments="v2"))
    tree.pass_time(1.0)
    assert verdicts(tree) == [""]
    tree.world.withholds = lambda *_: pytest.fail("a balancer was asked")
    tree.pass_time(10.0)


def test__drained_agent__may_change_to_a_version_that_is_withheld(begin: Start) -> None:
    tree = begin(FREE)
    tree.command(MemberCommand.DRAIN, "Web")
    withhold_new(tree)
    try_out(tree, replace(FREE, arguments="v2"))
    assert verdicts(tree) == [""]


def test__successor_on_a_shared_port__is_no_new_location_for_the_balancers(tmp_path) -> None:
    sent: list[Any] = []
    owner, registry = TreeActor(), ActorAddress(None)
    owner.send = lambda _, message: sent.append(message.registrations)
    member = SupervisedMember(member_id="Web/1", state=MemberState.SERVING, port=5001)
    old, new = (AgentState(members={"Web/1": replace(member, incarnation=incarnation)}) for incarnation in (1, 2))
    specs = AgentSpecifications(AgentPlan(spec=FREE, member_rules=MemberRules(), heartbeat_interval_s=1), tmp_path)
    registrations = AgentRegistrations(owner, specs)
    registrations.attach_registry(registry, 1, old)
    registrations.switch_to_successor("Web/1")
    registrations.sync_registrations(new)
    registrations.attach_registry(registry, 2, new)
    assert sent == [build_registrations(FREE, 5001, 1)] * 2
