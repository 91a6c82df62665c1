"""Injects each kind of chaos fault into the test cluster, and undoes it."""

from __future__ import annotations

import contextlib
import errno
import os
import random
import resource
import shutil
import signal
import socket
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial

import psutil

from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.chaos.cluster import ChaosCluster
from quaestor_actors.chaos.configuration import ConfigurationCopy
from quaestor_actors.chaos.plan import ConfigVariant, FaultKind, FaultNotPossibleError, FaultTargetRole, PlannedFault
from quaestor_actors.chaos.processes import ObservedProcess
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.util import ports
from quaestor_actors.util.atomic_file import write_atomically

_DISCOVERY_ROLES = frozenset(
    {FaultTargetRole.LAUNCHER, FaultTargetRole.ACTOR_SYSTEM, FaultTargetRole.ROOT, FaultTargetRole.BALANCER}
)
"""A hang or exit of these may interrupt the answers to clients: the balancer, and those whose exit ends it."""

_SIGNALS = {FaultKind.KILL: signal.SIGKILL, FaultKind.TERMINATE: signal.SIGTERM}

_RETRY_TIMEOUT_S = 5.0
_BIND_INTERVAL_S = 0.01
_CLOCK_OFFSETS_S = (-86_400.0, -3_600.0, -2.0, 2.0, 3_600.0, 86_400.0)

_CONNECT_TIMEOUT_S = 1.0
_GARBAGE_PER_SECOND = 100
"""Connections, over all ports together. A higher rate would test only how much CPU time the cluster has."""
_SENDS_PER_SCAN = 30
_SLOW_PER_PORT = 20
_SLOW_IN_FLOOD = 100
"""One random port gets more connections than an actor keeps open, which forces an actor to close its oldest ones."""
_SLOW_INTERVAL_S = 1.0
_HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"


@dataclass(frozen=True, slots=True, kw_only=True)
class Reaction:
    """A reaction that the cluster must show while the fault lasts."""

    description: str
    is_met: Callable[[TreeView], bool]


@dataclass(frozen=True, slots=True, kw_only=True)
class InjectedFault:
    """A fault that is active in the test cluster."""

    description: str
    duration_s: float = 0.0
    undo: Callable[[], None] | None = None
    """It is also called if the run is interrupted."""
    reaction: Reaction | None = None
    disrupts: bool = False
    """Whether the balancer may give no answers or outdated ones until the fault is undone."""
    spares_members: bool = False
    """Whether every member must survive the fault without a restart."""


def inject_fault(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Raise FaultNotPossibleError if this machine does not allow the fault, or its target is missing now."""
    return _INJECTORS[action.fault](cluster, action)


# Faults of single processes.


def _end_process(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    target = _find_target(cluster, action)
    _send_signal(cluster, target, _SIGNALS[action.fault])
    return InjectedFault(description=f"{action.fault} {target}", disrupts=target.role in _DISCOVERY_ROLES)


def _hang(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    target = _find_target(cluster, action)
    _send_signal(cluster, target, signal.SIGSTOP)

    def resume() -> None:
        cluster.signal(target, signal.SIGCONT)

    return InjectedFault(
        description=f"hang {target} for {action.duration_s:g} s",
        duration_s=action.duration_s,
        undo=resume,
        disrupts=target.role in _DISCOVERY_ROLES,
    )


def _limit_descriptors(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Lower a process's limit to the number that it has open. Processes that it starts inherit the limit."""
    target = _find_target(cluster, action)
    try:
        used = len(os.listdir(f"/proc/{target.pid}/fd"))  # noqa: PTH208 - names are enough
        soft, hard = resource.prlimit(target.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(target.pid, resource.RLIMIT_NOFILE, (used, hard))
    except (FileNotFoundError, ProcessLookupError) as error:
        raise FaultNotPossibleError(f"{target} has just ended") from error

    def restore() -> None:
        for each in cluster.scan_processes().processes:
            try:
                now, _ = resource.prlimit(each.pid, resource.RLIMIT_NOFILE)
                if now == used:
                    resource.prlimit(each.pid, resource.RLIMIT_NOFILE, (soft, hard))
            except ProcessLookupError:
                continue

    return InjectedFault(
        description=f"no descriptors beyond {used} for {target} for {action.duration_s:g} s",
        duration_s=action.duration_s,
        undo=restore,
        disrupts=target.role in _DISCOVERY_ROLES,
    )


def _find_target(cluster: ChaosCluster, action: PlannedFault) -> ObservedProcess:
    if action.target_role is None:
        raise FaultNotPossibleError("it names no process")
    return cluster.find_process(action.target_role, action.target_or_variant_index)


def _in_background(work: Callable[[threading.Event], None]) -> Callable[[], None]:
    """Run `work` on a thread. Return a function that sets the event that `work` gets, and waits for its end."""
    stop_event = threading.Event()
    thread = threading.Thread(target=work, args=(stop_event,))
    thread.start()

    def stop() -> None:
        stop_event.set()
        thread.join()

    return stop


def _send_signal(cluster: ChaosCluster, target: ObservedProcess, number: signal.Signals) -> None:
    if not cluster.signal(target, number):
        raise FaultNotPossibleError(f"{target} has just ended")


# Faults of the disk, the clock, the runtime directory and the ports.


def _fill_disk(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Fill the disk that holds state and logs, and kill a process whose replacement needs space there."""
    victim = None if action.target_role is None else _find_target(cluster, action)
    how = cluster.disk.fill()
    if victim is not None:
        cluster.signal(victim, signal.SIGKILL)
    return InjectedFault(
        description=f"{how} for {action.duration_s:g} s" + (f", and kill {victim}" if victim else ""),
        duration_s=action.duration_s,
        undo=cluster.disk.free,
        # A worker that cannot write its output may fail.
        disrupts=True,
    )


def _shift_clock(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Shift the wall clock, and kill a member, whose restart must not depend on that clock."""
    victim = None if action.target_role is None else _find_target(cluster, action)
    ahead_s = random.Random(action.seed).choice(_CLOCK_OFFSETS_S)  # noqa: S311 - to be repeated
    cluster.clock.set_offset(ahead_s)
    if victim is not None:
        cluster.signal(victim, signal.SIGKILL)
    return InjectedFault(
        description=(
            f"the wall clock is {abs(ahead_s):g} s {'ahead' if ahead_s > 0 else 'behind'} for {action.duration_s:g} s"
        )
        + (f", and kill {victim}" if victim else ""),
        duration_s=action.duration_s,
        undo=lambda: cluster.clock.set_offset(0.0),
    )


def _remove_directory(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Remove the runtime directory or its parent, as the system does at the end of a login session."""
    directory = cluster.runtime_root if action.target_or_variant_index % 2 else cluster.runtime_root / cluster.name
    give_up_at = time.monotonic() + _RETRY_TIMEOUT_S
    while directory.exists() and time.monotonic() < give_up_at:
        # A process may be writing there.
        shutil.rmtree(directory, ignore_errors=True)
    return InjectedFault(
        description=f"remove {directory.relative_to(cluster.runtime_root.parent)}", spares_members=True
    )


def _steal_port(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Kill a member and occupy its port, so that the restarted member cannot listen on it.

    The member's supervisor is suspended until the port is taken. Otherwise it would restart the member first.
    """
    member = cluster.find_process(FaultTargetRole.MEMBER, action.target_or_variant_index)
    supervisor = cluster.scan_processes().find_actor(f"agent/{MemberName.parse(member.name).agent}")
    if member.port is None or supervisor is None:
        raise FaultNotPossibleError(f"{member} has no port, or no supervisor now")
    if not any(member.port in agent.ports for agent in cluster.config_copy.cluster_spec.agents):
        raise FaultNotPossibleError(f"{member} has another free port after each start")
    if not cluster.suspend(supervisor):
        cluster.signal(supervisor, signal.SIGCONT)
        raise FaultNotPossibleError(f"{supervisor} cannot be stopped")
    thief = socket.socket()
    try:
        cluster.signal(member, signal.SIGKILL)
        thief.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        _bind_when_free(thief, member.port)
        thief.listen()
    except OSError as error:
        thief.close()
        holder = ports.holder_of(member.port)
        raise FaultNotPossibleError(f"port {member.port} of {member}: {error.strerror}, {holder}") from error
    finally:
        cluster.signal(supervisor, signal.SIGCONT)
    named = f"port {member.port} is taken by pid {os.getpid()} "

    def names_thief(tree: TreeView) -> bool:
        return any(each.member == member.name and named in each.reason for each in tree.members)

    return InjectedFault(
        description=f"kill {member}, and take its port {member.port} for at least {action.duration_s:g} s",
        duration_s=action.duration_s,
        undo=thief.close,
        reaction=Reaction(description=f"{member.name} to give the reason {named!r}", is_met=names_thief),
    )


def _bind_when_free(thief: socket.socket, port: int) -> None:
    """A process that was just killed keeps its port until its last thread has ended."""
    give_up_at = time.monotonic() + _RETRY_TIMEOUT_S
    while True:
        try:
            thief.bind(("127.0.0.1", port))
        except OSError as error:
            if error.errno != errno.EADDRINUSE or time.monotonic() > give_up_at:
                raise
            time.sleep(_BIND_INTERVAL_S)
        else:
            return


# Faults of the configuration.


def _swap_config(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Switch the configuration file between a test variant and the intact text, while the launcher reloads it."""
    rng = random.Random(action.seed)  # noqa: S311 - to be repeated
    path, good = cluster.config_copy.path, cluster.config_copy.intact_text
    text = _build_variant(cluster.config_copy, action.config_variant, rng)

    def swap(stop_event: threading.Event) -> None:
        until = time.monotonic() + action.duration_s
        while not stop_event.wait(rng.uniform(0.01, 0.3)) and time.monotonic() < until:
            if action.config_variant is ConfigVariant.HALF:
                # In place, as some editors do: the launcher may read any part.
                path.write_text(text, encoding="utf-8")
            else:
                write_atomically(path, text)
            cluster.reload()
            stop_event.wait(rng.uniform(0.0, 0.2))
            write_atomically(path, good)
            if rng.random() < 0.5:  # noqa: PLR2004 - half of the time
                cluster.reload()

    stop_swapping = _in_background(swap)

    def restore() -> None:
        stop_swapping()
        write_atomically(path, good)
        cluster.reload()

    is_harmless = action.config_variant is not ConfigVariant.HALF
    return InjectedFault(
        description=f"the configuration is {action.config_variant}, again and again for {action.duration_s:g} s",
        duration_s=action.duration_s,
        undo=restore,
        # Half of a configuration may be valid, with fewer agents.
        disrupts=not is_harmless,
        spares_members=is_harmless,
    )


def _build_variant(copy: ConfigurationCopy, variant: ConfigVariant, rng: random.Random) -> str:
    match variant:
        case ConfigVariant.VALID:
            return copy.valid_variant()
        case ConfigVariant.INVALID:
            return copy.invalid_variant()
        case ConfigVariant.HALF:
            return copy.intact_text[: rng.randrange(len(copy.intact_text))]


# Hostile clients on every port.


def _send_garbage(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    found = _list_ports(cluster)
    return InjectedFault(
        description=f"garbage on {len(found)} ports for {action.duration_s:g} s",
        duration_s=action.duration_s,
        undo=_in_background(partial(_keep_sending, cluster, action)),
    )


def _connect_slowly(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Open many connections to every port. Half of them send nothing, and the others one byte per second."""
    found = _list_ports(cluster)
    rng = random.Random(action.seed)  # noqa: S311 - to be repeated
    favourite = rng.choice(found) if found else None
    counts = {port: _SLOW_IN_FLOOD if port == favourite else _SLOW_PER_PORT for port in found}
    connections = [each for port, count in counts.items() for _ in range(count) if (each := _connect(port))]
    stop_sending = _in_background(partial(_trickle, connections, rng))

    def close() -> None:
        stop_sending()
        for each in connections:
            each.close()

    what = f"{len(connections)} slow connections to {len(found)} ports for {action.duration_s:g} s"
    return InjectedFault(description=what, duration_s=action.duration_s, undo=close)


def _list_ports(cluster: ChaosCluster) -> list[int]:
    pids = {each.pid for each in cluster.scan_processes().processes}
    connections = psutil.net_connections("tcp")
    ours = (each for each in connections if each.status == psutil.CONN_LISTEN and each.pid in pids)
    return sorted({each.laddr.port for each in ours if each.laddr})


def _keep_sending(cluster: ChaosCluster, action: PlannedFault, stop_event: threading.Event) -> None:
    rng = random.Random(action.seed)  # noqa: S311 - to be repeated
    until = time.monotonic() + action.duration_s
    streams = _make_garbage(rng)
    while time.monotonic() < until:
        # Scan again: another program may soon have a port that the cluster has given back.
        open_ports = _list_ports(cluster)
        for _ in range(_SENDS_PER_SCAN):
            if open_ports and (connection := _connect(rng.choice(open_ports))) is not None:
                # The server should close the connection in the middle of a stream.
                with connection, contextlib.suppress(OSError):
                    connection.sendall(next(streams))
            if stop_event.wait(1 / _GARBAGE_PER_SECOND):
                return


def _make_garbage(rng: random.Random) -> Iterator[bytes]:
    while True:
        some = rng.randbytes(rng.randrange(1, 2000))
        yield some
        # Frames for an actor: too long, far too long, of negative length, and one that never ends.
        yield b"9999999>" + some
        yield b"99999999999>" + some
        yield b"-5>" + some
        yield b"4000000>" + some
        yield b"%d>%b" % (len(some), some)
        yield _HTTP2_PREFACE + some
        # An HTTP/2 frame of the largest length, and a SETTINGS frame with random settings.
        yield _HTTP2_PREFACE + b"\xff\xff\xff\x00\x00\x00\x00\x00\x01" + some
        yield _HTTP2_PREFACE + b"\x00\x00\x06\x04\x00\x00\x00\x00\x00" + rng.randbytes(6) + some
        yield b"GET / HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999999\r\n\r\n" + some


def _trickle(connections: list[socket.socket], rng: random.Random, stop_event: threading.Event) -> None:
    sending = connections[::2]
    while not stop_event.wait(_SLOW_INTERVAL_S):
        for each in sending:
            with contextlib.suppress(OSError):
                each.send(rng.choice((b"1", b"P", b"\x00")))


def _connect(port: int) -> socket.socket | None:
    try:
        return socket.create_connection(("127.0.0.1", port), timeout=_CONNECT_TIMEOUT_S)
    except OSError:
        # The server has ended, or hangs.
        return None


_INJECTORS: dict[FaultKind, Callable[[ChaosCluster, PlannedFault], InjectedFault]] = {
    FaultKind.KILL: _end_process,
    FaultKind.TERMINATE: _end_process,
    FaultKind.HANG: _hang,
    FaultKind.NO_DESCRIPTORS: _limit_descriptors,
    FaultKind.FULL_DISK: _fill_disk,
    FaultKind.STOLEN_PORT: _steal_port,
    FaultKind.CONFIG: _swap_config,
    FaultKind.CLOCK: _shift_clock,
    FaultKind.NO_DIRECTORY: _remove_directory,
    FaultKind.GARBAGE: _send_garbage,
    FaultKind.SLOW_PEERS: _connect_slowly,
}
