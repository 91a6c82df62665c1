"""Names, reasons and logs stay text, whatever they hold."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from e2e.page.browser import MISFITS, confirm, open_member, open_view, opened, press, row
from playwright.sync_api import Browser, Page, expect
from testbed.shop import Shop, program, running_shop

pytestmark = pytest.mark.long

MARKUP = "<img src=x onerror=alert(1)>&amp;<b>bold</b>"
NAMES = ("<i>&amp;#?x=1", "服务", "خدمة", "__proto__", "Writer of, all", "Long" * 15)

LINES = {
    MARKUP.encode(): MARKUP,
    b"\x1b[31mred\x1b[0m and \x1b]0;title\x07 \x00\x08": r"red and  \x00\x08",
    b"\x1b[01;31m\x1b[Kgcc\x1b[m\x1b[K and tput\x1b(B": "gcc and tput",
    b"\x1b[38;5mcut \x1b[38;2;999mshort": "cut short",
    b"\x1b[31ma\x1b[32mb" * 400: "ab" * 400,
    "safe\u202egnp.exe".encode(): r"safe\u202egnp.exe",
    "日本語 עברית हिन्दी 👩\u200d💻".encode(): "日本語 עברית हिन्दी 👩\u200d💻",
    b"not UTF-8: \xff\xfe": "not UTF-8: \ufffd\ufffd",
    b"10%\r50%\r100%": "100%",
    b"from Windows\r": "from Windows",
    b"\tindented   and spaced": "\tindented   and spaced",
    b"data: {}": "data: {}",
}
"""What a member writes, and what the page shows."""

LOWEST_CONTRAST = """(pane) => {
  const canvas = new OffscreenCanvas(1, 1).getContext("2d", {willReadFrequently: true});
  const measure = (selector, property) => Array.from(pane.querySelectorAll(selector), (each) => {
    canvas.fillStyle = getComputedStyle(each)[property];
    canvas.fillRect(0, 0, 1, 1);
    const [r, g, b] = Array.from(canvas.getImageData(0, 0, 1, 1).data, (v) => ((v / 255 + 0.055) / 1.055) ** 2.4);
    return 0.2126 * r + 0.7152 * g + 0.0722 * b + 0.05;
  });
  const grounds = measure(".background:not(mark *), .error, mark", "backgroundColor");
  const worst = (ink) => Math.min(...grounds.map((ground) => Math.max(ink / ground, ground / ink)));
  return Math.min(...measure(".colour", "color").map(worst));
}"""
"""Of each colour of a text in a log with each background there, as WCAG defines it."""


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    folder = tmp_path_factory.mktemp("shop")
    with running_shop(
        folder, "".join(program(name, 1, folder) for name in (*NAMES, "Writer", "Painter", "Failing"))
    ) as found:
        found.make_fail("Failing/1", f"Error: {MARKUP} `ls` {'x' * 5000}")
        yield found


@pytest.fixture
def page(browser: Browser, shop: Shop) -> Iterator[Page]:
    with opened(browser, shop.url) as found:
        yield found
        assert found.locator("body :is(img, i, script)").count() == 0


def test__names__are_shown_opened_and_commanded(page: Page) -> None:
    for agent in NAMES:
        expect(row(page, f"{agent}/1").get_by_role("link")).to_have_text(f"{agent}/1")
        panel = open_member(page, f"{agent}/1")
        expect(panel.get_by_role("log")).to_contain_text("started")
        press(panel, "Restart")
        expect(page.get_by_role("dialog").get_by_role("heading")).to_have_text(f"Restart {agent}/1?")
        confirm(page, "Restart")
        expect(panel.locator("#events")).to_contain_text("restarted by deploy-bot")
        press(panel, "Close")


def test__reason__is_text_in_each_place(page: Page) -> None:
    reason = f"Error: {MARKUP} `ls`"
    expect(page.locator("#problems")).to_contain_text(reason)
    expect(page.locator("#overview-view").get_by_text(reason)).to_have_count(1)
    panel = open_member(page, "Failing/1")
    for place in (panel.locator("dl"), panel.locator("#events")):
        expect(place).to_contain_text(reason)
    for title in ("Tree", "Events", "Logs"):
        expect(open_view(page, title)).to_contain_text(reason)
    page.get_by_label("Search", exact=True).fill(MARKUP)
    page.keyboard.press("Enter")
    expect(page.locator("mark").first).to_have_text(MARKUP)


def test__log__shows_each_line_as_a_terminal_would_without_obeying_it(page: Page, shop: Shop) -> None:
    log = open_member(page, "Writer/1").get_by_role("log")
    expect(log).to_contain_text("started")
    shop.say("Writer", b"".join(line + b"\n" for line in LINES) + b"y" * 200_000 + b"\n")
    rest = log.get_by_role("button", name="199,000 more characters")
    expect(rest).to_be_visible()
    assert log.locator("span").all_text_contents()[1:-1] == list(LINES.values())
    assert log.locator("samp").count() < 50
    rest.click()
    assert log.locator("span").last.text_content() == "y" * 200_000
    assert page.evaluate(MISFITS) == []


def test__colours__stay_in_a_search_and_are_readable_in_both_themes(page: Page, shop: Shop) -> None:
    shop.say("Painter", b"".join(b"paint \x1b[38;5;%d;48;5;%dmx\n" % (each, each) for each in range(256)))
    shop.say("Painter", b"ERROR \x1b[1;38;5;196mpa\x1b[22;38;2;255;0;0mint\x1b[;38:2::255:0:0;4m it\x1b[m all\n")
    page.goto(f"{shop.url}#view=logs&select=Painter&grep=paint")
    error = page.locator("#merged-log .error")
    expect(error.locator("mark")).to_have_text("paint")
    runs = error.locator("samp")
    expect(runs).to_have_text(["pa", "int", " it"])
    expect(runs).to_have_class(["bold colour", "colour", "colour underlined"])

    def check_theme():
        (colour,) = set(runs.evaluate_all("all => all.map(each => getComputedStyle(each).color)"))
        assert page.locator("#merged-log").evaluate(LOWEST_CONTRAST) >= 4.5
        return colour

    light = check_theme()
    page.emulate_media(color_scheme="dark")
    # The browser changes the theme a moment later.
    expect(runs.first).not_to_have_css("color", light)
    check_theme()


def test__names_with_separators__are_searched_and_get_their_colours_and_width(page: Page, shop: Shop) -> None:
    names = page.locator("#merged-log p b")
    open_member(page, "Writer of, all/1").get_by_role("link", name="Search this log").click()
    expect(names.first).to_have_text("Writer of, all/1")
    assert names.first.evaluate("name => name.clientWidth") < 130
    page.goto(f"{shop.url}#view=logs&select=Writer+of,+all/1+Writer,Painter&grep=started")
    expect(names.filter(has_text="Painter/1")).to_be_visible()
    colours = dict(names.evaluate_all("all => all.map(each => [each.textContent, getComputedStyle(each).color])"))
    assert colours.keys() == {"Writer of, all/1", "Writer/1", "Painter/1"}
    assert len(set(colours.values())) == 3


def test__address_with_markup__is_text(page: Page, shop: Shop) -> None:
    page.goto(f"{shop.url}#member=<img src=x>%1b")
    expect(page.locator("#member-name")).to_have_text(r"<img src=x>\x1b")


@pytest.mark.parametrize("size", ["laptop", "phone"])
def test__long_texts__widen_nothing(browser: Browser, shop: Shop, size: str) -> None:
    with opened(browser, shop.url, size=size) as page:
        expect(page.locator("#problems")).to_contain_text("xxxx")
        page.screenshot(path=shop.directory / f"texts-{size}.png")
        assert page.evaluate(MISFITS) == []
        for name in ("Failing/1", f"{NAMES[-1]}/1"):
            panel = open_member(page, name)
            expect(panel.get_by_role("log")).to_contain_text("started")
            page.screenshot(path=shop.directory / f"texts-{name[:4]}-{size}.png")
            assert page.evaluate(MISFITS) == []
            press(panel, "Close")
        for title in ("Tree", "Events", "Logs"):
            expect(open_view(page, title)).to_contain_text("xxxx")
            assert page.evaluate(MISFITS) == []


def test__browser__refuses_markup_from_a_text(browser: Browser, shop: Shop) -> None:
    with browser.new_context() as context:
        page = context.new_page()
        page.goto(shop.url)
        refusal = page.evaluate("() => { try { document.body.innerHTML = '<b>' } catch (error) { return error.name } }")
        assert refusal == "TypeError"


def test__difference__has_release_links_and_tells_headers_from_lines(page: Page) -> None:
    first = {"number": 1, "former": None, "files": ["/srv/current/a.yml"], "links": {"/srv/current": "one"}}
    second = first | {"number": 2, "former": 1, "links": {"/srv/current": "two"}}
    lines = ["--- /srv/current/old.yml", "+++ /dev/null", "@@ -1,2 +0,0 @@", "--- a comment", "-a: 1"]
    script = """async ([document, entries]) => {
      const { buildDifference } = await import("./page/difference.js");
      const views = [buildDifference(document, entries)].flat().filter(Boolean);
      return views.map((each) => [each.props.class, ...each.children]);
    }"""
    document = {"difference": lines, "entries": [second]}
    assert page.evaluate(script, [document, [first, second]]) == [
        *(["file", "/srv/current"], ["removed", "-one"], ["added", "+two"]),
        *(["file", "old.yml"], ["muted", lines[2]], ["removed", lines[3]], ["removed", lines[4]]),
    ]
    assert page.evaluate(script, [document, [second]]) == [["empty", "The history no longer has configuration 1."]]
