"""What the reports of xDS clients say about members."""

from __future__ import annotations

from support.xds_clients import member, service

from quaestor_actors.core.balancing.ejection import Calls
from quaestor_actors.core.xds.call_reports import LocalityCalls, attribute_calls

STOCK, EJECTED, OF_SDK = member(1, counts_failures=False), member(2, counts_failures=False, share=0), member(3)
WORKER = service(STOCK, EJECTED, OF_SDK)


def test__calls__are_summed_for_members_that_do_not_count_them() -> None:
    names = [each.own_locality for each in (STOCK, STOCK, EJECTED, OF_SDK)]
    ended, running = attribute_calls(WORKER, [LocalityCalls(name, 3, 1, 2) for name in (*names, "unknown")])
    assert ended == {STOCK.location: Calls(8, 2), EJECTED.location: Calls(4, 1)}
    assert running == {STOCK.location: 4, EJECTED.location: 2}


def test__impossible_numbers__are_ignored() -> None:
    assert attribute_calls(WORKER, [LocalityCalls(STOCK.own_locality, 1, 2**64 - 1, 2**64 - 1)]) == ({}, {})
