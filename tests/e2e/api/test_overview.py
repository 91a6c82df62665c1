"""The files of the page, and the operations that it has beside those of commands."""

from __future__ import annotations

import json
import os
import re
import signal
import socket
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import jsonschema
import pytest
from e2e.api.event_stream import EventStream
from testbed.api_cluster import Answer, ApiClient
from testbed.cluster import ROOT, Cluster
from testbed.host_cluster import HostCluster
from testbed.ports import free_port
from testbed.shop import running_shop, service
from testbed.waiting import wait_until

from quaestor_actors.cli.commands.api import build_page_link
from quaestor_actors.util.running_code import PACKAGE_DIRECTORY

SCHEMA = json.loads((ROOT / "docs" / "reference" / "schemas" / "overview.json").read_text())


def without_token(api: ApiClient, path: str, **headers: str) -> Answer:
    with closing(HTTPConnection("127.0.0.1", api.port, timeout=60)) as connection:
        connection.request("GET", path, headers={name.replace("_", "-"): text for name, text in headers.items()})
        answer = connection.getresponse()
        return Answer(answer.status, answer.read(), answer.headers)


def test__page__needs_no_token_and_may_load_only_from_its_server(api: ApiClient) -> None:
    page = without_token(api, "/")
    assert (page.status, page.headers.get_content_type()) == (200, "text/html")
    assert "default-src 'none'" in page.headers["Content-Security-Policy"]
    assert "frame-ancestors 'none'" in page.headers["Content-Security-Policy"]
    assert without_token(api, "/", If_None_Match=page.headers["ETag"]).status == 304
    for path in re.findall(r'(?:src|href)="([^"#][^"]*)"', page.document.decode()):
        assert (
            without_token(api, f"/{path}").document
            == (Path(PACKAGE_DIRECTORY, "web", "page").parent / path).read_bytes()
        )
    assert without_token(api, "/page/../api/app.py").status == 404
    assert without_token(api, "/v1/overview").status == 401


def test__link_on_another_site__opens_the_page_and_nothing_else(api: ApiClient) -> None:
    codes = [without_token(api, path, Sec_Fetch_Site="cross-site").status for path in ("/", "/v1/overview")]
    assert codes == [200, 403]
    assert without_token(api, "/", Host="rebound.example").status == 421


def test__command__prints_a_link_with_the_token(cluster: Cluster, api: ApiClient) -> None:
    token = cluster.run("api", "--token").stdout
    assert cluster.run("api", "--page").stdout == f"http://127.0.0.1:{api.port}/#token={token}"
    assert cluster.run("api", "--page", "--token").returncode == 2


@pytest.mark.parametrize("url", ["https://0.0.0.0:5180", "https://[::]:5180"])
def test__link_to_an_api_on_all_addresses__has_the_name_of_the_machine(url: str) -> None:
    assert build_page_link(url, "abc") == f"https://{socket.gethostname()}:5180/#token=abc"


def test__stream__has_everything_and_then_only_the_member_that_has_changed(cluster: Cluster, api: ApiClient) -> None:
    with EventStream(api, "/v1/overview").connected() as documents:
        whole = next(documents)
        assert {name: each["pid"] for name, each in whole["members"].items()} == {
            each["member"]: each["pid"] for each in cluster.status()["members"]
        }
        os.kill(whole["members"]["Sleeper/2"]["pid"], signal.SIGKILL)
        change = next(each for each in documents if "members" in each)
    assert (whole["is_whole"], change["is_whole"], list(change["members"])) == (True, False, ["Sleeper/2"])
    assert "SIGKILL" in change["members"]["Sleeper/2"]["last_failure"]
    for each in (whole, change):
        jsonschema.validate(each, SCHEMA)


@pytest.mark.long
def test__last_hour__outlives_the_process_of_the_api(cluster: Cluster, api: ApiClient) -> None:
    first = wait_until(lambda: api.get("/v1/usage", select="sleeper/1").document["samples"], what="a sample")[0]
    assert first["memory_bytes"] > 100_000
    os.kill(former := cluster.actor_pid("api"), signal.SIGKILL)
    wait_until(lambda: cluster.actor_is_replaced("api", former), what="the next API")
    assert api.get("/v1/usage", select="Sleeper/1").document["samples"][0]["memory_bytes"] == first["memory_bytes"]


@pytest.mark.parametrize(
    ("select", "status", "why"),
    [
        ([], 400, "select is missing"),
        (["Sleeper/1", "Sleeper/2"], 400, "one member"),
        ("Sleeper", 409, "there is no member 'Sleeper'; name one"),
        ("../../x/1", 409, "there is no member"),
    ],
)
def test__last_hour_of_no_single_member__is_refused(api: ApiClient, select: object, status: int, why: str) -> None:
    answer = api.get("/v1/usage", select=select)
    assert answer.status == status
    assert why in answer.document["error"]


@pytest.mark.long
def test__any_host__has_the_figures_of_all(hosts: list[tuple[HostCluster, ApiClient]]) -> None:
    (_, api), _ = hosts
    wait_until(lambda: len(api.get("/v1/overview").document["usage"]) == 4, what="figures of both hosts")
    wait_until(lambda: api.get("/v1/usage", select="Sleeper/2@A2").document["samples"], what="a sample of a2")
    assert api.get("/v1/usage", select="Sleeper/2@a9").document == {"error": "there is no host 'a9'; there are a1, a2"}


@pytest.mark.long
@pytest.mark.before_release
def test__location__has_the_weight_that_clients_of_xds_get(tmp_path: Path) -> None:
    with running_shop(tmp_path, service("Search", 1, 20), balancer=f"xds: {{port: {free_port()}}}") as shop:

        def counted() -> list[dict]:
            found = shop.apis[0].get("/v1/overview").document["locations"].values()
            return [each for each in found if each["requests_per_s"]]

        (location,) = wait_until(counted, what="requests a second")
        assert (location["member"], location["capacity"], location["weight"]) == ("Search/1", 16, 16)
