"""Where the link of an alert leads."""

from __future__ import annotations

from typing import Any

import pytest

from quaestor_actors.core.alerts.incidents import AlertCondition
from quaestor_actors.core.alerts.links import list_page_addresses
from quaestor_actors.core.spec import ApiSpec, ClusterSpec, HostSpec, IncidentKind

HOSTS = (HostSpec(name="a1", address="10.0.0.1"), HostSpec(name="a2", address="10.0.0.2"))


@pytest.mark.parametrize(
    ("kind", "fields", "own_host", "expected"),
    [
        ("unhealthy", {"agent": "Worker", "member": "Worker/2", "host": "a3"}, "a3", "member=Worker/2@a3"),
        ("given_up", {"agent": "A&B", "member": "A&B/2"}, "", "member=A%26B/2"),
        ("given_up", {"agent": "Worker", "host": "a3"}, "a3", "view=tree&agent=Worker@a3"),
        ("given_up", {"member": "Worker/2"}, "", ""),
        ("job_failed", {"agent": "Backup", "number": 12, "host": "a1"}, "a1", "view=job&job=Backup@a1&run=12"),
        ("deploy_failed", {"number": 7}, "a1", "view=deploys&number=7&host=a1"),
        ("deploy_failed", {}, "", "view=deploys"),
        ("host_lost", {"host": "a3"}, "a1", "view=events&host=a3"),
        ("etcd_away", {}, "a1", "view=events&select=registry"),
        ("etcd_space", {}, "a1", "view=events&select=registry"),
        ("certificate", {"host": "a1"}, "a1", ""),
    ],
)
def test__condition__has_the_view_of_its_subject(
    kind: str, fields: dict[str, Any], own_host: str, expected: str
) -> None:
    condition = AlertCondition(subject="s", kind=IncidentKind(kind), since=0.0, reason="", **fields)
    assert condition.format_view(own_host) == expected


@pytest.mark.parametrize(
    ("url", "usual", "without_a1"),
    [
        (None, "http://10.0.0.2:5180/", "http://10.0.0.2:5180/"),
        ("https://ops.example.org/q/", "https://ops.example.org/q/", "https://ops.example.org/q/"),
        ("http://a10.example.org", "http://a10.example.org/", "http://a10.example.org/"),
        ("http://A1.example.org:5180", "http://A1.example.org:5180/", "http://10.0.0.2:5180/"),
        ("http://10.0.0.1:5180/", "http://10.0.0.1:5180/", "http://10.0.0.2:5180/"),
    ],
)
def test__link__leads_to_a_host_that_lives(url: str | None, usual: str, without_a1: str) -> None:
    api = ApiSpec(port=5180, host="0.0.0.0", public_url=url)  # noqa: S104 - nothing listens
    page = list_page_addresses(ClusterSpec(name="c", hosts=HOSTS, host="a2", api=api), "machine")
    assert page.format_link() == usual
    assert page.format_link("view=tree", absent_hosts=["a1"]) == f"{without_a1}#view=tree"


def test__cluster_without_an_api__has_no_links() -> None:
    assert list_page_addresses(ClusterSpec(name="c"), "machine").format_link("view=tree") == ""
