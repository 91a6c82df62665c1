"""An etcd that the peers daemon keeps for groups whose members name none: for this machine alone, or with other hosts.

It listens on a Unix socket in the daemon's folder, which only this user can open, and its data survives a reboot.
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

from quaestor_actors.adapters.etcd.members import EtcdMembers
from quaestor_actors.adapters.etcd.program import choose_etcd
from quaestor_actors.adapters.keeper.care import EtcdCare
from quaestor_actors.adapters.machine.disk_faults import fault_of
from quaestor_actors.adapters.output.rotation import LogRotationError, rotate
from quaestor_actors.core.etcd.choice import NoEtcdError
from quaestor_actors.core.etcd.upkeep import UpkeepRules
from quaestor_actors.core.location import UNIX_SCHEME
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.peers.etcd_process import ALONE, EtcdPlan, spawn_etcd
from quaestor_actors.util import system_calls

SPEC = StoreSpec(endpoints=((f"{UNIX_SCHEME}localhost:1", 0),))
"""The address is relative to the daemon's folder, which is its working directory. etcd wants a name and a number."""

RULES = UpkeepRules(is_attended=True)

RESTART_S = 0.1
"""The pause before a new start. It doubles each time that etcd ends soon, up to `MOST_RESTART_S`."""
MOST_RESTART_S = 5.0
SETTLED_S = 2.0
"""An etcd that has run for this time was started well."""
FAULT_S = 10.0
"""How long the reason for the end of etcd is of interest."""
STOP_S = 5.0
LOOK_S = 0.01
LOG_BYTES = 1_000_000
ERRORS = frozenset({"error", "dpanic", "panic", "fatal"})
"""The levels of the messages with which etcd ends."""


class OwnEtcd:
    """Keeps one etcd running in the working directory. All methods belong on the daemon's event loop."""

    def __init__(self, pid: int | None, plan: EtcdPlan = ALONE, spec: StoreSpec = SPEC) -> None:
        """Take over an etcd that was started already.

        Args:
            pid: that of the etcd; None: start nothing yet.
            plan: the way to start it.
            spec: the way to reach it.
        """
        self.plan = plan
        """The next start follows it."""
        self.store = EtcdMembers(spec, environ={}, log=logging.getLogger("etcd.care"))
        self.care = EtcdCare(self.store, RULES)
        self._caring: asyncio.Task[None] | None = None
        self._pid = pid
        self._pidfd: int | None = None
        """Signals go by this: if the daemon's parent reaps etcd, its pid is free before the daemon knows."""
        self._restarting: asyncio.TimerHandle | None = None
        self._is_stopping = False
        self._pause_s = RESTART_S
        self._started_at = time.monotonic()
        self._ended_at = 0.0
        self._fault = ""
        self._log = logging.getLogger("etcd")

    @property
    def fault(self) -> str:
        """Why etcd does not run, or has not until a moment ago; empty: it does, or the reason is unknown."""
        return self._fault if time.monotonic() < self._ended_at + FAULT_S else ""

    @property
    def _log_file(self) -> Path:
        return Path(f"{self.plan.name}.log")

    def begin(self) -> None:
        """Watch the etcd that was started already."""
        if self._pid is not None:
            self._watch(self._pid)

    def start(self) -> str:
        """Start etcd, unless it runs or is about to; return the reason, with the remedy, if no etcd may run."""
        if self._pid is not None or self._restarting is not None:
            return ""
        try:
            program = choose_etcd(Path(self.plan.data), search_path=os.environ.get("PATH", os.defpath))
            self._pid = spawn_etcd(program.path, self.plan)
        except NoEtcdError as error:
            return str(error)
        except OSError as error:
            self._restart(f"it does not start: {error.strerror}")
        else:
            self._started_at = time.monotonic()
            self._watch(self._pid)
        return ""

    def _watch(self, pid: int) -> None:
        try:
            self._pidfd = system_calls.pidfd_open(pid)
        except ProcessLookupError:
            asyncio.get_running_loop().call_soon(self._ended, pid)
        else:
            asyncio.get_running_loop().add_reader(self._pidfd, self._ended, pid)

    def _signal(self, number: signal.Signals) -> None:
        if self._pidfd is not None:
            # It may just have ended.
            with contextlib.suppress(ProcessLookupError):
                system_calls.pidfd_send_signal(self._pidfd, number)

    def _ended(self, pid: int) -> None:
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
            was_killed = f"it was ended by {signal.Signals(-code).name}" if code < 0 else ""
            self._restart(was_killed or f"it has ended{_last_error(self._log_file)}")

    def _restart(self, reason: str) -> None:
        self._ended_at = time.monotonic()
        self._fault = f"the etcd of the peers daemon does not run: {fault_of(Path.cwd()) or reason}"
        has_settled = self._ended_at > self._started_at + SETTLED_S
        self._pause_s = RESTART_S if has_settled else min(2 * self._pause_s, MOST_RESTART_S)
        self._log.error("%s; it starts again in %g s", self._fault, self._pause_s)
        self._restarting = asyncio.get_running_loop().call_later(self._pause_s, self._start_again)

    def _start_again(self) -> None:
        self._restarting = None
        if lack := self.start():
            self._restart(lack)

    def restart(self) -> None:
        """End etcd. It starts again soon."""
        # An orderly end could take minutes: etcd waits for its connections to lost hosts.
        self._signal(signal.SIGKILL)

    def keep_log_small(self) -> None:
        """Rename the log when it is large, and look after the data. Call this each second."""
        # On a full disk it stays as it is.
        with contextlib.suppress(LogRotationError):
            rotate(self._log_file, max_bytes=LOG_BYTES, files=1)
        if self._caring is None and self._pid is not None:
            self._caring = asyncio.get_running_loop().create_task(self.care.run())
        elif self._caring is not None and self._caring.done():
            # It ends only with an error.
            self._caring.result()

    async def stop(self) -> None:
        """Stop etcd, and wait for its end."""
        self._is_stopping = True
        if self._restarting is not None:
            self._restarting.cancel()
        if self._caring is not None:
            self._caring.cancel()
        await self.store.close()
        self._signal(signal.SIGTERM)
        end = time.monotonic() + STOP_S
        while self._pid is not None:
            if time.monotonic() > end:
                self._signal(signal.SIGKILL)
            await asyncio.sleep(LOOK_S)


def _last_error(log: Path) -> str:
    """Return the last error in etcd's log, as the end of a sentence."""
    with contextlib.suppress(OSError):
        for line in reversed(log.read_text(encoding="utf-8", errors="replace").splitlines()):
            # Stack traces may follow it, and others write lines, too.
            with contextlib.suppress(ValueError, LookupError, TypeError):
                entry = json.loads(line)
                if entry["level"] in ERRORS:
                    return f": {entry['msg']}" + (f": {entry['error']}" if "error" in entry else "")
    return f"; see {log}"
