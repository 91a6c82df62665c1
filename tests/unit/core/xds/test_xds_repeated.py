"""Which rejections of xDS clients an operator hears of."""

from __future__ import annotations

from dataclasses import replace

from support.xds_clients import BAD_POLICY, client

from quaestor_actors.core.xds.clients import XdsRejected
from quaestor_actors.core.xds.new_rejections import (
    FORGET_REJECTION_AFTER_S,
    MAX_KNOWN_REJECTIONS,
    MAX_NEW_REJECTIONS_PER_PERIOD,
    REJECTION_RATE_LIMIT_PERIOD_S,
    KnownRejections,
    select_new_rejections,
)

REJECTED = XdsRejected(client=client(), rejection=BAD_POLICY)


def test__repeated_rejection__is_news_once_also_over_another_connection() -> None:
    known, news = select_new_rejections(KnownRejections(), [REJECTED, REJECTED], 0.0)
    assert [(each.client, each.other_rejecting_client_count, each.rejection) for each in news] == [
        (REJECTED.client, 0, BAD_POLICY)
    ]
    again = replace(REJECTED, client=client(43211))
    assert select_new_rejections(known, [again], 1.0)[1] == []


def test__rejection_that_nobody_repeated_for_long__is_news_again() -> None:
    known, _ = select_new_rejections(KnownRejections(), [REJECTED], 0.0)
    known, _ = select_new_rejections(known, [REJECTED], FORGET_REJECTION_AFTER_S - 1)
    known, news = select_new_rejections(known, [REJECTED], 2 * FORGET_REJECTION_AFTER_S - 2)
    assert news == []
    assert len(select_new_rejections(known, [REJECTED], 3 * FORGET_REJECTION_AFTER_S)[1]) == 1


def test__other_client_or_reason__is_news() -> None:
    known, _ = select_new_rejections(KnownRejections(), [REJECTED], 0.0)
    others = [
        replace(REJECTED, client=client(node_id="cron")),
        replace(REJECTED, client=client(address="[::1]:43210")),
        replace(REJECTED, rejection=replace(BAD_POLICY, reason="another one")),
    ]
    assert [len(select_new_rejections(known, [each], 1.0)[1]) for each in others] == [1, 1, 1]


def test__many_clients_at_once__are_one_piece_of_news() -> None:
    rejected = [replace(REJECTED, client=client(node_id=str(number))) for number in range(2 * MAX_KNOWN_REJECTIONS)]
    known, (news,) = select_new_rejections(KnownRejections(), rejected, 0.0)
    assert (news.client.node_id, news.other_rejecting_client_count, len(known.last_seen_at)) == (
        "0",
        2 * MAX_KNOWN_REJECTIONS - 1,
        MAX_KNOWN_REJECTIONS,
    )


def test__reasons_that_always_differ__are_news_now_and_then() -> None:
    known = KnownRejections()
    counts = []
    for second in range(int(2 * REJECTION_RATE_LIMIT_PERIOD_S)):
        reason = replace(BAD_POLICY, reason=f"at {second}")
        known, news = select_new_rejections(known, [replace(REJECTED, rejection=reason)], second)
        counts.append(len(news))
    assert (sum(counts[: int(REJECTION_RATE_LIMIT_PERIOD_S)]), sum(counts)) == (
        MAX_NEW_REJECTIONS_PER_PERIOD,
        2 * MAX_NEW_REJECTIONS_PER_PERIOD,
    )


def test__rejection_for_which_there_was_no_room__is_news_when_it_comes_again() -> None:
    others = [
        replace(REJECTED, rejection=replace(BAD_POLICY, reason=str(number)))
        for number in range(MAX_NEW_REJECTIONS_PER_PERIOD)
    ]
    known, _ = select_new_rejections(KnownRejections(), others, 0.0)
    known, news = select_new_rejections(known, [REJECTED], 1.0)
    assert news == []
    assert len(select_new_rejections(known, [REJECTED], REJECTION_RATE_LIMIT_PERIOD_S + 1)[1]) == 1
