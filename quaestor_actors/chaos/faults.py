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

_ROLES_NEEDED_FOR_DISCOVERY = frozenset(
    {FaultTargetRole.LAUNCHER, FaultTargetRole.ACTOR_SYSTEM, FaultTargetRole.ROOT, FaultTargetRole.BALANCER}
)
"""The roles of the processes whose hang or exit may interrupt the balancer's answers to clients.

These are the balancer itself, and the processes whose exit also ends the balancer.
"""

_SIGNAL_BY_FAULT = {FaultKind.KILL: signal.SIGKILL, FaultKind.TERMINATE: signal.SIGTERM}

_FAULT_INJECTION_RETRY_TIMEOUT_S = 5.0
_PORT_BIND_RETRY_INTERVAL_S = 0.01
_CLOCK_OFFSETS_S = (-86_400.0, -3_600.0, -2.0, 2.0, 3_600.0, 86_400.0)
"""The offsets, in seconds, from which the clock fault chooses."""

_CONNECT_TIMEOUT_S = 1.0
_GARBAGE_CONNECTIONS_PER_SECOND = 100
"""The number of connections per second, over all ports together, through which the garbage fault sends data.

A higher rate would test only how much CPU time the cluster has.
"""
_GARBAGE_SENDS_PER_PORT_LOOKUP = 30
_SLOW_CONNECTIONS_PER_OTHER_PORT = 20
_SLOW_CONNECTIONS_TO_FLOODED_PORT = 100
"""The number of slow connections that the slow-peers fault opens to one randomly chosen port.

This is more connections than an actor keeps open, so it forces an actor to close its oldest ones.
"""
_SLOW_CONNECTION_BYTE_INTERVAL_S = 1.0
_HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"


@dataclass(frozen=True, slots=True, kw_only=True)
class ExpectedClusterReaction:
    """A reaction that the cluster must show while the fault lasts."""

    description: str
    """The description of the expected reaction, for the report."""
    is_met: Callable[[TreeView], bool]


@dataclass(frozen=True, slots=True, kw_only=True)
class InjectedFault:
    """A fault that is now active in the test cluster: its description, its duration and how to undo it."""

    description: str
    """The description of the fault for the report, including the target's pid."""
    duration_s: float = 0.0
    undo_fault: Callable[[], None] | None = None
    """The function that undoes the fault. It is also called if the run is interrupted."""
    expected_reaction: ExpectedClusterReaction | None = None
    may_disrupt_balancer_answers: bool = False
    """Whether the balancer may give no answers or outdated ones until the fault is undone."""
    must_not_restart_members: bool = False
    """Whether every member must survive the fault without a restart."""


def inject_fault(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Inject a planned fault into the test cluster, and return the record that is needed to undo it.

    Raises:
        FaultNotPossibleError: this machine does not allow it, or its target is missing now.
    """
    return _INJECTOR_BY_FAULT[action.fault](cluster, action)


# Faults of single processes.


def end_process(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Kill or terminate a process."""
    target = _find_target_process(cluster, action)
    _send_signal(cluster, target, _SIGNAL_BY_FAULT[action.fault])
    return InjectedFault(
        description=f"{action.fault} {target}", may_disrupt_balancer_answers=target.role in _ROLES_NEEDED_FOR_DISCOVERY
    )


def hang_process(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Suspend a process with SIGSTOP until the fault is undone."""
    target = _find_target_process(cluster, action)
    _send_signal(cluster, target, signal.SIGSTOP)

    def resume_process() -> None:
        cluster.signal(target, signal.SIGCONT)

    return InjectedFault(
        description=f"hang {target} for {action.duration_s:g} s",
        duration_s=action.duration_s,
        undo_fault=resume_process,
        may_disrupt_balancer_answers=target.role in _ROLES_NEEDED_FOR_DISCOVERY,
    )


def limit_file_descriptors(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Lower a process's file descriptor limit to the number that it has open.

    Processes that it starts inherit the limit.
    """
    target = _find_target_process(cluster, action)
    try:
        used = len(os.listdir(f"/proc/{target.pid}/fd"))  # noqa: PTH208 - names are enough
        soft, hard = resource.prlimit(target.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(target.pid, resource.RLIMIT_NOFILE, (used, hard))
    except (FileNotFoundError, ProcessLookupError) as error:
        raise FaultNotPossibleError(f"{target} has just ended") from error

    def restore_descriptor_limits() -> None:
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
        undo_fault=restore_descriptor_limits,
        may_disrupt_balancer_answers=target.role in _ROLES_NEEDED_FOR_DISCOVERY,
    )


def _find_target_process(cluster: ChaosCluster, action: PlannedFault) -> ObservedProcess:
    if action.target_role is None:
        raise FaultNotPossibleError("it names no process")
    return cluster.find_process(action.target_role, action.target_or_variant_index)


def _run_in_background(work: Callable[[threading.Event], None]) -> Callable[[], None]:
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


def fill_disk(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Fill the disk that holds state and logs, and kill a process whose replacement needs space there."""
    victim = None if action.target_role is None else _find_target_process(cluster, action)
    how = cluster.disk.fill()
    if victim is not None:
        cluster.signal(victim, signal.SIGKILL)
    return InjectedFault(
        description=f"{how} for {action.duration_s:g} s" + (f", and kill {victim}" if victim else ""),
        duration_s=action.duration_s,
        undo_fault=cluster.disk.free,
        # A worker that cannot write its output may fail.
        may_disrupt_balancer_answers=True,
    )


def shift_wall_clock(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Shift the test cluster's wall clock, and kill a member.

    This tests that the member's restart does not depend on the wall clock.
    """
    victim = None if action.target_role is None else _find_target_process(cluster, action)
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
        undo_fault=lambda: cluster.clock.set_offset(0.0),
    )


def remove_runtime_directory(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Remove the test cluster's runtime directory, or the parent that holds those of all clusters.

    This simulates the end of a login session, at which the system removes that directory.
    """
    directory = cluster.runtime_root if action.target_or_variant_index % 2 else cluster.runtime_root / cluster.name
    give_up_at = time.monotonic() + _FAULT_INJECTION_RETRY_TIMEOUT_S
    while directory.exists() and time.monotonic() < give_up_at:
        # A process may be writing there.
        shutil.rmtree(directory, ignore_errors=True)
    return InjectedFault(
        description=f"remove {directory.relative_to(cluster.runtime_root.parent)}", must_not_restart_members=True
    )


def steal_port(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Kill a member and occupy its port, so that the restarted member cannot listen on it.

    The member's supervisor is suspended until the port is taken. Otherwise it would restart the member first.
    """
    member = cluster.find_process(FaultTargetRole.MEMBER, action.target_or_variant_index)
    supervisor = cluster.scan_processes().find_actor_process(f"agent/{MemberName.parse(member.name).agent}")
    if member.port is None or supervisor is None:
        raise FaultNotPossibleError(f"{member} has no port, or no supervisor now")
    if not any(member.port in agent.ports for agent in cluster.config_copy.cluster_spec.agents):
        raise FaultNotPossibleError(f"{member} has another free port after each start")
    if not cluster.suspend(supervisor):
        cluster.signal(supervisor, signal.SIGCONT)
        raise FaultNotPossibleError(f"{supervisor} cannot be stopped")
    foreign_socket = socket.socket()
    try:
        cluster.signal(member, signal.SIGKILL)
        foreign_socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        _bind_when_free(foreign_socket, member.port)
        foreign_socket.listen()
    except OSError as error:
        foreign_socket.close()
        holder = ports.holder_of(member.port)
        raise FaultNotPossibleError(f"port {member.port} of {member}: {error.strerror}, {holder}") from error
    finally:
        cluster.signal(supervisor, signal.SIGCONT)
    named = f"port {member.port} is taken by pid {os.getpid()} "

    def reports_port_conflict(tree: TreeView) -> bool:
        return any(each.member == member.name and named in each.reason for each in tree.members)

    return InjectedFault(
        description=f"kill {member}, and take its port {member.port} for at least {action.duration_s:g} s",
        duration_s=action.duration_s,
        undo_fault=foreign_socket.close,
        expected_reaction=ExpectedClusterReaction(
            description=f"{member.name} to give the reason {named!r}", is_met=reports_port_conflict
        ),
    )


def _bind_when_free(foreign_socket: socket.socket, port: int) -> None:
    """Bind a socket to a port, and retry while the port is still in use.

    A process that was just killed keeps its port until its last thread has ended.
    """
    give_up_at = time.monotonic() + _FAULT_INJECTION_RETRY_TIMEOUT_S
    while True:
        try:
            foreign_socket.bind(("127.0.0.1", port))
        except OSError as error:
            if error.errno != errno.EADDRINUSE or time.monotonic() > give_up_at:
                raise
            time.sleep(_PORT_BIND_RETRY_INTERVAL_S)
        else:
            return


# Faults of the configuration.


def replace_configuration(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Switch the configuration file between a test variant and the intact text, while the launcher reloads it."""
    rng = random.Random(action.seed)  # noqa: S311 - to be repeated
    path, good = cluster.config_copy.path, cluster.config_copy.intact_config_file_text
    text = _build_config_variant_text(cluster.config_copy, action.config_variant, rng)

    def swap_test_and_intact_config(stop_event: threading.Event) -> None:
        until = time.monotonic() + action.duration_s
        while not stop_event.wait(rng.uniform(0.01, 0.3)) and time.monotonic() < until:
            if action.config_variant is ConfigVariant.HALF:
                # In place, as some editors do: the launcher may read any part.
                path.write_text(text, encoding="utf-8")
            else:
                write_atomically(cluster.config_copy.path, text)
            cluster.request_config_reload()
            stop_event.wait(rng.uniform(0.0, 0.2))
            write_atomically(cluster.config_copy.path, good)
            if rng.random() < 0.5:  # noqa: PLR2004 - half of the time
                cluster.request_config_reload()

    stop_swapping = _run_in_background(swap_test_and_intact_config)

    def restore_configuration() -> None:
        stop_swapping()
        write_atomically(cluster.config_copy.path, good)
        cluster.request_config_reload()

    is_harmless = action.config_variant is not ConfigVariant.HALF
    return InjectedFault(
        description=f"the configuration is {action.config_variant}, again and again for {action.duration_s:g} s",
        duration_s=action.duration_s,
        undo_fault=restore_configuration,
        # Half of a configuration may be valid, with fewer agents.
        may_disrupt_balancer_answers=not is_harmless,
        must_not_restart_members=is_harmless,
    )


def _build_config_variant_text(copy: ConfigurationCopy, variant: ConfigVariant, rng: random.Random) -> str:
    match variant:
        case ConfigVariant.VALID:
            return copy.build_valid_variant()
        case ConfigVariant.INVALID:
            return copy.build_invalid_variant()
        case ConfigVariant.HALF:
            return copy.intact_config_file_text[: rng.randrange(len(copy.intact_config_file_text))]


# Hostile clients on every port.


def send_garbage(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Send malformed data to every port on which the test cluster listens."""
    found = list_listening_ports(cluster)
    return InjectedFault(
        description=f"garbage on {len(found)} ports for {action.duration_s:g} s",
        duration_s=action.duration_s,
        undo_fault=_run_in_background(partial(_send_garbage_streams, cluster, action)),
    )


def open_slow_connections(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Open many slow client connections to every port of the test cluster.

    Half of the connections send nothing, and the other half send one byte per second.
    """
    found = list_listening_ports(cluster)
    rng = random.Random(action.seed)  # noqa: S311 - to be repeated
    favourite = rng.choice(found) if found else None
    counts = {
        port: _SLOW_CONNECTIONS_TO_FLOODED_PORT if port == favourite else _SLOW_CONNECTIONS_PER_OTHER_PORT
        for port in found
    }
    connections = [
        each for port, count in counts.items() for _ in range(count) if (each := _connect_to_local_port(port))
    ]
    stop_sending = _run_in_background(partial(_send_bytes_slowly, connections, rng))

    def close_slow_connections() -> None:
        stop_sending()
        for each in connections:
            each.close()

    what = f"{len(connections)} slow connections to {len(found)} ports for {action.duration_s:g} s"
    return InjectedFault(description=what, duration_s=action.duration_s, undo_fault=close_slow_connections)


def list_listening_ports(cluster: ChaosCluster) -> list[int]:
    """Return every port on which a process of the cluster listens."""
    pids = {each.pid for each in cluster.scan_processes().processes}
    connections = psutil.net_connections("tcp")
    ours = (each for each in connections if each.status == psutil.CONN_LISTEN and each.pid in pids)
    return sorted({each.laddr.port for each in ours if each.laddr})


def _send_garbage_streams(cluster: ChaosCluster, action: PlannedFault, stop_event: threading.Event) -> None:
    rng = random.Random(action.seed)  # noqa: S311 - to be repeated
    until = time.monotonic() + action.duration_s
    streams = _generate_malformed_payloads(rng)
    while time.monotonic() < until:
        # Scan again: another program may soon have a port that the cluster has given back.
        open_ports = list_listening_ports(cluster)
        for _ in range(_GARBAGE_SENDS_PER_PORT_LOOKUP):
            if open_ports and (connection := _connect_to_local_port(rng.choice(open_ports))) is not None:
                # The server should close the connection in the middle of a stream.
                with connection, contextlib.suppress(OSError):
                    connection.sendall(next(streams))
            if stop_event.wait(1 / _GARBAGE_CONNECTIONS_PER_SECOND):
                return


def _generate_malformed_payloads(rng: random.Random) -> Iterator[bytes]:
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


def _send_bytes_slowly(connections: list[socket.socket], rng: random.Random, stop_event: threading.Event) -> None:
    sending = connections[::2]
    while not stop_event.wait(_SLOW_CONNECTION_BYTE_INTERVAL_S):
        for each in sending:
            with contextlib.suppress(OSError):
                each.send(rng.choice((b"1", b"P", b"\x00")))


def _connect_to_local_port(port: int) -> socket.socket | None:
    try:
        return socket.create_connection(("127.0.0.1", port), timeout=_CONNECT_TIMEOUT_S)
    except OSError:
        # The server has ended, or hangs.
        return None


_INJECTOR_BY_FAULT: dict[FaultKind, Callable[[ChaosCluster, PlannedFault], InjectedFault]] = {
    FaultKind.KILL: end_process,
    FaultKind.TERMINATE: end_process,
    FaultKind.HANG: hang_process,
    FaultKind.NO_DESCRIPTORS: limit_file_descriptors,
    FaultKind.FULL_DISK: fill_disk,
    FaultKind.STOLEN_PORT: steal_port,
    FaultKind.CONFIG: replace_configuration,
    FaultKind.CLOCK: shift_wall_clock,
    FaultKind.NO_DIRECTORY: remove_runtime_directory,
    FaultKind.GARBAGE: send_garbage,
    FaultKind.SLOW_PEERS: open_slow_connections,
}
