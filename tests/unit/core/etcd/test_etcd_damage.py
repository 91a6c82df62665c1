"""What a host does after etcd has found that the data of its servers differ."""

from __future__ import annotations

import pytest

from quaestor_actors.core.etcd.damage import Digest, Duty, duty

A: Digest = (1, 5)
B: Digest = (2, 5)
C: Digest = (1, 6)


@pytest.mark.parametrize(
    ("own", "others", "expected"),
    [
        (A, [A, A], Duty.GO_ON),
        (A, [A, None], Duty.GO_ON),
        (A, [A, B], Duty.WAIT),
        (B, [A, A], Duty.BEGIN_ANEW),
        (B, [A, None], Duty.WAIT),
        (A, [B, C], Duty.WAIT),
        (B, [C, C], Duty.WAIT),
        (A, [B], Duty.WAIT),
        (A, [None, None], Duty.WAIT),
        (None, [A, A], Duty.WAIT),
        (B, [A, A, B, A], Duty.BEGIN_ANEW),
        (B, [A, A, B, None], Duty.WAIT),
        (B, [A, A, None, None], Duty.WAIT),
    ],
)
def test__a_host_gives_up_its_data_only_for_those_of_a_majority(
    own: Digest | None, others: list[Digest | None], expected: Duty
) -> None:
    assert duty(own, others) is expected
