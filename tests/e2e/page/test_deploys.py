"""A deploy on the page: its plan, its progress, and each way back."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from e2e.page.browser import confirm, opened, press
from playwright.sync_api import Browser, Page, expect
from testbed.shop import Shop, running_shop, service

pytestmark = pytest.mark.long


@pytest.fixture
def shop(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Shop]:
    """Yield a cluster whose files have the next release; the parameter is the number of hosts."""
    with running_shop(tmp_path, service("Checkout", 2, 10), hosts=getattr(request, "param", 1)) as found:
        found.edit("RELEASE: one", "RELEASE: two")
        yield found


@pytest.fixture
def page(browser: Browser, shop: Shop) -> Iterator[Page]:
    with opened(browser, shop.url) as found:
        yield found


def deploy(page: Page, button: str) -> None:
    press(page, "Review changes")
    expect(page.get_by_role("dialog")).to_contain_text("replace Checkout/1")
    confirm(page, button)


def in_force(shop: Shop) -> list[tuple[int, str]]:
    """Return the number of each host's configuration, and the way in which it came."""
    entries = (each for api in shop.apis for each in api.get("/v1/history").document["entries"])
    return [(each["number"], each["how"]) for each in entries if each["in_force"] and each["result"] == "good"]


def test__canary__is_compared_and_promoted_and_rolled_back(page: Page, shop: Shop) -> None:
    card = page.locator("#configuration")
    expect(card.get_by_role("button", name="Roll back")).to_be_disabled()
    deploy(page, "Try a canary")
    expect(card).to_contain_text(re.compile("Configuration 2 is a canary.*by deploy-bot.*1 of 2 members has it"))
    expect(card.locator("tbody tr")).to_have_text(
        [re.compile(r"^11 of 100\.\d\d"), re.compile(r"^2 \(new\)1 of 100\.")]
    )
    expect(page.locator("#members .tag")).to_have_count(1)
    card.get_by_role("link", name="Steps and difference").click()
    view = page.locator("#deploys-view")
    expect(view.locator("#steps li")).to_have_text(["prove Checkout", "replace Checkout", "commit"])
    expect(view.locator(".added")).to_have_text(re.compile(r"^\+.*RELEASE: two"))
    expect(view.locator(".removed")).to_have_text(re.compile(r"^-.*RELEASE: one"))
    expect(view.get_by_role("button", name="Promote")).to_be_in_viewport()
    page.go_back()
    press(card, "Promote")
    expect(page.get_by_role("dialog").locator(".added")).to_contain_text("RELEASE: two")
    confirm(page, "Promote")
    expect(card).to_contain_text("Configuration 2 is in force")
    press(card, "Roll back")
    expect(page.get_by_role("dialog")).to_contain_text("returns to configuration 1")
    confirm(page, "Roll back")
    expect(card).to_contain_text("Configuration 3 is in force")
    assert in_force(shop) == [(3, "rollback to 1")]
    card.get_by_role("link", name="History").click()
    view.get_by_role("link", name="2: good").click()
    press(view, "Roll back to 2")
    confirm(page, "Roll back")
    expect(view.locator("#history b")).to_have_text(["4: in force", "3: good", "2: good", "1: good"])
    assert in_force(shop) == [(4, "rollback to 2")]
    press(page, "Review changes")
    expect(page.get_by_role("dialog")).to_contain_text("The files would change nothing.")


def test__deploy_on_trial__counts_down_and_goes_back(page: Page, shop: Shop) -> None:
    shop.edit("settleSeconds: 1", "settleSeconds: 500")
    deploy(page, "Apply")
    card = page.locator("#configuration")
    expect(card).to_contain_text(re.compile(r"Configuration 2 is on trial.*must serve for 4\d\d s more"))
    press(card, "Go back to 1")
    confirm(page, "Go back")
    expect(card).to_contain_text("configuration 2 was aborted by deploy-bot")
    assert in_force(shop) == [(1, "launched")]


def test__files_change_while_the_plan_is_shown__the_new_plan_is_shown(page: Page, shop: Shop) -> None:
    press(page, "Review changes")
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("replace Checkout/2")
    shop.edit("processCount: 2", "processCount: 1")
    dialog.get_by_role("button", name="Apply").click()
    expect(dialog).to_contain_text(re.compile("The plan has changed: .*stop Checkout/2"))
    assert in_force(shop) == [(1, "launched")]
    confirm(page, "Apply")
    expect(page.locator("#configuration")).to_contain_text("Configuration 2 is in force")


def test__question_about_a_deploy_that_has_ended__sends_nothing(page: Page, shop: Shop) -> None:
    deploy(page, "Try a canary")
    press(page, "Go back to 1")
    assert shop.apis[0].post("/v1/promote", wait=60).status == 200
    expect(page.locator("#configuration")).to_contain_text("Configuration 2 is in force")
    confirm(page, "Go back")
    expect(page.locator("#notices .bad")).to_contain_text("nothing was sent")


@pytest.mark.parametrize("shop", [2], indirect=True)
@pytest.mark.before_release
def test__several_hosts__change_one_after_the_other_and_all_go_back(page: Page, shop: Shop) -> None:
    deploy(page, "Apply")
    expect(page.locator("#notices")).to_contain_text("Apply: done")
    assert [number for number, _ in in_force(shop)] == [2, 2]
    expect(page.locator("#configuration")).to_contain_text("Configuration 2 is in force")
    press(page, "Roll back")
    expect(page.get_by_role("dialog")).to_contain_text("Checkout/1@a2")
    confirm(page, "Roll back")
    expect(page.locator("#notices")).to_contain_text("Roll back: done")
    assert [number for number, _ in in_force(shop)] == [3, 3]
