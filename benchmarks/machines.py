"""Measures groups on three machines, each with a peers daemon and an etcd of its own, also when one is lost.

.venv/bin/python benchmarks/machines.py [--quick] [--measure lost,writes]

The machines are network namespaces of this one, so they share its processors and its disk. It needs root.

Exit code: 0 if every target that was measured is kept; 1 if one is not; 2 if something could not be measured; 130 after
Ctrl+C.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable
from pathlib import Path

import grpc
from balancing.children import ChildError
from balancing.whole_run import NOTHING_MEASURED, conditions, run, say
from leading.found import Found
from leading.machines import LINES, OTHER, Machines, Rounds, joins, losses, messages, writes
from measure.names import names_among
from testbed.peer_hosts import run_peer_hosts, why_impossible

MEASURES: dict[str, Callable[[Machines], None]] = {
    "join": joins,
    "writes": writes,
    "messages": messages,
    "lost": losses,
}
THOROUGH = Rounds(joins=5, losses=10, calls=1000)
QUICK = Rounds(joins=1, losses=2, calls=100)
EXAMPLE = "example: make bench NAME=machines"


def _whole(names: tuple[str, ...], rounds: Rounds, directory: Path) -> int:
    if why := why_impossible():
        say(f"three machines are not possible: {why}")
        return NOTHING_MEASURED
    print(conditions(), flush=True)
    found, are_all_made = Found(lines=LINES, other=OTHER), True
    for name in names:
        folder = directory / name
        folder.mkdir()
        try:
            with run_peer_hosts(folder) as hosts:
                MEASURES[name](Machines(hosts=hosts, rounds=rounds, found=found))
        except (ChildError, OSError, AssertionError, grpc.RpcError) as error:
            are_all_made = False
            say(f"{name} could not be measured: {error}")
    return found.conclude(are_all_made=are_all_made)


def main() -> int:
    """Read the command line, and measure."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0], epilog=EXAMPLE)
    parser.add_argument("--quick", action="store_true", help="fewer rounds: for a first look, in less than 3 minutes")
    parser.add_argument(
        "--measure",
        type=names_among(MEASURES),
        default=tuple(MEASURES),
        metavar="A,B",
        help=f"of {', '.join(MEASURES)}",
    )
    arguments = parser.parse_args()
    return run(lambda directory: _whole(arguments.measure, QUICK if arguments.quick else THOROUGH, directory))


if __name__ == "__main__":
    sys.exit(main())
