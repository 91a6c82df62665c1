"""The entries of the registry, for people and as JSON."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import pytest

from quaestor_actors.actors.messages.view import RegistrationView
from quaestor_actors.core.location import Location
from quaestor_actors.core.registry.store_keys import LeaseOwner
from quaestor_actors.operations.views.listing import OutputFormat, render_listing
from quaestor_actors.operations.views.registry import (
    RegistryChangeKind,
    RegistryContents,
    RegistryEntry,
    RegistryEntryChange,
    RemainingLease,
    build_registry_listing,
    describe_other_keys,
    diff_entries,
    encode_change,
    format_change,
    sort_entries,
    to_registry_entry,
)
from quaestor_actors.operations.views.text import escape_unprintable


def contents_text(contents: RegistryContents) -> str:
    return render_listing(build_registry_listing(contents, {}), OutputFormat.TABLE)


def contents_json(contents: RegistryContents) -> str:
    return render_listing(build_registry_listing(contents, {}), OutputFormat.JSON)


AT = datetime(2026, 11, 21, 11, 15, 3, tzinfo=UTC)
HELLO = LeaseOwner(cluster="hello", host="a1", pid=4121)


def entry(host: str, port: int = 5161, *, owner: str = "unknown", **location: object) -> RegistryEntry:
    place: dict[str, object] = {"service_name": "Worker", "host_name": host, "port": port, **location}
    return RegistryEntry(location=Location(**place), owner=owner)  # type: ignore[arg-type]  # the fields' types are mixed


KEPT = RegistryEntry(
    location=Location(service_name="Worker", host_name="10.0.0.8", port=5161),
    owner="hello on a1",
    owner_record=HELLO,
    lease=RemainingLease(lease=0x7B, left_s=7.31, ttl_s=10.0),
)


def contents(*entries: RegistryEntry, has_leases: bool = True) -> RegistryContents:
    return RegistryContents(source="etcd at 10.0.0.7:2379", entries=entries, has_leases=has_leases)


def test__table__shows_owner_and_lease() -> None:
    assert contents_text(contents(entry("10.0.0.7"), KEPT)) == (
        "SERVICE  ADDRESS        OWNER                  LEASE\n"
        "Worker   10.0.0.7:5161  unknown                none\n"
        "Worker   10.0.0.8:5161  hello on a1, pid 4121  7.3s left of 10s"
    )


def test__table__omits_scope_and_tls_if_no_entry_has_them() -> None:
    scoped = entry("::1", scope="blue", use_tls=True)
    assert contents_text(contents(entry("10.0.0.7"), scoped)) == (
        "SERVICE  ADDRESS        TLS  SCOPE  OWNER    LEASE\n"
        "Worker   10.0.0.7:5161  no   -      unknown  none\n"
        "Worker   [::1]:5161     yes  blue   unknown  none"
    )


def test__table__of_a_running_cluster__shows_known_leases() -> None:
    view = RegistrationView(
        scope="", service="Worker", host="a", port=1, use_tls=False, owner="Worker of hello", lease_left_s=None
    )
    other = RegistrationView(
        scope="", service="Worker", host="b", port=1, use_tls=False, owner="other on b1", lease_left_s=4.0
    )
    assert contents_text(contents(to_registry_entry(view), has_leases=False)) == (
        "SERVICE  ADDRESS  OWNER\nWorker   a:1      Worker of hello"
    )
    assert contents_text(contents(to_registry_entry(view), to_registry_entry(other), has_leases=False)) == (
        "SERVICE  ADDRESS  OWNER            LEASE\n"
        "Worker   a:1      Worker of hello  -\n"
        "Worker   b:1      other on b1      4s left"
    )


def test__order__service_host_and_port_as_a_number() -> None:
    first = entry("a", 9, service_name="Api")
    assert sort_entries([entry("b", 1), entry("a", 10), entry("a", 9), first]) == (
        first,
        entry("a", 9),
        entry("a", 10),
        entry("b", 1),
    )


def test__json__has_a_version_and_stable_fields() -> None:
    document = json.loads(contents_json(contents(entry("10.0.0.7"), KEPT)))
    assert set(document) == {"schemaVersion", "source", "has_leases", "registrations", "strangers"}
    assert document["schemaVersion"] == 1
    assert document["registrations"][0]["owner_record"] is None
    assert document["registrations"][0]["lease"] is None
    assert document["registrations"][1] == {
        "key": "services//Worker/10.0.0.8/5161/http",
        "scope": "",
        "service": "Worker",
        "host": "10.0.0.8",
        "port": 5161,
        "use_tls": False,
        "owner": "hello on a1",
        "owner_record": {"cluster": "hello", "host": "a1", "pid": 4121},
        "lease": {"id": "000000000000007b", "left_s": 7.31, "ttl_s": 10.0},
        "health": None,
        "health_reason": None,
    }


@pytest.mark.parametrize(
    ("keys", "text"),
    [
        (("services/x",), "1 key is not a location, e.g. services/x"),
        (("services/x", "services/y"), "2 keys are not locations, e.g. services/x"),
    ],
)
def test__strangers__are_counted(keys: tuple[str, ...], text: str) -> None:
    assert describe_other_keys(keys) == text


def test__hostile_keys__are_escaped() -> None:
    hostile = entry("a\nb", service_name="\x1b[2JWorker", scope="\x9b1m", owner="me\x07")
    for text in (
        contents_text(contents(hostile)),
        format_change(RegistryEntryChange(kind=RegistryChangeKind.ADDED, entry=hostile), AT),
        describe_other_keys(("services/\x1b]0;x\x07",)),
    ):
        assert all(line.isprintable() for line in text.splitlines())
    assert len(contents_text(contents(hostile)).splitlines()) == 2
    assert escape_unprintable("Wörker\x1b") == "Wörker\\x1b"


@pytest.mark.parametrize(
    ("kind", "text"),
    [
        (RegistryChangeKind.ADDED, "11:15:03 + Worker at 10.0.0.8:5161 by hello on a1"),
        (RegistryChangeKind.REMOVED, "11:15:03 - Worker at 10.0.0.8:5161 by hello on a1"),
        (RegistryChangeKind.CHANGED, "11:15:03 ~ Worker at 10.0.0.8:5161 by hello on a1"),
    ],
)
def test__change__is_one_line(kind: RegistryChangeKind, text: str) -> None:
    assert format_change(RegistryEntryChange(kind=kind, entry=KEPT), AT) == text


def test__change__names_scope_and_tls() -> None:
    change = RegistryEntryChange(kind=RegistryChangeKind.ADDED, entry=entry("a", scope="blue", use_tls=True, owner="x"))
    assert format_change(change, AT) == "11:15:03 + Worker at a:5161 (TLS, scope blue) by x"


def test__change__as_a_line_of_json() -> None:
    line = encode_change(RegistryEntryChange(kind=RegistryChangeKind.REMOVED, entry=KEPT), AT)
    assert "\n" not in line
    document = json.loads(line)
    assert document["schemaVersion"] == 1
    assert document["time"] == "2026-11-21T11:15:03.000+00:00"
    assert document["change"] == "removed"
    assert document["key"] == KEPT.key


def test__differences__removed_entries_come_first() -> None:
    gone, kept, taken, new = entry("a"), entry("b"), entry("c", owner="x"), entry("d")
    taken_over = entry("c", owner="y")
    before = {each.key: each for each in (kept, taken, gone)}
    after = {each.key: each for each in (new, taken_over, kept)}
    assert diff_entries(before, after) == [
        RegistryEntryChange(kind=RegistryChangeKind.REMOVED, entry=gone),
        RegistryEntryChange(kind=RegistryChangeKind.CHANGED, entry=taken_over),
        RegistryEntryChange(kind=RegistryChangeKind.ADDED, entry=new),
    ]
    assert diff_entries(after, after) == []
