"""A launcher without files, in its own process: it reads its specification, and the next one, from standard input."""

from __future__ import annotations

import contextlib
import os
import pickle
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import psutil
from testbed.waiting import wait_until

from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.changes.source import ConfigurationSource
from quaestor_actors.launcher import run_cluster

DEADLINE_S = 60.0


class ReadAlready:
    """A specification that is available at once."""

    warnings = None

    def __init__(self, spec: ClusterSpec) -> None:
        self._spec = spec
        self._readable, writable = os.pipe()
        os.close(writable)

    def fileno(self) -> int:
        """Return a descriptor that is readable at once."""
        return self._readable

    def wait_for_result(self) -> ClusterSpec:
        """Return the specification."""
        self.cancel()
        return self._spec

    def cancel(self) -> None:
        """Close the descriptor."""
        os.close(self._readable)


@dataclass(frozen=True, slots=True)
class Launcher:
    """A running launcher."""

    process: subprocess.Popen[bytes]
    output: Path

    @property
    def printed(self) -> str:
        """Its output so far."""
        return self.output.read_text()

    def expect(self, text: str, *, times: int = 1) -> None:
        """Wait until its output has a text so many times."""
        wait_until(lambda: self.printed.count(text) >= times, DEADLINE_S, f"{text!r} in {self.printed}")

    def send(self, number: signal.Signals) -> None:
        """Send it a signal."""
        self.process.send_signal(number)

    def actor(self, name: str) -> psutil.Process:
        """Return the process of a running actor."""
        titles = {}
        for each in psutil.Process(self.process.pid).children(recursive=True):
            # A process may end meanwhile.
            with contextlib.suppress(psutil.NoSuchProcess):
                titles["".join(each.cmdline()[:1])] = each
        return titles[f"quaestor: small: {name}"]


@contextmanager
def launched(
    folder: Path, spec: ClusterSpec, *, then: ClusterSpec | None = None, environment: Mapping[str, str] | None = None
) -> Iterator[Launcher]:
    """Launch a cluster called `small`, and end all of its processes with the block; after SIGHUP it uses `then`."""
    folders = {"QUAESTOR_RUNTIME_DIR": str(folder / "run"), "QUAESTOR_LOG_DIR": str(folder / "log")}
    # Test the package that this process has imported, not one in the current folder.
    variables = {**os.environ, **folders, **(environment or {}), "PYTHONPATH": os.pathsep.join(sys.path)}
    command = [sys.executable, "-P", "-m", "unit.daemon.launcher.small_launcher"]
    output = folder / "launcher.out"
    with output.open("wb") as file:
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=file, stderr=file, env=variables)
    assert process.stdin is not None
    process.stdin.write(pickle.dumps((spec, then or spec)))
    process.stdin.close()
    try:
        yield Launcher(process, output)
    finally:
        _end(process)


def _end(process: subprocess.Popen[bytes]) -> None:
    """Stop a launcher in order; if that takes too long, kill it with all processes below it."""
    if process.poll() is not None:
        return
    below = psutil.Process(process.pid).children(recursive=True)
    process.terminate()
    try:
        process.wait(DEADLINE_S)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
        for each in below:
            with contextlib.suppress(psutil.NoSuchProcess):
                each.kill()


if __name__ == "__main__":
    now, afterwards = pickle.load(sys.stdin.buffer)  # noqa: S301 - from the test
    files = (Path("/nowhere/quaestor.cluster.config.yml"),)
    sys.exit(run_cluster(now, source=ConfigurationSource(files=files, begin_reading=lambda _: ReadAlready(afterwards))))
