"""What etcd's output says about its data. Only evidence lets a host give them up."""

from __future__ import annotations

import pytest

from quaestor_actors.core.etcd.damage import DAMAGE_CRASHES, parse_last_run


@pytest.mark.parametrize(
    ("output", "expected"),
    [
        ('{"level":"fatal","msg":"failed to read WAL","error":"walpb: crc mismatch"}', (False, True)),
        ('{"level":"warn","msg":"failed to send","error":"snapshot not found"}', (False, False)),
        ("started\npanic: tocommit(9) is out of range [lastIndex(3)]", (True, True)),
        ("fatal error: fault", (True, False)),
        ("fatal error: runtime: out of memory", (False, False)),
        ("panic: write db: no space left on device", (False, False)),
    ],
)
def test__output__shows_a_crash_and_damage(output, expected):
    last = parse_last_run(output)
    assert (last.has_crashed, last.has_damaged_data(1)) == expected


def test__crash_without_a_cause__is_damage_only_if_it_repeats():
    last = parse_last_run("fatal error: fault")
    assert [last.has_damaged_data(crashes) for crashes in (DAMAGE_CRASHES - 1, DAMAGE_CRASHES)] == [
        False,
        True,
    ]


@pytest.mark.parametrize(
    ("differing", "members", "is_wrong"), [(1, 3, False), (2, 3, True), (1, 2, False), (2, 5, False), (3, 5, True)]
)
def test__data_are_wrong__if_most_members_have_others(differing, members, is_wrong):
    line = '"msg":"found different hash values from remote peer","remote-peer-id":"a{}"\n'
    output = "".join(map(line.format, range(differing)))
    assert not parse_last_run(output).differs_from_majority(members)
    assert parse_last_run(f"{output}found data inconsistency with peers").differs_from_majority(members) is is_wrong
