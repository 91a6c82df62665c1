"""What a host does after etcd has found that the data of its servers differ."""

from __future__ import annotations

import pytest

from quaestor_actors.core.etcd.damage import DataComparisonVerdict, HashAndCompactedRevision, check_data_consistency

A: HashAndCompactedRevision = (1, 5)
B: HashAndCompactedRevision = (2, 5)
C: HashAndCompactedRevision = (1, 6)


@pytest.mark.parametrize(
    ("own", "others", "expected"),
    [
        (A, [A, A], DataComparisonVerdict.CONTINUE),
        (A, [A, None], DataComparisonVerdict.CONTINUE),
        (A, [A, B], DataComparisonVerdict.WAIT),
        (B, [A, A], DataComparisonVerdict.DISCARD_DATA),
        (B, [A, None], DataComparisonVerdict.WAIT),
        (A, [B, C], DataComparisonVerdict.WAIT),
        (B, [C, C], DataComparisonVerdict.WAIT),
        (A, [B], DataComparisonVerdict.WAIT),
        (A, [None, None], DataComparisonVerdict.WAIT),
        (None, [A, A], DataComparisonVerdict.WAIT),
        (B, [A, A, B, A], DataComparisonVerdict.DISCARD_DATA),
        (B, [A, A, B, None], DataComparisonVerdict.WAIT),
        (B, [A, A, None, None], DataComparisonVerdict.WAIT),
    ],
)
def test__a_host_gives_up_its_data_only_for_those_of_a_majority(
    own: HashAndCompactedRevision | None, others: list[HashAndCompactedRevision | None], expected: DataComparisonVerdict
) -> None:
    assert check_data_consistency(own, others) is expected
