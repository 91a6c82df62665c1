"""Measures how fast the balancer answers DiscoverTopServices(1), beside two empty gRPC servers in the same run.

Exit code: 0 if every target is kept; 1 if one is not; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from balancing.children import Child
from balancing.deployed_balancer import deployed_balancer, free_port, target
from balancing.empty_server import AIO_KIND, OWN_KIND
from balancing.goals import Goal, is_broken
from balancing.whole_run import BROKEN_GOAL, conditions, run, say
from measure import processes
from measure.deployment import Deployment
from measure.follower import DeadlineError

COUNTS = (4, 100, 1_000)
QUICK_COUNTS = (4, 1_000)
CALLERS = 16
LOCATIONS_PER_PROCESS = 250
BALANCER, EMPTY_OWN_KIND, EMPTY_AIO = "balancer", "empty, of its own kind", "empty grpc.aio"
EXAMPLE = "example: .venv/bin/python benchmarks/discover.py --quick --locations 4,1000"

_START_DEADLINE_S = 60.0
_WARM_UP_S = 1.0
_SETTLE_S = 4.0
"""After the last question. The balancer takes clients for present until 3 s after it, and asks for loads until then:
that belongs to its own rounds, and must not slow down those of the empty servers."""
_ANSWER_DEADLINE_S = 30.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Thoroughness:
    """How often and how long is measured."""

    rounds: int
    round_s: float
    idle_s: float


class Server(NamedTuple):
    """A server to measure, with all processes whose CPU time counts."""

    address: str
    pids: tuple[int, ...]


THOROUGH = Thoroughness(rounds=15, round_s=2.0, idle_s=20.0)
QUICK = Thoroughness(rounds=6, round_s=1.0, idle_s=10.0)


@dataclass(slots=True, kw_only=True)
class Comparison:
    """The rounds with one number of locations, by server. Rounds with the same index were neighbours."""

    rounds: dict[str, list[dict[str, float]]] = field(default_factory=dict)
    idle_percent: float

    def ratio(self, baseline: str, name: str) -> float:
        """Return the median of a figure of the balancer by that of a baseline, over the rounds."""
        pairs = zip(self.rounds[BALANCER], self.rounds[baseline], strict=True)
        return statistics.median(mine[name] / other[name] for mine, other in pairs)

    def describe(self, locations: int) -> str:
        """Return the rows of the table."""
        lines = [f"{locations:,} locations; idle: {self.idle_percent:.2f} % of a core"]
        for server, rounds in self.rounds.items():
            cells = [f"{statistics.median(each[name] for each in rounds):>9{form}}" for name, form in _COLUMNS]
            if server != BALANCER:
                cells += [f"{self.ratio(server, name):>9.2f}" for name in _RATIOS]
            lines.append(f"  {server:28}{''.join(cells)}")
        return "\n".join(lines)


_COLUMNS = (("cpu_us", ".0f"), ("rate", ",.0f"), ("p50_ms", ".2f"), ("p99_ms", ".2f"))
_RATIOS = ("calls_per_cpu_s", "rate", "p99_ms")
_HEAD = f"{'':66}{'the balancer, by this':>27}\n{'':30}" + "".join(
    f"{title:>9}" for title in ("CPU us", "req/s", "p50 ms", "p99 ms", "per CPU", "rate", "p99")
)


def _numbers(text: str) -> tuple[int, ...]:
    try:
        return tuple(sorted({int(part) for part in text.split(",")}))
    except ValueError as error:
        raise argparse.ArgumentTypeError(f"must be numbers like 4,100,1000, got {text!r}") from error


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0], epilog=EXAMPLE)
    parser.add_argument("--quick", action="store_true", help="fewer and shorter rounds: for a first look")
    parser.add_argument("--locations", type=_numbers, metavar="N,M", help="default: 4,100,1000; quick: 4,1000")
    return parser.parse_args()


@contextmanager
def _quiet_locations(count: int) -> Iterator[list[int]]:
    """Have workers that never work; yields their ports."""
    sizes = [min(LOCATIONS_PER_PROCESS, count - begin) for begin in range(0, count, LOCATIONS_PER_PROCESS)]
    with ExitStack() as running:
        children = [running.enter_context(Child("quiet_locations")) for _ in sizes]
        for child, size in zip(children, sizes, strict=True):
            child.tell(count=size)
        yield [port for child in children for port in child.hear(deadline_s=_START_DEADLINE_S)]


def _idle_percent(balancer: Deployment, seconds: float) -> float:
    """Return the processor time of all the balancer's processes, in per cent of a core."""
    time.sleep(_SETTLE_S)
    tree = balancer.tree()
    before, begin = processes.scheduled_ns(tree), time.monotonic()
    time.sleep(seconds)
    used_s = (processes.scheduled_ns(tree) - before) / 1e9
    return 100 * used_s / (time.monotonic() - begin)


def _compare(
    count: int, thoroughness: Thoroughness, *, directory: Path, baselines: Mapping[str, Server], client: Child
) -> Comparison:
    place = Path(tempfile.mkdtemp(dir=directory, prefix=""))
    with ExitStack() as running:
        ports = running.enter_context(_quiet_locations(count))
        # Only now: a port that is free before a thousand are taken may be one of them.
        port = free_port()
        ours = target(port)
        balancer = running.enter_context(deployed_balancer(place, port=port, locations=ports))
        balancer.start()
        question: dict[str, Any] = {"await": ours, "locations": count, "seconds": _START_DEADLINE_S}
        if not client.ask(deadline_s=2 * _START_DEADLINE_S, **question):
            raise DeadlineError(f"the balancer does not offer {count} locations; it says: {balancer.output()}")
        comparison = Comparison(idle_percent=_idle_percent(balancer, thoroughness.idle_s))
        servers = {BALANCER: Server(ours, tuple(balancer.tree())), **baselines}
        for server in servers.values():
            _measure_round(server, client, _WARM_UP_S)
        for number in range(thoroughness.rounds):
            # Forwards and backwards in turn: half as many pauses, and nobody is always first.
            for name in reversed(servers) if number % 2 else servers:
                comparison.rounds.setdefault(name, []).append(
                    _measure_round(servers[name], client, thoroughness.round_s)
                )
                if name == BALANCER and number % 2 == 0:
                    time.sleep(_SETTLE_S)
    return comparison


def _measure_round(server: Server, client: Child, seconds: float) -> dict[str, float]:
    before_ns = processes.clocked_ns(server.pids)
    found: dict[str, float] = client.ask(
        measure=server.address, callers=CALLERS, seconds=seconds, deadline_s=_ANSWER_DEADLINE_S
    )
    cpu_s = (processes.clocked_ns(server.pids) - before_ns) / 1e9
    return {**found, "cpu_us": cpu_s / found["calls"] * 1e6, "calls_per_cpu_s": found["calls"] / cpu_s}


def _goals(found: dict[int, Comparison]) -> list[Goal]:
    def find_ratio(count: int, baseline: str, name: str) -> float | None:
        return found[count].ratio(baseline, name) if count in found else None

    few, many = COUNTS[0], COUNTS[-1]
    return [
        *(
            Goal(
                title=f"rate with {count:,} locations, by that of empty grpc.aio",
                limit=1.0,
                is_minimum=True,
                measured=find_ratio(count, EMPTY_AIO, "rate"),
            )
            for count in (few, many)
        ),
        Goal(
            title=f"p99 with {few} locations, by that of empty grpc.aio",
            limit=1.5,
            measured=find_ratio(few, EMPTY_AIO, "p99_ms"),
        ),
        Goal(
            title=f"idle with {many:,} quiet locations, of a core",
            limit=5,
            unit="%",
            measured=found[many].idle_percent if many in found else None,
        ),
    ]


def _measure(arguments: argparse.Namespace, directory: Path) -> int:
    thoroughness = QUICK if arguments.quick else THOROUGH
    print(conditions())
    print(
        f"DiscoverTopServices(1), {CALLERS} callers in one process; medians of {thoroughness.rounds} rounds of "
        f"{thoroughness.round_s:g} s\nin turns; a ratio is the median over neighbouring rounds.\n"
    )
    print(_HEAD, flush=True)
    found: dict[int, Comparison] = {}
    with ExitStack() as running:
        client, baselines = running.enter_context(Child("discovering_client")), {}
        for name, kind in ((EMPTY_OWN_KIND, OWN_KIND), (EMPTY_AIO, AIO_KIND)):
            child = running.enter_context(Child("empty_server"))
            baselines[name] = Server(target(child.ask(kind=kind, deadline_s=_ANSWER_DEADLINE_S)), (child.pid,))
        for count in arguments.locations or (QUICK_COUNTS if arguments.quick else COUNTS):
            say(
                f"{count:,} locations: idle {thoroughness.idle_s:g} s, then {thoroughness.rounds} rounds of each server"
            )
            found[count] = _compare(count, thoroughness, directory=directory, baselines=baselines, client=client)
            print(found[count].describe(count), flush=True)
    goals = _goals(found)
    print("\ntargets")
    for goal in goals:
        print(goal.line)
    return BROKEN_GOAL if is_broken(goals) else 0


def main() -> int:
    """Run the comparison."""
    arguments = _arguments()
    return run(lambda directory: _measure(arguments, directory), in_memory=True)


if __name__ == "__main__":
    sys.exit(main())
