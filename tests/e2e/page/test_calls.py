"""Single calls of two hosts, as the command, the API and the page show them."""

from __future__ import annotations

import json
import signal

import pytest
from e2e.api.described_api import check_described
from e2e.api.event_stream import EventStream
from e2e.page.browser import MISFITS, open_view, opened
from playwright.sync_api import expect
from support.failing_member import failing_agent
from testbed.api_cluster import ApiClient
from testbed.shop import running_shop
from testbed.waiting import wait_until

from quaestor_actors.client import Balancers, balanced_channel

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

MARKUP = "/Sleeper/<img>"
QUEUES = "services: {Cart: {queue: true}, Idle: {queue: true}, Sleeper: {queue: true}}"


def list_calls(host, *arguments):
    answer = host.run("calls", "--json", *arguments)
    assert answer.returncode == 0, answer.stderr
    return json.loads(answer.stdout)["calls"]


def call(host, service, timeout=30):
    known = len(list_calls(host, service))
    with Balancers([host.status()["balancer_address"]]) as balancers, balanced_channel(service, balancers) as channel:
        channel.unary_unary(f"/{service}/Call").future(b"", timeout=timeout).exception()
        wait_until(
            lambda: len(list_calls(host, service, "--result", "answered", "--result", "expired_waiting")) > known
        )


def test__calls_of_all_hosts__are_listed_followed_and_limited__and_outlive_the_cluster(browser, tmp_path):
    # The token of the web team is for the agent Sleeper.
    with running_shop(tmp_path, failing_agent("Sleeper", tmp_path), hosts=2, balancer=QUEUES) as shop:
        first, second = shop.hosts
        call(second, "Sleeper")
        call(first, "Cart", timeout=0.5)
        answered, expired = list_calls(first)
        assert (answered["cluster_host"], answered["result"]) == ("a2", "answered")
        assert (expired["cluster_host"], expired["result"]) == ("a1", "expired_waiting")
        assert list_calls(first, "--id", answered["id"]) == [answered]
        assert "there is no queue for Other" in first.run("calls", "Other").stderr
        check_api(shop, [answered, expired])
        check_waiting_call(browser, shop)

        second.signal_everything(signal.SIGSTOP)
        try:
            answer = first.run("calls")
        finally:
            second.signal_everything(signal.SIGCONT)
        assert (answer.returncode, "left out: a2" in answer.stderr, expired["id"] in answer.stdout) == (0, True, True)
        first.stop()
        assert [each["id"] for each in list_calls(first)] == [expired["id"]]


def check_api(shop, calls):
    api, team = shop.apis[0], ApiClient(shop.apis[0].port, "web-team")
    document = api.get("/v1/call-log").document
    check_described("get", "/v1/call-log", 200, "application/json", json.dumps(document))
    assert document["calls"] == calls
    assert team.get("/v1/call-log").document["calls"] == calls[:1]
    assert team.get("/v1/call-log", service="Cart").status == 403
    for wrong in ({"result": "fine"}, {"min_duration": "nan"}, {"lines": -1}):
        assert api.get("/v1/call-log", **wrong).status == 400

    stream = EventStream(team, "/v1/call-log")
    with stream.connected() as documents:
        assert next(documents)["calls"] == calls[:1]
    call(shop.hosts[1], "Sleeper")
    stream.api = ApiClient(shop.apis[1].port, "web-team")
    with stream.connected() as documents:
        (missed,) = next(documents)["calls"]
    assert (missed["service"], missed["id"] != calls[0]["id"]) == ("Sleeper", True)


def check_waiting_call(browser, shop):
    first, second = shop.hosts
    assert second.run("stop", "Sleeper@a2").returncode == 0
    with (
        Balancers([second.status()["balancer_address"]]) as balancers,
        balanced_channel("Sleeper", balancers) as channel,
        opened(browser, shop.url) as page,
    ):
        _waiting = channel.unary_unary(MARKUP).future(b"")
        (waiting,) = wait_until(lambda: list_calls(first, "--result", "waiting"))
        assert (waiting["method"], waiting["result"]) == (MARKUP, None)
        expect(page.locator("#services h3").last).to_have_text("Idle")
        open_view(page, "Calls")
        running, slowest, failed = (page.locator("#call-lists section").nth(each) for each in range(3))
        expect(running).to_contain_text(MARKUP)
        expect(slowest).to_contain_text("answered")
        expect(failed.locator("tbody .outcome")).to_have_text(["expired waiting"])
        assert page.evaluate(MISFITS) == []
        page.locator("#call-services").get_by_text("Sleeper").click()
        expect(failed).to_contain_text("No call has failed")
