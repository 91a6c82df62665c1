"""One machine in a real browser: signing in, the table, a member with its streams and actions, keyboard and themes."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator

import pytest
from e2e.page.browser import confirm, load, open_member, open_view, opened, press, row, set_hidden
from playwright.sync_api import Browser, Page, expect
from testbed.api_cluster import TOKENS
from testbed.shop import Shop, program, running_shop, service, sleepers
from testbed.waiting import wait_until

from quaestor_actors.adapters.records.usage_ring import write_samples

pytestmark = pytest.mark.long

TOKEN = TOKENS["deploy-bot"].split()[1]


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """Yield a cluster in which each test has members of its own."""
    folder = tmp_path_factory.mktemp("shop")
    programs = {"Mailer": 1, "Sleeper": 2, "Pool": 2, "Talker": 1, "Flood": 1}
    agents = "".join(program(name, count, folder) for name, count in programs.items()) + sleepers(6)
    agents += program("Invoices", 1, folder, keys="intensity: 1") + service("Search", 2, 40, group="indexing")
    with running_shop(folder, agents) as found:
        yield found


@pytest.fixture
def page(browser: Browser, shop: Shop) -> Iterator[Page]:
    with opened(browser, shop.url) as found:
        yield found


def names(page: Page) -> list[str]:
    return page.locator("#members tbody a").evaluate_all("links => links.map((each) => each.title)")


# Signing in


def test__link_of_the_command__signs_in_and_leaves_no_token_in_the_address(browser: Browser, shop: Shop) -> None:
    with opened(browser, shop.url, user=None) as page:
        page.goto(shop.hosts[0].run("api", "--page").stdout.strip())
        expect(row(page, "Mailer/1")).to_be_visible()
        assert page.url == shop.url
        load(page)
        expect(row(page, "Mailer/1")).to_be_visible()
        assert page.evaluate("localStorage.length") == 0


def test__form__refuses_a_wrong_token_and_remembers_a_right_one(browser: Browser, shop: Shop) -> None:
    with opened(browser, shop.url, user=None) as page:
        page.get_by_label("Token").fill("ключ, который не подходит")
        press(page, "Sign in")
        expect(page.get_by_role("alert")).to_have_text("This token is not valid.")
        page.get_by_label("Token").fill(f" {TOKEN} ")
        page.get_by_label("Remember").check()
        press(page, "Sign in")
        expect(row(page, "Mailer/1")).to_be_visible()
        other = page.context.new_page()
        load(other, shop.url)
        expect(row(other, "Mailer/1")).to_be_visible()
        press(page, "Sign out")
        expect(page.get_by_label("Token")).to_be_focused()
        assert page.evaluate("localStorage.length + sessionStorage.length") == 0
        assert "Mailer" not in page.content()


def test__token_that_is_taken_away__ends_the_page(page: Page, shop: Shop) -> None:
    file = shop.directory / "tokens"
    before = file.read_text()
    file.write_text(before.replace(TOKEN, "another-token-of-the-deploy-bot"))
    try:
        expect(page.get_by_role("alert")).to_have_text("This token is not valid.")
        expect(page.locator("#cluster")).to_be_hidden()
    finally:
        file.write_text(before)


def test__token_for_reading__has_no_actions(browser: Browser, shop: Shop) -> None:
    with opened(browser, shop.url, user="grafana") as page:
        panel = open_member(page, "Mailer/1")
        expect(panel).to_contain_text("The token grafana is only for reading.")
        expect(panel.get_by_role("button")).to_have_text(["Close"])
        press(panel, "Close")
        expect(page.locator("#configuration").get_by_role("button")).to_have_text(["Review changes"])


def test__token_for_one_agent__sees_it_alone(browser: Browser, shop: Shop) -> None:
    with opened(browser, shop.url, user="web-team") as page:
        assert sorted(names(page)) == ["Sleeper/1", "Sleeper/2"]
        expect(open_member(page, "Sleeper/1").get_by_role("log")).to_contain_text("started")
        expect(page.get_by_role("navigation").get_by_role("link")).to_have_text(["Overview", "Tree", "Logs", "Events"])
        expect(open_view(page, "Tree")).to_contain_text("agent/Sleeper")
        expect(open_view(page, "Logs").get_by_role("log")).to_contain_text("Sleeper/2")
        expect(open_view(page, "Events")).to_contain_text("Sleeper/2")
        assert not re.search("Mailer|Search/|indexing", page.content())


# The overview


def test__member_that_fails__comes_first_with_its_reason_and_is_started_again(page: Page, shop: Shop) -> None:
    shop.make_fail("Invoices/1", "KeyError: 'EUR'")
    first = page.locator("#members tbody tr").first
    expect(first).to_contain_text(re.compile("Invoices/1.*failed.*see Problems"))
    expect(page.locator("#verdict")).to_have_text(re.compile(r"1 of \d+ members is failing"))
    assert "is failing" in page.title()
    problem = page.locator("#problems li").first
    expect(problem).to_contain_text(re.compile("given up.*KeyError: 'EUR'.*correct the program"))
    shop.mend("Invoices")
    press(problem, "Start again")
    expect(row(page, "Invoices/1")).to_contain_text("serving")
    expect(page.locator("#verdict")).to_contain_text("serving")


def test__rows__keep_their_places_under_the_pointer(page: Page, shop: Shop) -> None:
    page.clock.install()
    load(page)
    expect(row(page, "Crawler/1")).to_be_visible()
    before, crashing = names(page), row(page, "Webhooks/1")
    page.clock.pause_at(page.evaluate("Date.now()") / 1000 + 5)
    row(page, "Crawler/1").dispatch_event("pointermove")
    shop.kill("Webhooks/1")

    def has_crashed() -> bool:
        page.clock.run_for(17)
        return "see Problems" in crashing.inner_text()

    wait_until(has_crashed, what="the crash in its row")
    assert names(page) == before
    page.clock.run_for(4000)
    assert names(page).index("Webhooks/1") < names(page).index("Crawler/1")


def test__filter_and_order__choose_the_rows(page: Page) -> None:
    expect(row(page, "Search/1").locator(".memory")).to_contain_text("MiB")
    press(page.locator("#members"), "Memory")
    assert sorted(names(page)[:2]) == ["Search/1", "Search/2"]
    press(page.locator("#members"), "Member")
    assert names(page) == sorted(names(page))
    page.get_by_label("Filter members").fill("SEARCH /2")
    assert names(page) == ["Search/2"]
    page.get_by_label("Filter members").fill("nobody")
    expect(page.locator("#members")).to_contain_text("No member matches the filter.")


def test__service__shows_requests_load_and_weight_and_keeps_a_drained_member(page: Page) -> None:
    location = page.locator("#services tr", has_text="Search/1").get_by_role("cell")
    figures = [
        r"offered",
        r"^[2-5]\d\.\d$",
        r"^\d+ of 16$",
        r"^0\.\d\d$",
        r"^(0%|\u2013)$",
        r"^16\.0$",
        r"^50\.0%$",
        r"^localhost:\d+$",
    ]
    expect(location).to_have_text([re.compile(each) for each in figures])
    press(open_member(page, "Search/2"), "Drain")
    confirm(page, "Drain")
    press(page, "Close")
    expect(page.locator("#services .service-head")).to_contain_text("1 member offered")
    expect(page.locator("#services tr", has_text="Search/2")).to_contain_text("drained")
    expect(location.nth(6)).to_have_text("100.0%")
    press(open_member(page, "Search/2"), "Start")
    press(page, "Close")
    expect(page.locator("#services .service-head")).to_contain_text("2 members offered")
    press(page.locator("#services"), "Search")
    expect(page.locator("#services tbody tr")).to_have_count(0)


def test__group__shows_its_next_leader(page: Page, shop: Shop) -> None:
    leader = page.locator("#groups").get_by_role("link")
    expect(page.locator("#groups")).to_contain_text(re.compile("indexing.*2 members.*Search/.*leads"))
    former = leader.inner_text().replace("\n", "")
    shop.kill(former)
    expect(leader).to_have_text("Search/2" if former == "Search/1" else "Search/1")


# A member


def test__member__is_stopped_started_and_restarted_on_a_phone(browser: Browser, shop: Shop) -> None:
    with opened(browser, shop.url, size="phone") as page:
        panel = open_member(page, "Sleeper/1")
        expect(panel.get_by_role("button", name="Start", exact=True)).to_be_disabled()
        press(panel, "Stop")
        confirm(page, "Stop")
        expect(panel.locator(".state")).to_contain_text("stopped")
        expect(panel.locator("#events li").first).to_contain_text(re.compile("stopped.*deploy-bot"))
        press(panel, "Start")
        expect(panel.locator(".state")).to_contain_text("serving")
        pid = shop.member("Sleeper/1")["pid"]
        press(panel, "Restart")
        confirm(page, "Restart")
        expect(page.locator("#notices")).to_contain_text("Restart Sleeper/1: ")
        expect(panel.locator("dl")).to_contain_text(re.compile(rf"restarted by deploy-bot.*pid (?!{pid} )"))
        press(panel, "Close")
        expect(row(page, "Sleeper/1").get_by_role("link")).to_be_focused()


def test__question_that_is_cancelled__sends_nothing(page: Page) -> None:
    methods = []
    page.on("request", lambda request: methods.append(request.method))
    panel = open_member(page, "Sleeper/2")
    for leave in (
        lambda: confirm(page, "Cancel"),
        lambda: page.keyboard.press("Escape"),
        lambda: page.keyboard.press("Enter"),
    ):
        press(panel, "Stop")
        leave()
        expect(page.get_by_role("dialog")).to_be_hidden()
    expect(panel.get_by_role("log")).to_contain_text("started")
    assert set(methods) == {"GET"}


def test__agent__is_scaled_and_restarted(page: Page, shop: Shop) -> None:
    panel = open_member(page, "Pool/1")
    press(panel, "Scale agent")
    page.get_by_role("dialog").get_by_label("Members").fill("3")
    page.keyboard.press("Enter")
    press(panel, "Close")
    expect(row(page, "Pool/3")).to_contain_text("serving")
    open_member(page, "Pool/1")
    pids = {shop.member(f"Pool/{number}")["pid"] for number in (1, 2, 3)}
    press(panel, "Restart agent")
    confirm(page, "Restart")
    expect(page.locator("#notices")).to_contain_text("Restart Pool: ")
    wait_until(lambda: not pids & {shop.member(f"Pool/{number}")["pid"] for number in (1, 2, 3)}, what="new processes")
    panel = open_member(page, "Pool/3")
    press(panel, "Scale agent")
    page.get_by_role("dialog").get_by_label("Members").fill("2")
    confirm(page, "Scale")
    expect(panel).to_contain_text("no member of this name")
    press(panel, "Close")
    expect(row(page, "Pool/2")).to_be_visible()
    expect(row(page, "Pool/3")).to_have_count(0)


def test__change_that_is_refused__stays_on_the_screen_with_its_reason(page: Page) -> None:
    press(open_member(page, "Sleeper/2"), "Scale agent")
    page.get_by_role("dialog").get_by_label("Members").fill("99999999")
    confirm(page, "Scale")
    expect(page.locator("#notices .bad")).to_contain_text(re.compile("Scale Sleeper to 99999999: .*members"))
    press(page, "Dismiss")
    expect(page.locator("#notices")).to_be_empty()


def test__log__follows_its_end_unless_the_user_reads_above(page: Page, shop: Shop) -> None:
    log = open_member(page, "Talker/1").get_by_role("log")
    expect(log).to_contain_text("started")
    shop.say("Talker", b"".join(b"line %d\n" % number for number in range(100)))
    expect(log.get_by_text("line 99")).to_be_in_viewport()
    log.evaluate("pane => pane.scrollTo(0, 0)")
    expect(page.locator("#log-state")).to_contain_text("paused")
    shop.say("Talker", b"the next one\n")
    assert log.evaluate("pane => pane.scrollTop") == 0
    log.press("End")
    expect(log.get_by_text("the next one")).to_be_in_viewport()
    expect(page.locator("#log-state")).to_have_text("live")


def test__flood_of_lines__leaves_the_newest_thousand(page: Page, shop: Shop) -> None:
    log = open_member(page, "Flood/1").get_by_role("log")
    expect(log).to_contain_text("started")
    shop.say("Flood", b"".join(b"line %d\n" % number for number in range(100_000)))
    expect(log.locator("p").last).to_contain_text("line 99999")
    expect(log.locator("p")).to_have_count(1000)


def test__charts__appear_with_their_points_and_answer_the_pointer(browser: Browser, shop: Shop) -> None:
    with opened(browser, shop.url) as page:
        page.route("**/v1/usage?*", lambda request: request.fulfill(json={"samples": []}), times=1)
        expect(open_member(page, "Exporter/1").locator("dl")).to_contain_text(re.compile(r"Usage[\d.]+ MiB"))
        expect(page.locator("#member .chart")).to_have_count(0)
        # It reports no load.
        for minutes in (30, 29, 28):
            write_samples(
                shop.directory / "log" / "shop", time.time() - 60 * minutes, {"Exporter/1": (1.0, 2**30, None)}
            )
        load(page)
        expect(page.locator("#member .chart figcaption .muted")).to_have_text(["Memory, MiB", "CPU, %"])
        memory = page.locator("#member .chart", has_text="Memory")
        expect(memory.locator(".scale span")).to_have_text(["2,000", "1,000", "0"])
        memory.get_by_role("img", name=re.compile(r"Memory.* at .*peak 1,024")).hover(position={"x": 1, "y": 10})
        expect(memory.locator("b")).to_have_text("1,024.0")
        expect(memory.locator(".axis")).to_contain_text(re.compile(r"\d\d:\d\d:\d\d"))


def test__address_of_a_member__opens_it_and_back_closes_it(page: Page, shop: Shop) -> None:
    page.locator(".cell[title^='Mailer/1']").click()
    assert page.url == f"{shop.url}#member=Mailer%2F1"
    load(page)
    expect(page.get_by_role("log")).to_contain_text("started")
    page.go_back()
    expect(page.locator("#member")).to_be_hidden()


# People and their machines


def test__keyboard_alone__finds_and_restarts_a_member(page: Page, shop: Shop) -> None:
    keys, pid = page.keyboard, shop.member("Sleeper/2")["pid"]
    keys.press("/")
    keys.type("sleeper")
    keys.press("ArrowDown")
    keys.press("End" if names(page)[-1] == "Sleeper/2" else "Home")
    keys.press("Enter")
    expect(page.get_by_role("heading", name="Sleeper/2")).to_be_focused()
    for label in ("Close", "Start", "Restart"):
        keys.press("Tab")
        expect(page.get_by_role("button", name=label, exact=True)).to_be_focused()
    keys.press("Enter")
    keys.press("Tab")
    keys.press("Enter")
    expect(page.locator("#member dl")).to_contain_text(re.compile(rf"pid (?!{pid} )"))
    expect(page.locator("#member").get_by_role("button", name="Restart", exact=True)).to_be_focused()
    keys.press("Escape")
    expect(row(page, "Sleeper/2").get_by_role("link")).to_be_focused()


def test__table__is_one_stop_of_tab_and_a_row_that_moves_keeps_the_focus(page: Page, shop: Shop) -> None:
    link = row(page, "Thumbnails/1").get_by_role("link")
    link.focus()
    expect(link).to_have_attribute("tabindex", "0")
    expect(page.locator("#members a[tabindex='0']")).to_have_count(1)
    shop.kill("Thumbnails/1")
    wait_until(lambda: names(page).index("Thumbnails/1") < names(page).index("Crawler/1"), what="the row to move up")
    expect(link).to_be_focused()


def test__screen_reader__gets_regions_headers_and_a_verdict_that_speaks_only_when_it_changes(page: Page) -> None:
    tree = page.locator("body").aria_snapshot()
    for part in ('region "Problems"', 'region "Hosts"', 'table "Members"', 'rowheader "Mailer/1"', 'region "Services"'):
        assert part in tree
    expect(page.locator("#verdict[role=status]")).to_contain_text("All")
    page.evaluate("""() => {
      window.spoken = 0;
      new MutationObserver(() => spoken++).observe(verdict, {subtree: true, childList: true, characterData: true});
    }""")
    for _ in range(3):
        expect(page.locator("#clock")).not_to_have_text(page.locator("#clock").inner_text())
    assert page.evaluate("spoken") == 0


def test__theme__follows_the_system_until_the_user_chooses(page: Page) -> None:
    light, dark, body = "rgb(243, 244, 246)", "rgb(15, 18, 22)", page.locator("body")
    expect(body).to_have_css("background-color", light)
    page.emulate_media(color_scheme="dark")
    expect(body).to_have_css("background-color", dark)
    press(page, "Light theme")
    load(page)
    expect(page.get_by_role("button", name="Dark theme")).to_be_visible()
    expect(body).to_have_css("background-color", light)


def test__browser_with_another_clock_and_zone__shows_the_times_of_the_server(browser: Browser, shop: Shop) -> None:
    with opened(browser, shop.url, timezone_id="Pacific/Chatham") as page:
        page.clock.set_system_time("2001-01-01")
        load(page)
        expect(row(page, "Reports/1").locator(".since")).to_have_text(re.compile(r"^([1-9]\d* s|\d+ min)$"))
        line = next(each for each in shop.hosts[0].output.splitlines() if re.search(r"Reports/1 +serving", each))
        expect(open_member(page, "Reports/1").locator("#events time").first).to_contain_text(line[:4])


@pytest.mark.before_release
def test__hidden_tab__holds_no_connection_and_its_title_stays_true(page: Page, shop: Shop) -> None:
    streams = set()
    page.on("request", lambda request: streams.add(request) if "follow" in request.url else None)
    page.on("requestfailed", lambda request: streams.difference_update([request]))
    load(page)
    expect(open_member(page, "Mailer/1").get_by_role("log")).to_contain_text("started")
    assert len(streams) == 2
    shop.make_fail("Mailer/1", "no mail today")
    set_hidden(page, is_hidden=True)
    expect(page).to_have_title(re.compile("is failing"))
    wait_until(lambda: page.title() and not streams, what="the end of both streams")
    shop.mend("Mailer")
    shop.apis[0].post("/v1/restart", select="Mailer/1")
    expect(page).to_have_title("Mailer/1 · shop · quaestor")
    set_hidden(page, is_hidden=False)
    expect(page.get_by_role("log")).to_contain_text(re.compile("no mail today.*started"))
