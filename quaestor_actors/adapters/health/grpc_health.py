"""Health checks of gRPC servers by the standard protocol `grpc.health.v1`.

`HealthWatch` watches any number of targets. Those at the same server share a `HealthLink`, which keeps one connection.

`Health.Watch` pushes changes, and its stream breaks the moment the process dies. A process that is busy or hangs only
stays silent, so a regular `Check` finds it. A server without `Watch` is polled by `Check`. After a loss, the link
reconnects almost at once, then less and less often.

Healthy servers and proxies also end connections and streams now and then. So the link first opens a new one, and the
last health stays valid meanwhile. The server is lost only when the link cannot connect to it.

The link does not repeat a `Check` that is not answered in time. The call waits in the server's queue, and its answer
shows that the server works again. Meanwhile, a new connection tells a busy server from one that hangs. If the server
answers a `Check` over the new connection, the old one is useless: its other end has vanished, the server's name has
moved to another host, or the server allows no stream beside the watches.
"""

from __future__ import annotations

import asyncio
import math
import re
import time
from collections.abc import Awaitable, Callable, Collection, Hashable
from dataclasses import field, replace
from functools import partial
from typing import Any, Generic, TypeVar

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc

from quaestor_actors.adapters.connections.awake_timeout import AwakeTimeout, sleep_awake
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.connections.process_relay import ProcessRelay
from quaestor_actors.adapters.connections.server_connection import (
    ConnectLimiter,
    Credentials,
    ServerTarget,
    await_connection,
    call_with_retry,
    connect,
    explain_connection_failure,
    is_server_responsive,
    to_printable_line,
)
from quaestor_actors.adapters.connections.tcp import describe_connection_error, open_tcp_connection
from quaestor_actors.core.diagnosis.other_protocol import HTTP1_ANSWER_TEXT, UNKNOWN_ANSWER_TEXT
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.errors import OperationError
from quaestor_actors.util.backoff import grow_delay
from quaestor_actors.util.data_classes import dataclass

MAX_CONNECTING_SERVICES = 128
"""In their first check. If thousands started at once, their answers would be read only after the timeout."""
CONNECTION_COST = 3
"""In services, against that limit. A connection takes several times as long as a check."""
STALL_TIMEOUT_S = 0.5
"""If no first check has ended for so long, the running ones stop counting against that limit."""
MAX_SERVICES_PER_CONNECTION = 32
"""Each may need three streams, with that for its load. Some servers, such as Kestrel, allow only 100 by default."""

MIN_RECONNECT_DELAY_S = 0.02
"""Short, to find a process as soon as it listens. The delay grows as a 25th of the time since the loss."""
MAX_RECONNECT_DELAY_S = 0.5
MAX_RECONNECTS_PER_S = 100
"""To all lost servers together. Each takes about 1 ms of CPU time."""
MANY_LOST_SERVERS = 50
"""From so many on, a plain TCP connect comes before each reconnect. It takes a twentieth of the time."""
RECONNECT_TIMEOUT_S = 1.0
"""A server that has ended its connection must accept a new one in this time, or it is lost."""
FIRST_ANSWER_TIMEOUT_S = 0.5
"""Then a reconnected but silent server is busy instead of unreachable. That must happen within the response timeout."""
MIN_LIVENESS_TIMEOUT_S = 2.0
"""To tell a busy server from a hung one. Generous: a hung one is killed, while the machine may only be overloaded."""

HEARTBEATS_PER_BATCH = 16
"""Each batch wakes gRPC's threads dozens of times, whatever its size. But a thousand checks would delay each other."""
FIRST_POLL_INTERVAL_S = 0.05
"""For a server without `Watch` that does not serve yet. It doubles each time."""
WATCH_RETRY_DELAYS_S = (1.0, 60.0)
"""The first and the longest delay after a refused `Watch`. It doubles each time, and the server is polled meanwhile."""
GRPC_RETRY_DELAYS_S = (1.0, 600.0)
"""The first and the longest delay before gRPC is tried again on a server that seems to speak another protocol.

Such a server logs each attempt. The delay doubles each time. An answer in another protocol makes it the longest.
"""

_GOLDEN_RATIO = (1 + math.sqrt(5)) / 2
"""The fractional parts of its multiples are evenly spread, however many are used."""
_CLOSED_BY_PEER = re.compile(r"Socket closed|Connection reset by peer|Broken pipe|End of TCP stream")
"""Only gRPC's texts tell why a connection failed."""
_NO_ANSWER_CODES = frozenset(
    {grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.RESOURCE_EXHAUSTED, grpc.StatusCode.UNAVAILABLE}
)
_UNKNOWN_HEALTH_CODES = frozenset(
    {grpc.StatusCode.UNIMPLEMENTED, grpc.StatusCode.UNAUTHENTICATED, grpc.StatusCode.PERMISSION_DENIED}
)

Key = TypeVar("Key", bound=Hashable)


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthTarget:
    address: str
    service_names: tuple[str, ...] = ()
    """All must serve. Without any, the server is checked as a whole, whose name is the empty string."""
    credentials: Credentials | None = None
    """Called for each new connection, because the files may change. None for plain text."""
    process: ProcessId | None = None
    """The one to check, if several share the port."""

    @property
    def server(self) -> ServerTarget:
        return self.address, self.credentials


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthTiming:
    response_timeout_s: float
    """After it, a server counts as busy or hung."""
    heartbeat_interval_s: float
    """Between the regular checks that find hung servers, whose connections stay open."""
    poll_interval_s: float = 1.0
    """For a server without `Watch`."""
    heartbeat_phase: float = 0.0
    """When a link's regular check is due in each interval of the monotonic clock, from 0 to 1."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceHealth:
    service_name: str
    health: Health
    detail: str
    is_unknown: bool = False
    """The server answers but reports no health, as it lacks the service or requires credentials."""
    is_unlisted: bool = False
    """The server has a health service, which does not know this name."""
    has_failed: bool = False
    """The check has failed with an unexpected status, as from a web server that also speaks HTTP/2."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthReport(Generic[Key]):
    """The health of a target: that of its first service that does not serve, if there is one."""

    key: Key
    health: Health
    detail: str
    services: tuple[ServiceHealth, ...]
    is_unknown: bool = False


@dataclass(slots=True, kw_only=True, eq=False)
class _SharedLink(Generic[Key]):
    link: HealthLink
    task: asyncio.Task[None]
    keys: dict[str, dict[Key, None]] = field(default_factory=dict)
    """The targets that watch each service, in the order in which they were added."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Watched(Generic[Key]):
    shared: _SharedLink[Key]
    server: ServerTarget
    names: tuple[str, ...]


class HealthWatch(Generic[Key]):
    """Watches targets under the caller's keys. Call all methods on the loop, where the callbacks run, too.

    Args:
        on_report: Gets a target's first health and every change, but nothing after its removal.
        on_check: Gets the duration of each `Check`, answered or not, with one target of that server.
        may_use_other_protocol: Tells whether a target is known to run, but not in which protocol.
    """

    def __init__(
        self,
        *,
        loop: LoopThread,
        timing: HealthTiming,
        on_report: Callable[[HealthReport[Key]], None],
        on_check: Callable[[Key, float], None] | None = None,
        may_use_other_protocol: Callable[[Key], bool] = lambda _: False,
    ) -> None:
        self._loop, self._timing = loop, timing
        self._on_report, self._on_check = on_report, on_check
        self._may_use_other_protocol = may_use_other_protocol
        self._connect_limit = ConnectLimiter(MAX_CONNECTING_SERVICES, stall_timeout_s=STALL_TIMEOUT_S)
        self._watched: dict[Key, _Watched[Key]] = {}
        self._reusable: dict[ServerTarget, _SharedLink[Key]] = {}
        self._lost: set[_SharedLink[Key]] = set()
        self._reports: dict[Key, HealthReport[Key]] = {}
        self._links_opened = 0

    def add(self, key: Key, target: HealthTarget) -> None:
        self.remove(key)
        names = target.service_names or ("",)
        shared = None if target.process is not None else self._reusable.get(target.server)
        if shared is None or not shared.link.is_healthy or len(shared.keys) + len(names) > MAX_SERVICES_PER_CONNECTION:
            shared = self._open_link(key, target)
        self._watched[key] = _Watched(shared=shared, server=target.server, names=names)
        for name in names:
            shared.keys.setdefault(name, {})[key] = None
            shared.link.watch(name)
        # Another target with the same services, in another scope, may have brought their health already.
        if all(map(shared.link.get_health, names)):
            self._loop.call_later(0, partial(self._report_if_changed, key))

    def remove(self, key: Key) -> None:
        if (watched := self._watched.pop(key, None)) is None:
            return
        self._reports.pop(key, None)
        shared = watched.shared
        for name in watched.names:
            del shared.keys[name][key]
            if not shared.keys[name]:
                del shared.keys[name]
                shared.link.forget(name)
        # If the target is added again, it may be another process, which needs a new connection.
        if self._reusable.get(watched.server) is shared:
            del self._reusable[watched.server]
        if not shared.keys:
            self._lost.discard(shared)
            shared.link.drop()
            shared.task.cancel()

    def get_channel(self, key: Key) -> grpc.aio.Channel | None:
        """Lend it for other calls. It is closed after the target's loss was reported, or soon after its removal."""
        watched = self._watched.get(key)
        return None if watched is None else watched.shared.link.channel

    def has_low_stream_limit(self, key: Key) -> bool:
        watched = self._watched.get(key)
        return watched is not None and watched.shared.link.has_low_stream_limit

    async def is_server_responsive(self, key: Key, timeout_s: float) -> bool:
        """Return whether a target's server accepts a new connection, however busy it is."""
        if (watched := self._watched.get(key)) is None:
            return False
        return await is_server_responsive(watched.shared.link.server, timeout_s=timeout_s, must_accept=True)

    async def close(self) -> None:
        tasks = {watched.shared.task for watched in self._watched.values()}
        for key in list(self._watched):
            self.remove(key)
        if tasks:
            await asyncio.wait(tasks)

    def _open_link(self, key: Key, target: HealthTarget) -> _SharedLink[Key]:
        server, has_tls = target.server, target.credentials is not None
        link = HealthLink(
            server=server,
            process=target.process,
            timing=replace(self._timing, heartbeat_phase=self._choose_phase()),
            connect_limit=self._connect_limit,
            choose_delay=partial(
                self._choose_delay, may_use_other_protocol=self._may_use_other_protocol(key), has_tls=has_tls
            ),
            explain_unreachable=partial(self._explain_unreachable, target.address),
            on_check=lambda duration_s: self._report_duration(shared, duration_s),
            on_change=lambda names: self._on_change(shared, names),
        )
        shared = _SharedLink[Key](link=link, task=self._loop.spawn(link.run()))
        if target.process is None:
            self._reusable[server] = shared
        return shared

    def _choose_phase(self) -> float:
        batches = len(self._watched) // HEARTBEATS_PER_BATCH + 1
        batch = self._links_opened // HEARTBEATS_PER_BATCH % batches
        self._links_opened += 1
        return batch * _GOLDEN_RATIO % 1

    def _choose_delay(self, away_s: float, cause: str | None, *, may_use_other_protocol: bool, has_tls: bool) -> float:
        if may_use_other_protocol and cause is not None:
            first_s, longest_s = GRPC_RETRY_DELAYS_S
            if is_non_http2_error(cause):
                return longest_s
            # With TLS, the server may have refused a certificate whose file is renewed soon.
            if not has_tls and _CLOSED_BY_PEER.search(cause):
                return min(away_s + first_s, longest_s)
        delay_s = min(away_s / 25, MAX_RECONNECT_DELAY_S)
        return max(MIN_RECONNECT_DELAY_S, delay_s, len(self._lost) / MAX_RECONNECTS_PER_S)

    async def _explain_unreachable(self, address: str) -> str | None:
        if len(self._lost) < MANY_LOST_SERVERS:
            return None
        host, _, port = address.rpartition(":")
        try:
            async with AwakeTimeout(RECONNECT_TIMEOUT_S), open_tcp_connection(host.strip("[]"), int(port)):
                return None
        except TimeoutError:
            return f"no answer within {RECONNECT_TIMEOUT_S:g} s"
        except OSError as error:
            return describe_connection_error(error)

    def _report_duration(self, shared: _SharedLink[Key], duration_s: float) -> None:
        key = next((key for keys in shared.keys.values() for key in keys), None)
        if self._on_check is not None and key is not None:
            self._on_check(key, duration_s)

    def _on_change(self, shared: _SharedLink[Key], names: Collection[str]) -> None:
        if not shared.keys:
            return
        if shared.link.is_lost:
            self._lost.add(shared)
        else:
            self._lost.discard(shared)
        # Each target once. `on_report` may remove targets meanwhile.
        for key in dict.fromkeys(key for name in names for key in shared.keys.get(name, ())):
            self._report_if_changed(key)

    def _report_if_changed(self, key: Key) -> None:
        if (watched := self._watched.get(key)) is None:
            return
        services = tuple(filter(None, map(watched.shared.link.get_health, watched.names)))
        if len(services) < len(watched.names):
            return
        worst = next((each for each in services if each.health is not Health.SERVING), services[0])
        report = HealthReport(
            key=key, health=worst.health, detail=worst.detail, services=services, is_unknown=worst.is_unknown
        )
        if report != self._reports.get(key):
            self._reports[key] = report
            self._on_report(report)


class _SessionEnded(Exception):  # noqa: N818 - it is no error
    """Ends the tasks of a lost connection. The link has recorded the reason."""


class HealthLink:
    """Keeps a connection to one server, and the latest health of its services. It belongs to one loop.

    Args:
        process: The one that counts, if others share the port.
        connect_limit: Limits how many services are asked for the first time at once, over all links.
        choose_delay: Before a reconnect. It gets the time since the loss, and its cause if the server never answered.
        explain_unreachable: Returns why a connection would fail, or None if it may succeed.
        on_change: Gets the services whose health may have changed.
        on_check: Gets the duration of each `Check`.
    """

    def __init__(
        self,
        *,
        server: ServerTarget,
        process: ProcessId | None = None,
        timing: HealthTiming,
        connect_limit: ConnectLimiter,
        choose_delay: Callable[[float, str | None], float],
        explain_unreachable: Callable[[], Awaitable[str | None]],
        on_change: Callable[[Collection[str]], None],
        on_check: Callable[[float], None],
    ) -> None:
        self.server, self._address, self._process = server, server[0], process
        self._timing, self._connect_limit = timing, connect_limit
        self._choose_delay, self._explain_unreachable = choose_delay, explain_unreachable
        self._on_change, self._on_check = on_change, on_check
        self.channel: grpc.aio.Channel | None = None
        self._stub: Any = None
        self._session: asyncio.TaskGroup | None = None
        """The tasks of the current channel, or None while none may be started."""
        self._connected = asyncio.Event()
        self._services: dict[str, asyncio.Task[None] | None] = {}
        """Each with the task that follows it in this session."""
        self._polls: dict[str, asyncio.Task[None]] = {}
        """For the services whose `Watch` has sent nothing yet."""
        self._healths: dict[str, ServiceHealth] = {}
        self._loss: str | None = None
        """Why there is no working connection. A new one works from its first answer on."""
        self._lost_at: float | None = None
        self._silence: tuple[Health, str] | None = None
        """What to report while the server does not answer in time."""
        self._answered_at = -math.inf
        self._was_blocked = False
        """The server has once answered a check over a new connection, but not over the link's."""
        self.has_low_stream_limit = False
        """The server allows so few concurrent streams that none may be kept open."""
        self._is_dropped = False

    def watch(self, name: str) -> None:
        if name not in self._services:
            self._services[name] = None
            self._start_following(name)

    def forget(self, name: str) -> None:
        self._healths.pop(name, None)
        if (task := self._services.pop(name)) is not None:
            task.cancel()

    def drop(self) -> None:
        """Let `run` end at its next step. The caller then cancels its task."""
        self._is_dropped = True
        # A timer that fires now must not start a task.
        self._session = None

    @property
    def is_lost(self) -> bool:
        return self._loss is not None

    @property
    def is_healthy(self) -> bool:
        return self._loss is None and self._silence is None

    def get_health(self, name: str) -> ServiceHealth | None:
        if self._loss is not None:
            # A server that listens again and answers nothing says more than the end of the last connection.
            detail = self._loss if self._silence is None else self._silence[1]
            return ServiceHealth(service_name=name, health=Health.UNREACHABLE, detail=detail)
        if self._silence is not None:
            health, detail = self._silence
            return ServiceHealth(service_name=name, health=health, detail=detail)
        return self._healths.get(name)

    # The connection

    async def run(self) -> None:
        if self._process is None:
            await self._stay_connected()
            return
        host, _, port = self._address.rpartition(":")
        async with ProcessRelay(self._process, host.strip("[]"), int(port)) as relay:
            self.server = f"{host}:{relay.port}", self.server[1]
            self._explain_unreachable = relay.explain_unreachable
            await self._stay_connected()

    async def _stay_connected(self) -> None:
        loop = asyncio.get_running_loop()
        try:
            await self._connect_limit.acquire(self, CONNECTION_COST + len(self._services))
            # A task group that is cancelled while one of its tasks fails loses the cancellation, so it takes a flag.
            while not self._is_dropped:
                # A connection takes a millisecond of the loop. With thousands at once, nothing else would run.
                await self._connect_limit.pace()
                if (obstacle := await self._explain_unreachable()) is None:
                    await self._run_session()
                elif self._loss is None or self._process is not None:
                    self._record_loss(obstacle)
                if self._lost_at is None:
                    self._lost_at = loop.time()
                cause = self._loss if self._answered_at == -math.inf else None
                await asyncio.sleep(self._choose_delay(loop.time() - self._lost_at, cause))
        finally:
            self._connect_limit.release(self)

    async def _run_session(self) -> None:
        self._healths.clear()
        self._silence = None
        try:
            self.channel = channel = connect(self.server)
        except OperationError as error:
            self._record_loss(str(error))
            return
        self._connected.clear()
        self._stub = health_pb2_grpc.HealthStub(channel)
        try:
            async with asyncio.TaskGroup() as session:
                self._session = session
                for name in self._services:
                    self._start_following(name)
                session.create_task(self._send_heartbeats(self._stub))
                session.create_task(self._follow_channel(channel))
        except* _SessionEnded:
            pass
        finally:
            self._session = self._stub = None
            self._services = dict.fromkeys(self._services)
            self.channel = None
            await channel.close()

    async def _follow_channel(self, channel: grpc.aio.Channel) -> None:
        """End the session when the connection is lost. A server without `Watch` has no stream that would break."""
        while await await_connection(channel) is not grpc.ChannelConnectivity.READY:
            # The calls that wait for a connection fail now and end the session.
            await channel.wait_for_state_change(grpc.ChannelConnectivity.TRANSIENT_FAILURE)
        self._connected.set()
        self._connect_limit.reduce(self, len(self._services))
        if self._loss is not None and self._session is not None:
            self._session.create_task(self._await_first_answer())
        while True:
            await channel.wait_for_state_change(grpc.ChannelConnectivity.READY)
            try:
                async with AwakeTimeout(RECONNECT_TIMEOUT_S):
                    state = await await_connection(channel)
            except TimeoutError:
                raise self._end_session("closed by the server, which accepts no new one") from None
            if state is grpc.ChannelConnectivity.TRANSIENT_FAILURE:
                # This fails at once, with the reason.
                await self._check(self._stub, next(iter(self._services), ""))

    async def _await_first_answer(self) -> None:
        await sleep_awake(min(FIRST_ANSWER_TIMEOUT_S, self._timing.response_timeout_s / 2))
        if self._loss is not None:
            self._loss = None
            self._record_silence(Health.BUSY, "accepts connections again, but has answered no health check yet")

    def _end_session_if_unreachable(self, error: grpc.aio.AioRpcError) -> None:
        if self.channel is not None and (cause := explain_connection_failure(self.channel, error)) is not None:
            raise self._end_session(cause) from error

    def _end_session(self, cause: str) -> _SessionEnded:
        self._record_loss(cause)
        return _SessionEnded(cause)

    # Each service is watched, or else polled

    def _start_following(self, name: str) -> None:
        if self._session is not None:
            self._services[name] = self._session.create_task(self._follow(self._stub, name))

    async def _follow(self, stub: Any, name: str) -> None:
        loop, (delay_s, longest_s) = asyncio.get_running_loop(), WATCH_RETRY_DELAYS_S
        # grpc.aio leaks 500 bytes for each stream that fails before its request is sent, and a lost server is tried
        # many times a second.
        await self._connected.wait()
        while not self.has_low_stream_limit:
            began = loop.time()
            has_answered, status = await self._read_watch(stub, name)
            if has_answered:
                delay_s = WATCH_RETRY_DELAYS_S[0]
                # Some servers end the stream after one message. That is like a check, so do not ask more often.
                await asyncio.sleep(began + self._timing.poll_interval_s - loop.time())
            elif status is grpc.StatusCode.UNIMPLEMENTED:
                await self._poll(stub, name)
            else:
                await self._poll(stub, name, for_s=delay_s)
                delay_s = grow_delay(delay_s, max_s=longest_s)
        await self._poll(stub, name)

    async def _read_watch(self, stub: Any, name: str) -> tuple[bool, grpc.StatusCode]:
        call = stub.Watch(health_pb2.HealthCheckRequest(service=name))
        # A server with one thread for each watch may have none left.
        timer = asyncio.get_running_loop().call_later(self._timing.response_timeout_s, self._start_polling, stub, name)
        has_answered = False
        try:
            async for response in call:
                has_answered = True
                timer.cancel()
                self._stop_polling(name)
                self._record_health(_judge_status(name, response.status))
        except grpc.aio.AioRpcError as error:
            if not has_answered:
                self._end_session_if_unreachable(error)
            return has_answered, error.code()
        finally:
            timer.cancel()
            self._stop_polling(name)
        return has_answered, grpc.StatusCode.OK

    def _start_polling(self, stub: Any, name: str) -> None:
        if self._session is not None:
            self._polls[name] = self._session.create_task(self._poll(stub, name))

    def _stop_polling(self, name: str) -> None:
        if (task := self._polls.pop(name, None)) is not None:
            task.cancel()

    async def _poll(self, stub: Any, name: str, *, for_s: float = math.inf) -> None:
        loop, interval_s, usual_s = asyncio.get_running_loop(), FIRST_POLL_INTERVAL_S, self._timing.poll_interval_s
        until = loop.time() + for_s
        while loop.time() < until:
            result = await self._check(stub, name)
            self._record_health(result)
            interval_s = usual_s if result.health is Health.SERVING else grow_delay(interval_s, max_s=usual_s)
            await asyncio.sleep(interval_s)

    # Checks, which have no deadline, find a server that is busy or hangs

    async def _send_heartbeats(self, stub: Any) -> None:
        interval_s, phase = self._timing.heartbeat_interval_s, self._timing.heartbeat_phase
        while True:
            # There are no names while the link is being dropped.
            await self._check(stub, next(iter(self._services), ""))
            self._connected.set()
            self._record_answer()
            await asyncio.sleep(interval_s - (time.monotonic() - phase * interval_s) % interval_s)

    async def _check(self, stub: Any, name: str) -> ServiceHealth:
        try:
            return await call_with_retry(partial(self._check_once, stub, name))
        except grpc.aio.AioRpcError as error:
            self._end_session_if_unreachable(error)
            return _judge_error(name, error)

    async def _check_once(self, stub: Any, name: str) -> ServiceHealth:
        began = time.monotonic()
        call = stub.Check(health_pb2.HealthCheckRequest(service=name))
        timer = asyncio.get_running_loop().call_later(self._timing.response_timeout_s / 2, self._on_slow_check, call)
        try:
            response = await call
        finally:
            timer.cancel()
            self._on_check(time.monotonic() - began)
        return _judge_status(name, response.status)

    def _on_slow_check(self, call: Any) -> None:
        if self._session is not None:
            self._session.create_task(self._diagnose(call))

    async def _diagnose(self, call: Any) -> None:
        """Report the server as busy or hung for as long as it neither answers this call nor sends anything else."""
        loop, timeout_s = asyncio.get_running_loop(), self._timing.response_timeout_s
        delay_s, within = timeout_s / 2, f"within {timeout_s:g} s"
        while not call.done():
            sign = is_server_responsive(self.server, timeout_s=max(delay_s, MIN_LIVENESS_TIMEOUT_S))
            is_alive, _ = await asyncio.gather(sign, sleep_awake(delay_s))
            if call.done():
                return
            if loop.time() - self._answered_at < timeout_s:
                continue
            if is_alive:
                self._record_silence(Health.BUSY, f"accepts connections, but answered no health check {within}")
                if await self._answers_new_connection(delay_s):
                    # If the server has just become free, it answers this call next.
                    await sleep_awake(delay_s)
                    if not call.done():
                        # The second time is no accident: the link's own open streams block the call.
                        self.has_low_stream_limit = self._was_blocked
                        self._was_blocked = True
                        raise self._end_session(f"answered health checks {within} only over a new connection")
            else:
                self._record_silence(Health.TIMEOUT, f"no answer {within}")
            await sleep_awake(max(delay_s, self._timing.heartbeat_interval_s))

    async def _answers_new_connection(self, timeout_s: float) -> bool:
        try:
            channel = connect(self.server)
        except OperationError:
            return False
        async with channel:
            try:
                await health_pb2_grpc.HealthStub(channel).Check(health_pb2.HealthCheckRequest(), timeout=timeout_s)
            except grpc.aio.AioRpcError as error:
                return error.code() not in _NO_ANSWER_CODES
        return True

    # Results

    def _record_health(self, result: ServiceHealth) -> None:
        self._healths[result.service_name] = result
        self._record_answer(result.service_name)
        if len(self._healths) == len(self._services):
            self._connect_limit.release(self)

    def _record_answer(self, *names: str) -> None:
        was_healthy = self.is_healthy
        self._answered_at = asyncio.get_running_loop().time()
        self._silence = self._loss = self._lost_at = None
        if names or not was_healthy:
            self._on_change(names if was_healthy else tuple(self._services))

    def _record_silence(self, health: Health, detail: str) -> None:
        self._connect_limit.release(self)
        self._silence = health, detail
        self._on_change(tuple(self._services))

    def _record_loss(self, cause: str) -> None:
        self._connect_limit.release(self)
        # The ending session takes no more tasks. Services that are added now are followed from the next session on.
        self._session = None
        self._silence = None
        self._loss = f"{to_printable_line(cause).rstrip('.')} (connection to {self._address})"
        self._on_change(tuple(self._services))


def is_non_http2_error(detail: str) -> bool:
    return detail.startswith((HTTP1_ANSWER_TEXT, UNKNOWN_ANSWER_TEXT))


def _judge_status(service_name: str, status: int) -> ServiceHealth:
    subject = f'service "{service_name}"' if service_name else "the server"
    match status:
        case health_pb2.HealthCheckResponse.SERVING:
            health, detail = Health.SERVING, "serving"
        case health_pb2.HealthCheckResponse.SERVICE_UNKNOWN:
            detail = f"{subject} is unknown to the server"
            return ServiceHealth(service_name=service_name, health=Health.NOT_SERVING, detail=detail, is_unlisted=True)
        case health_pb2.HealthCheckResponse.NOT_SERVING:
            health, detail = Health.NOT_SERVING, f"{subject} says NOT_SERVING"
        case _:
            health, detail = Health.NOT_SERVING, f"{subject} has the health status {status}"
    return ServiceHealth(service_name=service_name, health=health, detail=detail)


def _judge_error(service_name: str, error: grpc.aio.AioRpcError) -> ServiceHealth:
    is_unknown, text = error.code() in _UNKNOWN_HEALTH_CODES, to_printable_line(error.details())
    match error.code():
        case grpc.StatusCode.NOT_FOUND:
            return _judge_status(service_name, health_pb2.HealthCheckResponse.SERVICE_UNKNOWN)
        case grpc.StatusCode.RESOURCE_EXHAUSTED:
            # The status of a server that already has as many requests as it allows.
            health, detail = Health.SERVING, f"serving, but at its request limit: {text}"
        case grpc.StatusCode.DEADLINE_EXCEEDED:
            # The check has no deadline of its own.
            health, detail = Health.BUSY, f"the server, or a proxy before the service, has timed out: {text}"
        case grpc.StatusCode.UNAVAILABLE:
            # There is a connection, but the service behind the server or proxy is not available.
            health, detail = Health.UNREACHABLE, f"the server answers UNAVAILABLE: {text}"
        case grpc.StatusCode.UNIMPLEMENTED:
            health, detail = Health.NOT_SERVING, "the server does not implement grpc.health.v1.Health"
        case grpc.StatusCode.UNAUTHENTICATED | grpc.StatusCode.PERMISSION_DENIED as code:
            health = Health.NOT_SERVING
            detail = f"the server requires authentication for grpc.health.v1.Health: {code.name}: {text}"
        case code:
            detail = f"the health check failed: {code.name}: {text}"
            return ServiceHealth(service_name=service_name, health=Health.NOT_SERVING, detail=detail, has_failed=True)
    return ServiceHealth(service_name=service_name, health=health, detail=detail, is_unknown=is_unknown)
