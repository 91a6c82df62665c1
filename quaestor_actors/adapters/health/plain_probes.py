"""Health checks of members that do not speak gRPC: by TCP connection, by HTTP, or by command.

`NonGrpcHealthChecker` has the interface of `HealthWatch`. It checks each target often until the target serves for the
first time, then at its interval.

- TCP: the server accepts a connection.
- HTTP: GET is answered with a status from 200 to 399 (RFC 9110, section 15). The code needs only the status line, while
  an HTTP client library would also follow redirects, keep connections and read bodies.
- Command: it exits with code 0 in time. It runs in its own session and is reaped through its pidfd. asyncio's
  subprocesses are reaped the moment they end, and then the rest of their process group can no longer be killed safely.
"""

from __future__ import annotations

import asyncio
import os
import re
import shlex
import shutil
import signal
import ssl
import subprocess
import time
import zlib
from collections.abc import Awaitable, Callable, Hashable, Mapping
from contextlib import suppress
from dataclasses import asdict, field, replace
from functools import partial
from urllib.parse import quote

from quaestor_actors.adapters.connections.awake_timeout import AwakeTimeout
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.connections.process_relay import ProcessRelay
from quaestor_actors.adapters.connections.server_connection import to_printable_line
from quaestor_actors.adapters.connections.tcp import MAX_LINE_BYTES, describe_connection_error, open_tcp_connection
from quaestor_actors.adapters.connections.tls import load_client_context
from quaestor_actors.adapters.health.grpc_health import HealthReport
from quaestor_actors.adapters.health.target_tasks import TargetKeyT, TargetTasks
from quaestor_actors.adapters.machine import spawning
from quaestor_actors.adapters.members.launching import (
    remove_pwd_variables_that_may_hang,
    remove_uninheritable_variables,
)
from quaestor_actors.core.location import ClientTls, join_address
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.placeholders import fill_placeholders
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded, system_calls
from quaestor_actors.util.backoff import grow_delay
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.directory_names import find_retargeted_links, replace_symlinks_with_targets
from quaestor_actors.util.signal_names import format_signal_name

MAX_CONCURRENT_CHECKS = 32
"""The maximum number of health checks that run at the same time.

Others wait, and their timeouts start after the wait.
"""

MAX_CONCURRENCY_PERMIT_HOLD_S = 1.0
"""The seconds after which a running check no longer counts toward `MAX_CONCURRENT_CHECKS`.

Otherwise the hung members of one agent would delay the checks of all.
"""

MIN_STARTUP_CHECK_DELAY_S = 0.02

MAX_STARTUP_CHECK_DELAY_S = 1.0
"""The longest delay between two health checks of a target that has not served yet.

The first delay is `MIN_STARTUP_CHECK_DELAY_S`.

The delay doubles after each check, and never exceeds the target's interval.
"""

MIN_STARTUP_COMMAND_CHECK_DELAY_S = 0.1

MAX_STARTUP_COMMAND_CHECK_DELAY_S = 2.0
"""The longest delay between two runs of a probe command while its target is still starting.

The first delay is `MIN_STARTUP_COMMAND_CHECK_DELAY_S`. Both are longer than for TCP and HTTP checks, because running a
command costs more than connecting.
"""

MAX_UNREACHABLE_RECHECK_DELAY_S = 1.0
"""The longest delay between checks of an unreachable server. A refused connection costs almost nothing."""

RESPONSE_DISCARD_MAX_BYTES = 65_536

RESPONSE_DISCARD_TIMEOUT_S = 0.2
"""The time limit for reading and discarding the rest of an HTTP response.

`RESPONSE_DISCARD_MAX_BYTES` is the size limit. A server whose response is cut off logs errors.
"""

OUTPUT_TAIL_BYTES = 4_096
"""The number of bytes kept from the end of a command's output, to quote its last line."""

PIPE_CAPACITY_BYTES = 65_536
"""The capacity of a pipe (pipe(7)), so that one read empties it."""

KILLED_COMMAND_EXIT_TIMEOUT_S = 1.0
"""The seconds to wait for a probe command to exit after it was killed.

It normally ends within milliseconds, but the kernel may delay it.
"""

_STATUS_LINE = re.compile(rb"HTTP/1\.[01] ([1-9][0-9]{2})(?: .*)?\r?\n", re.DOTALL)

# Characters with a meaning in a request target stay. Everything else, above all line breaks, is percent-encoded.
_SAFE_URL_CHARACTERS = "/?:@!$&'()*+,;=~%[]"


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckResult:
    """The result of one health check."""

    health: Health
    detail: str
    """The reason for the health result, as one printable line for users."""


HealthCheckFunction = Callable[[], Awaitable[CheckResult]]


@dataclass(frozen=True, slots=True, kw_only=True)
class NonGrpcProbeTarget:
    """The target of a TCP, HTTP or command probe, with its interval and timeout."""

    probe_spec: ProbeSpec
    """The configuration of the probe, whose kind is tcp, http or exec.

    Its interval and timeout are ignored: `interval_s` and `timeout_s` of this class apply instead.
    """
    host_name: str
    port: int | None = None
    """The port to check. Only a command probe may have none."""
    interval_s: float
    """The seconds to wait after each check, once the target has served."""
    timeout_s: float
    """The timeout of one check."""
    environment: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The variables that are added to the environment of a command. They may hold secrets."""
    working_directory: str | None = None
    """The working directory of a probe command, or None for that of this process."""
    links: tuple[tuple[str, str], ...] = ()
    """Pairs of a symlink in the probe command's paths and the directory that it originally pointed to.

    The command keeps using that directory, even if the link is later pointed elsewhere.
    """
    use_tls: bool = False
    """Whether an http probe uses HTTPS and requires a trusted certificate for `host_name`."""
    tls: ClientTls = field(default_factory=ClientTls)
    """The TLS settings that apply with `use_tls`."""
    process: ProcessId | None = None
    """The process to check when several share the port, or None if the port is not shared."""
    member_number: int | None = None
    member_value: str | None = None

    def __post_init__(self) -> None:
        """Validate that the probe is tcp, http or exec, and has a port if it needs one.

        Raises:
            ValueError: The kind is none of the three, or the port is missing.
        """
        if self.probe_spec.kind not in {ProbeKind.TCP, ProbeKind.HTTP, ProbeKind.EXEC}:
            raise ValueError(f"probe {self.probe_spec.kind} is not a plain probe: use tcp, http or exec")
        if self.port is None and self.probe_spec.kind is not ProbeKind.EXEC:
            raise ValueError(f"probe {self.probe_spec.kind} needs a port")


class NonGrpcHealthChecker(TargetTasks[TargetKeyT]):
    """Checks any number of targets and reports every change of their health.

    Call all methods on the loop (`LoopThread.post`). `on_report` runs there, after a target's first check and whenever
    its health or detail changes. It is never called for a target that was removed, even if a check was still running.
    """

    def __init__(
        self,
        *,
        loop: LoopThread,
        on_report: Callable[[HealthReport[TargetKeyT]], None],
        on_check: Callable[[TargetKeyT, float], None] | None = None,
    ) -> None:
        """Create a health checker that has no targets yet.

        `on_check` gets the target and the duration of each check, answered or not.
        """
        super().__init__(loop)
        self._on_health_changed = on_report
        self._on_check_duration = on_check
        self._concurrent_check_semaphore = asyncio.Semaphore(MAX_CONCURRENT_CHECKS)

    def add(self, key: TargetKeyT, target: NonGrpcProbeTarget) -> None:
        """Start checking a target under the caller's key, replacing any previous target with that key."""
        self._replace_task(key, self._probe_target(key, target))

    async def _probe_target(self, key: TargetKeyT, target: NonGrpcProbeTarget) -> None:
        if target.process is None:
            await self._check_periodically(key, target, self._build_check(target))
            return
        async with ProcessRelay(target.process, target.host_name, target.port or 0) as relay:
            check = self._build_check(replace(target, port=relay.port))
            await self._check_periodically(key, target, partial(_check_process_on_shared_port, relay, target, check))

    async def _check_periodically(
        self, key: TargetKeyT, target: NonGrpcProbeTarget, check: HealthCheckFunction
    ) -> None:
        last: CheckResult | None = None

        def report(verdict: CheckResult) -> None:
            nonlocal last
            if verdict != last:
                last = verdict
                self._on_health_changed(
                    HealthReport(key=key, health=verdict.health, detail=verdict.detail, services=())
                )

        limited = partial(self._run_check_with_concurrency_limit, key, check)
        await check_periodically(target, limited, report, _compute_stagger_fraction(key))

    def _build_check(self, target: NonGrpcProbeTarget) -> HealthCheckFunction:
        if target.probe_spec.kind is ProbeKind.EXEC:
            return partial(CommandProbe(target).run_check, timeout_s=target.timeout_s)
        # PlainTarget ensures that there is a port.
        port = target.port or 0
        if target.probe_spec.kind is ProbeKind.TCP:
            return partial(check_tcp_connect, target.host_name, port, timeout_s=target.timeout_s)
        return partial(_check_http_target, target, port)

    async def _run_check_with_concurrency_limit(self, key: TargetKeyT, check: HealthCheckFunction) -> CheckResult:
        await self._concurrent_check_semaphore.acquire()
        began, holds_slot = time.monotonic(), True

        def release_semaphore() -> None:
            nonlocal holds_slot
            if holds_slot:
                holds_slot = False
                self._concurrent_check_semaphore.release()

        timer = asyncio.get_running_loop().call_later(MAX_CONCURRENCY_PERMIT_HOLD_S, release_semaphore)
        try:
            return await check()
        finally:
            timer.cancel()
            release_semaphore()
            if self._on_check_duration is not None:
                self._on_check_duration(key, time.monotonic() - began)


async def check_periodically(
    target: NonGrpcProbeTarget, check: HealthCheckFunction, on_result: Callable[[CheckResult], None], phase: float
) -> None:
    """Check often until the target serves for the first time, then at its interval.

    Args:
        target: What to check, and how often.
        check: Checks once.
        on_result: Called with every verdict.
        phase: The share of the interval, 0 to 1, before the first check after the target has begun to serve.
    """
    is_command = target.probe_spec.kind is ProbeKind.EXEC
    delay_s = MIN_STARTUP_COMMAND_CHECK_DELAY_S if is_command else MIN_STARTUP_CHECK_DELAY_S
    max_delay_s = min(MAX_STARTUP_COMMAND_CHECK_DELAY_S if is_command else MAX_STARTUP_CHECK_DELAY_S, target.interval_s)
    while True:
        on_result(verdict := await check())
        if verdict.health is Health.SERVING:
            break
        await asyncio.sleep(delay_s)
        delay_s = grow_delay(delay_s, max_s=max_delay_s)
    await asyncio.sleep(target.interval_s * phase)
    recheck_s = min(target.interval_s, MAX_UNREACHABLE_RECHECK_DELAY_S)
    while True:
        on_result(verdict := await check())
        await asyncio.sleep(recheck_s if verdict.health is Health.UNREACHABLE else target.interval_s)


async def _check_process_on_shared_port(
    relay: ProcessRelay, target: NonGrpcProbeTarget, check: HealthCheckFunction
) -> CheckResult:
    """Check the health of one particular process among several that listen on the same port.

    The check connects through a relay, which forwards the connection to that process.
    """
    if (obstacle := await relay.explain_unreachable()) is not None:
        where = join_address(target.host_name, target.port or 0)
        return CheckResult(health=Health.UNREACHABLE, detail=f"{obstacle} (connection to {where})")
    verdict = await check()
    return replace(verdict, detail=relay.replace_relay_port_in_message(verdict.detail))


async def _check_http_target(target: NonGrpcProbeTarget, port: int) -> CheckResult:
    try:
        # Read each time, because the files may change.
        tls = load_client_context(**asdict(target.tls)) if target.use_tls else None
    except OperationError as error:
        return CheckResult(health=Health.UNREACHABLE, detail=to_printable_line(str(error)))
    return await check_http_get(target.host_name, port, target.probe_spec.path, timeout_s=target.timeout_s, tls=tls)


def _compute_stagger_fraction(key: Hashable) -> float:
    """Return a number from 0 to 1, derived from a target's key, that staggers the health checks.

    Unlike `hash`, it is the same in every process.
    """
    return zlib.crc32(repr(key).encode()) / 2**32


async def check_tcp_connect(host_name: str, port: int, *, timeout_s: float) -> CheckResult:
    """Check whether the server accepts a connection in time; it is closed at once."""
    try:
        async with AwakeTimeout(timeout_s), open_tcp_connection(host_name, port):
            return CheckResult(health=Health.SERVING, detail="accepts connections")
    except TimeoutError:
        return _build_timeout_result(timeout_s)
    except OSError as error:
        return _build_unreachable_result(host_name, port, error)


def _build_timeout_result(timeout_s: float) -> CheckResult:
    """Return the result of a health check that got no answer in time."""
    return CheckResult(health=Health.TIMEOUT, detail=f"no answer within {timeout_s:g} s")


def _build_unreachable_result(host_name: str, port: int, error: OSError) -> CheckResult:
    """Return the result of a health check whose connection failed or broke."""
    return CheckResult(
        health=Health.UNREACHABLE,
        detail=f"{describe_connection_error(error)} (connection to {join_address(host_name, port)})",
    )


async def check_http_get(
    host_name: str, port: int, path: str, *, timeout_s: float, tls: ssl.SSLContext | None = None
) -> CheckResult:
    """Send one GET request, and check the status.

    Args:
        host_name: Host name of the server.
        port: Port of the server.
        path: Begins with a slash; may have a query.
        timeout_s: Timeout until the end of the status line.
        tls: The trusted certificates; None: plain text.
    """
    try:
        async with (
            AwakeTimeout(timeout_s) as timeout,
            open_tcp_connection(host_name, port, tls=tls) as (reader, writer),
        ):
            writer.write(_build_http_request(host_name, port, path))
            line = await _read_status_line(reader)
            timeout.cancel()
            if line.endswith(b"\n"):
                await _discard_rest_of_response(reader)
    except TimeoutError:
        return _build_timeout_result(timeout_s)
    except OSError as error:
        return _build_unreachable_result(host_name, port, error)
    if line:
        return _evaluate_http_status_line(path, line)
    detail = f"{join_address(host_name, port)} closed the connection without an answer"
    return CheckResult(health=Health.UNREACHABLE, detail=detail)


def _build_http_request(host_name: str, port: int, path: str) -> bytes:
    # The same encoding as for the DNS lookup.
    host = host_name if host_name.isascii() else host_name.encode("idna").decode("ascii")
    lines = (
        f"GET {quote(path, safe=_SAFE_URL_CHARACTERS)} HTTP/1.1",
        f"Host: {join_address(host, port)}",
        "User-Agent: quaestor-probe",
        "Accept: */*",
        "Connection: close",
    )
    return "".join(f"{line}\r\n" for line in (*lines, "")).encode("ascii")


async def _read_status_line(reader: asyncio.StreamReader) -> bytes:
    """Read the status line of an HTTP response with its line break, or whatever came instead."""
    try:
        return await reader.readuntil(b"\n")
    except asyncio.IncompleteReadError as error:
        return error.partial
    except asyncio.LimitOverrunError:
        return await reader.read(MAX_LINE_BYTES)


async def _discard_rest_of_response(reader: asyncio.StreamReader) -> None:
    # The status is known, so the rest of the answer cannot change the verdict.
    with suppress(TimeoutError, OSError, asyncio.IncompleteReadError):
        async with asyncio.timeout(RESPONSE_DISCARD_TIMEOUT_S):
            await reader.readexactly(RESPONSE_DISCARD_MAX_BYTES)


def _evaluate_http_status_line(path: str, line: bytes) -> CheckResult:
    found = _STATUS_LINE.fullmatch(line)
    if found is None:
        answer = to_printable_line(line.decode("latin-1").strip())
        return CheckResult(health=Health.NOT_SERVING, detail=f'the answer is not HTTP: "{answer}"')
    status = int(found[1])
    health = Health.SERVING if 200 <= status < 400 else Health.NOT_SERVING  # noqa: PLR2004 - RFC 9110's classes
    return CheckResult(health=health, detail=to_printable_line(f"GET {path} is answered with status {status}"))


_hanging_probe_command_starts: dict[
    tuple[str, str | None], tuple[bounded.BackgroundCall[subprocess.Popen[bytes]], str]
] = {}
"""The attempts to start a probe command that still hung when their health check ended.

The key is the command and its working directory. The value is the hanging call and the path that it waits for. This is
a global, because the probe object of a failing member is created anew for each check.
"""


class CommandProbe:
    """Runs one command for each check, never twice at the same time. Belongs to one asyncio loop."""

    def __init__(self, target: NonGrpcProbeTarget) -> None:
        """Prepare the target's command, which is split like in a shell but run without one.

        Placeholders are also replaced in the target's variables. These are added to the environment of this process,
        without its secrets.
        """
        self._target, self._command = target, target.probe_spec.command
        self._environment = {name: self._fill_placeholders(text) for name, text in target.environment.items()}
        self._running_command: _RunningCommand | None = None
        self._is_starting = False
        self._last_path_accessed_for_start = ""
        """The last path that was accessed to start the command. It is named if the start hangs."""

    async def run_check(self, *, timeout_s: float) -> CheckResult:
        """Check whether the command exits with code 0 in time. After the timeout, its whole process group is killed."""
        try:
            async with AwakeTimeout(timeout_s):
                if self._running_command is not None:
                    await self._running_command.exit_event.wait()
                self._running_command = _RunningCommand(await self._start_command_on_thread())
                await self._running_command.exit_event.wait()
        except TimeoutError:
            if self._is_starting:
                return CheckResult(
                    health=Health.TIMEOUT,
                    detail=to_printable_line(str(UnresponsiveError(self._last_path_accessed_for_start))),
                )
            return CheckResult(health=Health.TIMEOUT, detail=f"the command did not end within {timeout_s:g} s")
        except (OSError, ValueError) as error:
            # ValueError: an unclosed quote, a NUL, or `=` in a variable's name.
            return CheckResult(
                health=Health.NOT_SERVING, detail=f"the command cannot be run: {_explain_start_failure(error)}"
            )
        finally:
            await self._kill_running_command()
        return _evaluate_command_exit(self._running_command)

    async def _start_command_on_thread(self) -> subprocess.Popen[bytes]:
        """Start the probe command on a thread.

        A start left from an earlier check is awaited first, so that none pile up.
        """
        key, self._is_starting = (self._command, self._target.working_directory), True
        if (late := _hanging_probe_command_starts.get(key)) is not None:
            self._last_path_accessed_for_start = late[1]
            await _wait_for_background_call(late[0])
            _hanging_probe_command_starts.pop(key, None)
        call = bounded.BackgroundCall(self._spawn_command)
        try:
            await _wait_for_background_call(call)
        except asyncio.CancelledError:
            call.abandon_and_clean_up_result(_kill_abandoned_process)
            _hanging_probe_command_starts[key] = call, self._last_path_accessed_for_start
            # The command may run already, and must have ended when the probes are closed.
            with suppress(TimeoutError):
                async with asyncio.timeout(KILLED_COMMAND_EXIT_TIMEOUT_S):
                    await _wait_for_background_call(call)
            raise
        self._is_starting = False
        return call.get_result()

    def _fill_placeholders(self, text: str) -> str:
        target = self._target
        return fill_placeholders(
            text, host_name=target.host_name, port=target.port, number=target.member_number, value=target.member_value
        )

    def _spawn_command(self) -> subprocess.Popen[bytes]:
        self._last_path_accessed_for_start = next((link for link, _ in self._target.links), self._command)
        moved = find_retargeted_links(self._target.links)
        arguments = [
            replace_symlinks_with_targets(self._fill_placeholders(argument), moved)
            for argument in shlex.split(self._command)
        ]
        if not arguments:
            raise ValueError("it is empty")
        given = self._target.working_directory
        directory = None if given is None else replace_symlinks_with_targets(given, moved)
        for path in filter(None, (directory, arguments[0])):
            self._last_path_accessed_for_start = path
            if spawning.POPEN_BLOCKS_THREADS or path is directory:
                bounded.wait_for_file_system_response(shutil.which(path) or path)
        return subprocess.Popen(
            arguments,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            bufsize=0,
            env={
                **remove_pwd_variables_that_may_hang(remove_uninheritable_variables(os.environ), directory),
                **{name: replace_symlinks_with_targets(value, moved) for name, value in self._environment.items()},
            },
            cwd=directory,
            start_new_session=True,
        )

    async def _kill_running_command(self) -> None:
        if self._running_command is None or self._running_command.exit_event.is_set():
            return
        self._running_command.kill()
        # If it takes longer, it is reaped when it ends, and before the next one starts.
        with suppress(TimeoutError):
            async with asyncio.timeout(KILLED_COMMAND_EXIT_TIMEOUT_S):
                await self._running_command.exit_event.wait()


async def _wait_for_background_call(call: bounded.BackgroundCall[subprocess.Popen[bytes]]) -> None:
    loop, ended = asyncio.get_running_loop(), asyncio.Event()

    def wake() -> None:
        # The loop may have ended meanwhile.
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(ended.set)

    call.add_done_callback(wake)
    await ended.wait()


def _kill_abandoned_process(process: subprocess.Popen[bytes]) -> None:
    with process:
        os.killpg(process.pid, signal.SIGKILL)


class _RunningCommand:
    """A running command. It is reaped when it ends, even if the check has been cancelled."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self.exit_event = asyncio.Event()
        self.output = b""
        """The last bytes of the command's output."""
        self._process = process
        assert process.stdout is not None  # noqa: S101 - tells the type checker of stdout=PIPE
        self._stdout = process.stdout.fileno()
        try:
            self._pidfd = system_calls.pidfd_open(process.pid)
        except OSError:
            with process:
                process.kill()
            raise
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(self._pidfd, self._reap)
        os.set_blocking(self._stdout, False)
        self._loop.add_reader(self._stdout, self._read_output)

    @property
    def exit_code(self) -> int:
        """The command's exit code, or the negated number of the signal that killed it.

        This is the same as `subprocess.Popen.returncode`.
        """
        return self._process.returncode

    def kill(self) -> None:
        """Kill the command's process group. Call this only before the command is reaped."""
        # A process of another user cannot be killed. If it ends by itself, it is reaped as usual.
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self._process.pid, signal.SIGKILL)

    def _read_output(self) -> None:
        try:
            piece = os.read(self._stdout, PIPE_CAPACITY_BYTES)
        except BlockingIOError:
            return
        if not piece:
            self._loop.remove_reader(self._stdout)
        output = self.output + piece
        # The ellipsis tells the supervisor's mask that the beginning of a secret may be missing.
        self.output = output if len(output) <= OUTPUT_TAIL_BYTES else b"..." + output[-OUTPUT_TAIL_BYTES:]

    def _reap(self) -> None:
        # Until it is reaped, no other process can have its pid, which is also the id of the group.
        self.kill()
        # Do not wait for the output of processes that have left the group.
        self._read_output()
        self._loop.remove_reader(self._stdout)
        self._loop.remove_reader(self._pidfd)
        with self._process:
            os.close(self._pidfd)
        self.exit_event.set()


def _evaluate_command_exit(run: _RunningCommand) -> CheckResult:
    if run.exit_code == 0:
        return CheckResult(health=Health.SERVING, detail="the command exits with code 0")
    lines = run.output.decode("utf-8", errors="replace").strip().splitlines()
    last_line = f": {to_printable_line(lines[-1].strip())}" if lines else ""
    return CheckResult(health=Health.NOT_SERVING, detail=f"the command {_describe_exit(run.exit_code)}{last_line}")


def _explain_start_failure(error: OSError | ValueError) -> str:
    if not isinstance(error, OSError):
        return to_printable_line(str(error))
    if error.filename is None:
        return to_printable_line(error.strerror)
    return to_printable_line(f"{error.filename}: {error.strerror}")


def _describe_exit(exit_code: int) -> str:
    if exit_code > 0:
        return f"exited with code {exit_code}"
    return f"was killed by {format_signal_name(-exit_code)}"
