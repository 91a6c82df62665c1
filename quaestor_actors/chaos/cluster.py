"""Sets up, runs and removes the test cluster into which `quaestor chaos` injects faults."""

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
from quaestor_actors.chaos.clock import AdjustableClock
from quaestor_actors.chaos.configuration import ENDED_JOBS_FILE, ConfigurationCopy, copy_configuration
from quaestor_actors.chaos.disk import FILLER_FILE, FillableDisk, make_disk
from quaestor_actors.chaos.plan import FaultNotPossibleError, FaultTargetRole
from quaestor_actors.chaos.processes import ObservedProcess, ProcessSnapshot, scan_processes
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.errors import OperationError, QuaestorError
from quaestor_actors.util import system_calls

_LAUNCH_SCRIPT = (
    "import sys; from quaestor_actors.chaos.clock import install_wall_clock; install_wall_clock(sys.argv.pop(1)); "
    "from quaestor_actors.cli.main import main; main()"
)
_NOT_INHERITED = frozenset({COOKIE_VARIABLE, "QUAESTOR_LOGFILE_SUFFIX", *systemd.NOTIFY_VARIABLES})
"""The test cluster has its own cookie, and no service manager."""
_STOP_TIMEOUT_S = 60.0
_SUSPEND_TIMEOUT_S = 2.0
_KILL_ATTEMPTS = 50
_KILL_DELAY_S = 0.1


class ChaosCluster:
    """A throwaway cluster in a temporary directory. It signals only its own processes."""

    def __init__(
        self,
        original: Path | None,
        *,
        environ: Mapping[str, str],
        fetch_tree: Callable[[Path], TreeView],
        make_disk: Callable[[Path], FillableDisk] = make_disk,
    ) -> None:
        """Prepare the test cluster's directories and configuration without starting it.

        Args:
            original: the directory whose configuration is copied; None: the sample's.
            environ: the environment of this process.
            fetch_tree: returns the tree of the cluster in a runtime directory, or raises a QuaestorError.
            make_disk: makes the disk for state and logs in a directory. The default mounts a file system that only this
                process sees, so it needs a process of its own.

        Raises:
            ConfigError: the configuration cannot be used.
            OperationError: it registers in an etcd that does not belong to it.
        """
        self._fetch_tree = fetch_tree
        self.directory = Path(tempfile.mkdtemp(prefix="quaestor-chaos-")).resolve()
        self.name = f"chaos-{uuid.uuid4().hex[:8]}"
        configuration = self.directory / "conf"
        configuration.mkdir()
        try:
            self.config_copy: ConfigurationCopy = copy_configuration(
                original, configuration, name=self.name, environ=environ
            )
            (self.directory / "disk").mkdir()
            self.disk: FillableDisk = make_disk(self.directory / "disk")
        except BaseException:
            shutil.rmtree(self.directory)
            raise
        self.clock = AdjustableClock(self.directory / "clock")
        self.runtime_root = self.disk.path / "run"
        self._environment = {key: value for key, value in environ.items() if key not in _NOT_INHERITED} | {
            "QUAESTOR_RUNTIME_DIR": str(self.runtime_root),
            "QUAESTOR_LOG_DIR": str(self.disk.path / "log"),
            "QUAESTOR_SECRETS_DIR": str(self.directory / "secrets"),
        }
        self._launcher: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """End all processes, and remove the directory unless `save_evidence` was called."""
        self.kill_all()
        self.disk.remove()
        if not self._evidence.exists():
            shutil.rmtree(self.directory)

    # The launcher

    def launch(self) -> None:
        with (self.directory / "launcher.out").open("ab") as output:
            self._launcher = subprocess.Popen(
                [
                    sys.executable,
                    "-P",
                    "-c",
                    _LAUNCH_SCRIPT,
                    str(self.clock.path),
                    "cluster",
                    "-c",
                    str(self.config_copy.directory),
                ],
                env=self._environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                # Ctrl+C must not reach the launcher.
                start_new_session=True,
            )

    def poll_exit_code(self) -> int | None:
        """Return the launcher's exit code, the negative signal number if it was killed, or None while it runs."""
        return None if self._launcher is None else self._launcher.poll()

    def stop(self) -> int | None:
        """Stop the cluster gracefully, and return the launcher's exit code or None on timeout."""
        if self._launcher is None:
            return None
        if self._launcher.poll() is None:
            self._launcher.send_signal(signal.SIGTERM)
        try:
            return self._launcher.wait(_STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            return None

    def kill_all(self) -> None:
        """Kill all processes of the test cluster, starting with the launcher so that it restarts none."""
        self.disk.free()
        if self._launcher is not None and self._launcher.poll() is None:
            self._launcher.kill()
            self._launcher.wait()
        for _ in range(_KILL_ATTEMPTS):
            left = self.scan_processes().processes
            if not left:
                return
            for each in left:
                self.signal(each, signal.SIGKILL)
            time.sleep(_KILL_DELAY_S)
        raise OperationError(f"cannot end {', '.join(map(str, left))}")

    # The evidence after a failed run

    @property
    def _evidence(self) -> Path:
        return self.directory / "evidence"

    def save_evidence(self) -> Path:
        """Save the logs and state for debugging, and return the cluster's directory, which contains them."""
        shutil.copytree(self.disk.path, self._evidence, ignore=_not_evidence)
        return self.directory

    # The state of the cluster

    def scan_processes(self) -> ProcessSnapshot:
        return scan_processes(self.name, self.runtime_root, None if self._launcher is None else self._launcher.pid)

    def find_process(self, role: FaultTargetRole, index: int) -> ObservedProcess:
        """Return the running process at `index` among those with the role, or raise FaultNotPossibleError."""
        snapshot = self.scan_processes()
        found = snapshot.with_role(role)
        if role is FaultTargetRole.REGISTRY and not found:
            # Without etcd, it runs beside the supervisors.
            found = snapshot.with_role(FaultTargetRole.AGENT)
        if not found:
            raise FaultNotPossibleError(f"no {role} runs now")
        return found[index % len(found)]

    def read_ended_jobs(self) -> list[str]:
        """Return the test member's reports of child processes that ended before the member itself."""
        file = self.config_copy.directory / ENDED_JOBS_FILE
        return file.read_text(encoding="utf-8").splitlines() if file.exists() else []

    def fetch_status(self) -> TreeView | None:
        """Return the status that the test cluster reports, or None if it does not answer."""
        directory = self.runtime_root / self.name
        if not runtime_directory.is_cluster_running(directory):
            return None
        try:
            return self._fetch_tree(directory)
        except QuaestorError:
            return None

    # Signals

    def signal(self, target: ObservedProcess, number: signal.Signals) -> bool:
        """Send a signal to a process, and return whether the process was still running.

        A later process with the same pid never gets the signal.
        """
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

    def suspend(self, target: ObservedProcess) -> bool:
        """Send SIGSTOP to a process, and return whether it has stopped."""
        if not self.signal(target, signal.SIGSTOP):
            return False
        give_up_at = time.monotonic() + _SUSPEND_TIMEOUT_S
        while time.monotonic() < give_up_at:
            if any(each.pid == target.pid and each.is_stopped for each in self.scan_processes().processes):
                return True
        return False

    def reload(self) -> None:
        """Tell the launcher to read the configuration again."""
        if self._launcher is not None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self._launcher.pid, signal.SIGHUP)


def _not_evidence(directory: str, names: list[str]) -> set[str]:
    """Return the files that are not saved: the cookie, the disk's filler and sockets."""
    paths = {name: Path(directory) / name for name in names}
    return {
        name
        for name, path in paths.items()
        if name in {"cookie", FILLER_FILE} or not (path.is_dir() or path.is_file()) or path.is_symlink()
    }
