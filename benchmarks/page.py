"""Measures what ten open pages cost a cluster of 300 members, and how soon a crash is in its row.

The pages are in a real Chromium, on the same machine. Nine members serve gRPC with as many locations as the cluster has
members, and their loads change all the time. Each other member is an agent of its own.

Exit code: 0 if every goal is kept; 1 if one is not; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import os
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import psutil
from api import MEMBERS, Figure
from balancing.whole_run import BROKEN_GOAL, conditions, run
from measure import processes
from playwright.sync_api import Browser, Page
from testbed.api_cluster import TOKENS
from testbed.browser import chromium, open_member, opened
from testbed.shop import Shop, running_shop, service, sleepers

PAGES = 10
WORKERS = 9
CRASHES = 40
CRASH_EVERY_S = 0.5
_SETTLE_S = 10.0

_AWAIT_CRASH = """(name) => {
  const cell = document.querySelector(`#members a[title="${name}"]`).closest("tr").querySelector(".why");
  window.shownAt = new Promise((resolve) => {
    // The timeout ends after the browser has painted the change.
    const observer = new MutationObserver(() => setTimeout(() => resolve(Date.now())));
    observer.observe(cell, {subtree: true, childList: true, characterData: true});
  });
}"""


def _agents(hosts: int) -> str:
    """Return the agents of each host."""
    idle = (MEMBERS - WORKERS) // hosts
    services = ",".join(f"Service{number}" for number in range(round(MEMBERS / WORKERS)))
    workers = service("Worker", WORKERS // hosts, 4, services=services)
    return workers + sleepers(idle, [f"Sleeper{number}" for number in range(idle)])


def _percents(groups: Mapping[str, Sequence[int]], seconds: float) -> dict[str, float]:
    """Return how much of one processor each group of processes takes."""
    before, began = {name: processes.scheduled_ns(pids) for name, pids in groups.items()}, time.monotonic()
    time.sleep(seconds)
    passed_s = time.monotonic() - began
    return {name: (processes.scheduled_ns(pids) - before[name]) / passed_s / 1e7 for name, pids in groups.items()}


def _delays_ms(page: Page, members: Sequence[tuple[str, int]]) -> list[float]:
    """Kill members one after the other, and return how much later the page has painted each."""
    found = []
    for name, pid in members:
        page.evaluate(_AWAIT_CRASH, name)
        began = time.time()
        os.kill(pid, signal.SIGKILL)
        found.append(page.evaluate("shownAt") - began * 1000)
        time.sleep(CRASH_EVERY_S)
    return found


@contextmanager
def _elsewhere(shop: Shop) -> Iterator[None]:
    """Take the stream of a page without painting it, as if its browser were on another machine."""
    token = TOKENS["grafana"].split()[1]
    command = ["curl", "-sN", "-H", f"Authorization: Bearer {token}", "-H", "Accept: text/event-stream"]
    with subprocess.Popen([*command, f"{shop.url}v1/overview?follow=true"], stdout=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.terminate()


def _measured(browser: Browser, shop: Shop, what: str, rest_s: float) -> Iterator[Figure]:
    first, actors = shop.hosts[0], shop.hosts[0].status()["actors"]
    involved = [each["pid"] for each in actors if each["name"] in {"api", "root", "hosts"}]
    groups = {"server": [first.actor_pid("api")], "actors": involved}
    time.sleep(_SETTLE_S)
    closed = _percents(groups, rest_s)
    yield Figure(text=f"{what}: no page, the API's process, % of a CPU", value=closed["server"])
    yield Figure(text=f"{what}: the same with the actors api, root and hosts of each host", value=closed["actors"])
    with ExitStack() as stack:
        pages = [stack.enter_context(opened(browser, shop.url)) for _ in range(PAGES)]
        members = shop.apis[0].get("/v1/overview").document["members"]
        open_member(pages[-1], next(name for name in members if name.startswith("Worker")))
        groups["browser"] = [each.pid for each in psutil.Process().children(recursive=True) if "chrom" in each.name()]
        time.sleep(_SETTLE_S)
        busy = _percents(groups, rest_s)
        yield Figure(text=f"{what}: {PAGES} pages, the API's process, % of a CPU", value=busy["server"], goal=3)
        yield Figure(text=f"{what}: the same with the actors api, root and hosts of each host", value=busy["actors"])
        yield Figure(text=f"{what}: the browser, for each page, %", value=busy["browser"] / PAGES)
        # They are on the last host, so their news has the longest way.
        last = [(name, each["pid"]) for name, each in members.items() if name.startswith("Sleeper")][::-1]
        delays_ms = _delays_ms(pages[0], last[:CRASHES])
        text = f"{what}: from a crash to its row, median ms, while this machine paints all {PAGES} pages"
        yield Figure(text=text, value=statistics.median(delays_ms))
    with ExitStack() as stack:
        for _ in range(PAGES - 1):
            stack.enter_context(_elsewhere(shop))
        delays_ms = _delays_ms(stack.enter_context(opened(browser, shop.url)), last[CRASHES : 2 * CRASHES])
        text = f"{what}: the same, while it paints one and sends to {PAGES}"
        yield Figure(text=text, value=statistics.median(delays_ms), goal=200)
        yield Figure(text=f"{what}: the same, longest of {CRASHES}, ms", value=max(delays_ms), goal=200)
    memory = processes.proportional_bytes(groups["server"]) / 1e6
    yield Figure(text=f"{what}: memory of the API's process, PSS, MB", value=memory)


def measure(rest_s: float, folder: Path) -> int:
    """Measure, show each figure, and return the exit code."""
    print(conditions())
    figures = []
    for hosts in (1, 3):
        (place := folder / str(hosts)).mkdir()
        with chromium() as browser, running_shop(place, _agents(hosts), hosts=hosts) as shop:
            for figure in _measured(browser, shop, f"{hosts} host{'s' * (hosts > 1)}", rest_s):
                print(figure, flush=True)
                figures.append(figure)
        processes.reap()
    return BROKEN_GOAL if any(str(figure).startswith("FAIL") for figure in figures) else 0


def main() -> int:
    """Read the command line, and measure."""
    parser = argparse.ArgumentParser(
        description=(__doc__ or "").partition("\n")[0], epilog="example: make bench NAME=page"
    )
    parser.add_argument("--quick", action="store_true", help="with shorter rests, for a first look")
    chosen = parser.parse_args()
    return run(lambda folder: measure(10.0 if chosen.quick else 60.0, folder))


if __name__ == "__main__":
    sys.exit(main())
