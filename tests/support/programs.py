"""Programs of users, that join groups; and a peers daemon that the tests of one file share."""

from __future__ import annotations

import queue
import signal
import subprocess
import sys
import textwrap
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from testbed.groups import Groups, run_groups
from testbed.waiting import PATIENCE_S


@contextmanager
def one_daemon(folder: Path) -> Iterator[Groups]:
    """Give a peers daemon for several tests, which this process uses, too. Each test needs a group of its own."""
    with pytest.MonkeyPatch.context() as patch, run_groups(folder / "peers") as groups:
        patch.setenv("QUAESTOR_PEERS_DIR", str(groups.folder))
        yield groups


class Program:
    """A process that runs a program."""

    def __init__(self, text: str | Path, *arguments: str) -> None:
        """Start it, from its text or its file, with the peers daemon of this process."""
        program = [str(text)] if isinstance(text, Path) else ["-c", textwrap.dedent(text)]
        self.process = subprocess.Popen(
            [sys.executable, "-u", *program, *arguments],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self._lines: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            self._lines.put(line.strip())
        self._lines.put(None)

    def say(self, line: str = "") -> None:
        """Write a line to its input."""
        assert self.process.stdin is not None
        self.process.stdin.write(f"{line}\n")
        self.process.stdin.flush()

    def line(self) -> str | None:
        """Wait for the next line of its output; None: it has ended."""
        return self._lines.get(timeout=PATIENCE_S)

    def rest(self) -> list[str]:
        """Wait for its end, and return the lines until then."""
        return list(iter(self.line, None))  # type: ignore[arg-type]

    def end(self) -> tuple[int, str]:
        """Wait for its end, and return its exit code and what it wrote to stderr."""
        assert self.process.stderr is not None
        with self.process.stderr as stderr:
            errors = stderr.read()
        return self.process.wait(PATIENCE_S), errors

    def signal(self, number: signal.Signals) -> None:
        """Send it a signal."""
        self.process.send_signal(number)

    def close(self) -> None:
        """End it by force if it still runs."""
        if self.process.poll() is None:
            self.process.kill()
        self.process.wait()
        self._reader.join()
        assert self.process.stderr is not None
        if not self.process.stderr.closed:
            # pytest shows it if the test fails.
            sys.stderr.write(self.process.stderr.read())
        for stream in (self.process.stdin, self.process.stdout, self.process.stderr):
            assert stream is not None
            stream.close()


@contextmanager
def running(text: str | Path, *arguments: str) -> Iterator[Program]:
    """Run a program, and end it at the end of the block."""
    program = Program(text, *arguments)
    try:
        yield program
    finally:
        program.close()
