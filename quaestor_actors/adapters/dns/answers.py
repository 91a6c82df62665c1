"""Answers DNS messages from the balancer's view. dnspython reads and writes them."""

from __future__ import annotations

import asyncio
import logging
import random
import zlib
from collections.abc import Container, Iterable, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import NamedTuple, Protocol

import dns.edns
import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.opcode
import dns.rcode
import dns.rdata
import dns.rdataclass
import dns.rdatatype
import dns.rrset

from quaestor_actors.adapters.connections.addresses import Addresses
from quaestor_actors.core.balancing.live_view import LiveView
from quaestor_actors.core.dns.choice import Choice, choose
from quaestor_actors.core.dns.names import Missing, ServiceName, meaning_of, name_of_address, name_of_server
from quaestor_actors.core.location import Location, Registration

TTL_S = 0
"""No resolver may keep an answer. So the next client gets the location that is the best one then, and none that has
died."""

UDP_BYTES = 1232
"""The longest answer by UDP. It fits into one packet on all usual networks: dnsflagday.net/2020."""

TCP_BYTES = 65_535

FIRST_VIEW_TIMEOUT_S = 2.0
"""The longest time that a question waits for the balancer's first view. Resolvers ask again after 5 s."""

LOOK_TIMEOUT_S = 2.0
"""The longest time that an answer waits for the addresses of host names."""

_HEADER_BYTES = 12

_log = logging.getLogger(__name__)

_Address = IPv4Address | IPv6Address


class Discovery(Protocol):
    """The balancer."""

    @property
    def view(self) -> LiveView:
        """All registered locations."""
        ...

    @property
    def is_informed(self) -> bool:
        """Whether the registry has sent its locations."""
        ...

    def discover_top(self, *, scope: str, service_name: str, max_count: int) -> tuple[Location, ...]:
        """Return the best locations, and count each as a request."""
        ...


class _Place(NamedTuple):
    """Where a client connects to."""

    address: _Address
    choice: Choice


class Answers:
    """Answers questions. Belongs to the balancer's loop."""

    def __init__(self, discovery: Discovery, *, others: Container[Registration], domain: str, host: _Address) -> None:
        """Take what the answers are made of.

        Args:
            discovery: The balancer.
            others: The servers that speak no gRPC, and serve.
            domain: The domain below which the services are.
            host: The address at which this server listens.
        """
        self._discovery = discovery
        self._others = others
        self._domain = dns.name.from_text(domain)
        self._addresses = Addresses()
        self._has_view = asyncio.Event()
        server = f"{name_of_address(host)}.{domain}."
        # Serial, refresh, retry, expire, and the time for which resolvers remember that there is no such name.
        self._authority = _record(self._domain, "SOA", f"{server} hostmaster.{domain}. 1 3600 600 86400 {TTL_S}")
        self._name_server = _record(self._domain, "NS", server)

    def open(self) -> None:
        """Answer the waiting questions, and all new ones at once: the first view is complete."""
        self._has_view.set()

    def has_address(self, location: Location) -> bool:
        """Return whether answers can name a location now. If not, a lookup begins."""
        return self._address_of(location) is not None

    async def answer(self, question: bytes, *, is_udp: bool) -> bytes | None:
        """Return the answer to a message; None: it deserves none."""
        try:
            return await self._answer(question, is_udp=is_udp)
        except Exception:  # noqa: BLE001
            # A question that finds a fault in this code must not end the balancer for all clients.
            _log.exception("the DNS query %s has failed", question.hex())
            return _failure(question, dns.rcode.SERVFAIL)

    async def _answer(self, question: bytes, *, is_udp: bool) -> bytes | None:
        try:
            query = dns.message.from_wire(question)
        except dns.exception.DNSException:
            return _failure(question, dns.rcode.FORMERR)
        if query.flags & dns.flags.QR:
            # Two servers that answer each other's answers would never end.
            return None
        response = dns.message.make_response(query, our_payload=UDP_BYTES)
        if query.edns > 0:
            response.set_rcode(dns.rcode.BADVERS)
        elif query.opcode() != dns.opcode.QUERY:
            response.set_rcode(dns.rcode.NOTIMP)
        elif len(query.question) != 1:
            response.set_rcode(dns.rcode.FORMERR)
        elif not _is_here(query.question[0], self._domain):
            response.set_rcode(dns.rcode.REFUSED)
        else:
            await self._fill(response, query.question[0])
        # Without EDNS, 512 bytes are the limit of UDP, which dnspython also takes for anything smaller.
        longest = min(query.payload, UDP_BYTES) if is_udp else TCP_BYTES
        return _to_wire(response, max(longest, 1))

    async def _fill(self, response: dns.message.Message, question: dns.rrset.RRset) -> None:
        response.flags |= dns.flags.AA
        labels = question.name.relativize(self._domain).labels
        if labels:
            await self._wait_for_view()
            if not self._discovery.is_informed:
                _fail(response, dns.edns.EDECode.NOT_READY, "the balancer has just started")
                return
            name = ".".join(label.decode("latin-1") for label in labels)
            match meaning_of(name, self._discovery.view.services):
                case Missing.NAME:
                    response.set_rcode(dns.rcode.NXDOMAIN)
                case Missing.DATA:
                    pass
                case ServiceName() as found:
                    await self._add_service(response, question, found)
                case address:
                    response.answer += _address_records(question.name, [address])
        else:
            response.answer += [self._authority, self._name_server]
        response.answer = [each for each in response.answer if _asks_for(question, each.rdtype)]
        if not response.answer and response.rcode() != dns.rcode.SERVFAIL:
            response.authority.append(self._authority)

    async def _wait_for_view(self) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(FIRST_VIEW_TIMEOUT_S):
                await self._has_view.wait()

    async def _add_service(self, response: dns.message.Message, question: dns.rrset.RRset, found: ServiceName) -> None:
        choices = choose(self._discovery.view, found.service, others=self._others, shuffle=random.shuffle)
        places, failure = await self._places_of(choices)
        if choices and not places:
            _fail(response, dns.edns.EDECode.OTHER, failure)
        has_ports = _asks_for(question, dns.rdatatype.SRV)
        if not has_ports:
            kind = question.rdtype if found.is_host else None
            places = [place for place in places if _type_of(place.address) == kind]
        if not places:
            # Most clients ask for A and for AAAA. Only the question with an answer may count as a request.
            return
        scope, service_name = found.service
        best = self._discovery.discover_top(scope=scope, service_name=service_name, max_count=1)
        places.sort(key=lambda place: place.choice.location not in best)
        if has_ports:
            self._add_servers(response, question.name, places)
        if found.is_host:
            response.answer += _address_records(question.name, dict.fromkeys(place.address for place in places))

    def _add_servers(self, response: dns.message.Message, name: dns.name.Name, places: Iterable[_Place]) -> None:
        for address, choice in places:
            port = choice.location.port
            server = dns.name.from_text(name_of_server(address, port), self._domain)
            # One priority for all: clients leave a location with a higher number alone while the first one answers.
            response.answer.append(_record(name, "SRV", f"0 {choice.weight} {port} {server}"))
            response.additional += _address_records(server, [address])

    async def _places_of(self, choices: Sequence[Choice]) -> tuple[list[_Place], str]:
        """Return the locations with an address; without any, why one has none.

        Only the first questions about a service wait for the name service, and a single bad name delays no other.
        """
        places = self._known_places(choices)
        if places or not choices:
            return places, ""
        failure = await self._look_for([choice.location for choice in choices])
        return self._known_places(choices), failure

    def _known_places(self, choices: Iterable[Choice]) -> list[_Place]:
        found = ((self._address_of(choice.location), choice) for choice in choices)
        return [_Place(address, choice) for address, choice in found if address is not None]

    def _address_of(self, location: Location) -> _Address | None:
        address = self._addresses.known(location.host_name, location.port)
        return None if address is None else _parsed(address)

    async def _look_for(self, locations: Sequence[Location]) -> str:
        """Wait for the addresses of locations, but not for long. Return why one has none."""
        looks = (self._addresses.resolve(location.host_name, location.port) for location in locations)
        try:
            async with asyncio.timeout(LOOK_TIMEOUT_S):
                found = await asyncio.gather(*looks, return_exceptions=True)
        except TimeoutError:
            return f"the name service does not answer within {LOOK_TIMEOUT_S:g} s"
        failures = zip(locations, found, strict=True)
        return next((f"{each.host_name}: {error}" for each, error in failures if isinstance(error, Exception)), "")


def _to_wire(response: dns.message.Message, longest: int) -> bytes:
    """Return a response with the records that fit. Of too many SRV records, these are the same ones each time.

    HAProxy drops each server that an answer lacks, and needs a second for each new one.
    """
    write = partial(response.to_wire, max_size=longest, prefer_truncation=True, want_shuffle=False)
    wire = write()
    is_cut = int.from_bytes(wire[2:4], "big") & dns.flags.TC
    if not is_cut or any(record.rdtype != dns.rdatatype.SRV for record in response.answer):
        return wire
    # By port and target, which follow priority and weight. The checksum spreads the choice over the hosts.
    response.answer.sort(key=lambda record: zlib.crc32(record[0].data[4:]))
    return write()


def _address_records(name: dns.name.Name, addresses: Iterable[_Address]) -> list[dns.rrset.RRset]:
    return [_record(name, _type_of(address).name, str(address)) for address in addresses]


@lru_cache(maxsize=4096)
def _parsed(address: str) -> _Address:
    # DNS has no place for the interface of a link-local address.
    return ip_address(address.partition("%")[0])


def _type_of(address: _Address) -> dns.rdatatype.RdataType:
    return dns.rdatatype.A if isinstance(address, IPv4Address) else dns.rdatatype.AAAA


def _record(name: dns.name.Name, kind: str, text: str) -> dns.rrset.RRset:
    """Return a set of one record. dnspython cuts a long answer only between sets.

    Clients that never ask again by TCP, such as HAProxy, use the records that fit.
    """
    return dns.rrset.from_rdata(name, TTL_S, _data(kind, text))


@lru_cache(maxsize=4096)
def _data(kind: str, text: str) -> dns.rdata.Rdata:
    """Return the data of a record. To read its text takes longer than the rest of an answer."""
    # As plain bytes, because dnspython 2.7 would compress the target of SRV, which RFC 2782 forbids.
    return dns.rdata.from_text("IN", kind, text).to_generic()


def _asks_for(question: dns.rrset.RRset, kind: dns.rdatatype.RdataType) -> bool:
    return question.rdtype in {kind, dns.rdatatype.ANY}


def _is_here(question: dns.rrset.RRset, domain: dns.name.Name) -> bool:
    return question.rdclass in {dns.rdataclass.IN, dns.rdataclass.ANY} and question.name.is_subdomain(domain)


def _fail(response: dns.message.Message, code: dns.edns.EDECode, reason: str) -> None:
    """Say that there is no answer now, and why; `dig` shows the reason: RFC 8914."""
    response.set_rcode(dns.rcode.SERVFAIL)
    if response.edns >= 0:
        response.use_edns(payload=UDP_BYTES, options=[dns.edns.EDEOption(code, reason)])


def _failure(question: bytes, code: dns.rcode.Rcode) -> bytes | None:
    """Return an answer without content to any message; None: it is no question."""
    if len(question) < _HEADER_BYTES or question[2] & 0x80:
        return None
    response = dns.message.Message(id=int.from_bytes(question[:2], "big"))
    response.flags |= dns.flags.QR
    response.set_rcode(code)
    return response.to_wire()
