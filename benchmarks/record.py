"""Runs the benchmarks of the manual's figures one after the other, and stores their output in results/.

python benchmarks/record.py [NAME ...]

A whole run takes about three hours, and needs root. Each file begins with the command, the version and the machine.

Exit code: 0 if all of them have measured, also if a target is missed; 2 if one could not: its file stays as it is.
"""

from __future__ import annotations

import argparse
import os
import platform
import re
import shlex
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import psutil

from quaestor_actors.adapters.machine.package_version import VERSION

DIRECTORY: Final = Path(__file__).resolve().parent
RESULTS: Final = DIRECTORY / "results"

COMMANDS: Final = {
    "pools": "pools.py",
    "gateway": "gateway.py",
    "overload": "overload.py",
    "bad_input": "bad_input.py --contenders gateway",
    "unequal": "unequal.py",
    "incidents": "incidents.py",
    "demand": "demand.py",
    "closed_streams": "closed_streams.py",
    "routes": "routes.py",
    "stored": "stored.py",
    "supervisors": "supervisors.py --measure restart,scale,memory,crash,idle -o short --quick",
    "services": "supervisors.py --measure agents,services -o short --quick",
    "balance": "balance.py --cases sdk-equal,stock-equal,stock-unequal,failing,slow --clients 4",
    "pool": "balance.py --cases sdk-heavy,sdk-single,stock-single --clients 4",
    "sharing": "balance.py --cases backlog --clients 4",
    "queues": "queues.py",
    "discover": "discover.py --quick",
    "xds_clients": "xds_clients.py --measure calls,server",
    "leaders": "leaders.py --quick",
    "machines": "machines.py --quick",
    "commands": "commands.py --quick",
    "changes": "changes.py --ports free --members 4 --only 'good,exits,hangs,fails later,migration,bad migration'",
    "hosts": "hosts.py --rounds 3 --only 'power lost' --only 'cable pulled out' --only 'coordinator lost'",
    "large_hosts": "large_hosts.py --quick",
    "records": "records.py --quick",
    "growth": "growth.py --rounds 1 --services",
    "maintenance": "maintenance.py --quick",
    "churn": "churn.py",
}
"""The script and options of each benchmark, by the name of its result. Those that suffer most from noise come first."""


def describe_machine() -> str:
    """Return the processors, memory, kernel and Python of this machine."""
    model = re.search(r"(?m)^model name\s*: (.+)$", Path("/proc/cpuinfo").read_text(encoding="utf-8"))
    return (
        f"{os.cpu_count()} CPUs ({model[1] if model else platform.machine()}), "
        f"{psutil.virtual_memory().total / 2**30:.0f} GiB, Linux {platform.release().partition('-')[0]}, "
        f"Python {platform.python_version()}"
    )


def record(name: str) -> bool:
    """Run one benchmark, and store its output. Return whether it could measure."""
    command = f"python benchmarks/{COMMANDS[name]}"
    print(f"$ {command}", file=sys.stderr, flush=True)
    began = datetime.now(UTC)
    words = [sys.executable, *shlex.split(command)[1:]]
    done = subprocess.run(words, cwd=DIRECTORY.parent, stdout=subprocess.PIPE, text=True, check=False)
    # A missed target exits with 1, but so does an exception.
    if done.returncode != int("\nFAIL" in done.stdout):
        print(f"{done.stdout}exit code {done.returncode}: {name}.txt stays as it is", file=sys.stderr, flush=True)
        return False
    header = f"command: {command}\nversion: {VERSION}\nmachine: {describe_machine()}\ndate: {began:%Y-%m-%d}\n"
    RESULTS.mkdir(exist_ok=True)
    (RESULTS / f"{name}.txt").write_text(f"{header}\n{done.stdout.strip(chr(10))}\n", encoding="utf-8")
    return True


def main() -> int:
    """Run the chosen benchmarks, also after one of them has failed."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"of {', '.join(COMMANDS)}; default: all")
    names = parser.parse_args().names or list(COMMANDS)
    if unknown := [name for name in names if name not in COMMANDS]:
        parser.error(f"there is no benchmark {unknown[0]}; choose from {', '.join(COMMANDS)}")
    have_measured = [record(name) for name in names]
    return 0 if all(have_measured) else 2


if __name__ == "__main__":
    sys.exit(main())
