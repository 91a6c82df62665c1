"""The test cluster into which faults are injected: its launcher, its folders and its processes."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Self

from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.adapters.machine import systemd
from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.chaos.clock import WallClock
from quaestor_actors.chaos.configuration import ENDED_JOBS, Copy, make_copy
from quaestor_actors.chaos.disk import FILLER, Disk, make_disk
from quaestor_actors.chaos.plan import NotPossibleError, Target
from quaestor_actors.chaos.processes import Marks, ProcessSnapshot, SeenProcess, look
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.errors import OperationError, QuaestorError
from quaestor_actors.util import system_calls

_LAUNCH = (
    "import sys; from quaestor_actors.chaos.clock import go_by; go_by(sys.argv.pop(1)); "
    "from quaestor_actors.cli.main import main; main()"
)
_NOT_INHERITED = frozenset({COOKIE_VARIABLE, "QUAESTOR_LOGFILE_SUFFIX", *systemd.VARIABLES})
"""The test cluster has a cookie of its own, and no service manager."""
STOP_S = 60.0
_HOLD_S = 2.0
_KILL_ROUNDS = 50
_KILL_PAUSE_S = 0.1


class ChaosCluster:
    """A cluster in a temporary folder. It signals only its own processes."""

    def __init__(
        self,
        original: Path | None,
        *,
        environ: Mapping[str, str],
        ask: Callable[[Path], TreeView],
        make_disk: Callable[[Path], Disk] = make_disk,
    ) -> None:
        """Prepare the cluster; nothing runs yet.

        Args:
            original: the folder whose configuration is copied; None: the sample's.
            environ: the environment of this process.
            ask: returns the tree of a running cluster by its runtime directory; without an answer a QuaestorError.
            make_disk: makes the disk for state and logs in a folder. The default mounts a file system that only this
                process sees, so it needs a process of its own.

        Raises:
            ConfigError: the configuration cannot be used.
            OperationError: it registers in an etcd that does not belong to it.
        """
        self._ask = ask
        self.folder = Path(tempfile.mkdtemp(prefix="quaestor-chaos-")).resolve()
        self.name = f"chaos-{uuid.uuid4().hex[:8]}"
        configuration = self.folder / "conf"
        configuration.mkdir()
        try:
            self.copy: Copy = make_copy(original, configuration, name=self.name, environ=environ)
            (self.folder / "disk").mkdir()
            self.disk: Disk = make_disk(self.folder / "disk")
        except BaseException:
            shutil.rmtree(self.folder)
            raise
        self.clock = WallClock(self.folder / "clock")
        self.runtime = self.disk.path / "run"
        self._environment = {key: value for key, value in environ.items() if key not in _NOT_INHERITED} | {
            "QUAESTOR_RUNTIME_DIR": str(self.runtime),
            "QUAESTOR_LOG_DIR": str(self.disk.path / "log"),
            "QUAESTOR_SECRETS_DIR": str(self.folder / "secrets"),
        }
        self._marks = Marks(cluster=self.name, runtime_directory=self.runtime)
        self._launcher: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        """Return the cluster; leaving the context ends all its processes."""
        return self

    def __exit__(self, *_: object) -> None:
        """End all processes, and remove the folder unless `keep_evidence` was called."""
        self.kill_all()
        self.disk.remove()
        if not self.evidence.exists():
            shutil.rmtree(self.folder)

    # The launcher

    @property
    def output(self) -> Path:
        """The output of all launchers."""
        return self.folder / "launcher.out"

    def launch(self) -> None:
        """Start a launcher."""
        with self.output.open("ab") as output:
            self._launcher = subprocess.Popen(
                [sys.executable, "-P", "-c", _LAUNCH, str(self.clock.path), "cluster", "-c", str(self.copy.folder)],
                env=self._environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                # Ctrl+C must not reach the launcher.
                start_new_session=True,
            )

    @property
    def launcher_pid(self) -> int | None:
        """None: no launcher was started."""
        return None if self._launcher is None else self._launcher.pid

    def ended_with(self) -> int | None:
        """Return the exit code of the launcher, a negative signal number if it was killed; None while it runs."""
        return None if self._launcher is None else self._launcher.poll()

    def wait_for_end(self, timeout_s: float = STOP_S) -> int | None:
        """Wait until the launcher has ended, and return its exit code; None if it has not ended in time."""
        if self._launcher is None:
            return None
        try:
            return self._launcher.wait(timeout_s)
        except subprocess.TimeoutExpired:
            return None

    def stop(self) -> int | None:
        """Stop the cluster in order; return the launcher's exit code, or None if it did not end in time."""
        if self._launcher is not None and self._launcher.poll() is None:
            self._launcher.send_signal(signal.SIGTERM)
        return self.wait_for_end()

    def kill_all(self) -> None:
        """Kill all processes, the launcher first: it would restart the others."""
        self.disk.free()
        if self._launcher is not None and self._launcher.poll() is None:
            self._launcher.kill()
            self._launcher.wait()
        for _ in range(_KILL_ROUNDS):
            left = self.look().processes
            if not left:
                return
            for each in left:
                self.signal(each, signal.SIGKILL)
            time.sleep(_KILL_PAUSE_S)
        raise OperationError(f"cannot end {', '.join(map(str, left))}")

    # The evidence after a failed run

    @property
    def evidence(self) -> Path:
        """The folder for logs and state after a failed run."""
        return self.folder / "evidence"

    def keep_evidence(self) -> Path:
        """Copy logs and state from the disk, and return the folder with everything."""
        shutil.copytree(self.disk.path, self.evidence, ignore=_not_evidence)
        return self.folder

    # Its state

    def look(self) -> ProcessSnapshot:
        """Return all processes of the cluster."""
        return look(self._marks, self.launcher_pid)

    def find(self, role: Target, index: int) -> SeenProcess:
        """Return one process with a role.

        Raises:
            NotPossibleError: no process has this role now.
        """
        seen = self.look()
        found = seen.of(role)
        if role is Target.REGISTRY and not found:
            # Without etcd, it runs beside the supervisors.
            found = seen.of(Target.AGENT)
        if not found:
            raise NotPossibleError(f"no {role} runs now")
        return found[index % len(found)]

    def ended_jobs(self) -> list[str]:
        """Return the jobs of members that ended before their members."""
        file = self.copy.folder / ENDED_JOBS
        return file.read_text(encoding="utf-8").splitlines() if file.exists() else []

    def status(self) -> TreeView | None:
        """Return the cluster's own answer about its state; None while it does not answer."""
        directory = self.runtime / self.name
        if not runtime_directory.is_running(directory):
            return None
        try:
            return self._ask(directory)
        except QuaestorError:
            return None

    # Signals

    def signal(self, target: SeenProcess, number: signal.Signals) -> bool:
        """Signal a process, but never a later one with the same pid; return whether the process still ran."""
        watched = processes.watch(ProcessId(pid=target.pid, start_ticks=target.start_ticks))
        if watched is None:
            return False
        try:
            system_calls.pidfd_send_signal(watched.pidfd, number)
        except ProcessLookupError:
            return False
        finally:
            processes.forget(watched)
        return True

    def hold(self, target: SeenProcess) -> bool:
        """Stop a process, and return whether it has stopped; SIGCONT continues it."""
        if not self.signal(target, signal.SIGSTOP):
            return False
        give_up_at = time.monotonic() + _HOLD_S
        while time.monotonic() < give_up_at:
            if any(each.pid == target.pid and each.is_stopped for each in self.look().processes):
                return True
        return False

    def reload(self) -> None:
        """Tell the launcher to read the configuration again."""
        if self._launcher is not None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self._launcher.pid, signal.SIGHUP)


def _not_evidence(folder: str, names: list[str]) -> set[str]:
    """Return the files that are no evidence: the cookie, the file that filled the disk, sockets."""
    paths = {name: Path(folder) / name for name in names}
    return {
        name
        for name, path in paths.items()
        if name in {"cookie", FILLER} or not (path.is_dir() or path.is_file()) or path.is_symlink()
    }
