"""Which rejections of xDS clients an operator hears of."""

from __future__ import annotations

from dataclasses import replace

from support.xds_clients import BAD_POLICY, client

from quaestor_actors.core.xds.clients import XdsRejected
from quaestor_actors.core.xds.repeated import FORGOTTEN_S, MOST_KNOWN, MOST_NEWS, PERIOD_S, KnownRejections, news_of

REJECTED = XdsRejected(client=client(), rejection=BAD_POLICY)


def test__repeated_rejection__is_news_once_also_over_another_connection() -> None:
    known, news = news_of(KnownRejections(), [REJECTED, REJECTED], 0.0)
    assert [(each.client, each.others, each.rejection) for each in news] == [(REJECTED.client, 0, BAD_POLICY)]
    again = replace(REJECTED, client=client(43211))
    assert news_of(known, [again], 1.0)[1] == []


def test__rejection_that_nobody_repeated_for_long__is_news_again() -> None:
    known, _ = news_of(KnownRejections(), [REJECTED], 0.0)
    known, _ = news_of(known, [REJECTED], FORGOTTEN_S - 1)
    known, news = news_of(known, [REJECTED], 2 * FORGOTTEN_S - 2)
    assert news == []
    assert len(news_of(known, [REJECTED], 3 * FORGOTTEN_S)[1]) == 1


def test__other_client_or_reason__is_news() -> None:
    known, _ = news_of(KnownRejections(), [REJECTED], 0.0)
    others = [
        replace(REJECTED, client=client(node_id="cron")),
        replace(REJECTED, client=client(address="[::1]:43210")),
        replace(REJECTED, rejection=replace(BAD_POLICY, reason="another one")),
    ]
    assert [len(news_of(known, [each], 1.0)[1]) for each in others] == [1, 1, 1]


def test__many_clients_at_once__are_one_piece_of_news() -> None:
    rejected = [replace(REJECTED, client=client(node_id=str(number))) for number in range(2 * MOST_KNOWN)]
    known, (news,) = news_of(KnownRejections(), rejected, 0.0)
    assert (news.client.node_id, news.others, len(known.last)) == ("0", 2 * MOST_KNOWN - 1, MOST_KNOWN)


def test__reasons_that_always_differ__are_news_now_and_then() -> None:
    known = KnownRejections()
    counts = []
    for second in range(int(2 * PERIOD_S)):
        reason = replace(BAD_POLICY, reason=f"at {second}")
        known, news = news_of(known, [replace(REJECTED, rejection=reason)], second)
        counts.append(len(news))
    assert (sum(counts[: int(PERIOD_S)]), sum(counts)) == (MOST_NEWS, 2 * MOST_NEWS)


def test__rejection_for_which_there_was_no_room__is_news_when_it_comes_again() -> None:
    others = [replace(REJECTED, rejection=replace(BAD_POLICY, reason=str(number))) for number in range(MOST_NEWS)]
    known, _ = news_of(KnownRejections(), others, 0.0)
    known, news = news_of(known, [REJECTED], 1.0)
    assert news == []
    assert len(news_of(known, [REJECTED], PERIOD_S + 1)[1]) == 1
