"""A process that appends lines to a file, as members do, and confirms each."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.adapters.output.output_file import open_output
from quaestor_actors.core.process_id import ProcessId

ECHO = """
import os, sys
for line in sys.stdin:
    os.write(1, line.encode())
    os.write(2, b"x")
"""
"""Appends each line of its input to its output, then confirms it on the other pipe."""


class AppendingProcess:
    """Runs until its test ends it."""

    def __init__(self, log: Path) -> None:
        descriptor = open_output(log)
        self.process = subprocess.Popen(
            [sys.executable, "-c", ECHO], stdin=subprocess.PIPE, stdout=descriptor, stderr=subprocess.PIPE, text=True
        )
        os.close(descriptor)
        ticks = read_start_ticks(self.process.pid)
        assert ticks is not None
        self.id = ProcessId(pid=self.process.pid, start_ticks=ticks)

    def says(self, line: str) -> None:
        """Make it write a line, and wait until it has done so."""
        assert self.process.stdin is not None
        assert self.process.stderr is not None
        self.process.stdin.write(f"{line}\n")
        self.process.stdin.flush()
        assert self.process.stderr.read(1) == "x"

    def end(self) -> None:
        """End the process in order."""
        self.process.communicate(timeout=10)
