"""What the reports of xDS clients say about members."""

from __future__ import annotations

from support.xds_clients import member, service

from quaestor_actors.core.balancing.ejection import CallCounts
from quaestor_actors.core.xds.call_reports import AbandonedCalls, LocalityCalls, attribute_calls

STOCK, EJECTED, OF_SDK = member(1, counts_failures=False), member(2, counts_failures=False, share=0), member(3)
WORKER = service(STOCK, EJECTED, OF_SDK)


def test__calls__are_summed_for_members_that_do_not_count_them() -> None:
    names = [each.own_locality for each in (STOCK, STOCK, EJECTED, OF_SDK)]
    ended, running = attribute_calls(WORKER, [LocalityCalls(name, 3, 1, 2) for name in (*names, "unknown")])
    assert ended == {STOCK.location: CallCounts(8, 2), EJECTED.location: CallCounts(4, 1)}
    assert running == {STOCK.location: 4, EJECTED.location: 2}


def test__impossible_numbers__are_ignored() -> None:
    assert attribute_calls(WORKER, [LocalityCalls(STOCK.own_locality, 1, 2**64 - 1, 2**64 - 1)]) == ({}, {})


def test__calls_that_are_issued_and_neither_run_nor_end__are_failures_after_two_reports() -> None:
    abandoned = AbandonedCalls()

    def report(*counts: int) -> int:
        localities = {"Worker": [LocalityCalls("a", *counts)]} if counts else {}
        return sum(each.failed_calls for each in abandoned.add_as_failed(localities).get("Worker", ()))

    # One call began before the stream, and one ends between Envoy's looks at two counters.
    assert [report(1, 0, 0, 0), report(4, 0, 0, 5), report(1, 0, 0, 0), report()] == [0, 0, 0, 0]
    assert [report(0, 0, 3, 3), report(0, 0, 1, 0), report(), report(), report()] == [0, 0, 2, 1, 0]
