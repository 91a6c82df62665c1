"""A follower that applies the replies of an observer has the observer's tree, whenever it asks."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st

from quaestor_actors.actors.messages.observer import HostFacts, HostMeasurement, ObservationReply, ObservationRequest
from quaestor_actors.actors.messages.view import ActorView, MemberView, TreeView
from quaestor_actors.actors.tree_versions import TreeCopy
from quaestor_actors.web.observer import VersionedHostState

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
    return host, after(host.build_update(FIRST))


def test__the_same_again__is_no_news() -> None:
    host, request = observed(member(1))
    supervisor = ActorView(name="agent/Worker", parent="root", state="running", reason="", since=1, pid=2, restarts=0)
    host.update_tree(tree(member(1), actors=(supervisor,)))
    request = after(host.build_update(request))
    host.update_tree(tree(member(1), actors=(replace(supervisor),)))
    host.update_facts(HostFacts())
    assert host.build_update(request) is None


def test__reply__has_only_the_parts_that_have_changed() -> None:
    host, request = observed(member(1), member(2))
    host.update_tree(tree(member(1), member(2, pid=9)))
    reply = host.build_update(request)
    assert (reply.difference.members, reply.measurement, reply.surroundings) == ((member(2, 9),), None, None)
    measurement = HostMeasurement(at=1, members=(), loads=(), cpu_percent=None, memory_percent=1)
    host.update_measurement(measurement)
    reply = host.build_update(after(reply))
    assert (reply.difference.members, reply.measurement) == ((), measurement)


def test__follower_of_an_earlier_observer__gets_everything() -> None:
    host, request = observed(member(1))
    assert host.build_update(replace(request, observer="former")) == host.build_update(FIRST)


MEMBERS = st.lists(
    st.builds(member, st.integers(1, 4), st.integers(1, 3)), max_size=4, unique_by=lambda one: one.member
)


@given(steps=st.lists(st.tuples(st.sampled_from(["tree", "ask", "lost"]), MEMBERS), max_size=30))
def test__follower__ends_with_the_members_of_the_host(steps: list[tuple[str, list[MemberView]]]) -> None:
    host, _ = observed()
    known, expected, request = TreeCopy(), [], FIRST
    for step, members in [*steps, ("ask", [])]:
        if step == "tree":
            host.update_tree(tree(*members, reloads=len(members) // 3))
            expected = members
        elif (reply := host.build_update(request)) is not None and step == "ask":
            known, request = known.apply(reply.difference), after(reply)
    assert list(known.tree.members) == expected
