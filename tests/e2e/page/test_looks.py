"""Each view of the page at three sizes, with 4 and 40 members, healthy and broken.

Each view leaves a picture in the test's folder. `make screenshots` copies some of them to the documentation.
"""

from __future__ import annotations

import math
import os
import random
import re
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from e2e.page.browser import MISFITS, SIZES, open_member, open_view, opened, row, set_hidden
from playwright.sync_api import Browser, Page, expect
from testbed.cluster import ROOT
from testbed.shop import Shop, running_shop, usual_agents

from quaestor_actors.adapters.records.usage_ring import RETENTION_S, SAMPLE_INTERVAL_S, write_samples

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

HOSTS = {4: 1, 40: 2}
"""By the number of members."""
IN_THE_DOCUMENTATION = {
    "40-broken-laptop": "page",
    "40-member-laptop": "page-member",
    "4-deploy-laptop": "page-deploy",
}
CHECKED_ROWS = 40
USUAL_SIZES = {4: ("tablet", "phone"), 40: ("laptop",)}
"""By the number of members. `make screenshots` takes all sizes with each number."""
AXE_SIZES = {4: ("phone",), 40: ("laptop",)}
"""Where axe checks, by the number of members. It takes most of the time, and more members only repeat the markup."""
AXE = ROOT / ".venv" / "node" / "node_modules" / "axe-core" / "axe.min.js"

COUNT_SHIFTS = """() => {
  window.shifts = [];
  new PerformanceObserver((list) => {
    // A number that gets another digit grows to the left, within its cell.
    const moved = list.getEntries().flatMap((each) => each.sources).filter((each) => each.node?.nodeType === 1);
    const jumped = moved.filter((each) => each.previousRect.y !== each.currentRect.y);
    shifts.push(...jumped.map((each) => each.node.outerHTML));
  }).observe({type: "layout-shift"});
}"""


class Views:
    """Looks at one cluster."""

    def __init__(self, browser: Browser, shop: Shop, members: int) -> None:
        self.browser, self.shop, self.members = browser, shop, members
        self.faults: list[str] = []

    def name(self, member: str, host: str = "a1") -> str:
        return f"{member}@{host}" if len(self.shop.hosts) > 1 else member

    def each(self, scene: str, *, scheme: str = "light") -> Iterator[Page]:
        """Yield a page of each size; photograph it and note its faults when the caller has prepared it."""
        for size, page in self.open_pages(scheme):
            yield page
            self.check(page, scene, size)

    def open_pages(self, scheme: str = "light") -> Iterator[tuple[str, Page]]:
        for size in SIZES if "QUAESTOR_PICTURES" in os.environ else USUAL_SIZES[self.members]:
            with opened(self.browser, self.shop.url, size=size, color_scheme=scheme) as page:
                yield size, page

    def check(self, page: Page, scene: str, size: str) -> None:
        name = f"{self.members}-{scene}-{size}"
        page.mouse.move(0, 0)
        page.screenshot(path=(picture := self.shop.directory / f"{name}.png"))
        if (folder := os.environ.get("QUAESTOR_PICTURES")) and name in IN_THE_DOCUMENTATION:
            shutil.copy(picture, Path(folder) / f"{IN_THE_DOCUMENTATION[name]}.png")
        found = [*page.evaluate(MISFITS), *(barriers(page) if size in AXE_SIZES[self.members] else ())]
        self.faults += [f"{name}: {each}" for each in found]


def barriers(page: Page) -> list[str]:
    """Return what axe finds against the rules of accessibility: contrast, names, roles, order of headings."""
    page.evaluate(AXE.read_text())
    # Failing members come first, and later rows repeat the markup of earlier ones. Each takes axe as long.
    later = f":is(tbody tr, .log p, #timeline li):nth-child(n+{CHECKED_ROWS + 1})"
    found = page.evaluate(
        "later => axe.run({exclude: later}, {resultTypes: ['violations']}).then(r => r.violations)", later
    )
    return [f"{each['id']}: {node['html']}: {node['failureSummary']}" for each in found for node in each["nodes"][:2]]


def make_up_an_hour(host: Path, member: str, memory_bytes: int) -> None:
    """Write the hour before the test: a load that comes and goes, and memory that grows until a restart."""
    now, chance = time.time(), random.Random(1)
    for step in range(2, int(RETENTION_S / SAMPLE_INTERVAL_S)):
        load = 0.45 + 0.2 * math.sin(step / 7) + chance.uniform(-0.06, 0.06)
        memory = memory_bytes * (1 - step / 200 if step < 25 else 2.1 - step / 55)
        write_samples(
            host / "log" / "shop", now - step * SAMPLE_INTERVAL_S, {member: (round(3 * load, 1), int(memory), load)}
        )


@pytest.mark.skipif(not AXE.exists(), reason="axe is not installed; `make test-long` installs it")
@pytest.mark.parametrize("members", [4, pytest.param(40, marks=pytest.mark.before_release)])
def test__page__fits_and_has_no_barriers(browser: Browser, tmp_path: Path, members: int) -> None:
    agents = usual_agents(members // HOSTS[members], tmp_path)
    with running_shop(tmp_path, agents, hosts=HOSTS[members]) as shop:
        views = Views(browser, shop, members)
        look_at_healthy(views)
        look_at_member(views)
        look_at_deploy(views)
        if members == 4:
            look_without_network(views)
        look_at_broken(views)
    assert not views.faults, "\n".join(views.faults)


def wait_for_figures(page: Page) -> None:
    """Wait for the charts, and until each offered location has its requests a second, which takes two measurements."""
    expect(page.locator("#services .charts")).to_have_count(min(6, page.locator(".service-card").count()) or 1)
    expect(page.locator("#services tbody tr", has_text="offered").locator(".rate", has_not_text=".")).to_have_count(0)


def look_at_healthy(views: Views) -> None:
    for page in views.each("healthy"):
        expect(page.locator("#verdict")).to_have_text(f"All {views.members} members are serving")
        expect(page.locator("#members tbody tr")).to_have_count(views.members + len(views.shop.hosts))
        expect(page.locator("#services .service-head").first).to_contain_text(f"{3 * len(views.shop.hosts)} members")
        wait_for_figures(page)
    with opened(views.browser, views.shop.url) as page:
        # The browser's own tree for screen readers has the rows that it does not paint, too.
        nodes = page.context.new_cdp_session(page).send("Accessibility.getFullAXTree")["nodes"]
        headers = {each["name"]["value"] for each in nodes if each.get("role", {}).get("value") == "rowheader"}
        assert len({each for each in headers if "/" in each}) == views.members + len(views.shop.hosts)
        page.evaluate(COUNT_SHIFTS)
        for _ in range(2):
            rate = page.locator("#services .service-head p").first
            expect(rate).not_to_have_text(rate.inner_text())
        assert page.evaluate("shifts") == []


def look_at_member(views: Views) -> None:
    name = views.name("Checkout/2")
    memory_bytes = views.shop.apis[0].get("/v1/overview").document["usage"][name]["memory_bytes"]
    make_up_an_hour(views.shop.hosts[0].directory, "Checkout/2", memory_bytes)
    for page in views.each("member", scheme="dark"):
        panel = open_member(page, name)
        expect(panel.get_by_role("log")).to_contain_text("answered")
        expect(panel.locator("#events")).to_contain_text("serving")
        stop, silence = (panel.get_by_role("button", name=label) for label in ("Stop", "Silence"))
        for style in ("color", "font-weight", "border-style"):
            expect(stop).not_to_have_css(style, silence.evaluate("(one, name) => getComputedStyle(one)[name]", style))
        expect(panel.locator(".curve").first).to_have_attribute("d", re.compile(r"(L[\d. ]+){50}"))


def look_at_deploy(views: Views) -> None:
    views.shop.edit("{Port} 120", "{Port} 150")
    assert views.shop.apis[0].post("/v1/apply", canary=1, wait=60).status == 200
    for size, page in views.open_pages():
        expect(page.locator("#configuration")).to_contain_text("1 of 3 members has it")
        views.check(page, "canary", size)
        expect(open_view(page, "Deploys").locator(".added")).to_contain_text("{Port} 150")
        views.check(page, "deploy", size)
    assert views.shop.apis[0].post("/v1/abort", wait=60).status == 200


def look_without_network(views: Views) -> None:
    for page in views.each("away"):
        page.route("**/v1/**", lambda request: request.abort())
        # The browser keeps a stream that is open, so the page must connect anew.
        set_hidden(page, is_hidden=False)
        expect(page.locator("#verdict")).to_contain_text("The API does not answer")


def look_at_broken(views: Views) -> None:
    shop, mailer = views.shop, views.name("Mailer/1")
    backup = views.name("NightlyDatabaseBackup")
    assert shop.apis[0].post("/v1/run-now", select=backup, wait=60).status == 200
    shop.kill(views.name("Checkout/3"))
    (shop.directory / "NightlyDatabaseBackup.fails").write_text("pg_dump: error: No space left on device\n")
    assert shop.apis[0].post("/v1/run-now", select=backup, wait=60).status == 424
    if views.members > 4:
        shop.make_fail(views.name("Invoices/1", "a2"), "KeyError: 'EUR'")
        shop.apis[0].post("/v1/drain", select=views.name("Search/2"))
    shop.make_fail(mailer, "ConnectionRefusedError: [Errno 111] smtp.internal:587")
    for size, page in views.open_pages():
        expect(row(page, mailer)).to_contain_text("backing off")
        expect(row(page, views.name("Checkout/3"))).to_contain_text("serving")
        expect(page.locator("#services tbody tr", has_text="pending")).to_have_count(0)
        expect(page.locator("#members tbody tr").first).to_have_class("bad")
        expect(page.locator("#verdict")).to_contain_text("failing")
        for place in range(2 if views.members == 4 else 3):
            expect(page.locator("#problems li").nth(place)).to_be_in_viewport(ratio=1)
        wait_for_figures(page)
        views.check(page, "broken", size)
        expect(open_member(page, mailer).get_by_role("log")).to_contain_text("smtp.internal")
        views.check(page, "failing-member", size)
        expect(open_view(page, "Tree")).to_contain_text("smtp.internal")
        views.check(page, "tree", size)
        expect(open_view(page, "Events")).to_contain_text("smtp.internal")
        views.check(page, "events", size)
        expect(open_view(page, "Jobs").get_by_role("log")).to_contain_text("No space left")
        views.check(page, "job", size)
        open_view(page, "Logs").get_by_label("Search").fill("error")
        page.keyboard.press("Enter")
        expect(page.locator("#merged-log p", has_text="smtp.internal").locator("mark").first).to_be_visible()
        views.check(page, "logs", size)
