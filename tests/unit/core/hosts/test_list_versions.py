"""Which changes of the list of hosts a host takes from the others."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quaestor_actors.adapters.records.host_versions_file import load_host_versions, save_host_versions
from quaestor_actors.core.hosts import list_versions
from quaestor_actors.core.hosts.list_edit import HostListEdit
from quaestor_actors.core.spec import HostSpec


def after(*lists, start=None):
    """Return the versions of a host that has had these lists, in which each letter is a host."""
    for names in lists:
        start = list_versions.record_own_list(start, [HostSpec(name=each, address=f"at {each}") for each in names])
    return start


def by_command(versions, name):
    return list_versions.record_command(versions, HostListEdit(removed=(name,)))


def missed(own, *others):
    return list_versions.find_missed_edit(own, [each.values() for each in others], own="a").describe()


def test__change_that_most_others_have__is_taken_and_not_undone():
    assert missed(after("abc"), after("abc", "abd"), after("abc", "abd")) == "add d, remove c"
    assert missed(after("abc", "abd"), after("abc"), after("abc")) == ""


def test__change_on_one_of_two_others__is_taken_only_from_a_command():
    assert missed(after("abc"), after("abc", "ab"), after("abc")) == ""
    assert missed(after("abc"), by_command(after("abc", "ab"), "c"), after("abc")) == "remove c"


def test__lists_that_have_always_differed__stay():
    assert missed(after("abc"), after("abd")) == ""


def test__own_entry__stays():
    assert missed(after("abc"), by_command(after("abc", "bc"), "a")) == ""


def test__changes_on_both_sides_of_a_partition__are_both_kept():
    left, right = after("ab", "abc"), after("ab", "abd")
    assert (missed(left, right), missed(right, left)) == ("add d", "add c")


def test__file_that_its_owner_has_restored__is_not_edited_again():
    assert missed(after("ab", "abc", "ab"), by_command(after("ab", "abc"), "c")) == ""


@given(st.lists(st.sets(st.sampled_from("bcd")), min_size=1, max_size=6), st.sampled_from("bcd"))
def test__change_on_a_new_host__is_newer_than_all_before_it(lists, name):
    old = after(*lists)
    new = after(lists[-1] ^ {name}, start=list_versions.merge_numbers(after(lists[-1]), [old.values()]))
    assert (missed(old, new), missed(new, old)) == (f"{'remove' if name in lists[-1] else 'add'} {name}", "")


def test__many_removed_hosts__only_the_last_are_remembered():
    found = after(*(["a", f"h{number}"] for number in range(300)), "a")
    assert found.keys() == {"a", *(f"h{number}" for number in range(200, 300))}


def test__file__keeps_the_versions_and_reports_damage(tmp_path):
    path, versions = tmp_path / "list", by_command(after("abc", "abd"), "c")
    assert load_host_versions(path) is None
    save_host_versions(path, versions)
    assert load_host_versions(path) == versions
    path.write_text('{"format": 1, "hosts": [7]}')
    with pytest.raises(ValueError, match="damaged"):
        load_host_versions(path)
