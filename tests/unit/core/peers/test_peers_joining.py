"""A message with which a process joins a group: its defaults, and a clear reason for each refusal."""

from __future__ import annotations

import contextlib
import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quaestor_actors.core.location import Location
from quaestor_actors.core.peers.join_request import UnusableMessageError, parse_join_request, validate_metadata

ANYTHING = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3),
    max_leaves=8,
)
FIELDS = (
    *("group", "identifier", "host", "port", "metadata", "standby", "leader", "serves", "lease_s", "etcd", "member"),
    *("service", "tls", "scope", "endpoints", "ca", "cert", "key", "user", "password_file"),
)


def nested(levels: int) -> dict[str, Any]:
    """Return that many objects within each other."""
    found: dict[str, Any] = {}
    for _ in range(levels - 1):
        found = {"in": found}
    return found


def test__join__needs_only_the_name_of_the_group() -> None:
    request = parse_join_request({"group": "shop"})
    assert (request.identifier, request.metadata, request.standby, request.votes) == ("", {}, False, True)
    assert (request.lease_s, request.store, request.services) == (5.0, None, ())


def test__join__takes_null_for_a_field_that_is_missing() -> None:
    assert parse_join_request({"group": "shop"}) == parse_join_request({"group": "shop"} | dict.fromkeys(FIELDS[1:]))


def test__join__reads_services_and_etcd() -> None:
    request = parse_join_request(
        {
            "group": "shop",
            "serves": [{"service": "Greeter", "port": 5161, "tls": True}],
            "etcd": {"endpoints": ["https://a1:2380", "https://[::1]"], "user": "u", "password_file": "/p"},
            "lease_s": 2,
        }
    )
    assert request.services == (Location(scope="", service_name="Greeter", host_name="", port=5161, use_tls=True),)
    assert request.store is not None
    assert request.store.endpoints == (("a1", 2380), ("::1", 2379))
    assert (request.store.use_tls, request.store.lease_ttl_s, request.store.user) == (True, 2.0, "u")


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"group": None}, "group is missing"),
        ({"group": ""}, "group is missing"),
        ({"group": 5}, "group is 5; it must be a text"),
        ({"group": "a\nb"}, r"group has characters that cannot be shown: 'a\nb'"),
        ({"identifier": "é" * 300}, "identifier is longer than 512 bytes"),
        ({"port": "80"}, 'port is "80"; it must be a whole number'),
        ({"port": 65_536}, "port is 65536; it must be the number of a port"),
        ({"port": True}, "port is true; it must be a whole number"),
        ({"standby": 1}, "standby is 1; it must be true or false"),
        ({"lease_s": 1.5}, "lease_s is 1.5; it must be from 2 to 3600"),
        ({"lease_s": float("nan")}, "lease_s is nan; it must be from 2 to 3600"),
        ({"metadata": [1]}, "metadata must be a JSON object"),
        ({"metadata": {"load": float("inf")}}, "metadata has a number that is infinite"),
        ({"metadata": nested(51)}, "metadata has more than 50 objects or lists within each other"),
        ({"metadata": {"logo": "x" * 70_000}}, "metadata has 70,012 bytes, and at most 65,536 are possible"),
        ({"serves": {"service": "Greeter"}}, "serves is an object; it must be a list"),
        ({"serves": ["Greeter"]}, 'serves must be a list of objects such as {"service": "Greeter", "port": 5161}'),
        ({"serves": [{"service": "Greeter"}]}, "port is missing"),
        ({"serves": [{"service": "Greeter", "port": 0}]}, "port is 0; it must be the number of a port"),
        ({"serves": [{"port": 80}]}, "service is missing"),
        ({"serves": [{"service": "Greeter", "port": 80}] * 41}, "serves has 41 services, and at most 40 are possible"),
        ({"etcd": "a1:2379"}, 'etcd is "a1:2379"; it must be an object'),
        ({"etcd": {}}, 'etcd.endpoints must be a list such as ["a1:2379"]'),
        ({"etcd": {"endpoints": [5]}}, 'etcd.endpoints must be a list such as ["a1:2379"]'),
        ({"etcd": {"endpoints": ["a1:0"]}}, "etcd.endpoints has 'a1:0'; write HOST:PORT"),
        (
            {"etcd": {"endpoints": ["::1"]}},
            "etcd.endpoints has '::1'; write HOST:PORT, and an IPv6 address in brackets",
        ),
        ({"etcd": {"endpoints": ["https://a1", "a2"]}}, "etcd.endpoints has some with https:// and others without"),
        ({"etcd": {"endpoints": ["a1"], "cert": "c.pem"}}, "etcd.cert and etcd.key belong together"),
    ],
)
def test__join__refuses_what_it_cannot_use_and_says_why(fields: dict[str, Any], reason: str) -> None:
    with pytest.raises(UnusableMessageError) as refusal:
        parse_join_request({"group": "shop", **fields})
    assert str(refusal.value).startswith(reason)


@given(st.dictionaries(st.sampled_from(FIELDS), ANYTHING, max_size=6))
def test__join__raises_nothing_else_whatever_comes(document: dict[str, Any]) -> None:
    with contextlib.suppress(UnusableMessageError):
        parse_join_request({"group": "shop", "serves": [document], "etcd": document, **document})


def test__metadata__at_the_limits_can_be_used() -> None:
    assert validate_metadata(nested(50)) == nested(50)
    assert len(json.dumps(validate_metadata({"a": "x" * 65_527}))) == 65_536
