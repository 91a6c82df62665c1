"""Starts `quaestor` from a process that has already imported it, as the imports take most of the time of a start.

Tests of the installed command start the command itself instead.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from types import ModuleType
from unittest.mock import patch

import setproctitle

from quaestor_actors.cli import main

_CONTEXT = multiprocessing.get_context("forkserver")
_CONTEXT.set_forkserver_preload(
    [
        "quaestor_actors.cli.commands.launch",
        "quaestor_actors.cli.commands.registry",
        "quaestor_actors.operations.queries.registry_store",
        "quaestor_actors.cli.dispatch",
        "quaestor_actors.config",
        "quaestor_actors.launcher",
        "quaestor_actors.daemon.launcher.changes.source",
        # For `warm_start` itself. gRPC must not be in this list, because it reads the environment when it is imported.
        "unittest.mock",
    ]
)


class WarmProcess:
    """A running `quaestor`, with the methods of `subprocess.Popen` that tests need."""

    def __init__(
        self, arguments: Sequence[object], *, environment: Mapping[str, str], output: Path, errors: Path | None = None
    ) -> None:
        """Start the process. Its output is appended to these files, or all of it to the first one."""
        output.touch()
        texts = [str(each) for each in arguments]
        streams = (output, errors or output)
        self._process = _CONTEXT.Process(target=_run, args=(texts, dict(environment), streams), daemon=False)
        # The first start also creates the server process from which all others are forked. It belongs to no test.
        of_no_test = {name: value for name, value in os.environ.items() if not name.startswith("QUAESTOR_")}
        # Otherwise the new process would import the program that runs the tests.
        main_module = patch.dict(sys.modules, {"__main__": ModuleType("__main__")})
        with patch.dict(os.environ, of_no_test, clear=True), main_module:
            self._process.start()
        # Only now, and only for this process: what still runs when the tests end is terminated instead of joined.
        self._process._config["daemon"] = True  # type: ignore[attr-defined]  # the public attribute is read-only after the start
        assert self._process.pid is not None
        self.pid: int = self._process.pid

    @property
    def returncode(self) -> int | None:
        """The exit code, or None while the process runs."""
        return self._process.exitcode

    def poll(self) -> int | None:
        """Return the exit code, or None while the process runs."""
        return self._process.exitcode

    def wait(self, timeout: float | None = None) -> int:
        """Wait for the end of the process, and return its exit code."""
        self._process.join(timeout)
        if self._process.exitcode is None:
            raise subprocess.TimeoutExpired("quaestor", timeout or 0.0)
        return self._process.exitcode

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal, unless the process has ended."""
        if self.poll() is None:
            os.kill(self.pid, number)

    def terminate(self) -> None:
        """Send SIGTERM."""
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        """Send SIGKILL."""
        self.send_signal(signal.SIGKILL)


def _run(arguments: list[str], environment: dict[str, str], streams: tuple[Path, Path]) -> None:
    for stream, path in enumerate(streams, start=1):
        with path.open("ab") as file:
            os.dup2(file.fileno(), stream)
    # setproctitle finds its memory behind the environment, so it must run before the environment is replaced.
    setproctitle.getproctitle()
    os.environ.clear()
    os.environ.update(environment)
    sys.argv = ["quaestor", *arguments]
    main.main()
