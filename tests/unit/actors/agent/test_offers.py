"""How often supervisors ask the balancers about their successors."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.simple_tree import SimpleTree, agent, cluster, simple_tree
from support.tree_changes import TreeChanges
from thespian.actors import ActorAddress

from quaestor_actors.actors.agent.registrations import Registrations
from quaestor_actors.actors.agent.specifications import Specifications
from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.messages.agent import AgentPlan, MemberCommand, RegistryAvailable
from quaestor_actors.core.agent.rules import build_registrations
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.member.state import Health, Member, MemberRules
from quaestor_actors.core.spec import AgentSpec, BalancerSpec, RecyclingSpec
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


def test__at_rest__nobody_is_asked(begin: Start) -> None:
    tree = begin(STOPS_FIRST)
    (changes := TreeChanges(tree)).begin(replace(STOPS_FIRST, arguments="v2"))
    changes.commit()
    looks = [each.looks for each in tree.world.balancers]
    tree.world.withholds = lambda *_: pytest.fail("a balancer was asked")
    tree.pass_time(10.0)
    assert all(looks)
    assert [each.looks for each in tree.world.balancers] == looks


def test__successor_on_a_shared_port__is_no_new_location_for_the_balancers(tmp_path) -> None:
    sent: list[Any] = []
    owner, registry = TreeActor(), ActorAddress(None)
    owner.send = lambda _, message: sent.append(message.registrations)
    member = Member(member_id="Web/1", state=MemberState.SERVING, port=5001)
    old, new = (AgentState(members={"Web/1": replace(member, incarnation=incarnation)}) for incarnation in (1, 2))
    specs = Specifications(AgentPlan(spec=FREE, member_rules=MemberRules(), heartbeat_interval_s=1), tmp_path)
    owner.specs, owner.plan, owner.state = specs, specs.plan, old
    registrations = Registrations(owner)
    registrations.attach(RegistryAvailable(registry=registry, connection=1))
    owner.state = new
    registrations.promote("Web/1")
    registrations.sync()
    registrations.attach(RegistryAvailable(registry=registry, connection=2))
    assert sent == [build_registrations(FREE, 5001, 1)] * 2
