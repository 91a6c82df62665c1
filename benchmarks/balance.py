"""Measures how well calls are spread over real servers: by us, by Envoy and by HAProxy, on the same requests.

Exit code: 0 if every target is kept; 1 if one is not; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import statistics
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

from balancing import contenders, proxies
from balancing.arrivals import BURST, Scenario
from balancing.cases import Case, Trial, cases
from balancing.comparison import IDEAL, Comparison, Cpu, figures_of
from balancing.goals import is_broken
from balancing.race import heats, race
from balancing.simulation import join_shortest
from balancing.whole_run import BROKEN_GOAL, conditions, run, say
from measure.names import names_among
from peers.peer import UnavailableError

EXAMPLE = "example: .venv/bin/python benchmarks/balance.py --cases slow,cold --contenders ours,envoy --clients 4"

NOTES = """{workers} servers at utilisation {utilization:g}; where one has trouble, that is the utilisation of the others alone.
{requests:,} requests for each of {seeds} seeds, {coming}, the first tenth not counted. Usual work: {mean_ms:g} ms.
Mean and p99 are of successful calls. Figures are means over the seeds, +- their 95 % confidence interval.
CPU is for one call; "front" is the balancer with all its processes, or the proxy.
* the shortest queue, simulated: it knows all lines and failures at once, and nothing takes time but the work.
"""  # noqa: E501 - shorter when it is filled in

REQUESTS, SEEDS = 1_200, 3
QUICK_REQUESTS, QUICK_SEEDS = 700, 2

_MS_PER_S = 1_000
_VERSIONS = {
    contenders.ENVOY: proxies.envoy_version,
    contenders.HAPROXY: proxies.haproxy_version,
    contenders.MAXCONN: proxies.haproxy_version,
    contenders.PRIORITIES: proxies.haproxy_version,
}


def _count(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"not a positive whole number: {text}")
    return int(text)


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0], epilog=EXAMPLE)
    add = parser.add_argument
    usual = Scenario(workers=8, utilization=0.85)
    names = tuple(cases(usual))
    add("--quick", action="store_true", help="fewer requests and seeds: for a first look")
    add("--cases", type=names_among(names), default=names, metavar="A,B", help=f"of {', '.join(names)}")
    add(
        "--contenders",
        type=names_among(contenders.ALL),
        metavar="A,B",
        help=f"of {', '.join(contenders.ALL)}; default: those that a case's targets name",
    )
    add(
        "--clients",
        type=names_among(("1", "4", "16")),
        metavar="1,4,16",
        help="client processes; default: 4, and also 16 for heavy tails",
    )
    add("--requests", type=_count, help=f"of each seed; default: {REQUESTS}")
    add("--seeds", type=_count, help=f"default: {SEEDS}")
    add("--mean-ms", type=_count, default=100, help="mean work; longer work takes less CPU a second; default: 100")
    add("--workers", type=int, choices=(8, 32), default=usual.workers, help="32 need --mean-ms 400 on two CPUs")
    add("--utilization", type=float, choices=(0.85, 0.95), default=usual.utilization)
    add("--bursts", action="store_true", help=f"requests come {BURST} at a time")
    add("--together", type=_count, default=1, help="contenders that run at the same time; default: 1")
    arguments = parser.parse_args()
    arguments.requests = arguments.requests or (QUICK_REQUESTS if arguments.quick else REQUESTS)
    arguments.seeds = arguments.seeds or (QUICK_SEEDS if arguments.quick else SEEDS)
    return arguments


def _available(names: Iterable[str]) -> list[str]:
    """Return the contenders that can run here, and say which proxies there are."""
    found = []
    for contender in dict.fromkeys(names):
        try:
            if contender in _VERSIONS:
                print(f"{contender} {_VERSIONS[contender]()}")
        except UnavailableError as error:
            print(f"{contender} is skipped: {error}")
        else:
            found.append(contender)
    return found


def _compare(case: Case, names: Sequence[str], arguments: argparse.Namespace, *, directory: Path) -> list[Comparison]:
    """Measure one case, and print its tables."""
    clients = (1,) if case.backlog else arguments.clients or ((4, 16) if case.scenario.is_heavy else (4,))
    comparisons = {count: Comparison(case=case, clients=count) for count in map(int, clients)}
    mean_s = (case.mean_ms or arguments.mean_ms) / _MS_PER_S
    # Overload begins with a backlog that no contender can know to be too long. Its share of the run must be small.
    count = arguments.requests * (4 if case.is_overloaded else 1)
    # So many come while the backlog lasts.
    count = case.backlog or count
    busy = []
    for seed in range(arguments.seeds):
        say(f"{case.title}, seed {seed + 1} of {arguments.seeds}")
        trial = Trial(case=case, mean_s=mean_s, count=count, seed=seed)
        for entries in heats(names, list(comparisons), size=arguments.together):
            result = race(trial, entries, directory=directory)
            busy.append(result.busy)
            for entry, figures in result.figures.items():
                comparisons[entry.clients].add(entry.contender, figures)
        if not case.backlog:
            ideal = figures_of(join_shortest(trial.requests(), trial.servers())[trial.uncounted :], Cpu(0, 0, 0))
            for comparison in comparisons.values():
                comparison.add(IDEAL, ideal)
    for comparison in comparisons.values():
        print("\n".join(comparison.lines()))
    print(f"The machine was {statistics.fmean(busy):.0%} busy.\n", flush=True)
    return list(comparisons.values())


def _measure(arguments: argparse.Namespace, directory: Path) -> int:
    print(conditions())
    known = cases(Scenario(workers=arguments.workers, utilization=arguments.utilization, is_bursty=arguments.bursts))
    chosen = [contenders.ALL[name] for name in arguments.contenders or ()]
    wanted = {known[name]: chosen or contenders.usual(known[name]) for name in arguments.cases}
    available = _available(name for names in wanted.values() for name in names)
    coming = f"in bursts of {BURST}" if arguments.bursts else "coming singly"
    print(NOTES.format(coming=coming, **vars(arguments)), flush=True)
    comparisons = []
    for case, all_names in wanted.items():
        if names := [
            each for each in all_names if each in available and (case.has_sdk or each not in contenders.NEED_SDK)
        ]:
            comparisons += _compare(case, names, arguments, directory=directory)
        else:
            print(f"{case.title}: skipped, as none of the contenders can run\n")
    goals = [goal for comparison in comparisons for goal in comparison.goals()]
    goals += [goal for one in comparisons for other in comparisons for goal in one.goals_beside(other)]
    print("targets")
    for goal in goals:
        print(goal.line)
    return BROKEN_GOAL if is_broken(goals) else 0


def main() -> int:
    """Run the comparison."""
    arguments = _arguments()
    return run(lambda directory: _measure(arguments, directory), in_memory=True)


if __name__ == "__main__":
    sys.exit(main())
