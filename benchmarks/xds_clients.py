"""Measures clients that balance by xDS: their calls, what these cost others, and how fast they hear of a change.

Exit code: 0 if every target is kept; 1 if one is not; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import io
import json
import os
import statistics
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from types import MappingProxyType
from typing import Any

from balancing import contenders
from balancing.arrivals import Scenario
from balancing.cases import Case, Trial
from balancing.children import Child
from balancing.deployed_balancer import XDS_TARGET, bootstrap, deployed_balancer, free_port, target
from balancing.goals import Goal, is_broken
from balancing.race import Entry, race
from balancing.simulation import Server
from balancing.whole_run import BROKEN_GOAL, conditions, run
from measure import processes
from measure.deployment import Deployment
from measure.follower import DeadlineError
from measure.names import names_among

EXAMPLE = "example: .venv/bin/python benchmarks/xds_clients.py --quick --measure calls"
MEASURES = ("calls", "server", "reports", "lengths", "changes", "off")

WORKERS = 4
LOOK_ASIDE, XDS, STATIC, SDK = "asks before each call", "xds:///", "static list", "balanced_channel"
WAYS = (LOOK_ASIDE, XDS, STATIC, SDK)
ROUND_ROBIN = {
    "loadBalancingConfig": [{"round_robin": {}}],
    "methodConfig": [
        {
            "name": [{}],
            "retryPolicy": {
                "maxAttempts": 5,
                "initialBackoff": "0.05s",
                "maxBackoff": "1s",
                "backoffMultiplier": 2,
                "retryableStatusCodes": ["UNAVAILABLE"],
            },
        }
    ],
}
"""For the static list, with the same retries as clients get by xDS."""
THREADS = (1, 8)
SERVER_KINDS = {"synchronous": False, "asyncio": True}
"""Whether each kind of server uses asyncio."""
CALL_RATES = (100, 1_000)
"""Calls a second to all workers together."""
LENGTHS_MS = (10, 30, 100)
"""Of the work that calls bring."""
UTILIZATIONS = (0.5, 0.8)
STREAMS = (100, 1_000, 3_000)
PROMISED_STREAMS = 1_000
BEFORE = "61ff824"
"""The last commit without a control plane."""

_OF_XDS = ("envoy.", "quaestor_actors.adapters.xds.")

_CHECKOUT = Path(__file__).resolve().parents[1]
_START_DEADLINE_S = 60.0
_ANSWER_DEADLINE_S = 60.0
_WARM_UP_S = 2.0
_REST_S = 0.5
"""Before and after a change."""
_SETTLE_S = 3.0
_REPORTS_ROUND_S = 2.0
"""As long as the balancer's longest period, so that each round has the same periodic work."""
_NS_PER_US, _NS_PER_MS = 1_000, 1_000_000
_MS_PER_S, _BYTES_PER_MB, _BYTES_PER_KB = 1_000, 1_000_000, 1_000
_MODULES = """
import sys
from quaestor_actors.adapters.balancing.balancer import BalancerServer
from quaestor_actors.core import spec

keys = {"xds": spec.XdsSpec(port=0)} if sys.argv[1:] else {}
balancer = BalancerServer(spec.BalancerSpec(host_name="127.0.0.1", port=0, **keys), on_notice=print, on_crash=print)
balancer.start()
balancer.stop()
print(*sys.modules)
"""
"""Prints all modules that a balancer has imported."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Thoroughness:
    """How often and how long is measured."""

    rounds: int
    round_s: float
    changes: int
    starts: int
    length_s: float
    """For each length of calls."""


THOROUGH = Thoroughness(rounds=40, round_s=0.25, changes=10, starts=2, length_s=15.0)
QUICK = Thoroughness(rounds=15, round_s=0.25, changes=4, starts=1, length_s=5.0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Offered:
    """A balancer that offers workers."""

    port: int
    xds_port: int
    balancer: Deployment

    def pid(self) -> int:
        """Return the process that answers clients."""
        (found,) = (pid for pid in self.balancer.tree() if processes.command_line(pid)[0].endswith(": balancer"))
        return found


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0], epilog=EXAMPLE)
    parser.add_argument("--quick", action="store_true", help="fewer rounds: for a first look")
    parser.add_argument(
        "--measure", type=names_among(MEASURES), default=MEASURES, metavar="A,B", help=f"of {', '.join(MEASURES)}"
    )
    return parser.parse_args()


@contextmanager
def _offered(
    ports: Sequence[int],
    *,
    directory: Path,
    has_xds: bool = True,
    environment: Mapping[str, str] = MappingProxyType({}),
) -> Iterator[Offered]:
    """Have a balancer that offers these workers."""
    place, port, xds_port = Path(tempfile.mkdtemp(dir=directory, prefix="")), free_port(), free_port()
    keys = {"xds": {"port": xds_port}} if has_xds else {}
    with (
        Child("discovering_client") as asker,
        deployed_balancer(place, port=port, locations=ports, environment=environment, **keys) as balancer,
    ):
        balancer.start()
        question: dict[str, Any] = {"await": target(port), "locations": len(ports), "seconds": _START_DEADLINE_S}
        if not asker.ask(deadline_s=2 * _START_DEADLINE_S, **question):
            raise DeadlineError(f"the balancer does not offer {len(ports)} workers; it says: {balancer.output()}")
        yield Offered(port=port, xds_port=xds_port, balancer=balancer)


def _calls(thoroughness: Thoroughness, directory: Path) -> list[Goal]:
    """Compare ways to call the same workers."""
    found: dict[tuple[str, int], list[dict[str, float]]] = {}
    with ExitStack() as running:
        workers = running.enter_context(Child("working_locations"))
        ports: list[int] = workers.ask(servers=[asdict(Server())] * WORKERS, deadline_s=_START_DEADLINE_S)
        offered = running.enter_context(_offered(ports, directory=directory))
        ways: dict[str, dict[str, Any]] = {
            LOOK_ASIDE: {"ask": target(offered.port)},
            XDS: {"channel": XDS_TARGET, "options": {}},
            STATIC: {
                "channel": f"ipv4:{','.join(map(target, ports))}",
                "options": {"grpc.service_config": json.dumps(ROUND_ROBIN)},
            },
            SDK: {"sdk": target(offered.port)},
        }
        clients = {}
        for way, question in ways.items():
            clients[way] = running.enter_context(Child("calling_client", **bootstrap(offered.xds_port)))
            clients[way].ask(deadline_s=_START_DEADLINE_S, **question)
            clients[way].ask(seconds=_WARM_UP_S, threads=1, deadline_s=_ANSWER_DEADLINE_S)
        for number in range(thoroughness.rounds):
            # The turns rotate, so that nobody always comes after the same one.
            for way in WAYS[number % len(WAYS) :] + WAYS[: number % len(WAYS)]:
                for threads in THREADS:
                    measured = clients[way].ask(
                        seconds=thoroughness.round_s, threads=threads, deadline_s=_ANSWER_DEADLINE_S
                    )
                    found.setdefault((way, threads), []).append(measured)
    return _show_calls(found)


def _show_calls(found: dict[tuple[str, int], list[dict[str, float]]]) -> list[Goal]:
    def ratio(way: str, other: str, threads: int, name: str) -> float:
        pairs = zip(found[way, threads], found[other, threads], strict=True)
        return statistics.median(mine[name] / its[name] for mine, its in pairs)

    print(f"\n{'calls of a tiny method':26}" + "".join(f"{f'{threads} at a time':>33}" for threads in THREADS))
    print(f"{'':26}" + f"{'calls/s':>11}{'CPU us':>11}{'x asking':>11}" * len(THREADS))
    for way in WAYS:
        cells = []
        for threads in THREADS:
            rate, cpu_us = (
                statistics.median(each[name] for each in found[way, threads]) for name in ("rate", "cpu_us")
            )
            cells.append(f"{rate:>11,.0f}{cpu_us:>11.0f}{ratio(way, LOOK_ASIDE, threads, 'rate'):>11.2f}")
        print(f"{way:26}{''.join(cells)}", flush=True)
    one = THREADS[0]
    return [
        Goal(
            title="calls by xds:///, by those that ask the balancer before",
            limit=1.8,
            is_minimum=True,
            measured=ratio(XDS, LOOK_ASIDE, one, "rate"),
        ),
        Goal(
            title="calls by xds:///, by those of a static list",
            limit=0.95,
            is_minimum=True,
            measured=ratio(XDS, STATIC, one, "rate"),
        ),
    ]


def _server(thoroughness: Thoroughness, directory: Path) -> list[Goal]:
    """Compare a server's CPU time for an empty call: a plain one, and one of the SDK that a balancer watches."""
    print(f"\n{'CPU us of an empty call':26}{'other clients':>22}{'plain':>11}{'SDK':>11}{'ratio':>11}")
    for kind, is_aio in SERVER_KINDS.items():
        with ExitStack() as running:
            servers, callers = (
                [running.enter_context(Child(name)) for _ in range(2)] for name in ("empty_worker", "calling_client")
            )
            for server, caller, has_sdk in zip(servers, callers, (False, True), strict=True):
                port = server.ask(is_aio=is_aio, has_sdk=has_sdk, deadline_s=_START_DEADLINE_S)
                caller.ask(channel=target(port), options={}, deadline_s=_START_DEADLINE_S)
                caller.ask(seconds=_WARM_UP_S, threads=1, deadline_s=_ANSWER_DEADLINE_S)
            offered = running.enter_context(_offered([port], directory=directory))
            # Each needs more load reports than the one before, so that no earlier one has an effect.
            others: dict[str, dict[str, Any]] = {
                XDS: {"channel": XDS_TARGET, "options": {}},
                SDK: {"sdk": target(offered.port)},
                LOOK_ASIDE: {"ask": target(offered.port)},
            }
            for way, question in others.items():
                with Child("calling_client", **bootstrap(offered.xds_port)) as other:
                    other.ask(deadline_s=_START_DEADLINE_S, **question)
                    rounds = []
                    for _ in range(thoroughness.rounds):
                        other.ask(seconds=0, threads=1, deadline_s=_ANSWER_DEADLINE_S)
                        rounds.append(
                            [
                                _time_server_us(*each, thoroughness.round_s)
                                for each in zip(servers, callers, strict=True)
                            ]
                        )
                plain_us, sdk_us = map(statistics.median, zip(*rounds, strict=True))
                ratio = statistics.median(sdk / plain for plain, sdk in rounds)
                print(f"{f'  {kind}':26}{way:>22}{plain_us:>11.0f}{sdk_us:>11.0f}{ratio:>11.2f}", flush=True)
    return []


def _time_server_us(server: Child, caller: Child, seconds: float) -> float:
    """Return a server's CPU time for each call of one round."""
    before_ns = processes.clocked_ns([server.pid])
    calls: int = caller.ask(seconds=seconds, threads=1, deadline_s=_ANSWER_DEADLINE_S)["calls"]
    return (processes.clocked_ns([server.pid]) - before_ns) / _NS_PER_US / calls


def _reports(thoroughness: Thoroughness, directory: Path) -> list[Goal]:
    """Measure the balancer's CPU time while an xDS client calls its workers at two rates."""
    found: dict[int, list[tuple[float, float]]] = {rate: [] for rate in CALL_RATES}
    with ExitStack() as running:
        workers = running.enter_context(Child("working_locations"))
        ports: list[int] = workers.ask(servers=[asdict(Server())] * WORKERS, deadline_s=_START_DEADLINE_S)
        offered = running.enter_context(_offered(ports, directory=directory))
        client = running.enter_context(Child("calling_client", **bootstrap(offered.xds_port)))
        client.ask(channel=XDS_TARGET, options={}, deadline_s=_START_DEADLINE_S)
        client.ask(seconds=_WARM_UP_S, threads=1, per_second=CALL_RATES[0], deadline_s=_ANSWER_DEADLINE_S)
        pids = offered.balancer.tree()
        for _ in range(round(thoroughness.length_s / _REPORTS_ROUND_S)):
            for rate, rounds in found.items():
                before_ns = processes.clocked_ns(pids)
                made = client.ask(seconds=_REPORTS_ROUND_S, threads=1, per_second=rate, deadline_s=_ANSWER_DEADLINE_S)
                rounds.append((made["rate"], (processes.clocked_ns(pids) - before_ns) / _NS_PER_MS / _REPORTS_ROUND_S))
    print(f"\n{'only an xDS client':26}{'calls/s':>11}{'CPU ms/s':>11}")
    for rounds in found.values():
        made_per_s, used_ms = map(statistics.median, zip(*rounds, strict=True))
        print(f"{'  the balancer':26}{made_per_s:>11,.0f}{used_ms:>11.1f}", flush=True)
    ratio = statistics.median(many[1] / few[1] for few, many in zip(*found.values(), strict=True))
    title = f"the balancer's CPU at {CALL_RATES[1]:,} calls a second, by that at {CALL_RATES[0]}"
    return [Goal(title=title, limit=1.1, measured=ratio)]


def _lengths(thoroughness: Thoroughness, directory: Path) -> list[Goal]:
    """Compare response times of calls that bring more or less work: by xDS, and where the balancer chooses for each."""
    head = "".join(f"{f'utilisation {utilization:g}':>33}" for utilization in UTILIZATIONS)
    print(
        f"\n{'mean response, ms':26}{head}\n{'':26}" + f"{'xds:///':>11}{'asks':>11}{'ratio':>11}" * len(UTILIZATIONS)
    )
    for length_ms in LENGTHS_MS:
        cells = []
        for utilization in UTILIZATIONS:
            scenario, mean_s = Scenario(workers=WORKERS, utilization=utilization), length_ms / _MS_PER_S
            count = round(scenario.rate(mean_s) * thoroughness.length_s)
            trial = Trial(case=Case(scenario=scenario, has_sdk=True), mean_s=mean_s, count=count, seed=0)
            # One after the other: short calls come so often that both together would fill the machine.
            by_xds, by_asking = (
                race(trial, [entry], directory=directory).figures[entry].mean_ms
                for entry in (Entry(contender=each, clients=1) for each in (contenders.XDS, contenders.ASKING))
            )
            cells.append(f"{by_xds:>11.1f}{by_asking:>11.1f}{by_xds / by_asking:>11.2f}")
        print(f"{f'  work of {length_ms} ms':26}{''.join(cells)}", flush=True)
    return []


def _changes(thoroughness: Thoroughness, directory: Path) -> list[Goal]:
    """Measure how long it takes until all clients know that a worker does not serve, or serves again."""
    goals: list[Goal] = []
    print(
        f"\n{'clients that hear of it':26}{'median ms':>11}{'last ms':>11}{'worst ms':>11}{'CPU ms':>11}{'KB each':>11}"
    )
    with ExitStack() as running:
        workers = running.enter_context(Child("quiet_locations"))
        ports: list[int] = workers.ask(count=WORKERS, deadline_s=_START_DEADLINE_S)
        offered = running.enter_context(_offered(ports, directory=directory))
        clients = running.enter_context(Child("ads_streams"))
        time.sleep(_SETTLE_S)
        empty = processes.proportional_bytes([offered.pid()])
        connected = 0
        for count in STREAMS:
            clients.ask(connect=offered.xds_port, streams=count - connected, deadline_s=_ANSWER_DEADLINE_S)
            connected = count
            medians, lasts, used_ms = [], [], []
            for number in range(thoroughness.changes):
                time.sleep(_REST_S)
                clients.ask(watch=True, deadline_s=_ANSWER_DEADLINE_S)
                before_ns = processes.scheduled_ns([offered.pid()])
                at = workers.ask(port=ports[0], serving=bool(number % 2), deadline_s=_ANSWER_DEADLINE_S)
                seen = clients.ask(seen=_ANSWER_DEADLINE_S / 2, deadline_s=_ANSWER_DEADLINE_S)
                if len(seen) < count:
                    raise DeadlineError(f"{count - len(seen)} of {count} clients did not hear of a change")
                medians.append((statistics.median(seen) - at) * _MS_PER_S)
                lasts.append((max(seen) - at) * _MS_PER_S)
                time.sleep(_REST_S)
                used_ms.append((processes.scheduled_ns([offered.pid()]) - before_ns) / _NS_PER_MS)
            each_kb = (processes.proportional_bytes([offered.pid()]) - empty) / count / _BYTES_PER_KB
            last = statistics.median(lasts)
            cells = (statistics.median(medians), last, max(lasts), statistics.median(used_ms), each_kb)
            print(f"{count:<26,}" + "".join(f"{cell:>11.0f}" for cell in cells), flush=True)
            if count == PROMISED_STREAMS:
                title = f"a change of health reaches {count:,} clients"
                goals.append(Goal(title=title, limit=400, unit="ms", measured=last))
    return goals


def _memory_mb(ports: Sequence[int], *, directory: Path, has_xds: bool, source: Path) -> tuple[float, float]:
    """Return what a balancer takes at rest: the process that answers clients, and all processes."""
    places = {"PYTHONPATH": str(source)}
    with _offered(ports, directory=directory, has_xds=has_xds, environment=places) as offered:
        time.sleep(_SETTLE_S)
        pids = offered.balancer.tree()
        own, whole = (processes.proportional_bytes(each) / _BYTES_PER_MB for each in ([offered.pid()], pids))
        return own, whole


def _modules(*, has_xds: bool, source: Path) -> list[str]:
    """Return what a balancer imports."""
    command = [sys.executable, "-c", _MODULES, *(["xds"] if has_xds else [])]
    # In a folder without a package: Python looks for packages there first.
    done = subprocess.run(
        command, env={**os.environ, "PYTHONPATH": str(source)}, cwd="/", stdout=subprocess.PIPE, text=True, check=True
    )
    return done.stdout.split()


def _off(thoroughness: Thoroughness, directory: Path) -> list[Goal]:
    """Compare what a balancer takes with a control plane, without one, and before there was any."""
    before = directory / "before"
    archive = subprocess.run(
        ["git", "archive", BEFORE, "quaestor_actors"],  # noqa: S607 - wherever git is
        cwd=_CHECKOUT,
        stdout=subprocess.PIPE,
        check=True,
    )
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as content:
        content.extractall(before, filter="data")
    cases: dict[str, dict[str, Any]] = {
        "before there was any": {"has_xds": False, "source": before},
        "switched off": {"has_xds": False, "source": _CHECKOUT},
        "switched on, no clients": {"has_xds": True, "source": _CHECKOUT},
    }
    found: dict[str, list[tuple[float, float]]] = {case: [] for case in cases}
    with Child("quiet_locations") as workers:
        ports: list[int] = workers.ask(count=WORKERS, deadline_s=_START_DEADLINE_S)
        for _ in range(thoroughness.starts):
            for case, settings in cases.items():
                found[case].append(_memory_mb(ports, directory=directory, **settings))
    print(f"\n{'control plane':26}{'process MB':>11}{'tree MB':>11}{'modules':>11}{'of xDS':>11}")
    own, of_xds = {}, {}
    for case, settings in cases.items():
        own[case], tree = map(statistics.median, zip(*found[case], strict=True))
        modules = _modules(**settings)
        of_xds[case] = sum(name.startswith(_OF_XDS) for name in modules)
        print(f"{case:26}{own[case]:>11.1f}{tree:>11.1f}{len(modules):>11,}{of_xds[case]:>11}", flush=True)
    former, off, _ = cases
    return [
        Goal(title="modules of xDS where it is switched off", limit=0, unit="", measured=of_xds[off]),
        Goal(title="memory where it is switched off, by that before", limit=1.02, measured=own[off] / own[former]),
    ]


def _measure(arguments: argparse.Namespace, directory: Path) -> int:
    thoroughness = QUICK if arguments.quick else THOROUGH
    print(conditions(), flush=True)
    measures: dict[str, Callable[[Thoroughness, Path], list[Goal]]] = {
        "calls": _calls,
        "server": _server,
        "reports": _reports,
        "lengths": _lengths,
        "changes": _changes,
        "off": _off,
    }
    goals = [goal for name in arguments.measure for goal in measures[name](thoroughness, directory)]
    print("\ntargets")
    for goal in goals:
        print(goal.line)
    return BROKEN_GOAL if is_broken(goals) else 0


def main() -> int:
    """Run the comparison."""
    arguments = _arguments()
    if os.geteuid() == 0:
        # Other programs on a busy machine must not cost calls. All processes of the benchmark inherit this.
        os.nice(-10)
    return run(lambda directory: _measure(arguments, directory), in_memory=True)


if __name__ == "__main__":
    sys.exit(main())
