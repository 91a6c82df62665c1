"""Measures what a queue costs its members: their idle time between calls, with many or blocked clients, and a choice.

Exit code: 0 if every target is kept; 1 if one is not; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from itertools import pairwise, product
from pathlib import Path

from balancing.children import Child, ChildError
from balancing.deployed_balancer import SERVICE_NAME, deployed_balancer, free_port, target
from balancing.full_pool import FullPool
from balancing.goals import Goal, is_broken
from balancing.whole_run import BROKEN_GOAL, conditions, run, say
from measure.names import names_among

from quaestor_actors.core.spec import CallOrder

_DEADLINE_S = 300.0
_ROUNDS = 5
_THREADS = 8
_CALLERS = {"one caller": 1, "30 callers": 30, "one call a caller": sys.maxsize}
_US_PER_S = 1_000_000


class _Bench:
    """Members that take one call at a time. They end with `running`, as do the balancers and clients."""

    def __init__(self, running: ExitStack, directory: Path, *, members: int) -> None:
        self._running, self._directory = running, directory
        self._members = [self.start("timed_worker") for _ in range(members)]
        self.ports: list[int] = [each.hear(deadline_s=_DEADLINE_S) for each in self._members]

    def start(self, module: str) -> Child:
        return self._running.enter_context(Child(module))

    def start_balancer(self, *, has_queue: bool = True) -> str:
        directory, port = Path(tempfile.mkdtemp(dir=self._directory, prefix="")), free_port()
        services = {SERVICE_NAME: {"queue": has_queue}}
        balancer = deployed_balancer(directory, port=port, locations=self.ports, services=services)
        self._running.enter_context(balancer).start()
        question = {"await": target(port), "locations": len(self.ports), "seconds": _DEADLINE_S}
        with Child("discovering_client") as asker:
            if not asker.ask(deadline_s=2 * _DEADLINE_S, **question):
                raise ChildError(f"the balancer does not offer the members; it says: {balancer.output()}")
        return target(port)

    def start_client(self, module: str = "calling_client", **question: object) -> Child:
        client = self.start(module)
        client.ask(deadline_s=_DEADLINE_S, **question)
        return client

    def collect_runs(self) -> list[list[tuple[float, float]]]:
        return [each.ask(deadline_s=_DEADLINE_S) for each in self._members]

    def measure_busy_share(self, seconds: float) -> float:
        began = time.monotonic()
        # The calls that run at the end must have ended, too.
        time.sleep(seconds + 1)
        busy_s = 0.0
        for runs in self.collect_runs():
            counted_until = began
            for begin, end in sorted(runs):
                busy_s += max(0.0, min(end, began + seconds) - max(begin, counted_until))
                counted_until = max(counted_until, end)
        return busy_s / seconds / len(self._members)


def _compare(title: str, unit: str, one: Callable[[], float], other: Callable[[], float]) -> float:
    """Let two ways take turns, and return the median of the first's figure by the second's."""
    pairs = [(one(), other()) for _ in range(_ROUNDS)]
    first, second = map(statistics.median, zip(*pairs, strict=True))
    print(f"{title:44}{first:10.0f}{second:10.0f}  {unit}", flush=True)
    return statistics.median(mine / its for mine, its in pairs)


def _idle(running: ExitStack, directory: Path) -> list[Goal]:
    bench = _Bench(running, directory, members=1)
    queued, direct = (
        bench.start_client(sdk=bench.start_balancer()),
        bench.start_client(channel=target(bench.ports[0]), options={}),
    )

    def measure(client: Child, threads: int) -> float:
        client.ask(deadline_s=_DEADLINE_S, seconds=2, threads=threads, work_s=0.02)
        (runs,) = bench.collect_runs()
        return statistics.median(later[0] - earlier[1] for earlier, later in pairwise(runs)) * _US_PER_S

    _compare("idle between two calls", "us", lambda: measure(queued, 4), lambda: measure(direct, 1))
    return []


def _empty(running: ExitStack, directory: Path) -> list[Goal]:
    benches = [_Bench(running, directory, members=4) for _ in range(2)]
    queued = benches[0].start_client(sdk=benches[0].start_balancer())
    free = benches[1].start_client(sdk=benches[1].start_balancer(has_queue=False))

    def compare(threads: int) -> None:
        def measure(client: Child) -> float:
            return float(client.ask(deadline_s=_DEADLINE_S, seconds=1, threads=threads)["rate"])

        title = f"empty calls of {threads} thread{'s' * (threads > 1)}"
        _compare(title, "a second", lambda: measure(queued), lambda: measure(free))

    compare(1)
    compare(_THREADS)
    return []


def _crowd(running: ExitStack, directory: Path) -> list[Goal]:
    bench = _Bench(running, directory, members=8)
    bench.start_client("crowd", sdk=bench.start_balancer(), work_s=0.1, processes=200)
    return [_describe_busy("with 200 clients", bench.measure_busy_share(15), limit=90)]


def _blocked(running: ExitStack, directory: Path) -> list[Goal]:
    bench = _Bench(running, directory, members=3)
    address = bench.start_balancer()
    bench.start_client("crowd", sdk=address, work_s=0.3, processes=6)
    bench.start_client("crowd", sdk=address, work_s=0.3, blocks_s=2)
    return [_describe_busy("with a client that blocks", bench.measure_busy_share(15), limit=85)]


def _choice(_running: ExitStack, _directory: Path) -> list[Goal]:
    print(f"{'':44}{'10,000':>10}{'1,000':>10}  waiting calls")

    def compare(order: CallOrder, who: str) -> Goal:
        many, few = (
            FullPool(waiting, callers=_CALLERS[who], is_shortest_first=order is CallOrder.SHORTEST_FIRST)
            for waiting in (10_000, 1_000)
        )
        title = f"a choice by {order}, {who}"
        ratio = _compare(title, "us", lambda: many.time_choice_s() * _US_PER_S, lambda: few.time_choice_s() * _US_PER_S)
        return Goal(title=f"{title}: of 10,000 waiting calls, by that of 1,000", measured=ratio, limit=1.5)

    return [compare(*each) for each in product(CallOrder, _CALLERS)]


def _describe_busy(case: str, share: float, *, limit: float) -> Goal:
    title = f"members' busy time {case}"
    print(f"{title:44}{100 * share:10.1f}{'-':>10}  %", flush=True)
    return Goal(title=title, measured=100 * share, limit=limit, is_minimum=True, unit="%")


_MEASURES = {"idle": _idle, "empty": _empty, "crowd": _crowd, "blocked": _blocked, "choice": _choice}


def _measure(names: list[str], directory: Path) -> int:
    print(conditions())
    print(f"{'':44}{'queue':>10}{'without':>10}")
    goals = []
    for name in names:
        say(name)
        with ExitStack() as running:
            goals += _MEASURES[name](running, directory)
    print("\ntargets")
    for goal in goals:
        print(goal.line)
    return BROKEN_GOAL if is_broken(goals) else 0


def main() -> int:
    """Run the measurements."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    names = tuple(_MEASURES)
    parser.add_argument("--measure", type=names_among(names), default=names, metavar="A,B", help=", ".join(names))
    chosen = list(parser.parse_args().measure)
    return run(lambda directory: _measure(chosen, directory), in_memory=True)


if __name__ == "__main__":
    sys.exit(main())
