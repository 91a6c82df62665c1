"""The tree, the logs, the events and the silences, on two hosts."""

from __future__ import annotations

import os
import re
import signal
from pathlib import Path

import pytest
from e2e.page.browser import confirm, load, open_member, open_view, opened, press
from playwright.sync_api import expect
from testbed.shop import program, running_shop, sleepers
from testbed.waiting import wait_until

pytestmark = pytest.mark.long

TICK_NS = 10_000_000


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    """Yield a cluster in which each test has members of its own."""
    directory = tmp_path_factory.mktemp("shop")
    agents = "".join(program(name, 1, directory) for name in ("Database", "Orders", "Billing", "Cache", "Failing"))
    agents += program("Web", 2, directory, keys="dependsOn: [Database]\n  strategy: rest_for_one\n  intensity: 7")
    agents += sleepers(5, ["Crawler"]) + sleepers(1, ["Sleeper"])
    actor = "actors: {Echo: {class: 'support.user_actors:Echo', intensity: 0, hosts: [a2]}}"
    with running_shop(directory, agents, hosts=2, others=[actor]) as found:
        yield found


@pytest.fixture
def page(browser, shop):
    with opened(browser, shop.url) as found:
        yield found


def search(view, **fields):
    for label, text in fields.items():
        view.get_by_label(label, exact=True).fill(text)
    press(view, "Show")


def say(shop, agent, *lines):
    """Have an agent's members on both hosts write lines, and wait until they have."""
    shop.say(agent, "".join(f"{each}\n" for each in lines).encode())
    logs = [host.directory / "log" / "shop" / f"{agent}-1.log" for host in shop.hosts]
    wait_until(lambda: all(each.read_text().endswith(f"{lines[-1]}\n") for each in logs), what="the lines")
    # The times of files advance only with the kernel's tick. Lines of the same tick have no order.
    written_ns, clock = max(each.stat().st_mtime_ns for each in logs), shop.directory / "clock"
    wait_until(lambda: clock.touch() or clock.stat().st_mtime_ns > written_ns + TICK_NS, what="the next tick")


def test__tree__has_strategies_and_dependencies_and_follows_restarts(page, shop):
    host = open_view(page, "Tree").locator("#tree > ul > li", has_text="Host a2")

    def node(name):
        return host.locator(".node").filter(has=page.locator(".node-name", has_text=re.compile(f"^{name}$")))

    expect(node("root")).to_contain_text("one_for_one")
    expect(node("agent/Web").locator(".rule")).to_have_text(
        ["rest_for_one", "permanent", "at most 7 restarts in 1 min"]
    )
    os.kill(int(node("balancer").inner_text().rpartition("pid ")[2]), signal.SIGKILL)
    expect(node("balancer")).to_contain_text(re.compile("running.*1 restart"))
    shop.kill("Database/1@a2")
    expect(node("agent/Database")).to_contain_text("1 restart")
    node("agent/Web").get_by_role("link", name="Database").click()
    expect(node("agent/Database").get_by_role("button", expanded=True)).to_be_focused()
    expect(node("Database/1")).to_contain_text("SIGKILL")
    node("Database/1").get_by_role("link").click()
    expect(page.locator("#member-name")).to_have_text("Database/1@a2")
    page.keyboard.press("Escape")
    expect(page).to_have_url(f"{shop.url}#view=tree&agent=Database%40a2")


def test__logs__are_merged_searched_followed_and_downloaded(page, shop):
    say(shop, "Orders", "before it", "order 17: Timeout (5 s)", "order 18 is paid")
    say(shop, "Billing", "invoice 17: timeout (9 s)")
    view = open_view(page, "Logs")
    lines, members = view.locator(".log p > span"), view.locator(".log b")
    page.keyboard.press("/")
    page.keyboard.type("TIMEOUT (\n")
    expect(lines).to_have_text(["order 17: Timeout (5 s)"] * 2 + ["invoice 17: timeout (9 s)"] * 2)
    assert sorted(members.all_inner_texts()) == ["Billing/1@a1", "Billing/1@a2", "Orders/1@a1", "Orders/1@a2"]
    expect(view.locator("mark").first).to_have_text("Timeout (")

    search(view, Members="Orders@a2, Database")
    expect(members).to_have_text(["Orders/1@a2"])
    say(shop, "Orders", "order 19 is paid", "order 20: timeout (1 s)")
    expect(lines).to_have_text(["order 17: Timeout (5 s)", "order 20: timeout (1 s)"])
    load(page)
    expect(view.get_by_label("Search", exact=True)).to_have_value("TIMEOUT (")
    expect(lines).to_have_count(2)

    with page.expect_download() as download:
        press(view, "Download")
    assert re.fullmatch(r"(\S+T\S+ Orders/1@a2 \| order \d+: .imeout .*\n){2}", Path(download.value.path()).read_text())

    view.get_by_label("Regular expression").check()
    expect(view.locator(".remarks")).to_contain_text("grep:")
    search(view, Search=r"order \d+: t")
    view.get_by_label("Match case").check()
    expect(lines).to_have_text(["order 20: timeout (1 s)"])
    view.locator(".log time a").click()
    expect(lines).to_contain_text(["before it", "order 19 is paid", "order 20"])
    expect(view.get_by_label("Follow")).to_be_disabled()
    page.go_back()
    expect(lines).to_have_count(1)


def test__logs__mark_restarts_as_they_happen_and_in_a_search(page, shop):
    view = open_view(page, "Logs")
    search(view, Members="Cache@a2")
    say(shop, "Cache", "before")
    texts = view.locator(".log :is(span, em)")
    expect(texts).to_have_text(["started", "before"])
    shop.kill("Cache/1@a2")
    expect(texts).to_contain_text(["before", "Restart: killed by SIGKILL"])
    assert shop.apis[0].post("/v1/restart", select="Cache@a2", wait=60).status == 200
    expect(texts.filter(has_text=re.compile("^started"))).to_have_count(3)
    with (shop.hosts[1].directory / "log" / "shop" / "Cache-1.log").open("a") as log:
        log.write("after\n")
    view.get_by_label("Regular expression").check()
    search(view, Search="before|after")
    expect(texts).to_have_text(["before", re.compile("2 restarts, the last: restarted by deploy-bot"), "after"])


def test__logs__time_range_and_wrong_input(page, shop):
    view = open_view(page, "Logs")
    search(view, Members="Web", From="1h")
    expect(view.locator(".log p b")).to_have_count(4)
    view.get_by_label("Follow").uncheck()
    expect(view.locator("#merged-log-state")).to_be_empty()
    say(shop, "Web", "after the first reading")
    press(view, "Show")
    expect(view.get_by_role("log")).to_contain_text("after the first reading")
    search(view, To="30m")
    expect(view.get_by_role("log")).to_have_text("There are no lines.")
    search(view, To="soon")
    expect(view.locator(".remarks")).to_contain_text("'soon' is not a time; write 10m")
    search(view, To="", Members="Wbe")
    expect(view.locator(".remarks")).to_contain_text("Wbe")


def test__events__come_live_and_equal_ones_are_one_entry(page, shop):
    view = open_view(page, "Events")
    entries = view.locator("ol > li")
    search(view, About="Crawler")
    view.get_by_label("Host").select_option("a2")
    started = entries.filter(has_text="serving")
    expect(started).to_have_count(1)
    press(started, "and 3 more")
    expect(started.get_by_role("link")).to_have_text([f"Crawler/{number}@a2" for number in range(1, 6)])
    search(view, About="Failing")
    view.get_by_label("Only failures").check()
    expect(view).to_contain_text("There are no such events.")
    shop.make_fail("Failing/1@a2", "KeyError: 'EUR'")
    expect(entries.first).to_contain_text(re.compile("backing off.*Failing/1@a2.*KeyError: 'EUR'"))
    expect(entries.filter(has_text="serving")).to_have_count(0)
    entries.first.get_by_role("link").click()
    expect(page.locator("#member-name")).to_have_text("Failing/1@a2")


def test__silences__are_set_shown_and_ended(page, shop):
    def silenced():
        return {each["target"]: (each["by"], each["comment"]) for each in shop.hosts[1].status()["silences"]}

    member = open_member(page, "Web/1@a2")
    press(member, "Silence")
    page.get_by_label("For", exact=True).fill("long")
    page.get_by_label("Comment").fill("new database")
    confirm(page, "Silence")
    expect(page.get_by_role("dialog")).to_contain_text("'long' is not a duration")
    page.get_by_label("For", exact=True).fill("2h")
    held = []
    page.route("**/v1/silence", lambda request: held.append(request), times=1)  # noqa: PLW0108 - Playwright marks it
    confirm(page, "Silence")
    expect(page.locator("#notices")).to_have_text("Silence Web: waiting for the cluster…")
    wait_until(lambda: page.title() and held, what="the request")[0].continue_()
    expect(member.locator("dl")).to_contain_text(re.compile("silenced until .* by deploy-bot: new database"))
    open_view(page, "Overview").locator("#hosts").get_by_role("link", name="a2").click()
    press(page, "Silence a2")
    confirm(page, "Silence")
    expect(page.locator("#timeline")).to_contain_text("Host a2 is silenced")
    wait_until(lambda: silenced() == {"Web": ("deploy-bot", "new database"), "@a2": ("deploy-bot", "")}, what="both")
    silences = open_view(page, "Overview").locator("#silences li")
    press(silences.filter(has_text="Web"), "End the silence")
    expect(silences).to_have_count(1)
    assert shop.hosts[1].run("silence", "--end", "@a2").returncode == 0
    expect(silences).to_have_count(0)


def test__limited_token__gets_its_events_of_a_host_and_no_button_for_the_host(browser, shop):
    with opened(browser, shop.url, user="web-team") as page:
        page.locator("#hosts").get_by_role("link", name="a2").click()
        expect(page.locator("#timeline")).to_contain_text("Sleeper/1@a2")
        expect(page.get_by_role("button", name="Silence")).to_have_count(0)


def test__failing_actor__is_in_the_verdict_and_its_address_leads_to_it(page, shop):
    page.goto(f"{shop.url}#view=tree&agent=Echo@a2")
    chosen = page.locator(".node.chosen")
    expect(chosen).to_be_in_viewport(ratio=1)
    os.kill(int(chosen.inner_text().rpartition("pid ")[2]), signal.SIGKILL)
    expect(chosen).to_contain_text(re.compile("actor/Echo.*failed.*ended unexpectedly"))
    expect(page.locator("#verdict")).to_contain_text("1 actor is failing")
