"""Answers to DNS messages, from a view without a balancer."""

from __future__ import annotations

import asyncio
import socket
from ipaddress import ip_address
from typing import Any

import dns.edns
import dns.flags
import dns.message
import dns.opcode
import dns.rcode
import dns.rdataclass
import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.live_view_story import Story

from quaestor_actors.adapters.connections import addresses
from quaestor_actors.adapters.dns import answers
from quaestor_actors.adapters.dns.answers import MAX_UDP_BYTES, DnsResponder
from quaestor_actors.core.balancing.live_view import LiveView
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.location import Location, Registration

SOA = "127-0-0-1.addr.quaestor. hostmaster.quaestor. 1 3600 600 86400 0"


class Answered:
    """The answers of a balancer whose locations all serve."""

    def __init__(self, *locations: tuple[str, str, int], is_informed: bool = True) -> None:
        """Take services with a host and a port; each location is less loaded than the one before."""
        registrations = [
            Registration(location=Location(service_name=name, host_name=host, port=port))
            for name, host, port in locations
        ]
        self._story = Story(*registrations)
        for number, each in enumerate(registrations):
            self._story.serve(each, report=LoadReport(request_capacity=1000, current_requests=900 - number))
        self._is_informed = is_informed
        self.answers = DnsResponder(self, non_grpc_servers=(), domain="quaestor", host=ip_address("127.0.0.1"))
        self.hand_outs = 0

    @property
    def view(self) -> LiveView:
        return self._story.view if self._is_informed else LiveView()

    def discover_top(self, *, scope: str, service_name: str, max_count: int) -> tuple[Location, ...]:
        self.hand_outs += max_count
        return self._story.top_locations.discover_top((scope, service_name), max_count, now=0.0)

    def send(self, question: bytes, *, is_udp: bool = True, is_open: bool = True) -> bytes | None:
        async def answer() -> bytes | None:
            if is_open:
                self.answers.start_serving()
            return await self.answers.answer(question, is_udp=is_udp)

        return asyncio.run(answer())

    def ask(self, name: str, kind: str = "A", *, by_tcp: bool = False, **query: Any) -> dns.message.Message:
        question = dns.message.make_query(name, kind, **query)
        answer = self.send(question.to_wire(), is_udp=not by_tcp)
        assert answer is not None
        message = dns.message.from_wire(answer)
        assert question.is_response(message)
        return message


def texts(section: list[Any]) -> list[str]:
    """Return name, type and data of each record."""
    return [line.replace(" 0 IN ", " ") for rrset in section for line in rrset.to_text().splitlines()]


def test__several_locations__their_addresses_come_with_the_best_first() -> None:
    answered = Answered(*(("Worker", f"10.0.0.{number}", 80) for number in range(8)), ("Worker", "fd00::3", 80))
    found = answered.ask("worker.quaestor")
    assert texts(found.answer) == [f"worker.quaestor. A 10.0.0.{number}" for number in reversed(range(8))]
    assert found.flags & dns.flags.AA


def test__one_host_with_two_members__its_address_comes_once() -> None:
    answered = Answered(("Worker", "10.0.0.1", 80), ("Worker", "10.0.0.1", 81))
    assert texts(answered.ask("Worker.quaestor").answer) == ["Worker.quaestor. A 10.0.0.1"]


@pytest.mark.parametrize("name", ["Worker.quaestor", "_http._tcp.Worker.quaestor"])
def test__srv__has_ports_and_weights_and_the_addresses_of_its_hosts(name: str) -> None:
    found = Answered(("Worker", "10.0.0.1", 80), ("Worker", "fd00::3", 81)).ask(name, "SRV")
    v4, v6 = "80.10-0-0-1.addr.quaestor.", "81.fd00-0000-0000-0000-0000-0000-0000-0003.addr.quaestor."
    assert texts(found.answer) == [f"{name}. SRV 0 10000 81 {v6}", f"{name}. SRV 0 9901 80 {v4}"]
    assert texts(found.additional) == [f"{v6} AAAA fd00::3", f"{v4} A 10.0.0.1"]


def test__the_hosts_of_srv__have_addresses_also_without_the_service() -> None:
    answered = Answered()
    assert texts(answered.ask("80.10-0-0-1.addr.quaestor").answer) == ["80.10-0-0-1.addr.quaestor. A 10.0.0.1"]
    assert not answered.ask("80.10-0-0-1.addr.quaestor", "AAAA").answer


def test__a_client_asks_for_both_kinds_of_address__that_counts_as_one_request() -> None:
    answered = Answered(("Worker", "10.0.0.1", 80), ("Worker", "10.0.0.2", 80))
    for kind in ("A", "AAAA"):
        answered.ask("Worker.quaestor", kind)
    assert answered.hand_outs == 1


@pytest.mark.parametrize(
    ("name", "kind", "code"),
    [
        ("Worker.quaestor", "AAAA", dns.rcode.NOERROR),
        ("Worker.quaestor", "TXT", dns.rcode.NOERROR),
        ("_http._tcp.Worker.quaestor", "A", dns.rcode.NOERROR),
        ("addr.quaestor", "A", dns.rcode.NOERROR),
        ("quaestor", "A", dns.rcode.NOERROR),
        ("nobody.quaestor", "A", dns.rcode.NXDOMAIN),
    ],
)
def test__no_such_record__resolvers_learn_whether_the_name_exists_and_may_not_remember_it(
    name: str, kind: str, code: dns.rcode.Rcode
) -> None:
    found = Answered(("Worker", "10.0.0.1", 80)).ask(name, kind)
    assert (found.rcode(), texts(found.answer), texts(found.authority)) == (code, [], [f"quaestor. SOA {SOA}"])


def test__the_domain_itself__has_its_server() -> None:
    answered = Answered()
    assert texts(answered.ask("quaestor", "SOA").answer) == [f"quaestor. SOA {SOA}"]
    assert texts(answered.ask("quaestor", "NS").answer) == ["quaestor. NS 127-0-0-1.addr.quaestor."]


@pytest.mark.parametrize("name", ["example.com", "1.0.0.127.in-addr.arpa", "quaestor.com", "."])
def test__another_domain__is_refused(name: str) -> None:
    found = Answered().ask(name)
    assert (found.rcode(), found.flags & dns.flags.AA, found.authority) == (dns.rcode.REFUSED, 0, [])


def test__another_class__is_refused() -> None:
    assert Answered().ask("version.quaestor", "TXT", rdclass=dns.rdataclass.CH).rcode() == dns.rcode.REFUSED


@pytest.mark.parametrize(("query", "longest"), [({}, 512), ({"use_edns": 0, "payload": 4096}, MAX_UDP_BYTES)])
def test__a_long_answer__is_cut_for_udp_and_complete_by_tcp(query: dict[str, int], longest: int) -> None:
    answered = Answered(*(("Worker", f"10.0.0.{number}", 80) for number in range(100)))
    cut = answered.ask("Worker.quaestor", "SRV", **query)
    assert cut.flags & dns.flags.TC
    assert len(cut.to_wire()) <= longest
    complete = answered.ask("Worker.quaestor", "SRV", by_tcp=True, **query)
    assert not complete.flags & dns.flags.TC
    assert [len(complete.answer[0]), len(complete.additional)] == [100, 100]


@pytest.mark.parametrize(("kind", "record_bytes"), [("SRV", 48), ("A", 16)])
def test__a_cut_answer__has_the_records_that_fit(kind: str, record_bytes: int) -> None:
    answered = Answered(*(("Worker", f"10.0.0.{number}", 80) for number in range(100)))
    wire = answered.send(dns.message.make_query("Worker.quaestor", kind, use_edns=0, payload=MAX_UDP_BYTES).to_wire())
    assert wire is not None
    assert MAX_UDP_BYTES - record_bytes < len(wire) <= MAX_UDP_BYTES
    cut = dns.message.from_wire(wire)
    assert cut.flags & dns.flags.TC


def test__cut_srv_records__name_the_same_locations_whatever_their_loads() -> None:
    locations = [("Worker", f"10.0.0.{number}", 80) for number in range(100)]
    first, second = (
        {record.target for record in Answered(*each).ask("Worker.quaestor", "SRV").answer[0]}
        for each in (locations, locations[::-1])
    )
    assert first == second


def test__the_target_of_srv__is_not_compressed() -> None:
    wire = Answered(("Worker", "10.0.0.1", 80)).send(dns.message.make_query("Worker.quaestor", "SRV").to_wire())
    assert wire is not None
    assert (80).to_bytes(2, "big") + dns.message.from_wire(wire).answer[0][0].target.to_wire() in wire


def test__a_host_name_without_address__is_left_out() -> None:
    answered = Answered(("Worker", "10.0.0.1", 80), ("Worker", "no-such-host.invalid", 80))
    assert texts(answered.ask("Worker.quaestor").answer) == ["Worker.quaestor. A 10.0.0.1"]


@pytest.mark.parametrize(("wait_s", "expected"), [(20.0, [80, 81]), (0.01, [80])])
def test__a_new_location_beside_a_known_one__is_in_the_first_answer_unless_its_lookup_hangs(
    monkeypatch: pytest.MonkeyPatch, wait_s: float, expected: list[int]
) -> None:
    async def resolve_slowly(_: str) -> list[tuple[int, str]]:
        await asyncio.sleep(0.01 if wait_s > 1 else 1000)
        return [(socket.AF_INET, "10.0.0.2")]

    monkeypatch.setattr(addresses, "resolve_host_name", resolve_slowly)
    monkeypatch.setattr(answers, "NEW_LOCATION_LOOKUP_TIMEOUT_S", wait_s)
    found = Answered(("Worker", "10.0.0.1", 80), ("Worker", "new.example", 81)).ask("Worker.quaestor", "SRV")
    assert sorted(record.port for record in found.answer[0]) == expected


def test__no_host_name_has_an_address__the_client_hears_why_and_may_ask_again() -> None:
    found = Answered(("Worker", "no-such-host.invalid", 80)).ask("Worker.quaestor", use_edns=0)
    assert found.rcode() == dns.rcode.SERVFAIL
    assert "no-such-host.invalid: " in found.options[0].to_text()


def test__first_view_is_late__the_question_waits_and_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(answers, "INITIAL_CHECKS_TIMEOUT_S", 0.001)
    question = dns.message.make_query("Worker.quaestor", "A", use_edns=0).to_wire()
    found = dns.message.from_wire(Answered(is_informed=False).send(question, is_open=False) or b"")
    assert found.rcode() == dns.rcode.SERVFAIL
    assert "does not know the locations of this service yet" in found.options[0].to_text()


def test__unusual_messages__get_their_codes() -> None:
    update = dns.message.make_query("Worker.quaestor", "A")
    update.set_opcode(dns.opcode.NOTIFY)
    newer = dns.message.make_query("Worker.quaestor", "A", use_edns=1)
    twice = dns.message.make_query("Worker.quaestor", "A")
    twice.question *= 2
    codes = []
    for question in (update.to_wire(), newer.to_wire(), twice.to_wire(), update.to_wire()[:20]):
        answer = Answered().send(question)
        assert answer is not None
        codes.append(dns.message.from_wire(answer).rcode())
    assert codes == [dns.rcode.NOTIMP, dns.rcode.BADVERS, dns.rcode.FORMERR, dns.rcode.FORMERR]


def test__a_fault_in_our_code__ends_one_question_alone(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(answers, "choose_locations", None)
    answered = Answered(("Worker", "10.0.0.1", 80))
    question = dns.message.make_query("Worker.quaestor", "A")
    answer = dns.message.from_wire(answered.send(question.to_wire()) or b"")
    assert (answer.id, answer.rcode()) == (question.id, dns.rcode.SERVFAIL)
    assert "TypeError" in caplog.text


def test__answers_and_noise__get_no_answer(caplog: pytest.LogCaptureFixture) -> None:
    question = dns.message.make_query("Worker.quaestor", "A")
    question.flags |= dns.flags.QR
    assert Answered().send(question.to_wire()) is None
    assert Answered().send(question.to_wire()[:20]) is None
    assert Answered().send(b"\0" * 11) is None
    assert not caplog.records


@given(st.data())
def test__a_damaged_question__finds_no_fault(data: st.DataObject) -> None:
    question = bytearray(
        dns.message.make_query("_http._tcp.Worker.quaestor", "SRV", use_edns=0, payload=1232).to_wire()
    )
    for _ in range(data.draw(st.integers(1, 5))):
        question[data.draw(st.integers(0, len(question) - 1))] = data.draw(st.integers(0, 255))
    end = data.draw(st.integers(0, len(question)))
    answer = Answered(("Worker", "10.0.0.1", 80)).send(bytes(question[:end]) + data.draw(st.binary(max_size=20)))
    assert answer is None or dns.message.from_wire(answer).rcode() != dns.rcode.SERVFAIL
