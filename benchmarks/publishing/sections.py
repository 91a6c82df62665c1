"""The text and the tables of the page of figures.

The text states methods and no conclusions, so that it stays true for every run.
"""

from __future__ import annotations

import re
from typing import Final

from publishing.markdown import wrap, write_section, write_table
from publishing.plots import OURS
from publishing.pool_sections import write_pools
from publishing.results import Result, Results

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
    machines = sorted({f"`{result.machine}`" for result in results.values()})
    first, *later = sorted({result.date for result in results.values()})
    dates = f"between {first} and {later[-1]}" if later else f"on {first}"
    blocks = [
        "# Figures",
        wrap(
            "This page has the measured speed and cost of quaestor, beside other tools. The figures were "
            f"taken {dates}. On shared CPUs, times differ up to twofold between runs, so compare only the figures "
            f"within one table. {'These were the machines' if machines[1:] else 'This was the machine'}:"
        ),
        *machines,
        wrap(
            "Each section names the version, and the command that has measured it, which you can run as root in a "
            "checkout. "
            "[Benchmarks](../../benchmarks/README.md) has the methods, and [results](../../benchmarks/results) the "
            "whole output. The last section lists the [missed targets](#missed-targets). *p99* is the time within "
            "which 99 % of the calls finish."
        ),
        *write_pools(results),
        *_write_pool(results["pool"]),
        *_write_sharing(results["sharing"]),
        *_write_queue_costs(results["queues"]),
        *_write_balancing(results),
        *_write_supervision(results),
        *_write_failures(results),
        *_write_groups(results),
        *_write_size(results),
        *_write_missed(results),
    ]
    return "\n\n".join(blocks) + "\n"


def _write_missed(results: Results) -> list[str]:
    rows = {
        f"`{result.script}`: {missed.title}": [missed.measured, missed.limit]
        for result in results.values()
        for missed in result.list_missed()
    }
    return [
        "## Missed targets",
        "The benchmarks have targets for the figures that a user would notice. These runs have met all others.",
        write_table(["measured", "target"], rows),
    ]


def _write_pool(pool: Result) -> list[str]:
    return write_section(
        "A pool of gRPC workers, beside HAProxy",
        pool,
        "Four clients call eight gRPC workers, through quaestor's queue or through HAProxy with `maxconn 1`. Each "
        "worker takes one call at a time, and is 85 % busy. A call's time includes its wait. The workers use the SDK, "
        "except in the last row, where they have only gRPC's health service.",
        write_table(
            _QUEUES.values(),
            {
                "work of 500 ms: mean time of a call, ms": _read_queues(pool, _LONG, _MEAN),
                "work of 500 ms: p99, ms": _read_queues(pool, _LONG, _P99),
                "work of 100 ms: mean time of a call, ms": _read_queues(pool, _SHORT, _MEAN),
                "work of 100 ms: CPU time for a call, µs": _read_queues(pool, _SHORT, _CPU),
                "work of 100 ms, without the SDK: mean, ms": _read_queues(pool, "stock servers, one call", _MEAN),
            },
        ),
    )


def _write_sharing(sharing: Result) -> list[str]:
    columns = {
        "ours, queue": OURS,
        "ours, marked": "quaestor, backlog as background calls",
        "oldest first": "a queue in strict order",
        "HAProxy maxconn": "HAProxy",
        "HAProxy classes": "HAProxy with priorities",
    }
    beside = [sharing.read_row(row, below="SDK servers, beside a backlog") for row in columns]
    return write_section(
        "gRPC calls beside a backlog",
        sharing,
        "This measures whether a batch delays other clients. One client has 400 calls of 500 ms waiting for eight "
        "workers. Meanwhile another client makes 16 short calls a second, of 100 ms each.",
        write_table(
            columns.values(),
            {
                "the short calls: mean, ms": [row[_MEAN] for row in beside],
                "the short calls: p99, ms": [row[_P99] for row in beside],
                "members' busy time, %": [sharing.read_row(f"busy %, {row}")[0] for row in columns],
            },
        ),
    )


def _write_queue_costs(queues: Result) -> list[str]:
    rows = {
        "a member's idle time between two calls, µs": "idle between two calls",
        "empty calls a second, from one thread": "empty calls of 1 thread",
        "empty calls a second, from eight threads": "empty calls of 8 threads",
        "members' busy time under a backlog, with 200 clients, %": "members' busy time with 200 clients",
        "members' busy time beside a client that blocks, %": "members' busy time with a client that blocks",
    }
    return write_section(
        "What the queue costs",
        queues,
        "These figures compare gRPC calls through the queue with calls without a queue. Each member takes one call at "
        "a time, and the clients run on the members' machine.",
        write_table(
            ("with the queue", "without a queue"), {title: queues.read_row(row)[:2] for title, row in rows.items()}
        ),
    )


def _write_supervision(results: Results) -> list[str]:
    supervisors, services, commands = results["supervisors"], results["services"], results["commands"]
    status, restart, peer = (
        commands.read_row(command, below="300 agents")[0]
        for command in ("quaestor status", "quaestor restart Worker0/1", "supervisorctl status")
    )
    return [
        *write_section(
            "Beside other supervisors",
            supervisors,
            "Each supervisor runs 100 or 1,000 processes that do nothing, and quaestor runs without health checks. "
            "s6 and supervisord delay a restart on "
            "purpose, and circus polls. runit, s6 and daemontools start each process through a shell. Memory is the "
            "supervisor's own, measured as PSS.",
            "![Bar charts of three rows of the table](plots/supervisors.svg)",
            write_table(
                _SUPERVISORS,
                {
                    "restart after a kill, ms": supervisors.read_row(_RESTART),
                    "start of 1,000 processes, s": supervisors.read_row("1,000 members started, s"),
                    "memory for 100 processes, MB": supervisors.read_row("PSS, 100 members, MB"),
                    "memory for 1,000 processes, MB": supervisors.read_row("PSS, 1,000 members, MB"),
                    "idle with 1,000 processes, % CPU": supervisors.read_row("idle, 1,000 members, % of a core"),
                },
            ),
        ),
        *write_section(
            "300 different services",
            services,
            "Each supervisor runs 300 programs that are configured separately, with one process each.",
            write_table(
                _SUPERVISORS,
                {
                    "start, s": services.read_row("300 agents started, s"),
                    "stop, s": services.read_row("300 agents stopped, supervisor gone, s"),
                    "memory, MB": services.read_row("PSS, 300 agents, MB"),
                },
            ),
            "If 100 of the 300 are gRPC servers with health checks and a balancer, quaestor takes "
            f"{services.read_row('PSS of the tree, MB')[0]} MB, and {services.read_row('idle, % of a core')[0]} % of a "
            "CPU while idle.",
        ),
        *write_section(
            "Commands",
            commands,
            f"With 300 services, `quaestor status` takes {status} ms, `quaestor restart` of one member {restart} ms, "
            f"and `supervisorctl status` {peer} ms.",
        ),
    ]


def _write_balancing(results: Results) -> list[str]:
    balance, clients, discover = results["balance"], results["xds_clients"], results["discover"]
    costs = [float(each) for each in re.findall(r"(?m)^  (?:synchronous|asyncio) .* ([\d.]+)$", clients.output)]
    ways = {
        "fixed addresses": "static list",
        "xDS": "xds:///",
        "the SDK's channel": "balanced_channel",
        "asking before each call": "asks before each call",
    }
    return [
        *write_section(
            "Balancing without a queue, beside Envoy and HAProxy",
            balance,
            "Four clients send calls of 100 ms to eight servers that are 85 % busy, through the SDK's channel or a "
            "proxy, without a queue. *Plain* servers do not use the SDK. Differences of a few percent are noise. "
            "HAProxy does not see gRPC's errors, so it keeps calling a server that fails.",
            "![Bar charts of the 99th percentile of the response time](plots/balancers.svg)",
            write_table(
                _BALANCERS.values(),
                {
                    "equal SDK servers: mean, ms": _read_balancers(balance, _SDK, _MEAN),
                    "equal plain servers: mean, ms": _read_balancers(balance, "stock servers, equal", _MEAN),
                    "equal plain servers: CPU time for a call, µs": _read_balancers(
                        balance, "stock servers, equal", _CPU
                    ),
                    "plain servers with speeds 1:2:3:4: mean, ms": _read_balancers(balance, _UNEQUAL, _MEAN),
                    "one plain server is ten times slower: mean, ms": _read_balancers(balance, _SLOW, _MEAN),
                    "one plain server fails: mean, ms": _read_balancers(balance, _FAILING, _MEAN),
                    "one plain server fails: failed calls": _read_balancers(balance, _FAILING, _FAILED),
                },
            ),
        ),
        *write_section(
            "The cost of a call",
            clients,
            "Four kinds of client make empty gRPC calls without a queue, and take turns of half a second. Such short "
            "turns are the worst case for the SDK's channel, because it can "
            "[ask the balancer](balancing.md#how-a-channel-chooses-a-member) during the first second of a burst.",
            write_table(ways, {"empty calls a second": [clients.read_row(row)[0] for row in ways.values()]}),
            f"An empty call costs a server with the SDK {min(costs):.2f} to {max(costs):.2f} times the CPU time of a "
            "server without the SDK.",
        ),
        *write_section(
            "The balancer",
            discover,
            "One client asks the balancer for the best location as fast as it can. The ratio compares the balancer's "
            "responses per CPU second with those of a gRPC server that does nothing.",
            write_table(
                ["responses a second", "ratio"],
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
        "hangs at its start": "hangs",
        "crashes during its trial": "fails later",
        "has a migration": "migration",
        "has a failing migration": "bad migration",
    }
    clients = {"SDK": "SDK calls", "xDS": "xDS calls", "without retries": "calls without retries", "writes": "writes"}
    return [
        *write_section(
            "Deploys without a queue",
            changes,
            "A client calls four members while they get a new release.",
            write_table(
                ["calls lost with retries", "calls lost without retries"],
                {f"the release {title}": changes.read_row(row)[4:6] for title, row in releases.items()},
            ),
        ),
        *write_section(
            "A lost host with a floating member",
            hosts,
            "One of three hosts fails. The leases in etcd last 2 s instead of the default 10 s. Each cell has the "
            "median and the maximum time after the failure, in seconds.",
            write_table(
                ["the other hosts know", "its floating member runs elsewhere"],
                {
                    event: [cell.partition(" (")[0] for cell in hosts.read_row(event)]
                    for event in ("power lost", "cable pulled out", "coordinator lost")
                },
            ),
        ),
        *write_section(
            "Maintenance",
            maintenance,
            "Clients keep calling while a cluster grows from one host to three. Each host is drained and rebooted, one "
            "loses power, two are removed, and the cookie changes. Writes to a shared state fail while an etcd with "
            "one or two nodes restarts.",
            write_table(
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
        *write_section(
            "Leaders, beside QCluster",
            leaders,
            "Three peers elect a leader on one machine. quaestor's peers daemon sees a killed leader at once, but "
            "waits for the lease of a paused leader. QCluster has no daemon, and waits for missing heartbeats.",
            write_table(
                [OURS, "QCluster"],
                {
                    "next leader after a kill, ms": leaders.read_row(
                        "SIGKILL of the leader until the next one leads, median ms"
                    ),
                    "next leader after a pause, ms": leaders.read_row("SIGSTOP, median ms"),
                    "first leader, s": leaders.read_row("first leader of three members, nothing runs yet, median s"),
                    "two leaders at once, ms in all": leaders.read_row(
                        "two leaders: they lead at the same time, ms in all"
                    ),
                },
            ),
        ),
        *write_section(
            "Groups on three machines",
            machines,
            f"When the leader's machine is lost, another peer leads after {lost[0]} s, or after {lost_with_etcd[0]} "
            f"s if that machine also led etcd. A write to a shared state takes {write[0]} ms, and a plain `put` to "
            f"etcd {write[1]} ms. Their p99 are {' and '.join(machines.read_row('p99'))} ms.",
        ),
    ]


def _write_size(results: Results) -> list[str]:
    growth, large, records, churn = (results[name] for name in ("growth", "large_hosts", "records", "churn"))
    rows = {
        "start, CPU s": "start, CPU s",
        "change of one line, CPU s": "change of one line, CPU s",
        "reading the files for that change, CPU s": "and reading the files, CPU s",
        "crash of all, CPU s": "crash of all, CPU s",
        "stop, CPU s": "stop, CPU s",
        "memory, MB": "PSS after the start, MB",
    }
    status = [large.list_measured(f"{size}: quaestor status,")[0] for size in ("3x1000", "10x100")]
    events = records.list_measured("events --since 1m, 400,000 events of 500 agents")[0]
    grown_mb = max(churn.list_measured("more memory"))
    return [
        *write_section(
            "Thousands of agents",
            growth,
            "Each agent has one member, and a service in the balancer.",
            write_table(
                [f"{count} agents" for count in growth.read_row("agents")],
                {title: growth.read_row(row) for title, row in rows.items()},
            ),
        ),
        *write_section(
            "Large clusters",
            large,
            f"`quaestor status` takes {status[0]:.2f} s on three hosts with 1,000 agents each, and {status[1]:.2f} s "
            f"on ten hosts with 100 each. The slowest command takes {max(large.list_measured(': quaestor ')):.1f} s. "
            "The members have no services.",
        ),
        *write_section(
            "Many events",
            records,
            f"`quaestor events --since 1m` takes {events:.2f} s with 400,000 events of 500 agents. Printing "
            f"six million lines of them as JSON takes {records.search(r'--since 2d -o json +([\d.]+) s')} s.",
        ),
        *write_section(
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
