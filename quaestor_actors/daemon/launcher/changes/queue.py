"""The one way into a change: reads the configuration for each request, and checks whether the cluster can use it.

The launcher does not block on a read. Each runs in a process of its own, with a descriptor to wait on and a timeout, so
one that hangs holds up no other.
"""

from __future__ import annotations

import select
import time
from collections.abc import Callable
from dataclasses import replace

from quaestor_actors.adapters.machine.file_watch import FileChangeDetector
from quaestor_actors.core.changes.plan import lacks_nothing_new
from quaestor_actors.core.changes.request import ChangeRequest
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.changes.source import ConfigurationSource, FileWatcher, PendingRead
from quaestor_actors.daemon.launcher.listening_ports import check_new_admin_port, check_new_balancer_ports
from quaestor_actors.errors import ConfigError, ConflictError, OperationError
from quaestor_actors.util.data_classes import dataclass

READ_TIMEOUT_S = 30.0
"""A read takes under a second, but hangs on a pipe or an unresponsive file system."""
PLAN_LIFETIME_S = 3.0
"""How long the read for a plan also serves the request that follows it, if the files stay as they are.

A read checks more than the files, such as whether the programs exist. So it does not outlast a person's thinking.
"""

_Outcome = ClusterSpec | ConfigError | OperationError | TimeoutError


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadResult:
    """The specification that was read for a request, or else the reason why the cluster cannot use it."""

    spec: ClusterSpec | None = None
    refusal: str = ""
    warnings: tuple[str, ...] | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class _Read:
    request: ChangeRequest
    finish: Callable[[ReadResult], None]
    future: PendingRead
    give_up_at: float
    began_at_ns: int
    files: FileChangeDetector | None
    """The state of the files before the read, if it is for a plan."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _PlannedRead:
    request: ChangeRequest
    spec: ClusterSpec
    files: FileChangeDetector
    expires_at: float


class ChangeQueue:
    def __init__(
        self,
        source: ConfigurationSource,
        watcher: FileWatcher,
        get_running: Callable[[], ClusterSpec],
        callbacks: Callbacks,
        say: Callable[[str], None],
    ) -> None:
        self._source, self._watcher, self._get_running = source, watcher, get_running
        self._callbacks, self._say = callbacks, say
        self._reads: list[_Read] = []
        self._planned: _PlannedRead | None = None

    def submit(self, request: ChangeRequest, finish: Callable[[ReadResult], None]) -> None:
        """Queue a request, and call `finish` now or later, unless the request is cancelled."""
        if request.is_unattended:
            self.mark_as_read()
        if (spec := self._take_planned(request)) is not None:
            finish(self._check(request, spec))
            return
        began_at_ns, files = time.time_ns(), self._source.detect_changes() if request.only_plans else None
        try:
            future = self._source.begin_reading(request.configuration)
        except OperationError as error:
            finish(self._check(request, error))
            return
        until = time.monotonic() + READ_TIMEOUT_S
        self._reads.append(
            _Read(request=request, finish=finish, future=future, give_up_at=until, began_at_ns=began_at_ns, files=files)
        )
        self._callbacks.watch(future.fileno(), self.finish_reads)
        self._set_timer()

    def mark_as_read(self) -> None:
        """Treat the files as read, and cancel the request of the watcher or of a signal, which is out of date.

        Otherwise the same edit would be applied again, and that would undo any manual scaling since the first time.
        """
        for read in [each for each in self._reads if each.request.is_unattended]:
            self._remove(read).cancel()
        self._watcher.reset()

    def finish_reads(self) -> None:
        """Finish those that have ended or timed out."""
        # To finish one request may cancel or add others.
        while (read := next(filter(_is_over, self._reads), None)) is not None:
            outcome = _collect(self._remove(read))
            if read.files is not None and isinstance(outcome, ClusterSpec) and outcome.origin is not None:
                read.files.watch_patterns(outcome.origin.watched, read_at_ns=read.began_at_ns)
                self._planned = _PlannedRead(
                    request=read.request, spec=outcome, files=read.files, expires_at=time.monotonic() + PLAN_LIFETIME_S
                )
                self._callbacks.call_at(self._forget_plan, self._planned.expires_at)
            read.finish(replace(self._check(read.request, outcome), warnings=read.future.warnings))

    def close(self) -> None:
        """Cancel all requests."""
        while self._reads:
            self._remove(self._reads[-1]).cancel()

    def _remove(self, read: _Read) -> PendingRead:
        self._reads.remove(read)
        self._callbacks.unwatch(read.future.fileno())
        self._set_timer()
        return read.future

    def _set_timer(self) -> None:
        self._callbacks.call_at(self.finish_reads, self._reads[0].give_up_at if self._reads else None)

    def _forget_plan(self) -> None:
        self._planned = None

    def _take_planned(self, request: ChangeRequest) -> ClusterSpec | None:
        """Return the specification of the plan that has preceded a request, if a new read would find the same."""
        planned, self._planned = self._planned, None
        if planned is None or planned.spec.origin is None or time.monotonic() >= planned.expires_at:
            return None
        if request != replace(planned.request, only_plans=False) or planned.files.differs():
            return None
        # A file's metadata miss a write within the same tick of the kernel's clock.
        contents = planned.spec.origin.contents_with_env_files if request.configuration is None else {}
        return None if self._source.writers.find_unfinished(contents) else planned.spec

    def read_past(self, configuration: Configuration) -> ClusterSpec | None:
        """Read a configuration before the cluster runs, blocking. If it cannot be used, say so and return None."""
        outcome: _Outcome
        try:
            future = self._source.begin_reading(configuration)
        except OperationError as error:
            outcome = error
        else:
            outcome = _collect(future, READ_TIMEOUT_S)
        if isinstance(outcome, ClusterSpec):
            return outcome
        if isinstance(outcome, ConfigError) and outcome.spec is not None:
            spec: ClusterSpec = outcome.spec
            return replace(spec, origin=outcome.configuration)
        self._say(f"a configuration of the history cannot be used any more:\n{outcome}")
        return None

    def _check(self, request: ChangeRequest, outcome: _Outcome) -> ReadResult:
        """Decide whether the running cluster can use what was read, and tell the user."""
        result, remark = self._judge(request, outcome, self._get_running())
        if request.announcement:
            self._say(f"{request.announcement}{remark}")
        return result

    def _judge(self, request: ChangeRequest, outcome: _Outcome, running: ClusterSpec) -> tuple[ReadResult, str]:
        """Return the result of a read, and the words that follow the request's announcement."""
        if isinstance(outcome, TimeoutError):
            return ReadResult(refusal=str(outcome)), f", and {outcome}; everything continues as before"
        if isinstance(outcome, OperationError):
            return _refuse(outcome)
        read, spec = (outcome.read, outcome.spec) if isinstance(outcome, ConfigError) else (outcome.origin, outcome)
        if read is not None and (reason := self._watcher.postpone_if_edited(request, read, spec, running)):
            return ReadResult(refusal=reason), f"; everything continues as before: {reason}"
        remark = ""
        if spec is None:
            return _refuse(outcome)
        if isinstance(outcome, ConfigError):
            if not lacks_nothing_new(running, spec):
                return _refuse(outcome)
            remark = f"; this machine still lacks something:\n{outcome}"
            spec = replace(spec, origin=outcome.configuration)
        if spec.name != running.name:
            reason = f"clusterConfig.name cannot change from {running.name!r} to {spec.name!r} while the cluster runs"
            return ReadResult(refusal=reason), f"{remark}; {reason}: everything continues as before"
        try:
            check_new_balancer_ports(running, spec)
            check_new_admin_port(running, spec)
        except (ConflictError, OperationError) as error:
            return _refuse(error, remark)
        return ReadResult(spec=spec), remark


def _refuse(error: object, remark: str = "") -> tuple[ReadResult, str]:
    return ReadResult(refusal=str(error)), f"{remark}, and cannot be used; everything continues as before:\n{error}"


def _is_ready(future: PendingRead, timeout_s: float = 0.0) -> bool:
    return bool(select.select([future.fileno()], [], [], timeout_s)[0])


def _is_over(read: _Read) -> bool:
    return _is_ready(read.future) or time.monotonic() >= read.give_up_at


def _collect(future: PendingRead, timeout_s: float = 0.0) -> _Outcome:
    """End a read, and return its specification or its error."""
    if not _is_ready(future, timeout_s):
        future.cancel()
        return TimeoutError(f"could not be read within {READ_TIMEOUT_S:g} s")
    try:
        return future.wait_for_result()
    except (ConfigError, OperationError) as error:
        return error
