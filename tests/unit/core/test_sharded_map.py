"""`copy_with` gives what a copied dict gives, at any size."""

from hypothesis import given
from hypothesis import strategies as st

from quaestor_actors.core.sharded_map import MAX_UNSHARDED_ENTRIES, copy_with, list_changed_keys

ALL_KEYS = range(3 * MAX_UNSHARDED_ENTRIES)
KEYS = st.sampled_from(ALL_KEYS)
EDITS = st.lists(
    st.tuples(st.dictionaries(KEYS, st.sampled_from([None, 1, 2]), max_size=5), st.lists(KEYS)), max_size=4
)


@given(size=st.sampled_from([0, MAX_UNSHARDED_ENTRIES, 2 * MAX_UNSHARDED_ENTRIES + 9]), edits=EDITS)
def test__any_edits__give_what_a_dict_gives_and_leave_earlier_versions_alone(size, edits):
    plain = {key: key for key in range(size)}
    versions = [(dict(plain), plain)]
    for entries, removed in edits:
        mapping, plain = versions[-1]
        kept = {key: value for key, value in plain.items() if key not in removed}
        versions.append((copy_with(mapping, entries, removed), kept | entries))

    for mapping, plain in versions:
        assert (mapping, len(mapping), list(mapping.values())) == (plain, len(plain), [plain[key] for key in mapping])
        assert all((mapping.get(key, -1), key in mapping) == (plain.get(key, -1), key in plain) for key in ALL_KEYS)
        for other, other_plain in versions:
            changed = {key for key, _ in plain.items() ^ other_plain.items()}
            assert sorted(list_changed_keys(other, mapping)) == sorted(changed)
            assert (other == mapping) == (not changed)
