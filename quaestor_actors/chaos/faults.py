"""The faults: how each is injected into the cluster, and how it is undone."""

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

import psutil

from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.chaos.cluster import ChaosCluster
from quaestor_actors.chaos.configuration import Copy
from quaestor_actors.chaos.plan import ConfigVariant, Fault, NotPossibleError, PlannedFault, Target
from quaestor_actors.chaos.processes import SeenProcess
from quaestor_actors.util import ports

_NEEDED_FOR_ANSWERS = frozenset({Target.LAUNCHER, Target.ACTOR_SYSTEM, Target.ROOT, Target.BALANCER})
"""While one of these hangs or is replaced, clients may get no answers: the end of the others ends the balancer."""

_SIGNALS = {Fault.KILL: signal.SIGKILL, Fault.TERMINATE: signal.SIGTERM}

_ENDS_WITHIN_S = 5.0
_TRY_EVERY_S = 0.01
_AHEAD_S = (-86_400.0, -3_600.0, -2.0, 2.0, 3_600.0, 86_400.0)
"""The wall clock is set ahead by one of these."""

_CONNECT_TIMEOUT_S = 1.0
_STREAMS_PER_SECOND = 100
"""To all ports together. More would only take processor time, which is not what this tests."""
_STREAMS_BETWEEN_LOOKS = 30
_SILENT_PER_PORT = 20
_SILENT_ON_ONE = 100
"""More than an actor's port keeps open; it closes the oldest ones then."""
_BYTE_EVERY_S = 1.0
_HTTP2 = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"


@dataclass(frozen=True, slots=True, kw_only=True)
class Expectation:
    """A reaction that the cluster must show while the fault lasts."""

    what: str
    """For people."""
    is_met: Callable[[TreeView], bool]


@dataclass(frozen=True, slots=True, kw_only=True)
class InjectedFault:
    """A fault that was injected."""

    what: str
    """For people, with the pid."""
    lasts_s: float = 0.0
    undo: Callable[[], None] | None = None
    """Also called if the run is interrupted."""
    expects: Expectation | None = None
    blocks_answers: bool = False
    """Whether clients may get no answers, or outdated ones, until the fault is undone."""
    touches_no_member: bool = False
    """Whether every member must keep its process."""


def inject(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Inject one fault.

    Raises:
        NotPossibleError: this machine does not allow it, or its target is missing now.
    """
    return _FUNCTIONS[action.fault](cluster, action)


# Faults of single processes.


def end_process(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Kill or terminate a process."""
    target = _target(cluster, action)
    _send(cluster, target, _SIGNALS[action.fault])
    return InjectedFault(what=f"{action.fault} {target}", blocks_answers=target.role in _NEEDED_FOR_ANSWERS)


def hang(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Stop a process, and continue it later."""
    target = _target(cluster, action)
    _send(cluster, target, signal.SIGSTOP)

    def resume() -> None:
        cluster.signal(target, signal.SIGCONT)

    return InjectedFault(
        what=f"hang {target} for {action.lasts_s:g} s",
        lasts_s=action.lasts_s,
        undo=resume,
        blocks_answers=target.role in _NEEDED_FOR_ANSWERS,
    )


def use_up_descriptors(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Lower the limit of a process to its open descriptors; processes that it starts inherit the limit."""
    target = _target(cluster, action)
    try:
        used = len(os.listdir(f"/proc/{target.pid}/fd"))  # noqa: PTH208 - names are enough
        soft, hard = resource.prlimit(target.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(target.pid, resource.RLIMIT_NOFILE, (used, hard))
    except (FileNotFoundError, ProcessLookupError) as error:
        raise NotPossibleError(f"{target} has just ended") from error

    def restore() -> None:
        for each in cluster.look().processes:
            try:
                now, _ = resource.prlimit(each.pid, resource.RLIMIT_NOFILE)
                if now == used:
                    resource.prlimit(each.pid, resource.RLIMIT_NOFILE, (soft, hard))
            except ProcessLookupError:
                continue

    return InjectedFault(
        what=f"no descriptors beyond {used} for {target} for {action.lasts_s:g} s",
        lasts_s=action.lasts_s,
        undo=restore,
        blocks_answers=target.role in _NEEDED_FOR_ANSWERS,
    )


def _target(cluster: ChaosCluster, action: PlannedFault) -> SeenProcess:
    if action.role is None:
        raise NotPossibleError("it names no process")
    return cluster.find(action.role, action.index)


def _send(cluster: ChaosCluster, target: SeenProcess, number: signal.Signals) -> None:
    if not cluster.signal(target, number):
        raise NotPossibleError(f"{target} has just ended")


# Faults of the disk, the clock, the runtime folder and the ports.


def fill_disk(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Fill the disk with state and logs, and kill a process, whose successor needs space there."""
    victim = None if action.role is None else cluster.find(action.role, action.index)
    how = cluster.disk.fill()
    if victim is not None:
        cluster.signal(victim, signal.SIGKILL)
    return InjectedFault(
        what=f"{how} for {action.lasts_s:g} s" + (f", and kill {victim}" if victim else ""),
        lasts_s=action.lasts_s,
        undo=cluster.disk.free,
        # A worker that cannot write its output may fail.
        blocks_answers=True,
    )


def set_clock(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Set the cluster's wall clock, and kill a member: its restart must not depend on the wall clock."""
    victim = None if action.role is None else cluster.find(action.role, action.index)
    ahead_s = random.Random(action.seed).choice(_AHEAD_S)  # noqa: S311 - to be repeated
    cluster.clock.set_ahead(ahead_s)
    if victim is not None:
        cluster.signal(victim, signal.SIGKILL)
    return InjectedFault(
        what=f"the wall clock is {abs(ahead_s):g} s {'ahead' if ahead_s > 0 else 'behind'} for {action.lasts_s:g} s"
        + (f", and kill {victim}" if victim else ""),
        lasts_s=action.lasts_s,
        undo=lambda: cluster.clock.set_ahead(0.0),
    )


def remove_runtime_folder(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Remove the cluster's runtime folder, or that of all clusters, as happens at the end of a login."""
    folder = cluster.runtime if action.index % 2 else cluster.runtime / cluster.name
    give_up_at = time.monotonic() + _ENDS_WITHIN_S
    while folder.exists() and time.monotonic() < give_up_at:
        # A process may be writing there.
        shutil.rmtree(folder, ignore_errors=True)
    return InjectedFault(what=f"remove {folder.relative_to(cluster.runtime.parent)}", touches_no_member=True)


def steal_port(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Kill a member and listen on its port; the process of its supervisor is stopped meanwhile: it is faster."""
    member = cluster.find(Target.MEMBER, action.index)
    supervisor = cluster.look().of_actor(f"agent/{member.name.rpartition('/')[0]}")
    if member.port is None or supervisor is None:
        raise NotPossibleError(f"{member} has no port, or no supervisor now")
    if not any(member.port in agent.ports for agent in cluster.copy.spec.agents):
        raise NotPossibleError(f"{member} has another free port after each start")
    if not cluster.hold(supervisor):
        cluster.signal(supervisor, signal.SIGCONT)
        raise NotPossibleError(f"{supervisor} cannot be stopped")
    stranger = socket.socket()
    try:
        cluster.signal(member, signal.SIGKILL)
        stranger.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        _bind(stranger, member.port)
        stranger.listen()
    except OSError as error:
        stranger.close()
        holder = ports.holder_of(member.port)
        raise NotPossibleError(f"port {member.port} of {member}: {error.strerror}, {holder}") from error
    finally:
        cluster.signal(supervisor, signal.SIGCONT)
    named = f"port {member.port} is taken by pid {os.getpid()} "

    def is_named(tree: TreeView) -> bool:
        return any(each.member == member.name and named in each.reason for each in tree.members)

    return InjectedFault(
        what=f"kill {member}, and take its port {member.port} for at least {action.lasts_s:g} s",
        lasts_s=action.lasts_s,
        undo=stranger.close,
        expects=Expectation(what=f"{member.name} to give the reason {named!r}", is_met=is_named),
    )


def _bind(stranger: socket.socket, port: int) -> None:
    """Take a port as soon as it is free: the last thread of a killed process may need some time to end."""
    give_up_at = time.monotonic() + _ENDS_WITHIN_S
    while True:
        try:
            stranger.bind(("127.0.0.1", port))
        except OSError as error:
            if error.errno != errno.EADDRINUSE or time.monotonic() > give_up_at:
                raise
            time.sleep(_TRY_EVERY_S)
        else:
            return


# Faults of the configuration.


def replace_configuration(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Replace the configuration again and again, while the launcher reads it."""
    chance = random.Random(action.seed)  # noqa: S311 - to be repeated
    path, good = cluster.copy.path, cluster.copy.cluster_file
    text = _variant(cluster.copy, action.variant, chance)
    over = threading.Event()

    def write() -> None:
        until = time.monotonic() + action.lasts_s
        while not over.wait(chance.uniform(0.01, 0.3)) and time.monotonic() < until:
            if action.variant is ConfigVariant.HALF:
                # In place, as some editors do: the launcher may read any part.
                path.write_text(text, encoding="utf-8")
            else:
                _replace(cluster, text)
            cluster.reload()
            over.wait(chance.uniform(0.0, 0.2))
            _replace(cluster, good)
            if chance.random() < 0.5:  # noqa: PLR2004 - half of the time
                cluster.reload()

    writing = threading.Thread(target=write)
    writing.start()

    def restore() -> None:
        over.set()
        writing.join()
        _replace(cluster, good)
        cluster.reload()

    is_harmless = action.variant is not ConfigVariant.HALF
    return InjectedFault(
        what=f"the configuration is {action.variant}, again and again for {action.lasts_s:g} s",
        lasts_s=action.lasts_s,
        undo=restore,
        # Half of a configuration may be valid, with fewer agents.
        blocks_answers=not is_harmless,
        touches_no_member=is_harmless,
    )


def _variant(copy: Copy, variant: ConfigVariant, chance: random.Random) -> str:
    match variant:
        case ConfigVariant.VALID:
            return copy.valid()
        case ConfigVariant.INVALID:
            return copy.invalid()
        case ConfigVariant.HALF:
            return copy.cluster_file[: chance.randrange(len(copy.cluster_file))]


def _replace(cluster: ChaosCluster, text: str) -> None:
    new = cluster.copy.path.with_suffix(".new")
    new.write_text(text, encoding="utf-8")
    new.replace(cluster.copy.path)


# Hostile clients on every port.


def send_garbage(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Send garbage to every port."""
    found = listening(cluster)
    over = threading.Event()
    sending = threading.Thread(target=_send_streams, args=(cluster, action, over))
    sending.start()

    def stop() -> None:
        over.set()
        sending.join()

    return InjectedFault(
        what=f"garbage on {len(found)} ports for {action.lasts_s:g} s", lasts_s=action.lasts_s, undo=stop
    )


def open_slow_connections(cluster: ChaosCluster, action: PlannedFault) -> InjectedFault:
    """Open connections to every port; half of them send nothing, the others one byte a second."""
    found = listening(cluster)
    chance = random.Random(action.seed)  # noqa: S311 - to be repeated
    favourite = chance.choice(found) if found else None
    counts = {port: _SILENT_ON_ONE if port == favourite else _SILENT_PER_PORT for port in found}
    connections = [each for port, count in counts.items() for _ in range(count) if (each := _connect(port))]
    over = threading.Event()
    sending = threading.Thread(target=_send_slowly, args=(connections, chance, over))
    sending.start()

    def stop() -> None:
        over.set()
        sending.join()
        for each in connections:
            each.close()

    what = f"{len(connections)} slow connections to {len(found)} ports for {action.lasts_s:g} s"
    return InjectedFault(what=what, lasts_s=action.lasts_s, undo=stop)


def listening(cluster: ChaosCluster) -> list[int]:
    """Return every port on which a process of the cluster listens."""
    pids = {each.pid for each in cluster.look().processes}
    connections = psutil.net_connections("tcp")
    ours = (each for each in connections if each.status == psutil.CONN_LISTEN and each.pid in pids)
    return sorted({each.laddr.port for each in ours if each.laddr})


def _send_streams(cluster: ChaosCluster, action: PlannedFault, over: threading.Event) -> None:
    chance = random.Random(action.seed)  # noqa: S311 - to be repeated
    until = time.monotonic() + action.lasts_s
    streams = _garbage(chance)
    while time.monotonic() < until:
        # Look again: another program may soon have a port that the cluster has given back.
        open_ports = listening(cluster)
        for _ in range(_STREAMS_BETWEEN_LOOKS):
            if open_ports and (connection := _connect(chance.choice(open_ports))) is not None:
                # The server should close the connection in the middle of a stream.
                with connection, contextlib.suppress(OSError):
                    connection.sendall(next(streams))
            if over.wait(1 / _STREAMS_PER_SECOND):
                return


def _garbage(chance: random.Random) -> Iterator[bytes]:
    while True:
        some = chance.randbytes(chance.randrange(1, 2000))
        yield some
        # Frames for an actor: too long, far too long, of negative length, and one that never ends.
        yield b"9999999>" + some
        yield b"99999999999>" + some
        yield b"-5>" + some
        yield b"4000000>" + some
        yield b"%d>%b" % (len(some), some)
        yield _HTTP2 + some
        # An HTTP/2 frame of the largest length, and a SETTINGS frame with random settings.
        yield _HTTP2 + b"\xff\xff\xff\x00\x00\x00\x00\x00\x01" + some
        yield _HTTP2 + b"\x00\x00\x06\x04\x00\x00\x00\x00\x00" + chance.randbytes(6) + some
        yield b"GET / HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999999\r\n\r\n" + some


def _send_slowly(connections: list[socket.socket], chance: random.Random, over: threading.Event) -> None:
    sending = connections[::2]
    while not over.wait(_BYTE_EVERY_S):
        for each in sending:
            with contextlib.suppress(OSError):
                each.send(chance.choice((b"1", b"P", b"\x00")))


def _connect(port: int) -> socket.socket | None:
    try:
        return socket.create_connection(("127.0.0.1", port), timeout=_CONNECT_TIMEOUT_S)
    except OSError:
        # The server has ended, or hangs.
        return None


_FUNCTIONS: dict[Fault, Callable[[ChaosCluster, PlannedFault], InjectedFault]] = {
    Fault.KILL: end_process,
    Fault.TERMINATE: end_process,
    Fault.HANG: hang,
    Fault.NO_DESCRIPTORS: use_up_descriptors,
    Fault.FULL_DISK: fill_disk,
    Fault.STOLEN_PORT: steal_port,
    Fault.CONFIG: replace_configuration,
    Fault.CLOCK: set_clock,
    Fault.NO_FOLDER: remove_runtime_folder,
    Fault.GARBAGE: send_garbage,
    Fault.SLOW_PEERS: open_slow_connections,
}
