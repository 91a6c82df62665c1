"""Answers DNS queries with the locations that the balancer knows.

dnspython reads and writes the messages.
"""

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

from quaestor_actors.adapters.connections.addresses import AddressResolver
from quaestor_actors.core.balancing.live_view import LiveView, is_service_known
from quaestor_actors.core.dns.choice import WeightedLocation, choose_locations
from quaestor_actors.core.dns.names import (
    NoRecords,
    ResolvedServiceName,
    ServiceNameIndex,
    name_address,
    name_server,
    resolve_name,
)
from quaestor_actors.core.location import Location, Registration

_TTL_S = 0
"""No resolver may cache an answer. So the next client gets the location that is best then, and none that has died."""

MAX_UDP_BYTES = 1232
"""It fits into one packet on all usual networks: dnsflagday.net/2020."""

MAX_TCP_BYTES = 65_535

INITIAL_CHECKS_TIMEOUT_S = 2.0
"""So long, a query waits for a new balancer to check all locations. Resolvers ask again after 5 s."""

LOOKUP_TIMEOUT_S = 2.0
"""The longest time that an answer waits for the addresses of host names."""

NEW_LOCATION_LOOKUP_TIMEOUT_S = 0.25
"""How long after its start the first lookup of a location delays answers that already have other locations."""

_HEADER_BYTES = 12

_NOT_KNOWN = "the balancer does not know the locations of this service yet"

_log = logging.getLogger(__name__)

_Address = IPv4Address | IPv6Address


class LocationSource(Protocol):
    """What the DNS server needs of the balancer."""

    @property
    def view(self) -> LiveView:
        """All registered locations."""
        ...

    def discover_top(self, *, scope: str, service_name: str, max_count: int) -> tuple[Location, ...]:
        """Return a service's best locations, and count each of them as a hand-out."""
        ...


class _Place(NamedTuple):
    """A chosen location with the IP address to which a client connects."""

    address: _Address
    choice: WeightedLocation


class DnsResponder:
    """Builds the answers to queries. It belongs to the balancer's loop."""

    def __init__(
        self, discovery: LocationSource, *, non_grpc_servers: Container[Registration], domain: str, host: _Address
    ) -> None:
        """`host` is the address at which this server listens."""
        self._discovery = discovery
        self._non_grpc_servers = non_grpc_servers
        self._domain = dns.name.from_text(domain)
        self._resolver = AddressResolver()
        self._service_names = ServiceNameIndex()
        self._checked = asyncio.Event()
        server = f"{name_address(host)}.{domain}."
        # Serial, refresh, retry, expire, and the time for which resolvers remember that there is no such name.
        self._soa_record = _build_record(
            self._domain, "SOA", f"{server} hostmaster.{domain}. 1 3600 600 86400 {_TTL_S}"
        )
        self._ns_record = _build_record(self._domain, "NS", server)

    def start_serving(self) -> None:
        """Answer the waiting DNS queries and all new ones, now that all locations have been checked once."""
        self._checked.set()

    def update_service_names(self) -> None:
        """Index the registered services, and let go of the removed ones."""
        self._service_names.update(self._discovery.view.services)

    def has_address(self, registration: Registration) -> bool:
        """Return whether a location's IP address is known, and start a lookup if it is not."""
        return self._get_address(registration.location) is not None

    async def answer(self, question: bytes, *, is_udp: bool) -> bytes | None:
        """Return the response to a DNS message, or None if the message must not be answered."""
        try:
            return await self._build_answer(question, is_udp=is_udp)
        except Exception:  # noqa: BLE001
            # A question that finds a bug in this code must not end the balancer for all clients.
            _log.exception("the DNS query %s has failed", question.hex())
            return _build_error(question, dns.rcode.SERVFAIL)

    async def _build_answer(self, question: bytes, *, is_udp: bool) -> bytes | None:
        try:
            query = dns.message.from_wire(question)
        except dns.exception.DNSException:
            return _build_error(question, dns.rcode.FORMERR)
        if query.flags & dns.flags.QR:
            # Two servers that answer each other's answers would never end.
            return None
        response = dns.message.make_response(query, our_payload=MAX_UDP_BYTES)
        if query.edns > 0:
            response.set_rcode(dns.rcode.BADVERS)
        elif query.opcode() != dns.opcode.QUERY:
            response.set_rcode(dns.rcode.NOTIMP)
        elif len(query.question) != 1:
            response.set_rcode(dns.rcode.FORMERR)
        elif not _is_in_domain(query.question[0], self._domain):
            response.set_rcode(dns.rcode.REFUSED)
        else:
            await self._fill_response(response, query.question[0])
        # Without EDNS, 512 bytes are the limit of UDP, which dnspython also takes for anything smaller.
        longest = min(query.payload, MAX_UDP_BYTES) if is_udp else MAX_TCP_BYTES
        return _to_wire(response, max(longest, 1))

    async def _fill_response(self, response: dns.message.Message, question: dns.rrset.RRset) -> None:
        response.flags |= dns.flags.AA
        labels = question.name.relativize(self._domain).labels
        if labels:
            await self._await_checks()
            name = ".".join(label.decode("latin-1") for label in labels)
            self.update_service_names()
            match resolve_name(name, self._service_names):
                case NoRecords() if not self._discovery.view.has_complete_list:
                    _set_failure(response, dns.edns.EDECode.NOT_READY, _NOT_KNOWN)
                case NoRecords.NAME:
                    response.set_rcode(dns.rcode.NXDOMAIN)
                case NoRecords.DATA:
                    pass
                case ResolvedServiceName() as found:
                    await self._add_service(response, question, found)
                case address:
                    response.answer += _build_addresses(question.name, [address])
        else:
            response.answer += [self._soa_record, self._ns_record]
        response.answer = [each for each in response.answer if _asks_for(question, each.rdtype)]
        if not response.answer and response.rcode() != dns.rcode.SERVFAIL:
            response.authority.append(self._soa_record)

    async def _await_checks(self) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(INITIAL_CHECKS_TIMEOUT_S):
                await self._checked.wait()

    async def _add_service(
        self, response: dns.message.Message, question: dns.rrset.RRset, found: ResolvedServiceName
    ) -> None:
        choices = choose_locations(
            self._discovery.view, found.service, non_grpc_servers=self._non_grpc_servers, shuffle=random.shuffle
        )
        if not choices and not is_service_known(self._discovery.view, found.service):
            _set_failure(response, dns.edns.EDECode.NOT_READY, _NOT_KNOWN)
        places, failure = await self._resolve(choices)
        if choices and not places:
            _set_failure(response, dns.edns.EDECode.OTHER, failure)
        has_ports = _asks_for(question, dns.rdatatype.SRV)
        if not has_ports:
            kind = question.rdtype if found.has_address_records else None
            places = [place for place in places if _choose_type(place.address) == kind]
        if not places:
            # Most clients ask for A and for AAAA. Only the question with an answer may count as a request.
            return
        scope, service_name = found.service
        best = self._discovery.discover_top(scope=scope, service_name=service_name, max_count=1)
        places.sort(key=lambda place: place.choice.location not in best)
        if has_ports:
            self._add_srv_records(response, question.name, places)
        if found.has_address_records:
            response.answer += _build_addresses(question.name, dict.fromkeys(place.address for place in places))

    def _add_srv_records(self, response: dns.message.Message, name: dns.name.Name, places: Iterable[_Place]) -> None:
        for address, choice in places:
            port = choice.location.port
            server = dns.name.from_text(name_server(address, port), self._domain)
            # One priority for all: clients leave a location with a higher number alone while the first one answers.
            response.answer.append(_build_record(name, "SRV", f"0 {choice.weight} {port} {server}"))
            response.additional += _build_addresses(server, [address])

    async def _resolve(self, choices: Sequence[WeightedLocation]) -> tuple[list[_Place], str]:
        """Return the locations whose IP address is known, and an error message if none is.

        Only the first queries about a location wait for the name service, and a bad name delays the others only once.
        """
        places, failure = self._list_resolved(choices), ""
        if len(places) == len(choices):
            return places, failure
        if places:
            servers = ((choice.location.host_name, choice.location.port) for choice in choices)
            await self._resolver.await_first(servers, max_age_s=NEW_LOCATION_LOOKUP_TIMEOUT_S)
        else:
            failure = await self._await_addresses([choice.location for choice in choices])
        return self._list_resolved(choices), failure

    def _list_resolved(self, choices: Iterable[WeightedLocation]) -> list[_Place]:
        found = ((self._get_address(choice.location), choice) for choice in choices)
        return [_Place(address, choice) for address, choice in found if address is not None]

    def _get_address(self, location: Location) -> _Address | None:
        address = self._resolver.resolve_cached(location.host_name, location.port)
        return None if address is None else _parse_address(address)

    async def _await_addresses(self, locations: Sequence[Location]) -> str:
        """Wait a limited time for the IP addresses of locations, and return the reason if a lookup fails."""
        lookups = (self._resolver.resolve(location.host_name, location.port) for location in locations)
        try:
            async with asyncio.timeout(LOOKUP_TIMEOUT_S):
                found = await asyncio.gather(*lookups, return_exceptions=True)
        except TimeoutError:
            return f"the name service does not answer within {LOOKUP_TIMEOUT_S:g} s"
        failures = zip(locations, found, strict=True)
        return next((f"{each.host_name}: {error}" for each, error in failures if isinstance(error, Exception)), "")


def _to_wire(response: dns.message.Message, longest: int) -> bytes:
    """Serialize a DNS response, truncated to the records that fit into `longest` bytes.

    If not all SRV records fit, every response keeps the same ones. A changing choice would disturb HAProxy, which
    drops each server that is missing from an answer, and needs a second to start using a new one.
    """
    write = partial(response.to_wire, max_size=longest, prefer_truncation=True, want_shuffle=False)
    wire = write()
    is_cut = int.from_bytes(wire[2:4], "big") & dns.flags.TC
    if not is_cut or any(record.rdtype != dns.rdatatype.SRV for record in response.answer):
        return wire
    # By port and target, which follow priority and weight. The checksum spreads the choice over the hosts.
    response.answer.sort(key=lambda record: zlib.crc32(record[0].data[4:]))
    return write()


def _build_addresses(name: dns.name.Name, addresses: Iterable[_Address]) -> list[dns.rrset.RRset]:
    return [_build_record(name, _choose_type(address).name, str(address)) for address in addresses]


@lru_cache(maxsize=4096)
def _parse_address(address: str) -> _Address:
    # DNS has no place for the interface of a link-local address.
    return ip_address(address.partition("%")[0])


def _choose_type(address: _Address) -> dns.rdatatype.RdataType:
    return dns.rdatatype.A if isinstance(address, IPv4Address) else dns.rdatatype.AAAA


def _build_record(name: dns.name.Name, kind: str, text: str) -> dns.rrset.RRset:
    """Each record gets a set of its own, because dnspython cuts a long answer only between sets.

    Clients that never ask again by TCP, such as HAProxy, use the records that fit.
    """
    return dns.rrset.from_rdata(name, _TTL_S, _parse_data(kind, text))


@lru_cache(maxsize=4096)
def _parse_data(kind: str, text: str) -> dns.rdata.Rdata:
    """Parsing takes longer than the rest of an answer."""
    # As plain bytes, because dnspython 2.7 would compress the target of SRV, which RFC 2782 forbids.
    return dns.rdata.from_text("IN", kind, text).to_generic()


def _asks_for(question: dns.rrset.RRset, kind: dns.rdatatype.RdataType) -> bool:
    return question.rdtype in {kind, dns.rdatatype.ANY}


def _is_in_domain(question: dns.rrset.RRset, domain: dns.name.Name) -> bool:
    return question.rdclass in {dns.rdataclass.IN, dns.rdataclass.ANY} and question.name.is_subdomain(domain)


def _set_failure(response: dns.message.Message, code: dns.edns.EDECode, reason: str) -> None:
    """Mark a DNS response as SERVFAIL, with a reason that `dig` shows (RFC 8914)."""
    response.set_rcode(dns.rcode.SERVFAIL)
    if response.edns >= 0:
        response.use_edns(payload=MAX_UDP_BYTES, options=[dns.edns.EDEOption(code, reason)])


def _build_error(question: bytes, code: dns.rcode.Rcode) -> bytes | None:
    """Return an empty DNS response with an error code, or None if the message is not a query."""
    if len(question) < _HEADER_BYTES or question[2] & 0x80:
        return None
    response = dns.message.Message(id=int.from_bytes(question[:2], "big"))
    response.flags |= dns.flags.QR
    response.set_rcode(code)
    return response.to_wire()
