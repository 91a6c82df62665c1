"""User actors: the hosts that they run on, how they are found by name, and their place among the agents."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quaestor_actors.core.agent.report import AgentReport
from quaestor_actors.core.changes import plan
from quaestor_actors.core.changes.plan import PlanAction
from quaestor_actors.core.hosts import finding, membership
from quaestor_actors.core.hosts.finding import ActorAvailability, ActorUnavailableReason
from quaestor_actors.core.hosts.membership import HostMembership
from quaestor_actors.core.restart import Intensity, RestartType, Strategy
from quaestor_actors.core.spec import ActorSpec, AgentSpec, ClusterSpec, HostSpec
from quaestor_actors.core.states import ActorState, AgentPhase, HostConnectionState
from quaestor_actors.core.tree import cluster_agents
from quaestor_actors.core.tree.child_actors import ChildActor, ChildSpec
from quaestor_actors.core.tree.cluster_agents import AgentReported, RestartAgent, StopCluster
from quaestor_actors.core.tree.user_actor_hosts import (
    list_missing_capabilities,
    runs_on_this_host,
    select_actor_hosts,
    select_local_actors,
)

NAMES = ("a1", "a2", "a3")
SKILLS = ("camera", "gpu", "disk")
ACTOR = ActorSpec(name="T", class_name="m:T")
HOSTS = tuple(HostSpec(name=name, address=f"10.0.0.{name[1]}") for name in NAMES)

some_skills = st.lists(st.sampled_from(SKILLS), max_size=3).map(tuple)
some_hosts = st.lists(st.sampled_from(NAMES), max_size=3, unique=True).map(tuple)


# The hosts that they run on


@given(st.tuples(some_skills, some_skills, some_skills), some_hosts, some_skills)
def test__hosts__are_the_named_ones_with_all_required_capabilities(
    able: tuple[tuple[str, ...], ...], named: tuple[str, ...], required: tuple[str, ...]
) -> None:
    hosts = tuple(replace(host, capabilities=skills) for host, skills in zip(HOSTS, able, strict=True))
    actor = replace(ACTOR, hosts=named, requires=required)
    found = select_actor_hosts(actor, hosts)
    expected = [
        host.name for host in hosts if set(required) <= set(host.capabilities) and host.name in (named or NAMES)
    ]
    assert list(found) == expected
    spec = ClusterSpec(name="c", hosts=hosts, actors=(actor,))
    # Each host decides by itself, and all come to the same result.
    assert [name for name in NAMES if runs_on_this_host(actor, replace(spec, host=name))] == expected


@given(some_hosts, some_skills)
def test__one_machine__runs_every_actor(named: tuple[str, ...], required: tuple[str, ...]) -> None:
    spec = ClusterSpec(name="c", actors=(replace(ACTOR, hosts=named, requires=required),))
    assert list(select_local_actors(spec)) == ["T"]


def test__lacking__names_each_capability_once_in_order() -> None:
    assert list_missing_capabilities(("gpu", "camera", "gpu"), {"camera"}) == ("gpu",)


# Finding them by name


def child(state: ActorState) -> ChildActor:
    return ChildActor(spec=ChildSpec(name="actor/T", stop_rank=0, stop_deadline_s=1), state=state, reason="why")


@pytest.mark.parametrize(
    ("state", "trouble"),
    [
        (ActorState.RUNNING, None),
        (ActorState.PENDING, ActorUnavailableReason.AWAY),
        (ActorState.STARTING, ActorUnavailableReason.AWAY),
        (ActorState.CRASHED, ActorUnavailableReason.AWAY),
        (ActorState.BACKING_OFF, ActorUnavailableReason.AWAY),
        (ActorState.STOPPING, ActorUnavailableReason.ENDED),
        (ActorState.STOPPED, ActorUnavailableReason.ENDED),
        (ActorState.DONE, ActorUnavailableReason.ENDED),
        (ActorState.FAILED, ActorUnavailableReason.ENDED),
    ],
)
def test__standing__distinguishes_temporary_from_final_trouble(
    state: ActorState, trouble: ActorUnavailableReason | None
) -> None:
    found = finding.check_here("T", child(state), ["T"])
    assert found.trouble is trouble
    assert found.reason.endswith(": why") == (trouble is not None)


def test__standing__actor_that_is_being_replaced__is_only_away() -> None:
    going = replace(child(ActorState.STOPPING), is_being_replaced=True)
    assert finding.check_here("T", going, ["T"]).trouble is ActorUnavailableReason.AWAY


def test__standing__unknown_actor__lists_the_known_ones() -> None:
    assert finding.check_here("X", None, ["T", "S"]) == ActorAvailability(
        trouble=ActorUnavailableReason.UNKNOWN, reason="there is no actor X; there are: S, T"
    )
    assert finding.check_here("X", None, []).reason == "there is no actor X; there are: none"
    many = finding.check_here("X", None, [f"T{number}" for number in range(20)])
    assert many.reason.endswith("T15, ...")


WORKS = ActorAvailability()
UNKNOWN = ActorAvailability(trouble=ActorUnavailableReason.UNKNOWN, reason="there is none")
AWAY = ActorAvailability(trouble=ActorUnavailableReason.AWAY, reason="it is starting")
ENDED = ActorAvailability(trouble=ActorUnavailableReason.ENDED, reason="it was given up")


def hosts(**states: HostConnectionState) -> HostMembership:
    known = membership.create_membership({name: f"{name}:1" for name in ("a1", *states)}, own="a1", now=0.0)
    found = {
        name: replace(
            host, state=states.get(name, HostConnectionState.HERE), reason="" if name == "a1" else "its reason"
        )
        for name, host in known.hosts.items()
    }
    return HostMembership(hosts=found)


def anywhere(known: HostMembership, **answers: ActorAvailability) -> tuple[str, ActorUnavailableReason | None, str]:
    others = [host for name, host in known.hosts.items() if name != "a1"]
    name, standing = finding.find_host("T", others, answers)
    return name, standing.trouble, standing.reason


def test__anywhere__is_the_first_host_on_which_the_actor_runs() -> None:
    known = hosts(a2=HostConnectionState.JOINED, a3=HostConnectionState.JOINED, a4=HostConnectionState.LOST)
    assert anywhere(known, a2=WORKS, a3=WORKS) == ("a2", None, "")
    assert anywhere(known, a2=AWAY, a3=WORKS) == ("a3", None, "")
    assert anywhere(known, a2=ENDED, a3=AWAY) == ("", ActorUnavailableReason.AWAY, "it is starting")
    assert anywhere(known, a2=UNKNOWN, a3=ENDED) == ("", ActorUnavailableReason.ENDED, "it was given up")


def test__anywhere__unknown_actor__names_the_hosts_that_did_not_answer() -> None:
    known = hosts(a2=HostConnectionState.JOINED, a3=HostConnectionState.LOST)
    assert anywhere(known, a2=UNKNOWN) == (
        "",
        ActorUnavailableReason.LOST,
        "no host that answers has an actor T; a3 is lost: its reason",
    )
    _, trouble, reason = anywhere(known)
    assert trouble is ActorUnavailableReason.AWAY
    assert reason.endswith("T; a2 is there, and does not answer (its reason); a3 is lost: its reason")
    assert anywhere(hosts(a2=HostConnectionState.JOINED), a2=UNKNOWN)[1:] == (
        ActorUnavailableReason.UNKNOWN,
        "there is no actor T on any host",
    )


@pytest.mark.parametrize(
    ("state", "answer", "trouble"),
    [
        (HostConnectionState.JOINED, WORKS, None),
        (HostConnectionState.JOINED, UNKNOWN, ActorUnavailableReason.UNKNOWN),
        (HostConnectionState.JOINED, None, ActorUnavailableReason.AWAY),
        (HostConnectionState.AWAITED, None, ActorUnavailableReason.AWAY),
        (HostConnectionState.LOST, None, ActorUnavailableReason.LOST),
    ],
)
def test__on_one_host__is_its_answer_or_why_there_is_none(
    state: HostConnectionState, answer: ActorAvailability | None, trouble: ActorUnavailableReason | None
) -> None:
    assert finding.check_there(hosts(a2=state).hosts["a2"], answer).trouble is trouble


# Among the agents

TWO = ClusterSpec(
    name="demo",
    agents=(AgentSpec(agent_type="A"),),
    actors=(ACTOR, replace(ACTOR, name="U", essential=True)),
    intensity=Intensity(limit=1, period_s=60),
)


def given_up(name: str, spec: ClusterSpec = TWO) -> tuple[cluster_agents.Effect, ...]:
    report = AgentReport(phase=AgentPhase.GAVE_UP, reason="why")
    return cluster_agents.decide(
        cluster_agents.create_cluster_agents(spec), AgentReported(agent=name, report=report), 1.0
    )[1]


def test__given_up__starts_afresh_within_the_intensity_of_the_cluster() -> None:
    reason = "actor T was given up and is started afresh: why"
    assert given_up("T") == (RestartAgent(agent="T", reason=reason),)
    assert given_up("T", replace(TWO, intensity=Intensity(limit=0, period_s=60))) == ()
    together = given_up("A", replace(TWO, strategy=Strategy.ONE_FOR_ALL))
    assert [effect.agent for effect in together if isinstance(effect, RestartAgent)] == ["A", "T", "U"]


def test__given_up__essential__ends_the_cluster() -> None:
    assert given_up("U") == (StopCluster(reason="the essential actor U was given up: why", is_failure=True),)


def test__actors_of_other_hosts__are_not_among_the_agents() -> None:
    spec = replace(TWO, hosts=HOSTS, host="a1", actors=(replace(ACTOR, hosts=("a2",)),))
    assert list(cluster_agents.create_cluster_agents(spec).agents) == ["A"]


def test__agent_replaced_by_an_actor_of_its_name__is_called_an_actor() -> None:
    before = cluster_agents.create_cluster_agents(replace(TWO, agents=(AgentSpec(agent_type="T"),), actors=()))
    after, _ = cluster_agents.decide(before, cluster_agents.ClusterReconfigured(spec=TWO), 1.0)
    assert after.agents["T"].kind == "actor"


# A changed configuration


def actions(old: ActorSpec | None, new: ActorSpec | None) -> list[PlanAction]:
    before, after = (replace(TWO, actors=() if each is None else (each,)) for each in (old, new))
    found = plan.build_plan(before, after)
    assert found.refusal is None
    return list(found.actions)


def test__plan__added_removed_replaced_and_changed_actors() -> None:
    assert actions(None, ACTOR) == [PlanAction(subject="T", verb="start", detail="actor, added")]
    assert actions(ACTOR, None) == [PlanAction(subject="T", verb="stop", detail="actor, no longer configured here")]
    for changes, line in (
        ({"settings": {"a": 1}}, "replace  T: actor, settings: a added"),
        (
            {"restart": RestartType.TRANSIENT, "class_name": "m:S"},
            f"replace  T: actor, class: {ACTOR.class_name} -> m:S; restart: permanent -> transient",
        ),
        ({"essential": True}, "change   T: actor, essential: false -> true"),
    ):
        assert [str(action) for action in actions(ACTOR, replace(ACTOR, **changes))] == [line]


def test__plan__changed_capabilities__move_actors() -> None:
    able = replace(HOSTS[0], capabilities=("gpu",))
    old = ClusterSpec(name="c", hosts=HOSTS, host="a1", actors=(replace(ACTOR, requires=("gpu",)),))
    found = plan.build_plan(old, replace(old, hosts=(able, *HOSTS[1:])))
    assert (found.refusal, [str(action) for action in found.actions]) == (
        None,
        ["change   c: hosts.a1.capabilities: not set -> gpu", "start    T: actor, added"],
    )
    elsewhere = plan.build_plan(replace(old, host="a2"), replace(old, host="a2", hosts=(able, *HOSTS[1:])))
    assert [str(action) for action in elsewhere.actions] == ["change   c: hosts.a1.capabilities: not set -> gpu"]
