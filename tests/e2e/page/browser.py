"""The Chromium of this machine, and pages in it that must raise no error and ask no other server."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from playwright.sync_api import Browser, Error, Locator, Page, expect, sync_playwright
from testbed.api_cluster import TOKENS
from testbed.waiting import PATIENCE_S, wait_until

SIZES: dict[str, dict[str, Any]] = {
    "laptop": {"viewport": {"width": 1366, "height": 768}},
    "desktop": {"viewport": {"width": 1920, "height": 1080}},
    "tablet": {"viewport": {"width": 820, "height": 1180}, "has_touch": True},
    "phone": {"viewport": {"width": 375, "height": 812}, "has_touch": True, "is_mobile": True},
}

MISFITS = """() => {
  const root = document.documentElement;
  const isCut = (cell) => cell.checkVisibility() && cell.scrollWidth > cell.clientWidth;
  const boxes = document.querySelectorAll(".panel, .scroll, th, td, .name, .node > *, #verdict, #views, .line");
  return [
    ...(root.scrollWidth > root.clientWidth ? ["the page scrolls sideways"] : []),
    ...(innerWidth >= 1200 && root.scrollHeight > innerHeight ? ["the page is higher than the screen"] : []),
    ...[...boxes].filter(isCut).map((each) => each.outerHTML.slice(0, 300)),
  ];
}"""
"""A script that returns the parts of a page which do not fit their room."""

_NETWORK_CHANGED = "net::ERR_NETWORK_CHANGED"

expect.set_options(timeout=PATIENCE_S * 1000)


@contextmanager
def chromium(*switches: str) -> Iterator[Browser]:
    """Yield the browser; skip the test where there is none. QUAESTOR_CHROMIUM may name its program."""
    # The shell has the same engine. The whole browser also builds a window for each page, which takes seconds.
    names = (
        os.environ.get("QUAESTOR_CHROMIUM", ""),
        "chromium-headless-shell",
        "chromium",
        "chromium-browser",
        "google-chrome",
    )
    program = next(filter(None, map(shutil.which, names)), None)
    if program is None:
        pytest.skip("Chromium is not installed; .ci/run installs it")
    # Chromium looks up no name, so it reaches this machine alone.
    arguments = [
        "--disable-gpu",
        "--disable-quic",
        "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
        *switches,
    ]
    with sync_playwright() as playwright, playwright.chromium.launch(executable_path=program, args=arguments) as found:
        yield found


@contextmanager
def opened(
    browser: Browser, url: str, *, user: str | None = "deploy-bot", size: str = "laptop", **options: Any
) -> Iterator[Page]:
    """Yield the page when it shows the cluster.

    Args:
        browser: from `chromium`.
        url: of the page.
        user: the name of a token in `TOKENS`; None: yield the form that asks for one.
        size: one of `SIZES`.
        options: of a browser context of Playwright.
    """
    faults: list[str] = []
    with browser.new_context(**SIZES[size], **options) as context:
        context.set_default_timeout(PATIENCE_S * 1000)
        page = context.new_page()
        page.on("pageerror", lambda error: faults.append(f"{error.message}\n{error.stack}"))
        page.on("request", lambda request: None if request.url.startswith(url) else faults.append(request.url))
        # The tests themselves cause refused requests and broken connections.
        page.on("console", lambda line: None if "Failed to load resource" in line.text else faults.append(line.text))
        load(page, url if user is None else f"{url}#token={TOKENS[user].split()[1]}")
        try:
            expect(page.locator("#sign-in" if user is None else "#members table")).to_be_visible()
            yield page
        finally:
            assert faults == [], faults


def load(page: Page, url: str | None = None) -> None:
    """Open an address, or without one reload the page. Do it again if the network has changed meanwhile.

    Tests of several hosts add addresses to this machine. Chromium then aborts its requests, even those on loopback, and
    a page that lacks one of its modules never starts.
    """
    failures: list[str | None] = []
    page.on("requestfailed", lambda request: failures.append(request.failure))

    def is_loaded() -> bool:
        failures.clear()
        try:
            if url is None:
                page.reload()
            else:
                # The same address with a fragment would load nothing.
                page.goto("about:blank")
                page.goto(url)
        except Error as error:
            if _NETWORK_CHANGED not in error.message:
                raise
            return False
        return _NETWORK_CHANGED not in failures

    wait_until(is_loaded, PATIENCE_S, "the page to load while the network stays the same")


def row(page: Page, member: str) -> Locator:
    """Return the row of a member in the table."""
    return page.locator("#members tbody tr").filter(has=page.get_by_role("link", name=member, exact=True))


def open_member(page: Page, member: str) -> Locator:
    """Click on a member of the overview, and return its view."""
    if not page.locator("#overview-view").is_visible():
        open_view(page, "Overview")
    row(page, member).get_by_role("link").click()
    expect(page.locator("#member-name")).to_have_text(member)
    return page.locator("#member-view")


def open_view(page: Page, title: str) -> Locator:
    """Click on a link at the top, and return its view."""
    page.get_by_role("navigation").get_by_role("link", name=title).click()
    expect(view := page.get_by_role("group", name=title, exact=True)).to_be_visible()
    return view


def press(within: Page | Locator, label: str) -> None:
    """Click on a button."""
    within.get_by_role("button", name=label, exact=True).click()


def confirm(page: Page, label: str) -> None:
    """Click on a button of the dialog."""
    press(page.get_by_role("dialog"), label)


def set_hidden(page: Page, *, is_hidden: bool) -> None:
    """Tell the page that its tab is in the background, or in front again. A browser without a window never does."""
    page.evaluate(
        """(value) => {
          Object.defineProperty(document, "hidden", {value, configurable: true});
          document.dispatchEvent(new Event("visibilitychange"));
        }""",
        is_hidden,
    )
