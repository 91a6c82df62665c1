"""The page goes on, and says so, while the API, the root or another host is away."""

from __future__ import annotations

import os
import re
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from e2e.page.browser import confirm, load, open_member, opened, press, row
from playwright.sync_api import Browser, expect
from testbed.shop import Shop, program, running_shop

pytestmark = pytest.mark.long


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with running_shop(tmp_path, program("Mailer", 2, tmp_path)) as found:
        yield found


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "hung"])
@pytest.mark.before_release
def test__api_is_away__the_last_state_stays_and_the_log_misses_nothing(
    browser: Browser, shop: Shop, number: signal.Signals
) -> None:
    host = shop.hosts[0]
    with opened(browser, shop.url) as page:
        panel = open_member(page, "Mailer/1")
        expect(panel.get_by_role("log")).to_contain_text("started")
        api, root = host.actor_pid("api"), host.actor_pid("root")
        # Otherwise the next API would be there before the page has noticed.
        os.kill(root, signal.SIGSTOP)
        os.kill(api, number)
        expect(page.locator("#verdict")).to_contain_text(re.compile(r"API does not answer.*state of \d\d:"))
        expect(panel.locator(".state")).to_contain_text("serving")
        expect(panel.get_by_role("button", name="Stop")).to_be_disabled()
        shop.say("Mailer", b"written meanwhile\n")
        os.kill(root, signal.SIGCONT)
        if number is signal.SIGSTOP:
            os.kill(api, signal.SIGCONT)
        expect(page.locator("#verdict")).to_have_text("All 2 members are serving")
        expect(panel.locator("#log span")).to_have_text(["started", "written meanwhile"])
        expect(panel.get_by_role("button", name="Stop")).to_be_enabled()


def test__root_hangs__members_are_unknown_until_it_answers(browser: Browser, shop: Shop) -> None:
    with opened(browser, shop.url) as page:
        os.kill(root := shop.hosts[0].actor_pid("root"), signal.SIGSTOP)
        expect(page.locator("#verdict")).to_have_text("The cluster does not answer")
        expect(row(page, "Mailer/1")).to_contain_text(re.compile("unknown.*was serving"))
        os.kill(root, signal.SIGCONT)
        expect(page.locator("#verdict")).to_have_text("All 2 members are serving")


@pytest.mark.before_release
def test__host_is_lost__its_members_are_unknown_and_the_others_live(browser: Browser, tmp_path: Path) -> None:
    with running_shop(tmp_path, program("Mailer", 1, tmp_path), hosts=2) as shop, opened(browser, shop.url) as page:
        other = shop.hosts[1]
        expect(row(page, "Mailer/1@a2").locator(".memory")).to_contain_text("MiB")
        other.signal_everything(signal.SIGSTOP)
        expect(page.locator("#verdict")).to_have_text("Host a2 does not answer")
        expect(page.locator("#problems li").first).to_contain_text(re.compile("host a2 is lost.*last answer"))
        expect(page.locator("#members tbody tr").first).to_contain_text(re.compile("a2.*unknown.*was serving"))
        shop.kill("Mailer/1@a1")
        expect(page.locator("#problems li", has_text="Mailer/1@a1")).to_contain_text("SIGKILL")
        load(page)
        panel = open_member(page, "Mailer/1@a2")
        expect(panel.get_by_role("button", name="Restart", exact=True)).to_be_disabled()
        expect(panel.locator(".usage-error")).to_contain_text("host a2 sends no usage of members")
        other.signal_everything(signal.SIGCONT)
        expect(page.locator("#verdict")).to_have_text("All 2 members are serving")
        shop.say("Mailer", b"back again\n")
        expect(panel.locator("#log span")).to_have_text(["started", "back again"])
        expect(panel.locator(".usage-error")).to_have_count(0)
        press(panel, "Restart")
        confirm(page, "Restart")
        expect(panel.locator("#events li").first).to_contain_text("restarted by deploy-bot")


def test__host_without_an_api__has_its_members_without_figures(browser: Browser, tmp_path: Path) -> None:
    agents = program("Mailer", 1, tmp_path)
    with running_shop(tmp_path, agents, hosts=2, without_api=1) as shop, opened(browser, shop.url) as page:
        expect(page.locator(".host.panel", has_text="a2")).to_contain_text(re.compile("1 of 1 serving.*not measured"))
        shop.kill("Mailer/1@a2")
        expect(page.locator("#problems li", has_text="Mailer/1@a2")).to_contain_text("SIGKILL")
        panel = open_member(page, "Mailer/1@a2")
        expect(panel).to_contain_text("a2 records no usage of members")
        expect(panel.get_by_role("log")).to_contain_text("started")
