"""`ChunkedMap` behaves like a copied dict, and visits only the chunks that have changed."""

from hypothesis import given
from hypothesis import strategies as st

from quaestor_actors.core.chunked_map import CHUNK_SIZE, ChunkedMap

NAMES = st.integers(0, 3 * CHUNK_SIZE).map(str)
ENTRIES = st.dictionaries(NAMES, st.integers(0, 9), max_size=5)
EDITS = st.lists(st.tuples(st.sampled_from(["set", "content", "remove"]), ENTRIES, st.integers(1, 150)), max_size=8)


def is_odd(number):
    return number % 2


def halve_if_large(number):
    return number // 2 if number > 4 else None


def keep_if_positive(number):
    return number or None


@given(size=st.sampled_from([0, 1, CHUNK_SIZE, 2 * CHUNK_SIZE + 9]), edits=EDITS)
def test__any_edits__give_what_a_dict_gives_and_leave_earlier_versions_alone(size, edits):
    plain = {str(number): number % 10 for number in range(size)}
    versions = [(ChunkedMap(plain), plain)]
    for kind, entries, count in edits:
        chunked, plain = versions[-1]
        if kind == "set":
            chunked, plain = chunked.with_entries(entries), plain | entries
        elif kind == "content":
            plain = plain | entries if count % 2 else entries | plain
            chunked = chunked.with_content(plain)
        else:
            for name in list(plain)[:count]:
                chunked = chunked.remove_entry(name)
            plain = dict(list(plain.items())[count:])
        versions.append((chunked, plain))

    for chunked, plain in versions:
        assert (list(chunked.items()), list(chunked), len(chunked)) == (list(plain.items()), list(plain), len(plain))
        assert all(chunked.get(str(name)) == plain.get(str(name)) for name in range(3 * CHUNK_SIZE + 1))
        assert list(chunked.select(is_odd)) == list(filter(is_odd, plain.values()))
        assert chunked.count(is_odd) == sum(map(is_odd, plain.values()))
        assert chunked.collect(halve_if_large) == set(map(halve_if_large, plain.values())) - {None}
        assert chunked.find_minimum(keep_if_positive) == min(filter(None, plain.values()), default=None)
        for other, other_plain in versions:
            changed = {name for name, _ in plain.items() ^ other_plain.items()}
            assert sorted(chunked.list_changed_names(other)) == sorted(changed)
            assert chunked.has_same_order(other) == (list(plain) == list(other_plain))


def test__query_after_one_change__visits_one_chunk():
    visited = []
    large = ChunkedMap({str(number): number for number in range(50 * CHUNK_SIZE)})
    large.count(visited.append)
    visited.clear()

    large.with_entries({"7": -1}).count(visited.append)

    assert len(visited) == CHUNK_SIZE


def test__names_that_come_and_go__leave_nothing_behind():
    chunked = ChunkedMap({"stays": 0})
    for number in range(20 * CHUNK_SIZE):
        chunked = chunked.with_entries({str(number): number}).remove_entry(str(number))

    assert len(chunked._numbers) <= 3 * CHUNK_SIZE
