"""Runs the etcd that the peers daemon provides for groups that configure none.

The etcd serves this machine alone, or is shared with other hosts. It listens on a Unix socket in the daemon's
directory, which only this user can open, and its data survives a reboot.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import os
import signal
import time
from pathlib import Path

from quaestor_actors.adapters.etcd.members import EtcdAdminClient
from quaestor_actors.adapters.etcd.program import select_program
from quaestor_actors.adapters.keeper.maintenance import EtcdMaintainer
from quaestor_actors.adapters.machine.disk_errors import find_write_error
from quaestor_actors.adapters.output.rotation import LogRotationError, rotate
from quaestor_actors.core.etcd.choice import NoSuitableEtcdError
from quaestor_actors.core.etcd.upkeep import UpkeepRules
from quaestor_actors.core.location import UNIX_SOCKET_PREFIX
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.peers.etcd_process import STANDALONE_ETCD_PLAN, EtcdPlan, spawn_etcd
from quaestor_actors.util import system_calls
from quaestor_actors.util.backoff import grow_delay
from quaestor_actors.util.signal_names import format_signal_name

STANDALONE_ETCD_SPEC = StoreSpec(endpoints=((f"{UNIX_SOCKET_PREFIX}localhost:1", 0),))
"""The socket in the daemon's working directory is named `localhost:1`, because etcd requires the form `name:number`."""

ETCD_MAINTENANCE_RULES = UpkeepRules(is_attended=True)

FIRST_RESTART_DELAY_S = 0.1
"""It doubles, up to the maximum, after each run that is shorter than `MIN_STABLE_UPTIME_S`."""
MAX_RESTART_DELAY_S = 5.0
MIN_STABLE_UPTIME_S = 2.0
EXIT_REASON_KEPT_S = 10.0
STOP_TIMEOUT_S = 5.0
POLL_INTERVAL_S = 0.01
MAX_LOG_BYTES = 1_000_000
ERROR_LOG_LEVELS = frozenset({"error", "dpanic", "panic", "fatal"})
"""The log levels of the messages that explain why etcd has exited."""


class DaemonManagedEtcd:
    """Keeps one etcd process running in the daemon's working directory.

    Call all methods on the daemon's event loop.
    """

    def __init__(
        self, pid: int | None, plan: EtcdPlan = STANDALONE_ETCD_PLAN, spec: StoreSpec = STANDALONE_ETCD_SPEC
    ) -> None:
        """`pid` is that of an etcd that was started already, if any."""
        self.plan = plan
        """The settings for the next start of etcd."""
        self.store = EtcdAdminClient(spec, environ={}, log=logging.getLogger("etcd.care"))
        self.maintainer = EtcdMaintainer(self.store, ETCD_MAINTENANCE_RULES)
        self._maintenance: asyncio.Task[None] | None = None
        self._pid = pid
        self._pidfd: int | None = None
        """For signals. The pid is unsafe: the daemon's parent may reap etcd, and free it before the daemon notices."""
        self._timer: asyncio.TimerHandle | None = None
        self._is_stopping = False
        self._delay_s = FIRST_RESTART_DELAY_S
        self._started_at = time.monotonic()
        self._ended_at = 0.0
        self._last_error = ""
        self._log = logging.getLogger("etcd")

    @property
    def recent_exit_reason(self) -> str:
        """The reason for etcd's last exit or failed start, or "" if that was more than a few seconds ago."""
        return self._last_error if time.monotonic() < self._ended_at + EXIT_REASON_KEPT_S else ""

    @property
    def _log_file(self) -> Path:
        return Path(f"{self.plan.name}.log")

    def watch_adopted_process(self) -> None:
        if self._pid is not None:
            self._watch(self._pid)

    def start(self) -> str:
        """Start etcd unless it runs or is about to. If no etcd may run, return the reason and the remedy."""
        if self._pid is not None or self._timer is not None:
            return ""
        try:
            program = select_program(Path(self.plan.data_directory), search_path=os.environ.get("PATH", os.defpath))
            self._pid = spawn_etcd(program.path, self.plan)
        except NoSuitableEtcdError as error:
            return str(error)
        except OSError as error:
            self._restart_later(f"it does not start: {error.strerror}")
        else:
            self._started_at = time.monotonic()
            self._watch(self._pid)
        return ""

    def _watch(self, pid: int) -> None:
        try:
            self._pidfd = system_calls.pidfd_open(pid)
        except ProcessLookupError:
            asyncio.get_running_loop().call_soon(self._on_exit, pid)
        else:
            asyncio.get_running_loop().add_reader(self._pidfd, self._on_exit, pid)

    def _signal(self, number: signal.Signals) -> None:
        if self._pidfd is not None:
            # It may just have ended.
            with contextlib.suppress(ProcessLookupError):
                system_calls.pidfd_send_signal(self._pidfd, number)

    def _on_exit(self, pid: int) -> None:
        code = 0
        if self._pidfd is not None:
            asyncio.get_running_loop().remove_reader(self._pidfd)
            os.close(self._pidfd)
            self._pidfd = None
            # If it is a child of the daemon's parent, that reaps it.
            with contextlib.suppress(ChildProcessError):
                code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        self._pid = None
        if not self._is_stopping:
            was_killed = f"it was ended by {format_signal_name(-code)}" if code < 0 else ""
            self._restart_later(was_killed or f"it has ended{_read_last_error(self._log_file)}")

    def _restart_later(self, reason: str) -> None:
        self._ended_at = time.monotonic()
        self._last_error = f"the etcd of the peers daemon does not run: {find_write_error(Path.cwd()) or reason}"
        has_settled = self._ended_at > self._started_at + MIN_STABLE_UPTIME_S
        self._delay_s = FIRST_RESTART_DELAY_S if has_settled else grow_delay(self._delay_s, max_s=MAX_RESTART_DELAY_S)
        self._log.error("%s; it starts again in %g s", self._last_error, self._delay_s)
        self._timer = asyncio.get_running_loop().call_later(self._delay_s, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        if start_error := self.start():
            self._restart_later(start_error)

    def restart(self) -> None:
        """Kill etcd. It is restarted soon."""
        # A graceful shutdown could take minutes: etcd waits for its connections to lost hosts.
        self._signal(signal.SIGKILL)

    def maintain(self) -> None:
        """Rotate the log when it is large, and keep the data maintenance running. Call this each second."""
        # On a full disk the log is not rotated.
        with contextlib.suppress(LogRotationError):
            rotate(self._log_file, max_bytes=MAX_LOG_BYTES, files=1, is_in_use=True)
        if self._maintenance is None and self._pid is not None:
            self._maintenance = asyncio.get_running_loop().create_task(self.maintainer.run())
        elif self._maintenance is not None and self._maintenance.done():
            # The task ends only with an error.
            self._maintenance.result()

    async def stop(self) -> None:
        self._is_stopping = True
        if self._timer is not None:
            self._timer.cancel()
        if self._maintenance is not None:
            self._maintenance.cancel()
        await self.store.close()
        self._signal(signal.SIGTERM)
        end = time.monotonic() + STOP_TIMEOUT_S
        while self._pid is not None:
            if time.monotonic() > end:
                self._signal(signal.SIGKILL)
            await asyncio.sleep(POLL_INTERVAL_S)


def _read_last_error(log: Path) -> str:
    """Return the last error in etcd's log, formatted as a suffix for an error message."""
    with contextlib.suppress(OSError):
        for line in reversed(log.read_text(encoding="utf-8", errors="replace").splitlines()):
            # Stack traces may follow it, and others write lines, too.
            with contextlib.suppress(ValueError, LookupError, TypeError):
                entry = json.loads(line)
                if entry["level"] in ERROR_LOG_LEVELS:
                    return f": {entry['msg']}" + (f": {entry['error']}" if "error" in entry else "")
    return f"; see {log}"
