"""Health checks of members that do not speak gRPC: by TCP connection, by HTTP, or by command.

`PlainProbes` has the interface of `HealthWatch`. It checks each target often until the target serves for the first
time, then at its interval.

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
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from typing import Generic, TypeVar
from urllib.parse import quote

from quaestor_actors.adapters.connections.awake_timeout import AwakeTimeout
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.connections.process_relay import ProcessRelay
from quaestor_actors.adapters.connections.server_connection import brief
from quaestor_actors.adapters.connections.tcp import LINE_LIMIT, cause_of, connection
from quaestor_actors.adapters.connections.tls import client_context
from quaestor_actors.adapters.health.grpc_health import HealthReport
from quaestor_actors.adapters.machine import spawning
from quaestor_actors.adapters.members.launching import for_directory, without_secrets
from quaestor_actors.core.location import ClientTls, join_address
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.placeholders import filled
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded, system_calls
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.directory_names import followed, moved_away

CHECKS_AT_ONCE = 32
"""The limit of simultaneous checks. Others wait, and their timeouts start after the wait."""

LONGEST_TURN_S = 1.0
"""A check that takes longer no longer counts. Else the hung members of one agent would delay the checks of all."""

FIRST_PAUSE_S = 0.02

LAST_PAUSE_S = 1.0
"""The pause between two checks of a target that has not served yet. It doubles up to the last pause or the interval."""

FIRST_RUN_PAUSE_S = 0.1

LAST_RUN_PAUSE_S = 2.0
"""The same for commands, because running a command costs more than connecting."""

AWAY_PAUSE_S = 1.0
"""The longest pause for a server that could not be reached, because a refused connection costs almost nothing."""

FAREWELL_BYTES = 65_536

FAREWELL_S = 0.2
"""The limits for reading and discarding the rest of an answer. A server whose answer is cut off logs errors."""

OUTPUT_BYTES = 4_096
"""The end of a command's output that is kept, to quote its last line."""

PIPE_BYTES = 65_536
"""The capacity of a pipe (pipe(7)), so that one read empties it."""

KILL_WAIT_S = 1.0
"""The longest wait for a killed command. It normally ends within milliseconds, but the kernel may delay it."""

_STATUS_LINE = re.compile(rb"HTTP/1\.[01] ([1-9][0-9]{2})(?: .*)?\r?\n", re.DOTALL)

# Letters with a meaning in a request target stay. Everything else, above all line breaks, is percent-encoded.
_TARGET_LETTERS = "/?:@!$&'()*+,;=~%[]"

Key = TypeVar("Key", bound=Hashable)


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """The result of one check."""

    health: Health
    detail: str
    """The reason, as one printable line for users."""


Check = Callable[[], Awaitable[Verdict]]


@dataclass(frozen=True, slots=True, kw_only=True)
class PlainTarget:
    """What to check, and how often."""

    spec: ProbeSpec
    """The probe, of kind tcp, http or exec. The fields below replace its interval and timeout."""
    host_name: str
    port: int | None = None
    """Required, except for commands."""
    interval_s: float
    """The pause after each check, once the target has served."""
    timeout_s: float
    """The timeout of one check."""
    environment: Mapping[str, str] = field(default_factory=dict, repr=False)
    """Added to the environment of a command. May hold secrets."""
    working_directory: str | None = None
    """The working directory of a command; None: that of this process."""
    links: tuple[tuple[str, str], ...] = ()
    """Links in the paths of a command, each with the folder behind it, which counts even if they lead elsewhere now."""
    use_tls: bool = False
    """For kind http: use HTTPS, and require a trusted certificate for `host_name`."""
    tls: ClientTls = field(default_factory=ClientTls)
    """Used with `use_tls`."""
    process: ProcessId | None = None
    """The port is shared: only this process counts."""

    def __post_init__(self) -> None:
        """Check the kind and the port.

        Raises:
            ValueError: The kind is none of the three, or the port is missing.
        """
        if self.spec.kind not in {ProbeKind.TCP, ProbeKind.HTTP, ProbeKind.EXEC}:
            raise ValueError(f"probe {self.spec.kind} is not a plain probe: use tcp, http or exec")
        if self.port is None and self.spec.kind is not ProbeKind.EXEC:
            raise ValueError(f"probe {self.spec.kind} needs a port")


class PlainProbes(Generic[Key]):
    """Checks any number of targets and reports every change of their health.

    Call all methods on the loop (`LoopThread.post`). `on_report` runs there, after a target's first check and whenever
    its health or detail changes. It is never called for a target that was removed, even if a check was still running.
    """

    def __init__(
        self,
        *,
        loop: LoopThread,
        on_report: Callable[[HealthReport[Key]], None],
        on_check: Callable[[Key, float], None] | None = None,
    ) -> None:
        """Start without targets; `on_check` gets the target and the duration of each check, answered or not."""
        self._loop = loop
        self._on_report = on_report
        self._on_check = on_check
        self._tasks: dict[Key, asyncio.Task[None]] = {}
        self._ending: set[asyncio.Task[None]] = set()
        self._last: dict[Key, HealthReport[Key]] = {}
        self._turns = asyncio.Semaphore(CHECKS_AT_ONCE)

    def add(self, key: Key, target: PlainTarget) -> None:
        """Check a target under a key of the caller; it replaces the previous target of the key."""
        self.remove(key)
        self._tasks[key] = self._loop.spawn(self._run(key, target))

    def remove(self, key: Key) -> None:
        """Stop checking a target, and kill its running command; no effect if the key is unknown."""
        task = self._tasks.pop(key, None)
        if task is None:
            return
        self._last.pop(key, None)
        task.cancel()
        self._ending.add(task)
        task.add_done_callback(self._ending.discard)

    async def close(self) -> None:
        """Stop all checks, and return when every connection is closed and every command has ended."""
        for key in list(self._tasks):
            self.remove(key)
        if self._ending:
            await asyncio.wait(list(self._ending))

    async def _run(self, key: Key, target: PlainTarget) -> None:
        if target.process is None:
            await self._check_regularly(key, target, self._check_of(target))
            return
        async with ProcessRelay(target.process, target.host_name, target.port or 0) as relay:
            check = self._check_of(replace(target, port=relay.port))
            await self._check_regularly(key, target, partial(_check_behind, relay, target, check))

    async def _check_regularly(self, key: Key, target: PlainTarget, check: Check) -> None:
        probe = PlainProbe(
            target=target,
            check=partial(self._in_turn, key, check),
            spread=_spread(key),
            heard=partial(self._heard, key),
        )
        await probe.run()

    def _check_of(self, target: PlainTarget) -> Check:
        if target.spec.kind is ProbeKind.EXEC:
            command = CommandProbe(
                target.spec.command,
                host_name=target.host_name,
                port=target.port,
                environment=target.environment,
                working_directory=target.working_directory,
                links=target.links,
            )
            return partial(command.succeeds, timeout_s=target.timeout_s)
        # PlainTarget ensures that there is one.
        port = target.port or 0
        if target.spec.kind is ProbeKind.TCP:
            return partial(accepts_connections, target.host_name, port, timeout_s=target.timeout_s)
        return partial(_get, target, port)

    async def _in_turn(self, key: Key, check: Check) -> Verdict:
        await self._turns.acquire()
        began, has_turn = time.monotonic(), True

        def end_turn() -> None:
            nonlocal has_turn
            if has_turn:
                has_turn = False
                self._turns.release()

        timer = asyncio.get_running_loop().call_later(LONGEST_TURN_S, end_turn)
        try:
            return await check()
        finally:
            timer.cancel()
            end_turn()
            if self._on_check is not None:
                self._on_check(key, time.monotonic() - began)

    def _heard(self, key: Key, verdict: Verdict) -> None:
        report = HealthReport(key=key, health=verdict.health, detail=verdict.detail, services=())
        if report != self._last.get(key):
            self._last[key] = report
            self._on_report(report)


class PlainProbe:
    """Checks one target again and again. Belongs to one asyncio loop."""

    def __init__(self, *, target: PlainTarget, check: Check, spread: float, heard: Callable[[Verdict], None]) -> None:
        """Take the settings; `run` checks until it is cancelled.

        Args:
            target: What to check, and how often.
            check: Checks once.
            spread: The share of the interval, 0 to 1, before the first check after the target has begun to serve.
            heard: Called with every verdict.
        """
        self._target = target
        self._check = check
        self._spread = spread
        self._heard = heard

    async def run(self) -> None:
        """Check often until the target serves for the first time, then at its interval."""
        await self._until_serving()
        await asyncio.sleep(self._target.interval_s * self._spread)
        while True:
            verdict = await self._check()
            self._heard(verdict)
            await asyncio.sleep(self._pause_after(verdict))

    async def _until_serving(self) -> None:
        is_command = self._target.spec.kind is ProbeKind.EXEC
        pause = FIRST_RUN_PAUSE_S if is_command else FIRST_PAUSE_S
        last_pause = min(LAST_RUN_PAUSE_S if is_command else LAST_PAUSE_S, self._target.interval_s)
        while True:
            verdict = await self._check()
            self._heard(verdict)
            if verdict.health is Health.SERVING:
                return
            await asyncio.sleep(pause)
            pause = min(pause * 2, last_pause)

    def _pause_after(self, verdict: Verdict) -> float:
        if verdict.health is Health.UNREACHABLE:
            return min(self._target.interval_s, AWAY_PAUSE_S)
        return self._target.interval_s


async def _check_behind(relay: ProcessRelay, target: PlainTarget, check: Check) -> Verdict:
    """Check the one process to which a relay leads."""
    if (obstacle := await relay.obstacle()) is not None:
        where = join_address(target.host_name, target.port or 0)
        return Verdict(health=Health.UNREACHABLE, detail=f"{obstacle} (connection to {where})")
    verdict = await check()
    return replace(verdict, detail=relay.translated(verdict.detail))


async def _get(target: PlainTarget, port: int) -> Verdict:
    try:
        # Read each time, because the files may change.
        tls = client_context(**asdict(target.tls)) if target.use_tls else None
    except OperationError as error:
        return Verdict(health=Health.UNREACHABLE, detail=brief(str(error)))
    return await answers_get(target.host_name, port, target.spec.path, timeout_s=target.timeout_s, tls=tls)


def _spread(key: Hashable) -> float:
    """Return a number from 0 to 1 that depends only on the key. Unlike `hash`, it is the same in every process."""
    return zlib.crc32(repr(key).encode()) / 2**32


async def accepts_connections(host_name: str, port: int, *, timeout_s: float) -> Verdict:
    """Check whether the server accepts a connection in time; it is closed at once."""
    try:
        async with AwakeTimeout(timeout_s), connection(host_name, port):
            return Verdict(health=Health.SERVING, detail="accepts connections")
    except TimeoutError:
        return _timed_out(timeout_s)
    except OSError as error:
        return _unreachable(host_name, port, error)


def _timed_out(timeout_s: float) -> Verdict:
    """Return the verdict of a check that got no answer in time."""
    return Verdict(health=Health.TIMEOUT, detail=f"no answer within {timeout_s:g} s")


def _unreachable(host_name: str, port: int, error: OSError) -> Verdict:
    """Return the verdict of a check whose connection failed or broke."""
    return Verdict(
        health=Health.UNREACHABLE, detail=f"{cause_of(error)} (connection to {join_address(host_name, port)})"
    )


async def answers_get(
    host_name: str, port: int, path: str, *, timeout_s: float, tls: ssl.SSLContext | None = None
) -> Verdict:
    """Send one GET request, and check the status.

    Args:
        host_name: Host name of the server.
        port: Port of the server.
        path: Begins with a slash; may have a query.
        timeout_s: Timeout until the end of the status line.
        tls: The trusted certificates; None: plain text.
    """
    try:
        async with AwakeTimeout(timeout_s) as patience, connection(host_name, port, tls=tls) as (reader, writer):
            writer.write(_http_request(host_name, port, path))
            line = await _read_status_line(reader)
            patience.end()
            if line.endswith(b"\n"):
                await _discard_rest(reader)
    except TimeoutError:
        return _timed_out(timeout_s)
    except OSError as error:
        return _unreachable(host_name, port, error)
    if line:
        return _judge_status_line(path, line)
    detail = f"{join_address(host_name, port)} closed the connection without an answer"
    return Verdict(health=Health.UNREACHABLE, detail=detail)


def _http_request(host_name: str, port: int, path: str) -> bytes:
    # The same encoding as for the DNS lookup.
    host = host_name if host_name.isascii() else host_name.encode("idna").decode("ascii")
    lines = (
        f"GET {quote(path, safe=_TARGET_LETTERS)} HTTP/1.1",
        f"Host: {join_address(host, port)}",
        "User-Agent: quaestor-probe",
        "Accept: */*",
        "Connection: close",
    )
    return "".join(f"{line}\r\n" for line in (*lines, "")).encode("ascii")


async def _read_status_line(reader: asyncio.StreamReader) -> bytes:
    """Return the first line with its line break, or whatever the server sent instead."""
    try:
        return await reader.readuntil(b"\n")
    except asyncio.IncompleteReadError as error:
        return error.partial
    except asyncio.LimitOverrunError:
        return await reader.read(LINE_LIMIT)


async def _discard_rest(reader: asyncio.StreamReader) -> None:
    # The status is known, so the rest of the answer cannot change the verdict.
    with suppress(TimeoutError, OSError, asyncio.IncompleteReadError):
        async with asyncio.timeout(FAREWELL_S):
            await reader.readexactly(FAREWELL_BYTES)


def _judge_status_line(path: str, line: bytes) -> Verdict:
    found = _STATUS_LINE.fullmatch(line)
    if found is None:
        answer = brief(line.decode("latin-1").strip())
        return Verdict(health=Health.NOT_SERVING, detail=f'the answer is not HTTP: "{answer}"')
    status = int(found[1])
    health = Health.SERVING if 200 <= status < 400 else Health.NOT_SERVING  # noqa: PLR2004 - RFC 9110's classes
    return Verdict(health=health, detail=brief(f"GET {path} is answered with status {status}"))


_late_starts: dict[tuple[str, str | None], tuple[bounded.Call[subprocess.Popen[bytes]], str]] = {}
"""By command and directory, each with the path that it waits for. A failing member gets a new probe for each check."""


class CommandProbe:
    """Runs one command for each check, never twice at the same time. Belongs to one asyncio loop."""

    def __init__(
        self,
        command: str,
        *,
        host_name: str,
        port: int | None,
        environment: Mapping[str, str],
        working_directory: str | None,
        links: tuple[tuple[str, str], ...] = (),
    ) -> None:
        """Take the command.

        Args:
            command: The command line, split like in a shell but run without one.
            host_name: Replaces `{HostName}`, also in the environment.
            port: Replaces `{Port}`; None: an empty text does.
            environment: Added to the environment of this process, without its secrets.
            working_directory: None: that of this process.
            links: as in `PlainTarget`.
        """
        self._command = command
        self._filled = partial(filled, host_name=host_name, port=port)
        self._environment = {name: self._filled(value) for name, value in environment.items()}
        self._working_directory = working_directory
        self._links = links
        self._run: _RunningCommand | None = None
        self._is_starting = False
        self._awaited = ""
        """The path that the start has touched last."""

    async def succeeds(self, *, timeout_s: float) -> Verdict:
        """Check whether the command exits with code 0 in time. After the timeout, its whole process group is killed."""
        try:
            async with AwakeTimeout(timeout_s):
                if self._run is not None:
                    await self._run.ended.wait()
                self._run = _RunningCommand(await self._start_on_thread())
                await self._run.ended.wait()
        except TimeoutError:
            if self._is_starting:
                return Verdict(health=Health.TIMEOUT, detail=brief(str(UnresponsiveError(self._awaited))))
            return Verdict(health=Health.TIMEOUT, detail=f"the command did not end within {timeout_s:g} s")
        except (OSError, ValueError) as error:
            # ValueError: an unclosed quote, a NUL, or `=` in a variable's name.
            return Verdict(health=Health.NOT_SERVING, detail=f"the command cannot be run: {_why_not_started(error)}")
        finally:
            await self._end()
        return _judge_command(self._run)

    async def _start_on_thread(self) -> subprocess.Popen[bytes]:
        """Start the command. A start that has outlasted its check ends first, so processes do not pile up."""
        key, self._is_starting = (self._command, self._working_directory), True
        if (late := _late_starts.get(key)) is not None:
            self._awaited = late[1]
            await _await_end(late[0])
            _late_starts.pop(key, None)
        call = bounded.Call(self._start)
        try:
            await _await_end(call)
        except asyncio.CancelledError:
            call.abandon(_discard)
            _late_starts[key] = call, self._awaited
            # The command may run already, and must have ended when the probes are closed.
            with suppress(TimeoutError):
                async with asyncio.timeout(KILL_WAIT_S):
                    await _await_end(call)
            raise
        self._is_starting = False
        return call.result()

    def _start(self) -> subprocess.Popen[bytes]:
        self._awaited = next((link for link, _ in self._links), self._command)
        moved = moved_away(self._links)
        arguments = [followed(self._filled(argument), moved) for argument in shlex.split(self._command)]
        if not arguments:
            raise ValueError("it is empty")
        directory = None if self._working_directory is None else followed(self._working_directory, moved)
        for path in filter(None, (directory, arguments[0])):
            self._awaited = path
            if spawning.POPEN_BLOCKS_THREADS or path is directory:
                bounded.ask_server(shutil.which(path) or path)
        return subprocess.Popen(
            arguments,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            bufsize=0,
            env={
                **for_directory(without_secrets(os.environ), directory),
                **{name: followed(value, moved) for name, value in self._environment.items()},
            },
            cwd=directory,
            start_new_session=True,
        )

    async def _end(self) -> None:
        if self._run is None or self._run.ended.is_set():
            return
        self._run.kill()
        # If it takes longer, it is reaped when it ends, and before the next one starts.
        with suppress(TimeoutError):
            async with asyncio.timeout(KILL_WAIT_S):
                await self._run.ended.wait()


async def _await_end(call: bounded.Call[subprocess.Popen[bytes]]) -> None:
    loop, ended = asyncio.get_running_loop(), asyncio.Event()

    def wake() -> None:
        # The loop may have ended meanwhile.
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(ended.set)

    call.on_end(wake)
    await ended.wait()


def _discard(process: subprocess.Popen[bytes]) -> None:
    with process:
        os.killpg(process.pid, signal.SIGKILL)


class _RunningCommand:
    """A running command. It is reaped when it ends, even if the check has been cancelled."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self.ended = asyncio.Event()
        self.output = b""
        """The end of its output."""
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
        self._loop.add_reader(self._stdout, self._read)

    @property
    def exit_code(self) -> int:
        """The exit code, like `subprocess.Popen.returncode`; negative: the signal that killed it."""
        return self._process.returncode

    def kill(self) -> None:
        """Kill the command's process group. Call this only before the command is reaped."""
        # A process of another user cannot be killed. If it ends by itself, it is reaped as usual.
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self._process.pid, signal.SIGKILL)

    def _read(self) -> None:
        try:
            piece = os.read(self._stdout, PIPE_BYTES)
        except BlockingIOError:
            return
        if not piece:
            self._loop.remove_reader(self._stdout)
        output = self.output + piece
        # The ellipsis tells the supervisor's mask that the beginning of a secret may be missing.
        self.output = output if len(output) <= OUTPUT_BYTES else b"..." + output[-OUTPUT_BYTES:]

    def _reap(self) -> None:
        # Until it is reaped, no other process can have its pid, which is also the id of the group.
        self.kill()
        # Do not wait for the output of processes that have left the group.
        self._read()
        self._loop.remove_reader(self._stdout)
        self._loop.remove_reader(self._pidfd)
        with self._process:
            os.close(self._pidfd)
        self.ended.set()


def _judge_command(run: _RunningCommand) -> Verdict:
    if run.exit_code == 0:
        return Verdict(health=Health.SERVING, detail="the command exits with code 0")
    lines = run.output.decode("utf-8", errors="replace").strip().splitlines()
    last_line = f": {brief(lines[-1].strip())}" if lines else ""
    return Verdict(health=Health.NOT_SERVING, detail=f"the command {_exit_text(run.exit_code)}{last_line}")


def _why_not_started(error: OSError | ValueError) -> str:
    if not isinstance(error, OSError):
        return brief(str(error))
    if error.filename is None:
        return brief(error.strerror)
    return brief(f"{error.filename}: {error.strerror}")


def _exit_text(exit_code: int) -> str:
    if exit_code > 0:
        return f"exited with code {exit_code}"
    try:
        return f"was killed by {signal.Signals(-exit_code).name}"
    except ValueError:
        return f"was killed by signal {-exit_code}"
