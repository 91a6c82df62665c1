"""A follower that applies the replies of an observer has the observer's tree, whenever it asks."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st

from quaestor_actors.actors.messages.observer import HostFacts, HostMeasurement, ObservationReply, ObservationRequest
from quaestor_actors.actors.messages.view import ActorView, MemberView, TreeView
from quaestor_actors.actors.tree_versions import TreeCopy
from quaestor_actors.web.observed_host import VersionedHostState, apply_host_update

FIRST = ObservationRequest(request_id="")


def member(number: int, pid: int = 1) -> MemberView:
    return MemberView(
        member=f"Worker/{number}",
        state="serving",
        reason="",
        since=0,
        pid=pid,
        host="",
        port=None,
        restarts=0,
        incarnation=1,
    )


def tree(*members: MemberView, **fields: object) -> TreeView:
    return replace(TreeView(cluster="shop", actors=(), agents=(), members=members, balancer_address=None), **fields)


def after(reply: ObservationReply | None) -> ObservationRequest:
    assert reply is not None
    return ObservationRequest(request_id="", observer=reply.observer, number=reply.number)


def observed(*members: MemberView) -> tuple[VersionedHostState, ObservationRequest]:
    """Return a host, and the next request of a follower that knows all of it."""
    host = VersionedHostState()
    host.update_tree(tree(*members))
    return host, after(host.build_update_for_subscriber(FIRST))


def test__request_before_the_first_tree__waits() -> None:
    assert VersionedHostState().build_update_for_subscriber(FIRST) is None


def test__the_same_again__is_no_news() -> None:
    host, request = observed(member(1))
    supervisor = ActorView(name="agent/Worker", parent="root", state="running", reason="", since=1, pid=2, restarts=0)
    host.update_tree(tree(member(1), actors=(supervisor,)))
    request = after(host.build_update_for_subscriber(request))
    host.update_tree(tree(member(1), actors=(replace(supervisor),)))
    host.update_members([member(1)], removed_names=["Worker/7"])
    host.update_host_facts(HostFacts())
    assert host.build_update_for_subscriber(request) is None


def test__reply__has_only_the_parts_that_have_changed() -> None:
    host, request = observed(member(1), member(2))
    host.update_members([member(2, pid=9)])
    reply = host.build_update_for_subscriber(request)
    assert reply == ObservationReply(
        request_id="", observer=request.observer, number=request.number + 1, members=(member(2, 9),)
    )
    measurement = HostMeasurement(at=1, members=(), loads=(), cpu_percent=None, memory_percent=1)
    host.update_measurement(measurement)
    assert host.build_update_for_subscriber(after(reply)) == replace(
        reply, number=reply.number + 1, members=(), measurement=measurement
    )


def test__changed_actor__is_sent_alone__but_with_the_whole_tree_to_version_0_2() -> None:
    host, request = observed(member(1))
    supervisor = ActorView(name="agent/Worker", parent="root", state="running", reason="", since=1, pid=2, restarts=0)
    host.update_tree(changed := tree(member(1), actors=(supervisor,)))
    assert host.build_update_for_subscriber(request).tree == changed
    reply = host.build_update_for_subscriber(replace(request, takes_differences=True))
    assert (reply.tree, reply.difference.actors, reply.difference.members) == (None, (supervisor,), ())


def test__follower_of_an_earlier_observer__gets_everything() -> None:
    host, request = observed(member(1))
    assert host.build_update_for_subscriber(replace(request, observer="former")) == host.build_update_for_subscriber(
        FIRST
    )


MEMBERS = st.lists(
    st.builds(member, st.integers(1, 4), st.integers(1, 3)), max_size=4, unique_by=lambda one: one.member
)


@given(
    steps=st.lists(st.tuples(st.sampled_from(["tree", "changed", "gone", "ask", "lost"]), MEMBERS), max_size=30),
    takes_differences=st.booleans(),
)
def test__follower__ends_with_the_members_of_the_host(
    steps: list[tuple[str, list[MemberView]]], *, takes_differences: bool
) -> None:
    host, _ = observed()
    known, expected, request = TreeCopy(), {}, FIRST
    for step, members in [*steps, ("ask", [])]:
        request = replace(request, takes_differences=takes_differences)
        named = {each.member: each for each in members}
        if step == "tree":
            host.update_tree(tree(*members, reloads=len(members) // 3))
            expected = named
        elif step == "changed":
            host.update_members(members)
            expected |= named
        elif step == "gone":
            host.update_members((), removed_names=named)
            expected = {name: each for name, each in expected.items() if name not in named}
        elif (reply := host.build_update_for_subscriber(request)) is not None and step == "ask":
            known, request = apply_host_update(known, reply), after(reply)
    assert {each.member: each for each in known.tree.members} == expected
