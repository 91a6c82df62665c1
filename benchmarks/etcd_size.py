"""Rewrites one large key of a shared state, and shows how etcd's file, log and memory develop.

Exit code: 0 if they stay flat and no write fails; 1 if not; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import time
from pathlib import Path

import psutil
from balancing.deployed_balancer import free_port
from balancing.whole_run import BROKEN_GOAL, conditions, run, say

VALUE_BYTES = 200_000
WRITES_PER_S = 5
PARTS = 6
"""The run has so many parts, and the table has the peaks of each."""
FLAT = 1.25
"""The last third may have so many times the peaks of the middle third."""
MB = 1_000_000

WRITER = f"""
import itertools, os, time
from quaestor_actors.cluster import Cluster, ClusterError
with Cluster("shop", timeout_s=120) as cluster, open("writes", "ab", buffering=0) as writes:
    state, began = cluster.state("table"), time.monotonic()
    for number in itertools.count():
        time.sleep(max(0, began + number / {WRITES_PER_S} - time.monotonic()))
        try:
            state["prices"] = os.urandom({VALUE_BYTES // 2}).hex()
            writes.write(b"+")
        except ClusterError:
            writes.write(b"-")
"""


def start(directory: Path, *, is_cluster: bool) -> None:
    """Start a writer: as a member of a cluster with its own etcd, or alone with the built-in one."""
    directory.mkdir()
    (directory / "writer.py").write_text(WRITER)
    etcd = {"port": free_port(), "peerPort": free_port(), "dataDirectory": "data"}
    writer = {"executablePath": "writer.py", "probe": "none", "workingDirectory": "."}
    document = {"clusterConfig": {"name": "size", "etcd": etcd}, "agents": {"Writer": writer}}
    (directory / "quaestor.cluster.config.yml").write_text(json.dumps(document))
    places = {f"QUAESTOR_{name}_DIR": str(directory / name.lower()) for name in ("RUNTIME", "LOG", "PEERS")}
    command = (
        [str(Path(sys.executable).with_name("quaestor")), "cluster"] if is_cluster else [sys.executable, "writer.py"]
    )
    subprocess.Popen(
        command, cwd=directory, env=os.environ | places, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    )


def sample(directory: Path) -> tuple[int, int, int]:
    """Return the bytes of etcd's file, of its log, and of its resident memory."""
    (member,) = directory.glob("**/member")
    etcds = (each for each in psutil.Process().children(recursive=True) if each.name() == "etcd")
    memory = sum(each.memory_info().rss for each in etcds if Path(each.cwd()).is_relative_to(directory))
    return (
        (member / "snap" / "db").stat().st_size,
        sum(each.stat().st_size for each in member.glob("wal/*.wal")),
        memory,
    )


def measure(top: Path, minutes: float) -> int:
    """Print the table, and return the exit code."""
    kinds = {"cluster": top / "cluster", "group": top / "group"}
    for kind, directory in kinds.items():
        start(directory, is_cluster=kind == "cluster")
    end = time.monotonic() + 180
    while not all((each / "writes").exists() for each in kinds.values()):
        if time.monotonic() > end:
            raise TimeoutError("a writer has not joined its group")
        time.sleep(1)
    say(f"{conditions()}; {WRITES_PER_S} writes of {VALUE_BYTES // 1000} KB a second; peaks in MB")
    say("minute" + "".join(f"{f'{kind}: file':>15}{'log':>6}{'memory':>8}" for kind in kinds))
    peaks: list[list[int]] = []
    for part in range(1, PARTS + 1):
        end, samples = time.monotonic() + 60 * minutes / PARTS, []
        while time.monotonic() < end:
            time.sleep(2)
            try:
                samples.append([size for directory in kinds.values() for size in sample(directory)])
            except (FileNotFoundError, psutil.NoSuchProcess):
                # etcd has just removed a file of its log, or a short process has ended.
                continue
        peaks.append([max(column) for column in zip(*samples, strict=True)])
        cells = (f"{size // MB:{width}}" for size, width in zip(peaks[-1], (15, 6, 8) * len(kinds), strict=True))
        say(f"{minutes * part / PARTS:6g}{''.join(cells)}")
    writes = {kind: (directory / "writes").read_text() for kind, directory in kinds.items()}
    say("; ".join(f"{kind}: {text.count('-')} of {len(text):,} writes failed" for kind, text in writes.items()))
    is_flat = all(max(column[-2:]) <= FLAT * max(column[-4:-2]) for column in zip(*peaks, strict=True))
    return 0 if is_flat and not any("-" in text for text in writes.values()) else BROKEN_GOAL


def main() -> int:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=60.0, help="the time of the run (default: %(default)g)")
    minutes = parser.parse_args().minutes
    return run(lambda directory: measure(directory, minutes))


if __name__ == "__main__":
    sys.exit(main())
