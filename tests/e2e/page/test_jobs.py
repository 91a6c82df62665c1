"""A job on the page: it does not count as a service, and has actions of its own."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect
from testbed.browser import confirm, open_member, opened, press, row
from testbed.shop import running_shop, sleepers

pytestmark = pytest.mark.long

JOB = "- {agentType: Backup, executablePath: /bin/echo, commandLineArguments: saved, schedule: manual}\n"


def test__job__is_run_and_paused(browser, tmp_path):
    with running_shop(tmp_path, sleepers(2) + JOB) as shop, opened(browser, shop.url) as page:
        expect(row(page, "Backup/1")).to_contain_text("idle")
        expect(page.locator("#verdict")).to_have_text("All 2 members are serving")
        member = open_member(page, "Backup/1")
        press(member, "Run now")
        confirm(page, "Run")
        expect(member).to_contain_text("run 1 succeeded")
        press(member, "Stop")
        confirm(page, "Stop")
        expect(member).to_contain_text("paused for")
