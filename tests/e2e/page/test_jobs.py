"""A job on the page: it does not count as a service, and has a view of its own."""

from __future__ import annotations

import re

import pytest
from e2e.page.browser import confirm, open_view, opened, press, row
from playwright.sync_api import expect
from testbed.shop import job, running_shop, sleepers

pytestmark = pytest.mark.long


@pytest.mark.before_release
def test__job__shows_its_schedule_and_runs_and_is_run_and_paused(browser, tmp_path):
    agents = sleepers(2) + job("Backup", tmp_path, schedule="30 2 29 2 *")
    with running_shop(tmp_path, agents) as shop, opened(browser, shop.url) as page:
        expect(row(page, "Backup/1")).to_contain_text("idle")
        expect(page.locator("#verdict")).to_have_text("All 2 members are serving")
        row(page, "Backup/1").get_by_role("link").click()
        assert page.url == f"{shop.url}#view=job&job=Backup"
        view, lines = page.locator("#job-view"), page.locator("#run-log span")
        expect(view).to_contain_text(re.compile(r"30 2 29 2 \*.*Next run\d{4}-02-29 02:30:00.*It has not run yet"))
        press(view, "Run now")
        confirm(page, "Run")
        expect(view.locator("#runs b")).to_have_text(["Run 1 succeeded"])
        expect(lines).to_have_text(["reading the orders", "saved"])

        (tmp_path / "Backup.fails").write_text("the disk is full\n")
        press(view, "Run now")
        confirm(page, "Run")
        expect(view.locator("#runs b")).to_have_text(["Run 2 failed", "Run 1 succeeded"])
        expect(lines).to_have_text(["reading the orders", "the disk is full"])
        view.get_by_role("link", name="Run 1").click()
        expect(lines).to_have_text(["reading the orders", "saved"])

        page.goto(f"{shop.url}#view=job&job=Backup&run=99")
        expect(view).to_contain_text("Run 99 is not among the last runs")
        expect(view.get_by_role("log")).to_have_count(0)

        open_view(page, "Overview")
        expect(row(page, "Backup/1").locator(".state")).to_have_text("run failed")
        expect(page.locator("#verdict")).to_have_text("1 job has failed")
        expect(page.locator("#counts")).to_have_text("2 members: 2 serving · 1 job: 1 failed")
        expect(page.locator("#hosts .state")).to_have_text("2 of 2 serving, 1 job failed")

        page.goto(f"{shop.url}#member=Backup/1")
        press(view, "Stop")
        confirm(page, "Stop")
        expect(view).to_contain_text("paused for")
