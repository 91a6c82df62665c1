"""Five incidents, each followed from its alert's link to the line that names the cause. Each test counts its clicks."""

from __future__ import annotations

import re
from contextlib import contextmanager

import pytest
from e2e.page.browser import load, opened
from playwright.sync_api import expect
from support.alert_receivers import PATIENCE_S, webhook
from support.failing_member import calling, failing_agent
from testbed.shop import job, program, running_shop, service
from testbed.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def receiver():
    with webhook() as found:
        yield found


@pytest.fixture(scope="module")
def shop(tmp_path_factory, receiver):
    """Yield two hosts whose alerts link to the first one's page."""
    directory = tmp_path_factory.mktemp("shop")
    agents = program("Mailer", 1, directory) + job("Backup", directory) + service("Checkout", 1, 10)
    agents += failing_agent("Cart", directory, keys="hosts: [a1]")
    notify = f"notify: {{ops: {{unhealthySeconds: 1, webhook: {{url: '{receiver.url}'}}}}}}"
    api = "url: 'http://127.0.0.1:FIRST_PORT/'"
    with running_shop(directory, agents, hosts=2, api=api, others=[notify]) as found:
        yield found


@pytest.fixture
def follow_alert(browser, shop, receiver, request):
    """Return a function that opens the link of an alert, and checks the number of clicks at the end."""

    @contextmanager
    def follow(kind, subject, *, clicks):
        def find_link():
            alerts = (each for each in receiver.documents if (each["kind"], each["action"]) == (kind, "trigger"))
            return next((each["link"] for each in alerts if subject in each["summary"]), None)

        link = wait_until(find_link, PATIENCE_S, f"the alert about {subject}")
        with opened(browser, shop.url) as page:
            load(page, link)
            page.evaluate("window.clicks = 0; addEventListener('click', () => clicks++, true)")
            yield page
            page.screenshot(path=shop.directory / f"{request.node.name}.png")
            assert page.evaluate("clicks") == clicks

    return follow


def expect_line(page, where, text):
    expect(page.locator(where, has_text=text).last).to_be_in_viewport(ratio=1)


def test__crash_loop(shop, follow_alert):
    shop.make_fail("Mailer/1@a2", "ConnectionRefusedError: smtp.internal:587")
    with follow_alert("unhealthy", "Mailer/1", clicks=0) as page:
        expect_line(page, "#member dd", "smtp.internal:587; exited with code 1")
        expect_line(page, "#log p", "ConnectionRefusedError: smtp.internal:587")


@pytest.mark.before_release
def test__bad_deploy(shop, follow_alert):
    shop.edit("{Port} 10", "{Port} many")
    assert shop.apis[1].post("/v1/apply", wait=60).status == 424
    with follow_alert("deploy_failed", "configuration", clicks=1) as page:
        expect_line(page, "#deploy dd", "ValueError: could not convert string to float: 'many'")
        expect_line(page, "#difference .added", "{Port} many")
        page.get_by_role("link", name="Log of Checkout").click()
        expect_line(page, "#merged-log p", re.compile(r"Checkout/1@a2.*shop_worker\.py.*line \d+"))


@pytest.mark.before_release
def test__failed_job(shop, follow_alert):
    (shop.directory / "Backup.fails").write_text("pg_dump: error: No space left on device\n")
    shop.apis[0].post("/v1/run-now", select="Backup@a2")
    with follow_alert("job_failed", "Backup", clicks=0) as page:
        expect_line(page, "#runs li", "Run 1 failed")
        expect_line(page, "#run-log p", "pg_dump: error: No space left on device")


def test__failing_member(shop, follow_alert):
    ports = [shop.member(f"Cart/{number}@a1")["port"] for number in (1, 2)]
    (shop.directory / f"{ports[1]}.fails").touch()
    with calling("Cart", ports), follow_alert("unhealthy", "Cart/2", clicks=0) as page:
        expect_line(page, "#member dd", "calls failed")
        expect_line(page, "#log p", "ERROR the database is gone")


def test__lost_host(shop, follow_alert):
    shop.hosts[1].cut_power()
    with follow_alert("host_lost", "a2", clicks=0) as page:
        expect_line(page, "#timeline .problem", re.compile("host a2 is lost.*its last answer came at"))
        expect_line(page, "#timeline ol > li", re.compile("lost.*a2, seen by a1.*no longer responds"))
