"""What a pool makes of the requests of this version's clients, and of simpler ones."""

from types import SimpleNamespace

import pytest

from quaestor_actors.adapters.balancing.slot_messages import decode_end, encode_effect, parse_client, tell_pool
from quaestor_actors.client.slot_messages import describe_end
from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.core.balancing.members import Offer
from quaestor_actors.core.balancing.pool import Pool
from quaestor_actors.rpc.service_discovery_pb2 import SlotRequest


@pytest.mark.parametrize("end", End)
def test__each_end__arrives_as_it_was_sent(end):
    ticket = SimpleNamespace(number=1, member=None, is_cut=False, is_unavailable=False)
    ticket.tries = SimpleNamespace(left_s=0, sent=0)
    assert decode_end(describe_end(ticket, end, is_repeated=False)) is end


def record_call(first, end, *, slots=1, now=2):
    pool, client = Pool([], max_waiting=10), parse_client(first, "ipv4:10.0.0.7:4711")
    pool.set_members({"a:1": Offer(slots, name="W/1", release="v7")}, now=0)
    tell_pool(pool, client, first, 1)
    pool.grant(float, now=1)
    tell_pool(pool, client, SlotRequest(call=1, end=end), now)
    ((record, _, _),) = pool.collect_ended()
    return record


@pytest.mark.parametrize(
    ("is_waiting", "end", "now", "result"),
    [
        (False, SlotRequest.ANSWERED, 2, "answered"),
        (False, SlotRequest.FAILED, 2, "failed"),
        (False, SlotRequest.REFUSED, 2, "refused"),
        (False, SlotRequest.ABANDONED, 2, "cancelled"),
        (False, SlotRequest.ABANDONED, 5, "expired_running"),
        (False, 99, 2, "cancelled"),
        (True, SlotRequest.UNUSED, 2, "cancelled"),
        (True, SlotRequest.UNUSED, 5, "expired_waiting"),
        (True, SlotRequest.ABANDONED, 5, "expired_waiting"),
    ],
)
def test__call_whose_client_names_no_result__counts_by_its_end_and_deadline(is_waiting, end, now, result):
    record = record_call(SlotRequest(call=1, waited_ms=1000, timeout_ms=5000), end, slots=1 - is_waiting, now=now)
    expected = (now, 0, 0, "", "") if is_waiting else (1, now - 1, 1, "W/1", "v7")
    assert (record.result, record.wait_s, record.work_s, record.tries, record.member, record.release) == (
        result,
        *expected,
    )
    assert record.id


@pytest.mark.parametrize("field", ["method", "caller", "client_name", "request_id"])
def test__text_of_a_client__stays_short_and_on_its_line(field):
    record = record_call(SlotRequest(call=1, **{field: "x\x1b[31m\nFORGED" + "\n" * 500}), SlotRequest.ANSWERED)
    texts = record.id + record.caller + record.method + record.kind
    assert (texts.isprintable(), r"x\x1b[31m\nFORGED" in texts, len(texts) < 500) == (True, True, True)


def test__grant_by_shortest_first__lets_no_client_pass_the_slot_to_its_oldest_call():
    first = SlotRequest(call=1, sends_receipts=True, caller="10.0.0.7")
    pool, client = Pool([], max_waiting=10, is_shortest_first=True), parse_client(first, "ipv4:10.0.0.7:4711")
    pool.set_members({"a:1": Offer(1)}, now=0)
    tell_pool(pool, client, first, 1)
    (grant,) = pool.grant(float, now=1)
    _, response = encode_effect(grant, names_heirs=True)
    assert (response.pass_on_ms, response.pass_to_heir_ms > 0) == (0, True)
