"""The text and the tables of the page of figures.

The text states methods and no conclusions, so that it stays true for every run.
"""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from publishing.plots import OURS
from publishing.results import Result, ResultError

Results = Mapping[str, Result]

_LINE_WIDTH: Final = 120
_SUPERVISORS: Final = (OURS, "runit", "s6", "daemontools", "supervisord", "circus")
_BALANCERS: Final = {"ours": OURS, "Envoy": "Envoy", "HAProxy": "HAProxy"}
_QUEUES: Final = {"ours, queue": OURS, "HAProxy maxconn": "HAProxy"}
_LONG, _SHORT = "SDK servers, one call at a time, 500", "SDK servers, one call at a time, 100"
_RESTART: Final = "SIGKILL to replacement forked, median ms"
_UNEQUAL, _SLOW, _SDK = "stock servers, speeds", "stock servers, one is ten", "SDK servers, equal"
_FAILING: Final = "stock servers, one fails"
_MEAN, _P99, _FAILED, _CPU = 0, 1, 2, 4
"""The columns of the balancers' rows."""


def collect_plots(results: Results) -> dict[str, dict[str, dict[str, str]]]:
    """Return the panels of each plot, by the name of its file."""
    supervisors, balance = results["supervisors"], results["balance"]
    rows = {
        "restart after a kill, ms": _RESTART,
        "start of 1,000 processes, s": "1,000 members started, s",
        "memory for 1,000 processes, MB": "PSS, 1,000 members, MB",
    }
    cases = {"equal SDK servers": _SDK, "speeds 1:2:3:4": _UNEQUAL, "one is ten times slower": _SLOW}
    return {
        "supervisors.svg": {
            title: dict(zip(_SUPERVISORS, supervisors.read_row(row), strict=True)) for title, row in rows.items()
        },
        "balancers.svg": {
            f"{title}: p99, ms": dict(zip(_BALANCERS.values(), _read_balancers(balance, case, _P99), strict=True))
            for title, case in cases.items()
        },
    }


def write_page(results: Results) -> str:
    """Return the page."""
    runs = {(result.version, result.machine) for result in results.values()}
    if len(runs) > 1:
        raise ResultError(f"the results are from different versions or machines: {sorted(runs)}; record all again")
    ((version, machine),) = runs
    first, *later = sorted({result.date for result in results.values()})
    dates = f"between {first} and {later[-1]}" if later else f"on {first}"
    blocks = [
        "# Figures",
        _wrap(
            f"All figures come from quaestor {version}, {dates}. On shared CPUs, times differ up to "
            "twofold between runs, so compare the figures within one table. This was the machine:"
        ),
        f"`{machine}`",
        _wrap(
            "Run the commands as root in a checkout. [Benchmarks](../../benchmarks/README.md) has the methods, and "
            "[results](../../benchmarks/results) the whole output."
        ),
        *_write_pool(results["pool"]),
        *_write_sharing(results["sharing"]),
        *_write_queue_costs(results["queues"]),
        *_write_balancing(results),
        *_write_supervision(results),
        *_write_failures(results),
        *_write_groups(results),
        *_write_size(results),
    ]
    return "\n\n".join(blocks) + "\n"


def write_headlines(results: Results) -> str:
    """Return the README's tables."""
    supervisors, pool = results["supervisors"], results["pool"]
    rows = {
        "restart after a kill, ms": supervisors.read_row(_RESTART),
        "start of 300 services, s": results["services"].read_row("300 agents started, s"),
        "memory for 100 processes, MB": supervisors.read_row("PSS, 100 members, MB"),
    }
    columns = [_SUPERVISORS.index(name) for name in (OURS, "supervisord", "runit")]
    blocks = [
        (
            "These come from a machine with two shared CPUs, and lower is better. "
            "[Figures](docs/reference/figures.md) has the commands, and more peers."
        ),
        "Eight busy workers take one call at a time, from quaestor's queue or through that of HAProxy:",
        _write_table(
            _QUEUES.values(),
            {
                "work of 500 ms: mean call, ms": _read_queues(pool, _LONG, _MEAN),
                "work of 100 ms: mean call, ms": _read_queues(pool, _SHORT, _MEAN),
                "the same: CPU per call, µs": _read_queues(pool, _SHORT, _CPU),
            },
        ),
        "As a supervisor of idle processes, it compares like this:",
        _write_table(
            [_SUPERVISORS[column] for column in columns],
            {title: [row[column] for column in columns] for title, row in rows.items()},
        ),
    ]
    return "\n\n".join(map(_wrap, blocks))


def _write_pool(pool: Result) -> list[str]:
    return _write_section(
        "A pool, beside HAProxy's queue",
        pool,
        "Four clients call eight workers that take one call at a time, and are 85 % busy. Times include the wait. "
        "*Stock* servers have only gRPC's health check.",
        _write_table(
            _QUEUES.values(),
            {
                "work of 500 ms: mean, ms": _read_queues(pool, _LONG, _MEAN),
                "the same: p99, ms": _read_queues(pool, _LONG, _P99),
                "work of 100 ms: mean, ms": _read_queues(pool, _SHORT, _MEAN),
                "the same: CPU per call, µs": _read_queues(pool, _SHORT, _CPU),
                "100 ms, stock servers: mean, ms": _read_queues(pool, "stock servers, one call", _MEAN),
            },
        ),
    )


def _write_sharing(sharing: Result) -> list[str]:
    columns = {
        "ours, queue": OURS,
        "ours, marked": "backlog marked",
        "oldest first": "oldest first",
        "HAProxy maxconn": "HAProxy",
        "HAProxy classes": "HAProxy with priorities",
    }
    beside = [sharing.read_row(row, below="SDK servers, beside a backlog") for row in columns]
    mean, p99 = (sharing.list_measured(f"{figure} by oldest first")[0] for figure in ("mean", "p99"))
    return _write_section(
        "Calls beside a backlog",
        sharing,
        "One client makes 16 calls of 100 ms a second, while another has 400 of 500 ms waiting for eight workers.",
        _write_table(
            columns.values(),
            {
                "the short calls: mean, ms": [row[_MEAN] for row in beside],
                "the same: p99, ms": [row[_P99] for row in beside],
                "members' busy time, %": [sharing.read_row(f"busy %, {row}")[0] for row in columns],
            },
        ),
        f"With four equal clients, the mean is {mean:.2f} times that of the oldest call first, and the p99 {p99:.2f}.",
    )


def _write_queue_costs(queues: Result) -> list[str]:
    rows = {
        "a member's idle time between two calls, µs": "idle between two calls",
        "empty calls a second, from one thread": "empty calls of 1 thread",
        "the same from eight threads": "empty calls of 8 threads",
        "members' busy time under a backlog, with 200 clients, %": "members' busy time with 200 clients",
        "the same with a client that blocks, %": "members' busy time with a client that blocks",
    }
    return _write_section(
        "What the queue costs",
        queues,
        "Members take one call at a time. All clients run on the same machine as they do.",
        _write_table(("with the queue", "without"), {title: queues.read_row(row)[:2] for title, row in rows.items()}),
    )


def _write_supervision(results: Results) -> list[str]:
    supervisors, services, commands = results["supervisors"], results["services"], results["commands"]
    status = [
        commands.read_row(command, below="300 agents")[0] for command in ("quaestor status", "supervisorctl status")
    ]
    return [
        *_write_section(
            "Beside other supervisors",
            supervisors,
            "The processes do nothing, and quaestor runs without health checks. s6 and supervisord delay a restart on "
            "purpose, and circus polls. runit, s6 and daemontools start each process through a shell. Memory is the "
            "supervisor's PSS.",
            "![Bar charts of three rows of the table](plots/supervisors.svg)",
            _write_table(
                _SUPERVISORS,
                {
                    "restart, ms": supervisors.read_row(_RESTART),
                    "start 1,000, s": supervisors.read_row("1,000 members started, s"),
                    "memory for 100, MB": supervisors.read_row("PSS, 100 members, MB"),
                    "memory for 1,000, MB": supervisors.read_row("PSS, 1,000 members, MB"),
                    "idle with 1,000, % CPU": supervisors.read_row("idle, 1,000 members, % of a core"),
                },
            ),
        ),
        *_write_section(
            "300 different services",
            services,
            _write_table(
                _SUPERVISORS,
                {
                    "start, s": services.read_row("300 agents started, s"),
                    "stop, s": services.read_row("300 agents stopped, supervisor gone, s"),
                    "memory, MB": services.read_row("PSS, 300 agents, MB"),
                },
            ),
            "If 100 of them are gRPC servers with health checks and a balancer, quaestor takes "
            f"{services.read_row('PSS of the tree, MB')[0]} MB, and {services.read_row('idle, % of a core')[0]} % of a "
            "CPU at rest.",
        ),
        *_write_section(
            "Commands",
            commands,
            f"With 300 services, `quaestor status` takes {status[0]} ms, and `supervisorctl status` {status[1]} ms.",
        ),
    ]


def _write_balancing(results: Results) -> list[str]:
    balance, clients, discover = results["balance"], results["xds_clients"], results["discover"]
    costs = clients.list_measured("CPU of a watched")
    ways = {
        "fixed addresses": "static list",
        "xDS": "xds:///",
        "the SDK's channel": "balanced_channel",
        "asking before each call": "asks before each call",
    }
    return [
        *_write_section(
            "Beside Envoy and HAProxy",
            balance,
            "Four clients send calls of 100 ms to eight servers that are 85 % busy, through the SDK's channel or a "
            "proxy, without a queue. Differences of a few percent are noise. HAProxy does not see gRPC's errors.",
            "![Bar charts of the 99th percentile of the response time](plots/balancers.svg)",
            _write_table(
                _BALANCERS.values(),
                {
                    "equal SDK servers: mean, ms": _read_balancers(balance, _SDK, _MEAN),
                    "equal stock servers: mean, ms": _read_balancers(balance, "stock servers, equal", _MEAN),
                    "the same: CPU per call, µs": _read_balancers(balance, "stock servers, equal", _CPU),
                    "stock, speeds 1:2:3:4: mean, ms": _read_balancers(balance, _UNEQUAL, _MEAN),
                    "stock, one fails: failed calls": _read_balancers(balance, _FAILING, _FAILED),
                },
            ),
        ),
        *_write_section(
            "The cost of a call",
            clients,
            "The four clients take turns of half a second. That is the worst case for the SDK's channel, which "
            "[asks the balancer](clients.md#who-chooses) in the first second of a burst.",
            _write_table(ways, {"empty calls a second": [clients.read_row(row)[0] for row in ways.values()]}),
            f"An empty call costs a server with the SDK {min(costs):.2f} to {max(costs):.2f} times the CPU time of a "
            "plain one.",
        ),
        *_write_section(
            "The balancer",
            discover,
            "The ratio compares its answers per CPU second with those of an empty gRPC server of the same kind.",
            _write_table(
                ["answers a second", "ratio"],
                {
                    size: [
                        discover.read_row("balancer", below=size)[1],
                        discover.read_row("empty, of its own kind", below=size)[4],
                    ]
                    for size in ("4 locations", "1,000 locations")
                },
            ),
        ),
    ]


def _write_failures(results: Results) -> list[str]:
    changes, hosts, maintenance = results["changes"], results["hosts"], results["maintenance"]
    releases = {
        "is good": "good",
        "does not start": "exits",
        "crashes during its trial": "fails later",
        "has a failing migration": "bad migration",
    }
    clients = {"SDK": "SDK calls", "xDS": "xDS calls", "without retries": "calls without retries", "writes": "writes"}
    return [
        *_write_section(
            "Deploys",
            changes,
            "A client calls four members while they get a new release.",
            _write_table(
                ["calls lost with retries", "without"],
                {f"the release {title}": changes.read_row(row)[4:6] for title, row in releases.items()},
            ),
        ),
        *_write_section(
            "A lost host",
            hosts,
            "The leases last 2 s instead of the default 10. Each cell has the median and the maximum, in seconds.",
            _write_table(
                ["the others know", "its floating member runs elsewhere"],
                {
                    event: [cell.partition(" (")[0] for cell in hosts.read_row(event)]
                    for event in ("power lost", "cable pulled out")
                },
            ),
        ),
        *_write_section(
            "Maintenance",
            maintenance,
            "One machine grows to three. Each is drained and rebooted, one loses power, two are removed, and the "
            "cookie changes. Writes to a shared state fail while an etcd with one or two members restarts.",
            _write_table(
                clients, {"failed": [maintenance.search(rf"^{row}: (\d+ of \d+) failed") for row in clients.values()]}
            ),
        ),
    ]


def _write_groups(results: Results) -> list[str]:
    leaders, machines = results["leaders"], results["machines"]
    lost, lost_with_etcd, write = (
        machines.read_row(row)
        for row in (
            "leader's machine lost, lease 5 s: next leader, median s",
            "... just when it leads etcd, lease 5 s: next leader, median s",
            "write of a shared state, beside a plain put, median ms",
        )
    )
    return [
        *_write_section(
            "Leaders, beside QCluster",
            leaders,
            "Three members run on one machine. quaestor's peers daemon sees a killed member at once, but waits for the "
            "lease of a paused one. QCluster has no daemon, and waits for missing heartbeats.",
            _write_table(
                [OURS, "QCluster"],
                {
                    "next leader after a kill, ms": leaders.read_row(
                        "SIGKILL of the leader until the next one leads, median ms"
                    ),
                    "after a pause, ms": leaders.read_row("SIGSTOP, median ms"),
                    "first leader, s": leaders.read_row("first leader of three members, nothing runs yet, median s"),
                    "two leaders at once, ms in all": leaders.read_row(
                        "two leaders: they lead at the same time, ms in all"
                    ),
                },
            ),
        ),
        *_write_section(
            "Groups on three machines",
            machines,
            f"When the leader's machine is lost, another member leads after {lost[0]} s, or after {lost_with_etcd[0]} "
            f"s if that machine also led etcd. A write to a shared state takes {write[0]} ms, and a plain `put` to "
            f"etcd {write[1]} ms.",
        ),
    ]


def _write_size(results: Results) -> list[str]:
    growth, large, records, churn = (results[name] for name in ("growth", "large_hosts", "records", "churn"))
    rows = {
        "start, CPU s": "start, CPU s",
        "crash of all, CPU s": "crash of all, CPU s",
        "stop, CPU s": "stop, CPU s",
        "memory, MB": "PSS after the start, MB",
    }
    status = [large.list_measured(f"{size}: quaestor status,")[0] for size in ("3x1000", "10x100")]
    events = records.list_measured("events --since 1m, 400,000 events of 500 agents")[0]
    grown_mb = max(churn.list_measured("more memory"))
    return [
        *_write_section(
            "Thousands of agents",
            growth,
            "Each agent has one member, and a service in the balancer.",
            _write_table(
                [f"{count} agents" for count in growth.read_row("agents")],
                {title: growth.read_row(row) for title, row in rows.items()},
            ),
        ),
        *_write_section(
            "Large clusters",
            large,
            f"`quaestor status` takes {status[0]:.2f} s on three hosts with 1,000 agents each, and {status[1]:.2f} s "
            f"on ten hosts with 100. The slowest command takes {max(large.list_measured(': quaestor ')):.1f} s. The "
            "members have no services.",
        ),
        *_write_section(
            "Many events",
            records,
            f"`quaestor events --since 1m` takes {events:.2f} s with 400,000 events of 500 agents.",
        ),
        *_write_section(
            "Memory over time",
            churn,
            "After 1,000 agents, jobs, groups or API clients have come and gone, no process of quaestor has grown by "
            f"more than {grown_mb:.1f} MB.",
        ),
    ]


def _read_balancers(balance: Result, case: str, column: int) -> list[str]:
    return [balance.read_row(row, below=case)[column] for row in _BALANCERS]


def _read_queues(pool: Result, case: str, column: int) -> list[str]:
    return [pool.read_row(row, below=case)[column] for row in _QUEUES]


def _write_section(title: str, result: Result, *blocks: str) -> list[str]:
    return [f"## {title}", f"`{result.command}`", *map(_wrap, blocks)]


def _write_table(columns: Iterable[str], rows: Mapping[str, Sequence[str]]) -> str:
    head = ["", *columns]
    lines = [head, *([title, *cells] for title, cells in rows.items())]
    first, *others = (f"| {' | '.join(cells)} |".replace("|  |", "| |") for cells in lines)
    return "\n".join([first, "|---" + "|--:" * (len(head) - 1) + "|", *others])


def _wrap(block: str) -> str:
    """Break the lines of a paragraph. Tables and pictures stay as they are."""
    return block if block.startswith(("|", "!")) else textwrap.fill(block, _LINE_WIDTH, break_on_hyphens=False)
