"""User actors in the tree: their messages, their failures, and changes of their configuration."""

from __future__ import annotations

import pickle
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from support.profiles import seeds
from support.simple_tree import SimpleTree, agent
from support.user_actors import Echo, Unreadable

from quaestor_actors.actors.messages.launcher import ClusterEnding, TreeChanged
from quaestor_actors.actors.messages.user_actor import (
    ActorAnswer,
    ActorEnvelope,
    ActorMessageRefused,
    FindActor,
    FindActorReply,
    pack_message,
)
from quaestor_actors.actors.messages.view import ActorView
from quaestor_actors.core.hosts.finding import ActorUnavailableReason
from quaestor_actors.core.restart import Intensity, RestartType
from quaestor_actors.core.spec import ActorSpec

Start = Callable[..., SimpleTree]

ECHO = ActorSpec(name="Echo", class_name="support.user_actors:Echo")
OTHER = replace(ECHO, name="Other")


def find(tree: SimpleTree, name: str = "Echo") -> FindActorReply:
    tree._requests += 1
    request_id = f"find {tree._requests}"
    tree.send(tree.root, FindActor(request_id=request_id, name=name))
    tree.settle()
    (found,) = [one for one in tree.heard if isinstance(one, FindActorReply) and one.request_id == request_id]
    return found


def post(tree: SimpleTree, message: Any, name: str = "Echo") -> str:
    """Send a message, and return the id of the request."""
    tree._requests += 1
    request_id = f"ask {tree._requests}"
    address = find(tree, name).address
    assert address is not None
    tree.send(address, ActorEnvelope(to=name, payload=pack_message(message), request_id=request_id))
    tree.settle()
    return request_id


def answer(tree: SimpleTree, request_id: str) -> Any:
    """Return the answer to a request, or its refusal; None if there is neither."""
    for one in tree.heard:
        if isinstance(one, ActorAnswer) and one.request_id == request_id:
            return pickle.loads(one.payload)  # noqa: S301 - just pickled
        if isinstance(one, ActorMessageRefused) and one.request_id == request_id:
            return one
    return None


def ask(tree: SimpleTree, message: Any, name: str = "Echo") -> Any:
    return answer(tree, post(tree, message, name))


def shown(tree: SimpleTree, name: str = "Echo") -> ActorView:
    return next(each for each in tree.status().actors if each.name == f"actor/{name}")


@pytest.mark.parametrize("seed", seeds(3))
def test__request__is_answered_according_to_the_settings(start: Start, seed: int) -> None:
    tree = start(agent(), actors=(replace(ECHO, settings={"greeting": "good day"}),), seed=seed)
    assert ask(tree, "how are you")[:3] == ("Echo", "good day", "how are you")
    assert shown(tree).state == "running"
    assert tree.states == {"Worker/1": "serving", "Worker/2": "serving"}


def test__sender__can_be_answered_later(start: Start) -> None:
    tree = start(actors=(ECHO,))
    first = post(tree, "silence")
    assert answer(tree, first) is None
    post(tree, "answer the last")
    assert answer(tree, first) == "late"


def test__crash__refuses_the_request_and_the_next_incarnation_begins_anew(start: Start) -> None:
    tree = start(actors=(ECHO,))
    post(tree, ("say", 1))
    refused = ask(tree, "crash")
    assert isinstance(refused, ActorMessageRefused)
    assert refused.reason.startswith("Echo crashed: ValueError: too hot (in receive, ")
    assert "user_actors.py:" in refused.reason
    assert not refused.is_untouched
    assert ask(tree, "seen") == ()
    assert (find(tree).incarnation, shown(tree).restarts, tree.incarnation) == (2, 1, 1)
    assert shown(tree).reason.startswith("ValueError: too hot")


def test__killed_actor__is_the_only_one_replaced(start: Start) -> None:
    tree = start(agent(count=1), actors=(ECHO, OTHER))
    tree.kill("actor/Echo")
    tree.settle()
    assert shown(tree).reason == "its process ended unexpectedly; restarted"
    assert {each.name: each.restarts for each in tree.status().actors if each.restarts} == {"actor/Echo": 1}


def test__failing_start__backs_off_and_the_tree_keeps_running(start: Start) -> None:
    tree = start(actors=(replace(ECHO, settings={"breaks": True}), OTHER))
    tree.pass_time(60.0)
    assert tree.incarnation == 1
    assert shown(tree).restarts > 12
    assert "OSError: the device is not there" in shown(tree).reason
    found = find(tree)
    assert (found.address, found.standing.trouble) == (None, ActorUnavailableReason.AWAY)
    assert ask(tree, "hi", "Other")[1] == "hello"


def test__limit_passed__only_this_actor_is_given_up(start: Start) -> None:
    tree = start(agent(), actors=(replace(ECHO, intensity=Intensity(limit=2, period_s=60.0)), OTHER))
    for _ in range(3):
        ask(tree, "crash")
        tree.pass_time(1.0)
    assert shown(tree).state == "failed"
    found = find(tree)
    assert found.standing.trouble is ActorUnavailableReason.ENDED
    assert found.standing.reason.startswith("it was given up: ValueError: too hot")
    assert not any(isinstance(message, ClusterEnding) for message in tree.heard)
    assert tree.incarnation == 1
    updates = [
        each for one in tree.heard if isinstance(one, TreeChanged) for each in one.actors if each.state == "failed"
    ]
    assert [each.name for each in updates] == ["actor/Echo"]
    tree.stop()
    assert tree.has_stopped


def test__given_up__essential__ends_the_cluster_as_failed(start: Start) -> None:
    spec = replace(ECHO, intensity=Intensity(limit=0, period_s=60.0), essential=True)
    tree = start(agent(), actors=(spec, OTHER))
    ask(tree, "crash")
    (ending,) = [message for message in tree.heard if isinstance(message, ClusterEnding)]
    assert ending.has_failed
    assert ending.reason.startswith("the essential actor Echo was given up: ValueError: too hot")
    assert tree.has_stopped


def test__given_up__restarts_within_the_intensity_of_the_cluster(start: Start) -> None:
    spec = replace(ECHO, intensity=Intensity(limit=0, period_s=60.0))
    tree = start(actors=(spec,), intensity=Intensity(limit=1, period_s=60.0))
    ask(tree, "crash")
    assert shown(tree).reason.startswith("actor Echo was given up and is started afresh: ValueError: too hot")
    assert ask(tree, "hi")[1] == "hello"
    ask(tree, "crash")
    assert shown(tree).state == "failed"


@pytest.mark.parametrize(("restart", "expected"), [(RestartType.PERMANENT, "running"), (RestartType.TRANSIENT, "done")])
def test__finish__is_followed_as_the_restart_type_says(start: Start, restart: RestartType, expected: str) -> None:
    tree = start(actors=(replace(ECHO, restart=restart),))
    ask(tree, "finish")
    assert shown(tree).state == expected
    assert "it has done its work" in shown(tree).reason


def test__missing_class__is_explained(start: Start) -> None:
    tree = start(actors=(replace(ECHO, class_name="gone_of_a_test:T"),))
    reason = "there is no module gone_of_a_test; install it beside quaestor-actors, or add its directory to PYTHONPATH"
    assert shown(tree).reason.startswith(reason)


def test__unreadable_message__is_refused_without_a_crash(start: Start) -> None:
    tree = start(actors=(ECHO,))
    refused = ask(tree, Unreadable())
    assert isinstance(refused, ActorMessageRefused)
    assert refused.reason.startswith("a message cannot be read (LookupError: no)")
    assert shown(tree).restarts == 0


def test__message_for_a_former_actor_at_this_address__is_left_untouched(start: Start) -> None:
    tree = start(actors=(ECHO,))
    tree.send(find(tree).address, ActorEnvelope(to="Former", payload=pack_message("crash"), request_id="x"))
    tree.settle()
    refused = answer(tree, "x")
    assert isinstance(refused, ActorMessageRefused)
    assert refused.is_untouched
    assert shown(tree).restarts == 0


def test__wakeup__comes_on_time_and_can_be_cancelled(start: Start) -> None:
    tree = start(actors=(ECHO,))
    post(tree, ("wake", 5.0))
    tree.pass_time(4.5)
    assert ask(tree, "seen") == ()
    tree.pass_time(1.0)
    assert ask(tree, "seen") == ("alarm",)
    post(tree, ("wake", 5.0))
    post(tree, ("wake", None))
    tree.pass_time(60.0)
    assert ask(tree, "seen") == ("alarm",)


# Messages between actors


@pytest.mark.parametrize("seed", seeds(3))
def test__tell__by_name__arrives_in_order_and_can_be_answered(start: Start, seed: int) -> None:
    tree = start(actors=(ECHO, OTHER), seed=seed)
    for number in range(3):
        post(tree, ("tell", "Other", ("say", number)))
    assert ask(tree, "seen", "Other") == tuple(("Echo", number) for number in range(3))
    assert ask(tree, "seen") == tuple(("Other", ("say back", number)) for number in range(3))


def test__tell__unknown_actor__is_undelivered_at_once(start: Start) -> None:
    tree = start(actors=(ECHO,))
    post(tree, ("tell", "Nobody", 1))
    post(tree, ("tell", "Echo@a9", 2))
    assert ask(tree, "seen") == (
        ("Nobody", 1, "there is no actor Nobody; there are: Echo"),
        ("Echo@a9", 2, "there is no host a9; the cluster is on one machine"),
    )


def test__tell__starting_actor__waits_for_it(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    tree = start(actors=(ECHO, OTHER))
    monkeypatch.setattr(Echo, "fails_to_start", True)
    tree.kill("actor/Other")
    tree.pass_time(0.1)
    post(tree, ("tell", "Other", ("say", 1)))
    post(tree, ("tell", "Other", ("say", 2)))
    monkeypatch.undo()
    tree.pass_time(3.0)
    assert ask(tree, "seen", "Other") == (("Echo", 1), ("Echo", 2))


def test__tell__actor_that_does_not_come_back__is_undelivered_after_a_while(start: Start) -> None:
    tree = start(actors=(ECHO, replace(OTHER, settings={"breaks": True})))
    tree.pass_time(30.0)
    post(tree, ("tell", "Other", 1))
    tree.pass_time(4.5)
    assert ask(tree, "seen") == ()
    tree.pass_time(2.0)
    ((to, message, reason),) = ask(tree, "seen")
    assert (to, message) == ("Other", 1)
    assert reason.endswith(", for 5 s")
    assert "the device is not there" in reason


def test__tell__replaced_actor__reaches_its_next_incarnation(start: Start) -> None:
    tree = start(actors=(ECHO, OTHER))
    post(tree, ("tell", "Other", ("say", 1)))
    tree.kill("actor/Other")
    tree.pass_time(2.0)
    post(tree, ("tell", "Other", ("say", 2)))
    assert ask(tree, "seen", "Other") == (("Echo", 2),)


# A changed configuration


def test__reload__starts_stops_and_replaces(start: Start) -> None:
    tree = start(agent(), actors=(ECHO, OTHER))
    post(tree, ("say", 1), "Other")
    third = replace(ECHO, name="Third")
    changed = replace(ECHO, settings={"greeting": "good day"})
    kept = replace(OTHER, essential=True)
    tree.reload(replace(tree.spec, actors=(changed, kept, third)))
    assert ask(tree, "hi")[1] == "good day"
    assert ask(tree, "seen", "Other") == (("", 1),)
    assert ask(tree, "hi", "Third")[1] == "hello"
    tree.reload(replace(tree.spec, actors=(changed,)))
    assert [each.name for each in tree.status().actors if each.name.startswith("actor/")] == ["actor/Echo"]
    assert find(tree, "Other").standing.trouble is ActorUnavailableReason.UNKNOWN


def test__reload__given_up_actor_starts_with_new_settings(start: Start) -> None:
    broken = replace(ECHO, settings={"breaks": True}, intensity=Intensity(limit=0, period_s=60.0))
    tree = start(actors=(broken,))
    assert shown(tree).state == "failed"
    tree.reload(replace(tree.spec, actors=(replace(broken, settings={}),)))
    assert ask(tree, "hi")[1] == "hello"


def test__lost_root__actors_begin_anew(start: Start) -> None:
    tree = start(actors=(ECHO,))
    post(tree, ("say", 1))
    tree.kill("root")
    tree.settle()
    assert tree.incarnation == 2
    assert ask(tree, "seen") == ()
