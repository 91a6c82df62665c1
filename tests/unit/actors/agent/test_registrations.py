"""Changed settings of registrations in a running cluster have the same result as in a new one."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import fields, replace
from pathlib import Path
from typing import Any

import pytest
from support.simple_tree import FIRST_PORT, SimpleTree, agent, cluster, simple_tree

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.core.location import ClientTls, Registration
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.registry.store_keys import LOCATION_KEY_PREFIX
from quaestor_actors.core.spec import (
    AgentSpec,
    BalancerSpec,
    ClusterSpec,
    OutputSpec,
    RecyclingSpec,
    RestartSpec,
    ShutdownAction,
    StopSpec,
    StoreSpec,
)

FOREIGN = f"{LOCATION_KEY_PREFIX}/Worker/far/9001/https"
Begin = Callable[[ClusterSpec], SimpleTree]
Seen = tuple[set[tuple[Any, ...]], set[str]]

STORE = StoreSpec(endpoints=(("etcd", 2379),))
WORKER = agent(service_names=("Worker", "Admin"))
OTHER = agent("Other", count=1, first_port=6001)
STATIC = AgentSpec(agent_type="Elsewhere", ports=(7001,), host_name="far", service_names=("Far",))
SPEC = cluster(WORKER, OTHER, stores=(STORE,))
"""The cluster that each change below begins with."""

OF_AGENTS: dict[str, Any] = {
    "agent_type": "Renamed",
    "executable": "/bin/other",
    "arguments": "--new",
    "environment": (("A", "b"),),
    "process_count": 1,
    "ports": (FIRST_PORT + 10, FIRST_PORT + 11),
    "host_name": "10.0.0.7",
    "use_tls": True,
    "tls": ClientTls(ca_certificate_file="/ca.pem"),
    "service_names": ("Worker", "New"),
    "working_directory": "/srv",
    "release": "/srv/2",
    "user": "app",
    "umask": 0o27,
    "rlimits": (("nofile", 1024),),
    "memory_limit_bytes": 10**8,
    "cpu_limit": 0.5,
    "never_run_twice": True,
    "min_process_count": 1,
    "idle_s": 5.0,
    "max_call_s": 5.0,
    "max_run_s": 60.0,
    "limit_places": (("cpuLimit", "file:1:1: agents[0].cpuLimit"),),
    "output": OutputSpec(files=1),
    "probe": ProbeSpec(kind=ProbeKind.NONE),
    "startup_deadline_s": 9.0,
    "start_concurrency": 1,
    "depends_on": (),
    "restart": RestartSpec(),
    "stop": StopSpec(drain_s=1.0),
    "recycling": RecyclingSpec(max_unavailable=2),
    "essential": True,
    "significant": True,
    "exclude_from_registry": True,
    "shutdown_action": ShutdownAction.NONE,
    "places": ("/srv/nowhere",),
    "links": (("/srv/current", "/srv/42"),),
    "is_program_found": True,
    "secrets": (("PASSWORD", "new"),),
    "member_values": ("a", "b", "c"),
    "missing_env_file": "/srv/nowhere.env",
}
"""Another value for each field of an agent, except those of floating agents and jobs."""

OF_FLOATING = {"hosts", "floating", "numbers", "tokens", "step_digest"}


def agent_change(name: str) -> ClusterSpec:
    changes = {name: OF_AGENTS[name]} | ({"ports": (FIRST_PORT,)} if name == "process_count" else {})
    return replace(SPEC, agents=(replace(WORKER, **changes), OTHER))


CHANGES = {
    **{name: agent_change(name) for name in OF_AGENTS},
    "free ports": replace(SPEC, agents=(replace(WORKER, ports=()), OTHER)),
    "address and program": replace(
        SPEC, agents=(replace(WORKER, use_tls=True, service_names=("New",), arguments="--tls", host_name="b"), OTHER)
    ),
    "authorities of a service": replace(
        SPEC, agents=(replace(WORKER, use_tls=True, tls=ClientTls(ca_certificate_file="/ca.pem")), OTHER)
    ),
    "agent removed": replace(SPEC, agents=(OTHER,)),
    "agent added": replace(SPEC, agents=(WORKER, OTHER, agent("Third", count=1, first_port=8001))),
    "ports exchanged": replace(SPEC, agents=(replace(WORKER, ports=(6001, 5002)), replace(OTHER, ports=(FIRST_PORT,)))),
    "external services": replace(SPEC, static_agents=(STATIC,)),
    "no store": replace(SPEC, stores=()),
    "another user at the store": replace(SPEC, stores=(replace(STORE, user="quaestor"),)),
    "another endpoint": replace(SPEC, stores=(replace(STORE, endpoints=(("other", 2379),)),)),
    "balancer": replace(SPEC, balancer=BalancerSpec(port=5151)),
}


@pytest.fixture
def begin(tmp_path: Path) -> Any:
    with ExitStack() as opened:
        folders = iter(range(100))

        def begun(spec: ClusterSpec) -> SimpleTree:
            folder = tmp_path / str(next(folders))
            folder.mkdir()
            tree = opened.enter_context(simple_tree(folder, spec))
            # Another cluster has registered it. The agents here determine how to connect to it.
            tree.world.loop.run_until_complete(tree.world.store.put(FOREIGN, "Worker"))
            tree.world.usual_health = Health.SERVING
            tree.settle()
            tree.pass_time(3.0)
            return tree

        yield begun


def seen(tree: SimpleTree) -> Seen:
    """Return the registrations of the balancer and the store, with one value for all ephemeral ports."""
    chosen = {port for each in tree.spec.agents for port in each.ports} | {7001}
    known = tree.world.balancers[-1].known
    registered = {
        (at.host_name, at.service_name, at.port if at.port in chosen else "any", at.use_tls, known[at].tls)
        for at in known
    }
    assert len(registered) == len(known) or not all(each.ports for each in tree.spec.agents)
    listing = tree.world.loop.run_until_complete(tree.world.store.range(LOCATION_KEY_PREFIX))
    keys = {entry.key for entry in listing.entries}
    return registered, keys if all(each.ports for each in tree.spec.agents) else {str(len(keys))}


def here(tree: SimpleTree) -> dict[int, Registration]:
    """Return the locations of this machine that the balancer returns to clients, by port."""
    return {port: each for port, each in tree.discoverable.items() if each.location.host_name != "far"}


def test__every_field_of_an_agent__is_covered_by_the_changes() -> None:
    assert {field.name for field in fields(AgentSpec)} - OF_FLOATING - {"job"} == OF_AGENTS.keys()


@pytest.mark.long
@pytest.mark.parametrize("name", CHANGES)
def test__change_of_a_running_cluster__leads_to_the_state_of_a_new_one(begin: Begin, name: str) -> None:
    tree = begin(SPEC)
    before = seen(tree)
    tree.reload(CHANGES[name])
    tree.pass_time(15.0)
    after = seen(tree)
    tree.reload(SPEC)
    tree.pass_time(15.0)
    assert seen(tree) == before, "and back"
    assert after == seen(begin(CHANGES[name]))


@pytest.mark.parametrize(
    ("name", "steps"),
    [("host_name", 8), ("exclude_from_registry", 0), ("service_names", 4), ("use_tls", 4), ("agent_type", 0)],
)
def test__supervisor_that_dies_after_the_change__leads_to_the_same_state(begin: Begin, name: str, steps: int) -> None:
    tree = begin(SPEC)
    tree.dies_after = ("agent/Worker", steps)
    tree.reload(CHANGES[name])
    tree.pass_time(15.0)
    after = seen(tree)
    assert after == seen(begin(CHANGES[name]))


def test__excluded_agent__leaves_the_answers_at_once_and_its_members_run_on(begin: Begin) -> None:
    tree = begin(SPEC)
    pids = tree.pids
    tree.reload(CHANGES["exclude_from_registry"])
    assert sorted(here(tree)) == [6001]
    tree.reload(SPEC)
    assert sorted(here(tree)) == [5001, 5002, 6001]
    assert tree.pids == pids


def test__changed_host_name__every_member_has_one_location_while_they_are_replaced(begin: Begin) -> None:
    tree = begin(SPEC)
    tree.world.healths = {each.start_ticks: Health.SERVING for each in tree.spawned}
    tree.world.usual_health = Health.NOT_SERVING
    tree.reload(CHANGES["host_name"])
    assert {(port, each.location.host_name) for port, each in here(tree).items()} == {
        (5002, "localhost"),
        (6001, "localhost"),
    }
    tree.world.usual_health = Health.SERVING
    tree.pass_time(1.0)
    assert here(tree)[5001].location.host_name == here(tree)[5002].location.host_name == "10.0.0.7"
    assert len(tree.world.balancers[-1].known) == 6


def test__drained_or_stopped_member__is_not_registered_by_a_change(begin: Begin) -> None:
    tree = begin(SPEC)
    tree.command(MemberCommand.DRAIN, "Worker/1")
    tree.reload(CHANGES["use_tls"])
    assert sorted(here(tree)) == [5002, 6001]
