"""A member that fails its calls, and calls that wait, on the page."""

from __future__ import annotations

import json
import os
import re
import signal
from contextlib import suppress
from pathlib import Path

import jsonschema
import pytest
from e2e.page.browser import confirm, open_member, open_view, opened, press, row
from playwright.sync_api import Browser, expect
from support.failing_member import calling, failing_agent
from testbed.cluster import ROOT
from testbed.shop import running_shop

from quaestor_actors.client import Balancers, balanced_channel

pytestmark = pytest.mark.long


def test__ejected_member__stands_out_with_its_error_rate(browser: Browser, tmp_path: Path) -> None:
    with running_shop(tmp_path, failing_agent("Cart", tmp_path)) as shop, opened(browser, shop.url) as page:
        ports = [shop.member(f"Cart/{number}")["port"] for number in (1, 2)]
        expect(page.locator("#members .errors")).to_have_count(0)
        (tmp_path / f"{ports[1]}.fails").touch()
        with calling("Cart", ports):
            expect(row(page, "Cart/2")).to_contain_text(re.compile("ejected.*100%.*see Problems"))
            expect(row(page, "Cart/1").locator(".errors")).to_have_text("0%")
            expect(page.locator("#verdict")).to_contain_text("1 of 2 members is failing")
            expect(page.locator("#services tr", has_text="Cart/2")).to_contain_text(re.compile("ejected.*100%"))
            expect(page.locator("#services tr", has_text="Cart/2").locator(".share")).to_have_text(re.compile(r"^\d\."))
            expect(page.locator("#overview-view").get_by_text("calls failed")).to_have_count(1)
            member = open_member(page, "Cart/2")
            expect(member.locator(".state")).to_contain_text("ejected for")
            expect(member.locator("dl")).to_contain_text("100% of its recent calls")


def test__input_that_crashes_members__is_a_warning_that_names_it(browser: Browser, tmp_path: Path) -> None:
    with (
        running_shop(tmp_path, failing_agent("Cart", tmp_path), balancer="services: {Cart: {queue: true}}") as shop,
        opened(browser, shop.url) as page,
        Balancers([shop.hosts[0].status()["balancer_address"]]) as balancers,
        balanced_channel("Cart", balancers) as channel,
    ):
        call = channel.unary_unary("/Cart/Call")
        call(b"", timeout=30)
        errors = [call.future(b"crash", timeout=30).exception() for _ in range(3)]
        assert "has crashed or hung 2 processes" in str(errors[-1])
        expect(page.locator("#problems")).to_contain_text(re.compile("/Cart/Call from .* has crashed or hung 2"))
        expect(page.locator("#verdict")).to_contain_text("warning")
        expect(page.locator("#services .service-card.bad")).to_have_count(0)
        open_view(page, "Calls")
        expect(page.get_by_text("so it is refused for another").first).to_be_visible()


def test__queue__shows_its_waiting_and_lost_calls__and_the_return_of_its_members(
    browser: Browser, tmp_path: Path
) -> None:
    services = "services: {Cart: {queue: true}}"
    with (
        running_shop(tmp_path, failing_agent("Cart", tmp_path), balancer=services) as shop,
        opened(browser, shop.url) as page,
    ):
        summary = page.locator("#services .service-head")
        expect(summary).to_contain_text("slots in use, 0 waiting")
        expect(page.locator("#services thead th")).to_have_text(
            ["Member", "State", "Requests/s", "Running", "Errors", "Address"]
        )
        host = shop.hosts[0]
        assert host.run("stop", "Cart").returncode == 0
        with (
            Balancers([host.status()["balancer_address"]]) as balancers,
            balanced_channel("Cart", balancers) as channel,
        ):
            _waiting = channel.unary_unary("/Cart/Call").future(b"")
            expect(summary).to_contain_text(re.compile(r"0 of 0 slots in use, 1 waiting, the oldest for [\d.]+ s"))
            for _ in range(3):
                channel.unary_unary("/Cart/Call").future(b"", timeout=0.2).exception()
            expect(page.locator("#verdict")).to_have_text("Cart fails its callers")
            expect(page.locator("#problems")).to_contain_text("service Cart has no member")
            expect(page.locator("#services figcaption .muted")).to_have_text(
                ["Calls a minute", "Wait, s", "Work, s", "Busy members"]
            )
            expect(page.locator("#services .key")).to_contain_text("3 expired waiting")
            history = shop.apis[0].get("/v1/calls?service=Cart").document
            jsonschema.validate(history, json.loads((ROOT / "docs/reference/schemas/calls.json").read_text()))
            assert host.run("start", "Cart").returncode == 0
            expect(page.locator("#services .chart .restart")).to_have_count(4)
        balancer = host.actor_pid("balancer")
        os.kill(balancer, signal.SIGSTOP)
        try:
            expect(page.locator("#problems")).to_contain_text("balancer: does not answer")
        finally:
            with suppress(ProcessLookupError):  # The root replaces a balancer that hangs for long.
                os.kill(balancer, signal.SIGCONT)


@pytest.mark.before_release
def test__service_at_rest__is_not_marked_as_down__until_its_members_are_stopped(browser, tmp_path):
    agent = failing_agent("Cart", tmp_path, keys="minProcessCount: 0")
    with (
        running_shop(tmp_path, agent, balancer="services: {Cart: {queue: true}}") as shop,
        opened(browser, shop.url) as page,
    ):
        mark = page.locator("#services .service-head .mark")
        expect(mark).to_have_class("mark idle")
        assert shop.hosts[0].run("start", "Cart/1").returncode == 0
        expect(mark).to_have_class("mark ok")
        assert shop.hosts[0].run("stop", "Cart/1").returncode == 0
        press(open_member(page, "Cart/2"), "Stop")
        confirm(page, "Stop")
        open_view(page, "Overview")
        expect(mark).to_have_class("mark bad")
