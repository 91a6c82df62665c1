"""What `make run` runs: this pool and two clients until Ctrl+C, with a killed worker and an account of the calls.

It works on a copy in ./build, which has free ports and which you may edit. The pool itself needs nothing of this file.
"""

from __future__ import annotations

import ctypes
import json
import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, TextIO

QUAESTOR = Path(sys.executable).with_name("quaestor")
CONFIGURATION = "quaestor.cluster.config.yml"
BALANCER_PORT, PAGE_PORT = 5150, 5180
PLACES = ("seahorses", "elephants")
CALLS_BEFORE_KILL = 10
TICK_S = 1.0
PR_SET_PDEATHSIG = 1

INTRODUCTION = """
Three workers render tiles for two clients, which paint {folder}/seahorses.png and elephants.png.
The web page: {link}

Ctrl+C ends everything. Meanwhile, in another terminal, see the pool, kill a worker, or deploy a colour:
  {quaestor} status --cluster {name}
  {quaestor} signal KILL Tiles/1 --cluster {name}
  sed -i s/orange/teal/ {folder}/*.yml && {quaestor} apply --yes --cluster {name}
"""


def find_free_port(first: int) -> int:
    for port in range(first, 2**16):
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
    sys.exit(f"no port from {first} on is free")


def copy_pool(folder: Path, *, port: int) -> None:
    """Replace the copy of an earlier run. The cluster gets the folder's name."""
    with suppress(FileNotFoundError):
        shutil.rmtree(folder)
    shutil.copytree(Path(__file__).parent, folder, ignore=shutil.ignore_patterns("demo.py", "*.md", "*.png"))
    text = (folder / CONFIGURATION).read_text()
    text = text.replace("name: tiles", f"name: {folder.name}").replace(f"port: {BALANCER_PORT}", f"port: {port}")
    page_port = find_free_port(max(PAGE_PORT, port + 1))
    (folder / CONFIGURATION).write_text(text.replace(f"{{port: {PAGE_PORT}}}", f"{{port: {page_port}}}"))


class Program:
    """A child process whose output is followed."""

    def __init__(self, name: str, process: subprocess.Popen[bytes], output: TextIO) -> None:
        self._name, self._process, self._output = name, process, output

    def read_lines(self) -> list[str]:
        """Return what is new in its output. If it has ended, show that instead, and exit."""
        code = self._process.poll()
        output = self._output.read()
        if code is not None:
            say(f"{output}{self._name} has ended with exit code {code}")
            sys.exit(code != 0)
        return output.splitlines()


@contextmanager
def running(name: str, *command: str | Path, folder: Path) -> Iterator[Program]:
    """Run a program during the block. It gets no Ctrl+C of its own, and SIGTERM even if this process is killed."""
    path = folder / f"{name}.out"
    with (
        path.open("w") as written,
        path.open() as output,
        subprocess.Popen(
            command,
            cwd=folder,
            env={**os.environ, "QUAESTOR_LOG_DIR": str(folder.absolute() / "log")},
            stdin=subprocess.DEVNULL,
            stdout=written,
            stderr=written,
            start_new_session=True,
            preexec_fn=lambda: ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGTERM),  # noqa: PLW1509 - no threads
        ) as process,
    ):
        try:
            yield Program(name, process, output)
        finally:
            process.terminate()
            process.wait()


def ask(cluster: str, *command: str) -> str:
    """Return the output of a quaestor command, which is empty while the cluster does not answer."""
    words = [str(QUAESTOR), *command, "--cluster", cluster]
    return subprocess.run(words, capture_output=True, text=True, check=False).stdout.strip()


def read_status(cluster: str) -> dict[str, Any]:
    status: dict[str, Any] = json.loads(ask(cluster, "status", "-o", "json") or "{}")
    return status


def is_ready(cluster: str) -> bool:
    status = read_status(cluster)
    states = {each["state"] for each in (*status.get("actors", ()), *status.get("members", ()))}
    return states == {"running", "serving"} and "queues" in status


def say(text: str, *, is_account: bool = False) -> None:
    """In a terminal, the account stays in the last line, and each text replaces it."""
    if sys.stdout.isatty():
        print(f"\r\x1b[K{text}", end="" if is_account else "\n", flush=True)
    else:
        print(text, flush=True)


def show_events(cluster: Program) -> None:
    for line in cluster.read_lines():
        if " balancer " not in line:
            say(line)


def describe_calls(service: dict[str, Any]) -> str:
    """Return the account, from the balancer's own figures."""
    done, ended = service["calls"]["answered"], sum(service["calls"].values())
    times = (
        f"; mean wait {service['mean_wait_s']:.1f} s, work {work_s:.1f} s" if (work_s := service["mean_work_s"]) else ""
    )
    return f"calls: {done} done, {service['waiting']} waiting, {ended - done} lost{times}"


def follow(name: str, cluster: Program, clients: list[Program]) -> None:
    has_killed = False
    while True:
        show_events(cluster)
        for line in (line for client in clients for line in client.read_lines()):
            if not line.startswith("done "):
                say(line)
        for service in read_status(name).get("services", ()):
            if service["calls"]["answered"] >= CALLS_BEFORE_KILL and not has_killed:
                say("Killing the worker Tiles/2, to show that no call is lost.")
                ask(name, "signal", "KILL", "Tiles/2")
                has_killed = True
            say(describe_calls(service), is_account=True)
        time.sleep(TICK_S)


def main() -> None:
    # All children inherit this, so the other CPUs stay free.
    os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})
    port = find_free_port(BALANCER_PORT)
    folder = Path("build", name := f"tiles-{port}")
    copy_pool(folder, port=port)
    with ExitStack() as stack:
        cluster = stack.enter_context(running("cluster", QUAESTOR, "cluster", "-c", ".", folder=folder))
        while not (is_ready(name) and (link := ask(name, "api", "--page"))):
            show_events(cluster)
            time.sleep(TICK_S / 4)
        show_events(cluster)
        say(INTRODUCTION.format(folder=folder, link=link, name=name, quaestor=shlex.quote(os.path.relpath(QUAESTOR))))
        client = (sys.executable, "client.py", "--balancer", f"127.0.0.1:{port}")
        clients = [stack.enter_context(running(place, *client, place, folder=folder)) for place in PLACES]
        with suppress(KeyboardInterrupt):
            follow(name, cluster, clients)
        print(f"\nStopping. The pictures stay in {folder}.", flush=True)


if __name__ == "__main__":
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    with suppress(KeyboardInterrupt):
        main()
