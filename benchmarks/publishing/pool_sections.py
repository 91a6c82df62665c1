"""The sections on pools of HTTP servers, and the README's table."""

from __future__ import annotations

from typing import Final, NamedTuple

from publishing.markdown import wrap, write_section, write_table
from publishing.plots import OURS
from publishing.results import Result, Results

_CONTENDERS: Final = (OURS, "HAProxy", "LitServe", "mosec", "Ray Serve")


class _Row(NamedTuple):
    """One line of `pools.py`."""

    case: str
    figure: str
    title: str
    form: str = ".2f"


_HEADLINES: Final = (
    _Row("overload", "useful/capacity", "150 % load: useful answers, by capacity ↑", ".0%"),
    _Row("hang", "lost-%", "beside an input that hangs: good calls lost, %", ".0f"),
    _Row("crash", "lost-%", "beside an input that crashes: good calls lost, %", ".0f"),
    _Row("batch", "interactive/work", "beside a batch: a call's time, by its work", ".1f"),
    _Row("unequal", "mean/ideal", "unequal workers: mean time, by ideal"),
    _Row("mixed", "mean/ideal", "calls of mixed length: mean time, by ideal"),
    _Row("plain", "mean/ideal", "plain calls of 100 ms: mean time, by ideal"),
    _Row("plain", "cpu-ms", "plain calls: CPU time for a call, ms", ".1f"),
    _Row("plain", "memory-mb", "plain calls: memory, MB", ",.0f"),
)
_DETAILS: Final = (
    _Row("plain", "idle-ms", "plain calls: a worker's idle time between two, ms", ".1f"),
    _Row("mixed", "median/ideal", "mixed length: median time, by ideal"),
    _Row("mixed", "p99/ideal", "mixed length: p99, by ideal"),
    _Row("mixed", "longest/ideal", "mixed length: the longest 1 %, by ideal"),
    _Row("blind", "mean/ideal", "sizes that tell nothing: mean time, by ideal"),
    _Row("blind", "p99/ideal", "sizes that tell nothing: p99, by ideal"),
)
_CASES_WITHOUT_LOSSES: Final = "plain", "mixed", "batch", "unequal"
_LEGEND: Final = (
    "Each cell has the figure without tuning, and after the slash with settings for that row, where there are any. "
    "Lower is better, except at ↑. *Ideal* is a simulated first-come queue that costs nothing."
)


def write_headlines(results: Results) -> str:
    """Return the README's table."""
    legend = (
        f"The same HTTP calls go to workers that take one at a time, on two CPUs. {_LEGEND} "
        "[Figures](docs/reference/figures.md) has the method."
    )
    return f"{write_table(_CONTENDERS, _read_rows(results['pools'], _HEADLINES))}\n\n{wrap(legend)}"


def write_pools(results: Results) -> list[str]:
    return [
        *_write_peers(results["pools"]),
        *_write_overload(results["overload"]),
        *_write_bad_inputs(results["bad_input"]),
        *_write_incidents(results["incidents"]),
        *_write_unequal(results["unequal"]),
        *_write_gateway(results["gateway"]),
        *_write_closed_streams(results["closed_streams"]),
        *_write_routes(results["routes"]),
        *_write_stored(results["stored"]),
        *_write_demand(results["demand"]),
    ]


def _read_line(pools: Result, case: str, figure: str) -> list[list[float]]:
    """Return each contender's figures: untuned, and then tuned. Those that were not run are left out."""
    cells = pools.search(rf"^{case} +{figure} +(.+)$").split()
    return [[float(each) for each in pair if each != "-"] for pair in zip(cells[::2], cells[1::2], strict=True)]


def _read_rows(pools: Result, rows: tuple[_Row, ...]) -> dict[str, list[str]]:
    return {
        row.title: [
            " / ".join(format(each, row.form).replace("%", " %") for each in figures) or "-"
            for figures in _read_line(pools, row.case, row.figure)
        ]
        for row in rows
    }


def _write_peers(pools: Result) -> list[str]:
    lines = [_read_line(pools, case, "failed") for case in _CASES_WITHOUT_LOSSES]
    failed = [f"{sum(map(sum, of_contender)):.0f}" for of_contender in zip(*lines, strict=True)]
    return write_section(
        "A pool, beside HAProxy, LitServe, mosec and Ray Serve",
        pools,
        "Each contender gets the same HTTP calls for four workers, or two in the rows of mixed length. A worker takes "
        f"one call at a time, and sleeps for it. A call's time includes its wait. {_LEGEND}",
        write_table(
            _CONTENDERS,
            _read_rows(pools, _HEADLINES + _DETAILS) | {"failed calls, without overload or bad input, in all": failed},
        ),
        "Untuned, quaestor has the file that `quaestor init` writes, and HAProxy has `maxconn 1` before workers that a "
        "shell restarts. [The tuned settings](../../benchmarks/README.md#settings) use what only the benchmark knows, "
        "such as the callers' patience. The capacity follows from the mean work, so a run can exceed it by chance. "
        "CPU time and memory include the workers and the clients. The versions are "
        f"{pools.search(r'^peers: (.+)$')}.",
    )


def _write_overload(overload: Result) -> list[str]:
    rows = {row: overload.read_row(row)[:2] for row in ("uploads of 5 MB", "200 callers")}
    (health_ms,), (peak_mb,) = overload.list_measured("GET /health"), overload.list_measured("waiting bodies")
    return write_section(
        "Overload",
        overload,
        "The pool gets 150 % of what it can answer, from callers that hang up and state no timeout. The table has the "
        "useful answers, as a share of the capacity.",
        write_table([OURS, "HAProxy, untuned"], rows),
        f"While all slots are taken, the slowest `GET /health` takes {health_ms:.0f} ms. With 2,000 waiting bodies of "
        f"200 kB, the gateway's memory peaks at {peak_mb:.0f} MB.",
    )


def _write_bad_inputs(bad: Result) -> list[str]:
    (crash,), (spoiled_s,) = bad.list_measured("cost of the input that crashes"), bad.list_measured("spoiled")
    return write_section(
        "Bad inputs",
        bad,
        f"An input that crashes its worker, and is sent again for a minute, costs {crash:.0f} processes. A spoiled "
        f"worker that needs 3 s to load is replaced after {spoiled_s:.0f} s.",
    )


def _write_incidents(incidents: Result) -> list[str]:
    rows = {
        "a good release": "good-release",
        "a release that does not start": "release-exits",
        "a release that fails every call": "release-fails",
        "a member is killed": "killed-member",
        "a host is lost": "lost-host",
        "the host with the queue is lost": "lost-queue-host",
    }
    return write_section(
        "Deploys and lost hosts, with a queue",
        incidents,
        "Two hosts have two members each. A client sends 15 POST requests of 100 ms a second to the gateway of a third "
        "host, and retries none.",
        write_table(
            ["calls", "lost", "longest time without an answer, s", "slowest answer, s"],
            {title: incidents.read_row(row) for title, row in rows.items()},
        ),
    )


def _write_unequal(unequal: Result) -> list[str]:
    slow = max(unequal.list_measured("slow host"))
    (far_host,), far_clients = unequal.list_measured("far first host"), unequal.list_measured("by the near one's")
    rows = [f"{clients}, calls of {ms} ms" for clients in ("2 clients", "1 client") for ms in (100, 1000)]
    return write_section(
        "Unequal and distant hosts",
        unequal,
        f"If one of two hosts is three times slower, a call under light load takes up to {slow:.2f} times as long as "
        f"at the fastest free member. A host without members that is 120 ms away leaves the members {far_host:.0f} % "
        f"busy. A client that is 120 ms away gets at least {min(far_clients):.2f} times the calls of a near one.",
        "The table shows how busy four members are, in percent, while distant clients of the SDK keep calls waiting. "
        "The columns are the clients' round trips.",
        write_table(["0 ms", "20 ms", "80 ms", "160 ms"], {row: unequal.read_row(row) for row in rows}),
    )


def _write_gateway(gateway: Result) -> list[str]:
    columns = {"gateway": "the gateway", "slot": "`slot`", "haproxy": "HAProxy"}
    figures = {
        "mean time, by ideal": ".2f",
        "p99, by ideal": ".2f",
        "a worker's idle time between two calls, ms": ".1f",
        "CPU time for a call, ms": ".1f",
        "memory, MB": ",.0f",
        "failed calls, in all": ".0f",
    }
    rows = [gateway.read_row(name, below="contender") for name in columns]
    (upload_mb,) = gateway.list_measured("upload of 1 GB")
    return write_section(
        "The gateway, beside `slot`",
        gateway,
        "These are the plain calls of the first table. With [`slot`](clients.md#slots-in-python), the clients call the "
        "workers directly.",
        write_table(
            columns.values(),
            {
                title: [format(float(row[column]), form) for row in rows]
                for column, (title, form) in enumerate(figures.items())
            },
        ),
        f"An upload of 1 GB adds {upload_mb:.0f} MB to the gateway's memory.",
    )


def _write_closed_streams(streams: Result) -> list[str]:
    rows = {f"{share} % of the users close their stream": streams.read_row(f"{share} % closed") for share in (20, 50)}
    return write_section(
        "Closed streams",
        streams,
        "Twelve workers stream answers of 3 s, and would stop when they are told. By default they are "
        "[not told](queue.md#when-a-caller-leaves), and finish answers that nobody reads. The table has the chats that "
        "a full pool serves in a second.",
        write_table(["by default", "with `cancelOnDisconnect`"], rows),
    )


def _write_routes(routes: Result) -> list[str]:
    shared, apart = (routes.search(rf"^memory with {ports}: (\d+) MB") for ports in ("one port", "20 ports"))
    return write_section(
        "A shared port",
        routes,
        f"With twenty pools, quaestor's own processes take {shared} MB on one port, and {apart} MB with a port each. A "
        f"route adds up to {max(routes.list_measured('added by a route')):.2f} ms to a small request. Beside 1 GB of "
        f"JSON, the slowest small request takes {routes.search(r'slowest ([\d.]+) ms')} ms.",
    )


def _write_stored(stored: Result) -> list[str]:
    (lost,), (twice,) = stored.list_measured("that are lost"), stored.list_measured("run twice")
    accept_ms, poll_ms = (stored.search(rf"^{name}: ([\d.]+) ms") for name in ("accepting one", "a poll"))
    return write_section(
        "Stored requests",
        stored,
        f"Of 1,000 requests through 20 kills and two deploys, {lost:.0f} were lost, {twice:.0f} ran twice, and "
        f"{stored.search(r"'interrupted': (\d+)")} were `interrupted`. While 10,000 requests wait, accepting one takes "
        f"{accept_ms} ms, and a poll {poll_ms} ms. That many add up to {max(stored.list_measured('growth')):.0f} MB to "
        f"the gateway, which then starts within {max(stored.list_measured('its start')):.1f} s.",
        f"While 2,000 clients wait, the pool answers {min(stored.list_measured('clients wait')):.0%} of the calls that "
        f"it answers with none. While the disk hangs for 8 s, {stored.list_measured('disk hangs')[0]:.0f} of 4 plain "
        "requests are answered. A soak of 20 minutes with overload, busy CPUs and a slow disk ends "
        f"{stored.list_measured('in a soak')[0]:.0f} members, and {stored.search(r'soak, (.*) plain')} plain requests "
        "are answered.",
    )


def _write_demand(demand: Result) -> list[str]:
    start_ms, answer_ms = (
        demand.search(rf"^from {span}, ms: median (\d+)")
        for span in ("a call until its member starts", "serving until the answer")
    )
    return write_section(
        "Members on demand",
        demand,
        f"A call starts a resting member within a median of {start_ms} ms, and is answered {answer_ms} ms after that "
        "member serves.",
    )
