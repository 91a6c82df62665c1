"""Health checks of members that do not speak gRPC: by TCP connection, by HTTP, or by command.

`PlainProbes` has the interface of `HealthWatch`.

- TCP: the server accepts a connection.
- HTTP: GET is answered with a status from 200 to 399 (RFC 9110, section 15). The code needs little more than the
  status line, while an HTTP client library would also follow redirects and keep connections.
- Command: it exits with code 0 in time. It runs in its own session and is reaped through its pidfd. asyncio's
  subprocesses are reaped the moment they end, and then the rest of their process group can no longer be killed safely.
"""

from __future__ import annotations

import asyncio
import os
import re
import shlex
import signal
import ssl
import subprocess
import time
import zlib
from collections.abc import Awaitable, Callable, Coroutine, Hashable, Mapping
from contextlib import suppress
from dataclasses import asdict, field, replace
from functools import partial
from http import HTTPStatus
from typing import Any, Generic
from urllib.parse import quote

from quaestor_actors.adapters.connections.awake_timeout import AwakeTimeout
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.connections.process_relay import ProcessRelay
from quaestor_actors.adapters.connections.server_connection import to_printable_line
from quaestor_actors.adapters.connections.tcp import MAX_LINE_BYTES, describe_connection_error, open_tcp_connection
from quaestor_actors.adapters.connections.tls import load_client_context
from quaestor_actors.adapters.health.grpc_health import HealthReport, Key
from quaestor_actors.adapters.members.launching import drop_risky_pwd, drop_uninherited
from quaestor_actors.core.location import ClientTls, join_address
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.placeholders import fill_placeholders
from quaestor_actors.core.probe import AUTO_PATH, HEALTH_PATHS, ProbeKind, ProbeSpec
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded, system_calls
from quaestor_actors.util.backoff import grow_delay
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.directory_names import find_retargeted_links, follow_links
from quaestor_actors.util.signal_names import format_signal_name

MAX_CONCURRENT_CHECKS = 32
"""Others wait, and their timeouts start after the wait."""
MAX_PERMIT_S = 1.0
"""Then a check no longer counts. Otherwise the hung members of one agent would delay the checks of all."""
STARTUP_DELAYS_S = (0.02, 1.0)
"""The first and the longest delay until a target serves. It doubles each time, up to the target's interval."""
COMMAND_STARTUP_DELAYS_S = (0.1, 2.0)
"""A command costs more than a connection."""
MAX_UNREACHABLE_DELAY_S = 1.0
"""A refused connection costs almost nothing."""
REST_MAX_BYTES = 65_536
REST_TIMEOUT_S = 0.2
"""The rest of an HTTP response is read within these limits, because a server that is cut off logs errors."""
OUTPUT_TAIL_BYTES = 4_096
"""Kept of a command's output, to quote its last line."""
PIPE_CAPACITY_BYTES = 65_536
"""See pipe(7). One read empties the pipe."""
KILL_TIMEOUT_S = 1.0
"""A killed command normally ends within milliseconds, but the kernel may delay it."""

_STATUS_LINE = re.compile(rb"HTTP/1\.[01] ([1-9][0-9]{2})(?: .*)?\r?\n", re.DOTALL)
_UNREADY_BODY = re.compile(
    rb'[^{]*\{[^{]*?"status"\s*:\s*"(starting|loading|initiali[sz]ing|not.?ready|setup.failed|defunct|unhealthy)',
    re.IGNORECASE,
)
"""A JSON object whose own `status` says so. Some servers answer with 200 whatever their state is."""
_UNKNOWN_PATH = "/quaestor-probe"
_UNREADY_STATUSES = HTTPStatus.BAD_GATEWAY, HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT

# Characters with a meaning in a request target stay. Everything else, above all line breaks, is percent-encoded.
_SAFE_URL_CHARACTERS = "/?:@!$&'()*+,;=~%[]"


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckResult:
    health: Health
    detail: str
    """One printable line for users."""
    status: int = field(default=0, compare=False)
    """That of an HTTP answer, like `body`."""
    body: bytes = field(default=b"", repr=False, compare=False)


Check = Callable[[], Awaitable[CheckResult]]


@dataclass(frozen=True, slots=True, kw_only=True)
class PlainTarget:
    probe_spec: ProbeSpec
    """Its own interval and timeout are ignored."""
    host_name: str
    port: int | None = None
    interval_s: float
    """The wait after each check, once the target has served."""
    timeout_s: float
    environment: Mapping[str, str] = field(default_factory=dict, repr=False)
    """Added to that of a command. It may hold secrets."""
    working_directory: str | None = None
    links: tuple[tuple[str, str], ...] = ()
    """Each symlink in the command's paths, with the directory that the command keeps using if the link is moved."""
    use_tls: bool = False
    """An http probe then requires a trusted certificate for `host_name`."""
    tls: ClientTls = field(default_factory=ClientTls)
    process: ProcessId | None = None
    """The one to check, if several share the port."""
    member_number: int | None = None
    member_value: str | None = None

    def __post_init__(self) -> None:
        if self.probe_spec.kind not in {ProbeKind.TCP, ProbeKind.HTTP, ProbeKind.EXEC}:
            raise ValueError(f"probe {self.probe_spec.kind} is not a plain probe: use tcp, http or exec")
        if self.port is None and self.probe_spec.kind is not ProbeKind.EXEC:
            raise ValueError(f"probe {self.probe_spec.kind} needs a port")


class TargetTasks(Generic[Key]):
    """The base of a checker that has one task for each target, under the caller's key."""

    def __init__(self, loop: LoopThread) -> None:
        self._loop = loop
        self._tasks: dict[Key, asyncio.Task[None]] = {}
        self._cancelled: set[asyncio.Task[None]] = set()

    def _replace_task(self, key: Key, work: Coroutine[Any, Any, None]) -> None:
        self.remove(key)
        self._tasks[key] = self._loop.spawn(work)

    def remove(self, key: Key) -> None:
        if (task := self._tasks.pop(key, None)) is not None:
            task.cancel()
            self._cancelled.add(task)
            task.add_done_callback(self._cancelled.discard)

    async def close(self) -> None:
        """Return when every connection is closed, and every command is killed and has ended."""
        for key in list(self._tasks):
            self.remove(key)
        if self._cancelled:
            await asyncio.wait(list(self._cancelled))


class PlainProbes(TargetTasks[Key]):
    """Checks any number of targets. Call all methods on the loop.

    `on_report` runs there, after a target's first check and whenever its health or detail changes, but never after its
    removal. `on_check` gets the duration of each check, answered or not.
    """

    def __init__(
        self,
        *,
        loop: LoopThread,
        on_report: Callable[[HealthReport[Key]], None],
        on_check: Callable[[Key, float], None] | None = None,
    ) -> None:
        super().__init__(loop)
        self._on_report, self._on_check = on_report, on_check
        self._permits = asyncio.Semaphore(MAX_CONCURRENT_CHECKS)

    def add(self, key: Key, target: PlainTarget) -> None:
        self._replace_task(key, self._probe(key, target))

    async def _probe(self, key: Key, target: PlainTarget) -> None:
        if target.process is None:
            await self._report_changes(key, target, _build_check(target))
            return
        async with ProcessRelay(target.process, target.host_name, target.port or 0) as relay:
            check = _build_check(replace(target, port=relay.port))
            await self._report_changes(key, target, partial(_check_through, relay, target, check))

    async def _report_changes(self, key: Key, target: PlainTarget, check: Check) -> None:
        last: CheckResult | None = None

        def report(result: CheckResult) -> None:
            nonlocal last
            if result != last:
                last = result
                self._on_report(HealthReport(key=key, health=result.health, detail=result.detail, services=()))

        await check_periodically(target, partial(self._check_with_permit, key, check), report, _choose_phase(key))

    async def _check_with_permit(self, key: Key, check: Check) -> CheckResult:
        await self._permits.acquire()
        began, has_permit = time.monotonic(), True

        def release() -> None:
            nonlocal has_permit
            if has_permit:
                has_permit = False
                self._permits.release()

        timer = asyncio.get_running_loop().call_later(MAX_PERMIT_S, release)
        try:
            return await check()
        finally:
            timer.cancel()
            release()
            if self._on_check is not None:
                self._on_check(key, time.monotonic() - began)


async def check_periodically(
    target: PlainTarget, check: Check, on_result: Callable[[CheckResult], None], phase: float
) -> None:
    """Check often until the target first serves. Then wait for the fraction `phase` of its interval, and keep that."""
    delay_s, longest_s = COMMAND_STARTUP_DELAYS_S if target.probe_spec.kind is ProbeKind.EXEC else STARTUP_DELAYS_S
    while True:
        on_result(result := await check())
        if result.health is Health.SERVING:
            break
        await asyncio.sleep(delay_s)
        delay_s = grow_delay(delay_s, max_s=min(longest_s, target.interval_s))
    await asyncio.sleep(target.interval_s * phase)
    recheck_s = min(target.interval_s, MAX_UNREACHABLE_DELAY_S)
    while True:
        on_result(result := await check())
        await asyncio.sleep(recheck_s if result.health is Health.UNREACHABLE else target.interval_s)


def _choose_phase(key: Hashable) -> float:
    """Stagger the checks. Unlike `hash`, this is the same in every process."""
    return zlib.crc32(repr(key).encode()) / 2**32


def _build_check(target: PlainTarget) -> Check:
    if target.probe_spec.kind is ProbeKind.EXEC:
        return partial(CommandProbe(target).run_check, timeout_s=target.timeout_s)
    # The target has ensured that there is a port.
    port = target.port or 0
    if target.probe_spec.kind is ProbeKind.TCP:
        return partial(check_tcp_connect, target.host_name, port, timeout_s=target.timeout_s)
    if target.probe_spec.path == AUTO_PATH:
        return _PathFinder(partial(_check_http, target, port)).check
    return partial(_check_http, target, port, target.probe_spec.path)


async def _check_through(relay: ProcessRelay, target: PlainTarget, check: Check) -> CheckResult:
    """Check one of several processes on a port, to which the relay forwards the connection."""
    if (obstacle := await relay.explain_unreachable()) is not None:
        return _unreachable(target.host_name, target.port or 0, obstacle)
    result = await check()
    return replace(result, detail=relay.hide_port(result.detail))


# TCP and HTTP


async def check_tcp_connect(
    host_name: str, port: int, *, timeout_s: float, tls: ClientTls | None = None
) -> CheckResult:
    """With `tls`, the server must also show a certificate that is valid for `host_name`."""
    try:
        context = _load_context(tls)
        async with AwakeTimeout(timeout_s), open_tcp_connection(host_name, port, tls=context):
            return CheckResult(health=Health.SERVING, detail="accepts connections")
    except (OSError, OperationError) as error:
        return _judge_error(error, host_name, port, timeout_s)


def _load_context(tls: ClientTls | None) -> ssl.SSLContext | None:
    """Each check calls this, because the files may change."""
    return None if tls is None else load_client_context(**asdict(tls))


def _judge_error(error: OSError | OperationError, host_name: str, port: int, timeout_s: float) -> CheckResult:
    if isinstance(error, OperationError):
        return CheckResult(health=Health.UNREACHABLE, detail=to_printable_line(str(error)))
    if isinstance(error, TimeoutError):
        return CheckResult(health=Health.TIMEOUT, detail=f"no answer within {timeout_s:g} s")
    return _unreachable(host_name, port, describe_connection_error(error))


def _unreachable(host_name: str, port: int, cause: str) -> CheckResult:
    return CheckResult(health=Health.UNREACHABLE, detail=f"{cause} (connection to {join_address(host_name, port)})")


class _PathFinder:
    """Checks a server whose health path is not known. One that has none serves once it gives any answer of its own."""

    def __init__(self, ask: Callable[[str], Awaitable[CheckResult]]) -> None:
        self._ask, self._path, self._has_passed = ask, HEALTH_PATHS[0], False

    async def check(self) -> CheckResult:
        """A server that loads may say 503 for a path that it does not have, so the search goes on until one passes."""
        later = () if self._has_passed else (each for each in HEALTH_PATHS if each != self._path)
        for path in self._path, *later, "/":
            result = await self._ask(path)
            if path == "/" and result.status and result.status not in _UNREADY_STATUSES:
                result = replace(result, health=Health.SERVING)
            elif result.health is Health.SERVING and (found := _UNREADY_BODY.match(result.body)):
                detail = to_printable_line(f'GET {path} is answered with the status "{found[1].decode("latin-1")}"')
                result = CheckResult(health=Health.NOT_SERVING, detail=detail)
            if self._has_passed or path == "/" or not await self._is_missing(result.status):
                break
        self._has_passed |= result.health is Health.SERVING
        self._path = path if self._has_passed or path != "/" else HEALTH_PATHS[0]
        return result

    async def _is_missing(self, status: int) -> bool:
        if status == HTTPStatus.INTERNAL_SERVER_ERROR:
            # Some handlers take every path for a call, and fail without its input.
            return (await self._ask(_UNKNOWN_PATH)).status == status
        return status >= HTTPStatus.MULTIPLE_CHOICES and status not in _UNREADY_STATUSES


async def _check_http(target: PlainTarget, port: int, path: str) -> CheckResult:
    host_name, timeout_s, rest = target.host_name, target.timeout_s, b""
    try:
        tls = _load_context(target.tls if target.use_tls else None)
        async with AwakeTimeout(timeout_s) as limit, open_tcp_connection(host_name, port, tls=tls) as (reader, writer):
            writer.write(_build_request(host_name, port, path))
            line = await _read_status_line(reader)
            limit.cancel()
            if line.endswith(b"\n"):
                rest = await _read_rest(reader)
    except (OSError, OperationError) as error:
        return _judge_error(error, host_name, port, timeout_s)
    if line:
        return replace(_judge_status_line(path, line), body=rest.partition(b"\r\n\r\n")[2])
    detail = f"{join_address(host_name, port)} closed the connection without an answer"
    return CheckResult(health=Health.UNREACHABLE, detail=detail)


def _build_request(host_name: str, port: int, path: str) -> bytes:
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
    """Return it with its line break, or whatever came instead."""
    try:
        return await reader.readuntil(b"\n")
    except asyncio.IncompleteReadError as error:
        return error.partial
    except asyncio.LimitOverrunError:
        return await reader.read(MAX_LINE_BYTES)


async def _read_rest(reader: asyncio.StreamReader) -> bytes:
    rest = b""
    with suppress(TimeoutError, OSError):
        async with asyncio.timeout(REST_TIMEOUT_S):
            while len(rest) < REST_MAX_BYTES and (piece := await reader.read(REST_MAX_BYTES - len(rest))):
                rest += piece
    return rest


def _judge_status_line(path: str, line: bytes) -> CheckResult:
    found = _STATUS_LINE.fullmatch(line)
    if found is None:
        answer = to_printable_line(line.decode("latin-1").strip())
        return CheckResult(health=Health.NOT_SERVING, detail=f'the answer is not HTTP: "{answer}"')
    status = int(found[1])
    health = Health.SERVING if 200 <= status < 400 else Health.NOT_SERVING  # noqa: PLR2004 - RFC 9110's classes
    detail = to_printable_line(f"GET {path} is answered with status {status}")
    return CheckResult(health=health, detail=detail, status=status)


# Commands

_hung_starts: dict[tuple[str, str | None], tuple[bounded.BackgroundCall[subprocess.Popen[bytes]], str]] = {}
"""The starts that outlasted their check, by command and directory, each with the path that it waits for.

It is a global, because a failing member gets a new `CommandProbe` for each check.
"""


class CommandProbe:
    """Runs a command for each check, never twice at the same time. It belongs to one loop.

    The command is split like in a shell, but runs without one. It inherits the environment, without the secrets.
    """

    def __init__(self, target: PlainTarget) -> None:
        self._target, self._command = target, target.probe_spec.command
        self._environment = {name: self._fill(text) for name, text in target.environment.items()}
        self._run: _Run | None = None
        self._is_starting = False
        self._last_path = ""
        """The last one that the start has accessed. It is named if the start hangs."""

    async def run_check(self, *, timeout_s: float) -> CheckResult:
        """After the timeout, the command's whole process group is killed."""
        try:
            async with AwakeTimeout(timeout_s):
                if self._run is not None:
                    await self._run.ended.wait()
                self._run = _Run(await self._start_on_thread())
                await self._run.ended.wait()
        except TimeoutError:
            if self._is_starting:
                detail = to_printable_line(str(UnresponsiveError(self._last_path)))
                return CheckResult(health=Health.TIMEOUT, detail=detail)
            return CheckResult(health=Health.TIMEOUT, detail=f"the command did not end within {timeout_s:g} s")
        except (OSError, ValueError) as error:
            # ValueError: an unclosed quote, a NUL, or `=` in a variable's name.
            return CheckResult(health=Health.NOT_SERVING, detail=f"the command cannot be run: {_explain(error)}")
        finally:
            await self._kill()
        return self._run.judge()

    async def _start_on_thread(self) -> subprocess.Popen[bytes]:
        self._is_starting = True
        key = self._command, self._target.working_directory
        if (hung := _hung_starts.get(key)) is not None:
            # So that none pile up.
            earlier, self._last_path = hung
            await _wait_for(earlier)
            _hung_starts.pop(key, None)
        call = bounded.BackgroundCall(self._spawn)
        try:
            await _wait_for(call)
        except asyncio.CancelledError:
            call.abandon(_kill_abandoned)
            _hung_starts[key] = call, self._last_path
            # The command may run already, and must have ended when the probes are closed.
            with suppress(TimeoutError):
                async with asyncio.timeout(KILL_TIMEOUT_S):
                    await _wait_for(call)
            raise
        self._is_starting = False
        return call.get_result()

    def _fill(self, text: str) -> str:
        target = self._target
        return fill_placeholders(
            text, host_name=target.host_name, port=target.port, number=target.member_number, value=target.member_value
        )

    def _spawn(self) -> subprocess.Popen[bytes]:
        self._last_path = next((link for link, _ in self._target.links), self._command)
        moved = find_retargeted_links(self._target.links)
        arguments = [follow_links(self._fill(each), moved) for each in shlex.split(self._command)]
        if not arguments:
            raise ValueError("it is empty")
        given = self._target.working_directory
        directory = None if given is None else follow_links(given, moved)
        if directory:
            self._last_path = directory
            bounded.await_answer(directory)
        self._last_path = arguments[0]
        return subprocess.Popen(
            arguments,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            bufsize=0,
            env={
                **drop_risky_pwd(drop_uninherited(os.environ), directory),
                **{name: follow_links(value, moved) for name, value in self._environment.items()},
            },
            cwd=directory,
            start_new_session=True,
        )

    async def _kill(self) -> None:
        if self._run is None or self._run.ended.is_set():
            return
        self._run.kill()
        # If it takes longer, it is reaped when it ends, and before the next one starts.
        with suppress(TimeoutError):
            async with asyncio.timeout(KILL_TIMEOUT_S):
                await self._run.ended.wait()


async def _wait_for(call: bounded.BackgroundCall[subprocess.Popen[bytes]]) -> None:
    loop, ended = asyncio.get_running_loop(), asyncio.Event()

    def wake() -> None:
        # The loop may have ended meanwhile.
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(ended.set)

    call.add_done_callback(wake)
    await ended.wait()


def _kill_abandoned(process: subprocess.Popen[bytes]) -> None:
    with process:
        os.killpg(process.pid, signal.SIGKILL)


class _Run:
    """A running command. It is reaped when it ends, even if the check has been cancelled."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self.ended = asyncio.Event()
        self._tail = b""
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

    def judge(self) -> CheckResult:
        if (code := self._process.returncode) == 0:
            return CheckResult(health=Health.SERVING, detail="the command exits with code 0")
        end = f"exited with code {code}" if code > 0 else f"was killed by {format_signal_name(-code)}"
        lines = self._tail.decode("utf-8", errors="replace").strip().splitlines()
        last_line = f": {to_printable_line(lines[-1].strip())}" if lines else ""
        return CheckResult(health=Health.NOT_SERVING, detail=f"the command {end}{last_line}")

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
        output = self._tail + piece
        # The ellipsis tells the supervisor's mask that the beginning of a secret may be missing.
        self._tail = output if len(output) <= OUTPUT_TAIL_BYTES else b"..." + output[-OUTPUT_TAIL_BYTES:]

    def _reap(self) -> None:
        # Until it is reaped, no other process can have its pid, which is also the id of the group.
        self.kill()
        # Do not wait for the output of processes that have left the group.
        self._read_output()
        self._loop.remove_reader(self._stdout)
        self._loop.remove_reader(self._pidfd)
        with self._process:
            os.close(self._pidfd)
        self.ended.set()


def _explain(error: OSError | ValueError) -> str:
    if not isinstance(error, OSError):
        return to_printable_line(str(error))
    if error.filename is None:
        return to_printable_line(error.strerror)
    return to_printable_line(f"{error.filename}: {error.strerror}")
