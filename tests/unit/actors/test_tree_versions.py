"""A reader that applies differences has the source's tree, and gets only what has changed."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st
from support.large_trees import build_large_tree

from quaestor_actors.actors.messages.status import NO_TREE_VERSION, StatusReply, StatusRequest, TreeDifference
from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.actors.tree_versions import TreeCopy, VersionedTree
from quaestor_actors.transport import frames, wire

SMALL = build_large_tree(4)


def follow(tree: TreeView) -> tuple[VersionedTree, TreeCopy]:
    source = VersionedTree()
    source.update(tree)
    return source, TreeCopy().apply(source.build_difference(NO_TREE_VERSION))


def transmit(difference: TreeDifference) -> TreeDifference:
    return wire.loads(wire.dumps(difference))


@st.composite
def trees(draw: st.DrawFn) -> TreeView:
    places = st.lists(st.integers(0, 3), unique=True)
    return replace(
        SMALL,
        actors=tuple(SMALL.actors[place] for place in draw(places)),
        agents=tuple(SMALL.agents[place] for place in draw(places)),
        members=tuple(replace(SMALL.members[place], pid=draw(st.integers(1, 2))) for place in draw(places)),
        drain=draw(st.sampled_from([None, "drained by hand"])),
    )


@given(st.lists(st.one_of(trees(), st.sampled_from(["ask", "deliver", "deliver the newest", "restart"])), max_size=20))
def test__replies_overlap_or_are_lost_or_late__each_copy_is_a_tree_of_the_source(steps: list[TreeView | str]) -> None:
    (source, copy), under_way = follow(SMALL), list[TreeDifference]()
    trees_by_version = {copy.version: SMALL}
    for step in [*steps, "ask", "deliver the newest"]:
        if isinstance(step, TreeView):
            source.update(step)
        elif step == "restart":
            source, _ = follow(source.tree)
        elif step == "ask":
            under_way.append(transmit(source.build_difference(copy.version)))
            trees_by_version[source.source, source.number] = source.tree
        elif under_way:
            copy = copy.apply(under_way.pop(0 if step == "deliver" else -1))
            assert copy.tree == trees_by_version[copy.version]
    assert copy.tree == source.tree


def test__difference__is_as_large_with_a_thousand_agents_as_with_ten() -> None:
    sizes = []
    for count in (10, 1000):
        source, copy = follow(tree := build_large_tree(count))
        source.update(replace(build_large_tree(count), members=(replace(tree.members[0], pid=1), *tree.members[1:])))
        difference = source.build_difference(copy.version)
        assert (difference.actors, difference.agents, difference.values) == ((), (), None)
        sizes.append(len(wire.dumps(difference)))
    assert sizes[0] == sizes[1]


def test__unchanged_parts__stay_the_same_objects() -> None:
    source, copy = follow(SMALL)
    source.take_number()
    assert copy.apply(source.build_difference(copy.version)).tree is copy.tree
    source.update(replace(SMALL, members=SMALL.members[1:]))
    after = copy.apply(transmit(source.build_difference(copy.version))).tree
    assert (after.agents is copy.tree.agents, after.members[0] is copy.tree.members[1]) == (True, True)


def test__request_without_a_version__gets_the_whole_tree() -> None:
    assert follow(SMALL)[0].answer(StatusRequest(request_id="7")) == StatusReply(request_id="7", tree=SMALL)


def test__whole_tree__fits_into_a_frame_with_twenty_thousand_agents() -> None:
    source, _ = follow(build_large_tree(1000))
    assert 20 * len(wire.dumps(source.build_difference(NO_TREE_VERSION))) < frames.MAX_FRAME_BYTES
