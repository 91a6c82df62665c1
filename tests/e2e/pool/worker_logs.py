"""What the workers of examples/pool have done, by their own logs."""

import re
from collections import defaultdict
from dataclasses import dataclass

from testbed.cluster import ROOT

EXAMPLE = ROOT / "examples" / "pool"
MEMBERS = ("Tiles/1", "Tiles/2", "Tiles/3")


@dataclass
class Run:
    """The work of one process on one call."""

    pid: int
    tile: str
    beside: list[str]
    """The tiles on which the process already worked when it began."""
    has_ended: bool = False


def read_runs(cluster):
    runs, running = [], defaultdict(dict)
    for log in (cluster.directory / "log").rglob("Tiles-*.log"):
        for pid, verb, tile in re.findall(r"process (\d+) (begins|ends) (\S+)\n", log.read_text()):
            if verb == "begins":
                runs.append(Run(int(pid), tile, beside=list(running[pid])))
                running[pid][tile] = runs[-1]
            else:
                running[pid].pop(tile).has_ended = True
    return runs
