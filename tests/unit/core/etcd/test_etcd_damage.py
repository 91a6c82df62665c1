"""What a host does after etcd has found that the data of its servers differ."""

from __future__ import annotations

import pytest

from quaestor_actors.core.etcd.damage import DataDigest, DataVerdict, compare_data

A: DataDigest = (1, 5)
B: DataDigest = (2, 5)
C: DataDigest = (1, 6)


@pytest.mark.parametrize(
    ("own", "others", "expected"),
    [
        (A, [A, A], DataVerdict.CONTINUE),
        (A, [A, None], DataVerdict.CONTINUE),
        (A, [A, B], DataVerdict.WAIT),
        (B, [A, A], DataVerdict.DISCARD_DATA),
        (B, [A, None], DataVerdict.WAIT),
        (A, [B, C], DataVerdict.WAIT),
        (B, [C, C], DataVerdict.WAIT),
        (A, [B], DataVerdict.WAIT),
        (A, [None, None], DataVerdict.WAIT),
        (None, [A, A], DataVerdict.WAIT),
        (B, [A, A, B, A], DataVerdict.DISCARD_DATA),
        (B, [A, A, B, None], DataVerdict.WAIT),
        (B, [A, A, None, None], DataVerdict.WAIT),
    ],
)
def test__a_host_gives_up_its_data_only_for_those_of_a_majority(
    own: DataDigest | None, others: list[DataDigest | None], expected: DataVerdict
) -> None:
    assert compare_data(own, others) is expected
