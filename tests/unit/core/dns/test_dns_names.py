"""Which service a name in DNS means."""

from __future__ import annotations

from ipaddress import IPv6Address, ip_address

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quaestor_actors.core.dns.names import (
    NoRecords,
    ResolvedName,
    ResolvedServiceName,
    ServiceNameIndex,
    name_address,
    name_server,
    resolve_name,
)

GREETER, PROD, ORDERS, ODD = ("", "Greeter"), ("prod", "Greeter"), ("", "shop.v1.Orders"), ("eu.west", "My/Odd näme")


def index(services: list[tuple[str, str]], *earlier: list[tuple[str, str]]) -> ServiceNameIndex:
    found = ServiceNameIndex()
    for version in (*earlier, services):
        found.update({service: object() for service in version})
    return found


SERVICES = index([ORDERS, ODD, PROD, GREETER])


def host(service: tuple[str, str]) -> ResolvedServiceName:
    return ResolvedServiceName(service=service, has_address_records=True)


def srv(service: tuple[str, str]) -> ResolvedServiceName:
    return ResolvedServiceName(service=service, has_address_records=False)


@pytest.mark.parametrize(
    ("name", "meaning"),
    [
        ("Greeter", host(GREETER)),
        ("gReEtEr", host(GREETER)),
        ("greeter.prod", host(PROD)),
        ("shop.v1.Orders", host(ORDERS)),
        ("my-odd-n-me.eu.west", host(ODD)),
        ("My/Odd näme.eu.west", host(ODD)),
        ("_grpc._tcp.Greeter", srv(GREETER)),
        ("_postgresql._tcp.greeter.prod", srv(PROD)),
        ("Greeter.test", NoRecords.NAME),
        ("reeter", NoRecords.NAME),
        ("x.greeter", NoRecords.NAME),
        ("_udp.greeter", NoRecords.NAME),
        ("_grpc._tcp.nobody", NoRecords.NAME),
        ("_grpc._tcp.prod", NoRecords.NAME),
    ],
)
def test__a_name__means_a_service(name: str, meaning: ResolvedName) -> None:
    assert resolve_name(name, SERVICES) == meaning


@pytest.mark.parametrize("name", ["prod", "v1.orders", "west", "_tcp.greeter", "_tcp.greeter.prod", "addr"])
def test__a_name_between_the_domain_and_a_service__exists_without_data(name: str) -> None:
    assert resolve_name(name, SERVICES) is NoRecords.DATA


def test__grpc_asks_for_balancers_of_its_old_protocol__there_are_none() -> None:
    assert resolve_name("_grpclb._tcp.Greeter", SERVICES) is NoRecords.NAME


@pytest.mark.parametrize(
    ("name", "services", "first"),
    [
        ("a.b", [("b", "a"), ("", "a.b")], ("", "a.b")),
        ("greeter", [("", "greeter"), ("", "Greeter")], ("", "Greeter")),
        ("a-b", [("", "a/b"), ("", "a b")], ("", "a b")),
    ],
)
def test__several_services_have_one_name__the_first_in_alphabetical_order_gets_it(
    name: str, services: list[tuple[str, str]], first: tuple[str, str]
) -> None:
    for order in (services, services[::-1]):
        assert resolve_name(name, index(order)) == host(first)


@pytest.mark.parametrize(
    ("address", "name"),
    [("10.0.0.7", "10-0-0-7.addr"), ("::1", "0000-0000-0000-0000-0000-0000-0000-0001.addr")],
)
def test__an_address__has_a_name(address: str, name: str) -> None:
    assert name_address(ip_address(address)) == name


@given(st.ip_addresses())
def test__the_names_of_an_address_and_of_a_server__mean_the_address(address: IPv6Address) -> None:
    for name in (name_address(address), name_server(address, 8080)):
        assert resolve_name(name, index([("addr", "Greeter")])) == address


@pytest.mark.parametrize("name", ["1.addr", "256-0-0-1.addr", "0-0-0-0-0-0-0-1.addr", "-1.addr", "x.10-0-0-7.addr"])
def test__something_else_among_the_addresses__does_not_exist(name: str) -> None:
    assert resolve_name(name, SERVICES) is NoRecords.NAME


@given(st.text(min_size=1), st.lists(st.tuples(st.text(max_size=4), st.text(min_size=1, max_size=4))))
def test__any_name_and_services__there_is_a_meaning(name: str, services: list[tuple[str, str]]) -> None:
    found = resolve_name(name, index(services))
    assert not isinstance(found, ResolvedServiceName) or found.service in services


@given(st.lists(st.lists(st.sampled_from([GREETER, PROD, ORDERS, ("", "greeter"), ("prod", "Orders")])), min_size=1))
def test__earlier_services__leave_nothing_in_the_index(versions: list[list[tuple[str, str]]]) -> None:
    used, fresh = index(*versions), index(versions[0])
    assert (used.services_by_name, dict(used.parent_names)) == (fresh.services_by_name, dict(fresh.parent_names))
