"""Measures of a group on three machines: joining, writes of a shared state, messages, and the loss of the leader's."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

import grpc
from balancing.statistic import quantile
from balancing.whole_run import say
from testbed.groups import MemberProcess
from testbed.peer_hosts import PeerHost, PeerHosts
from testbed.waiting import wait_until

from leading.answers import clock
from leading.found import OURS, Found, Line
from quaestor_actors.adapters.etcd.stubs import etcdrpc

OTHER = "beside it"
"""The column of what a figure is compared with."""
LEASES_S = (2, 5)
SPARE_S = 0.5
"""Another member leads at most so much later than the lease of the lost machine ends."""
TURN = 20
"""So many of ours and of what is beside it take turns, so that both meet the same moments of the machine."""

_FOLDER = Path(__file__).resolve().parents[1]
_DEADLINE_S = 60.0
_MS_PER_S = 1_000


def _p99(samples: Sequence[float]) -> float:
    return quantile(samples, 0.99)


def _lost(sample: str, title: str, lease_s: int, limit: float | None = None) -> tuple[Line, Line]:
    name = f"{sample}_{lease_s}_s"
    return (
        Line(sample=name, title=f"{title}, lease {lease_s} s: next leader, median s", digits=2, limit=limit),
        Line(sample=name, title="  max", digits=2, statistic=max),
    )


LINES = (
    Line(sample="join_s", title="nothing runs yet: all three joined, and one leads, median s", digits=2),
    Line(sample="write_ms", title="write of a shared state, beside a plain put, median ms", digits=2, limit=10.0),
    Line(sample="write_ms", title="  p99", digits=2, statistic=_p99),
    Line(sample="near_ms", title="message on a machine, beside an empty gRPC call, median ms", digits=2),
    Line(sample="near_ms", title="  p99", digits=2, statistic=_p99),
    Line(sample="far_ms", title="message between machines, likewise, median ms", digits=2),
    Line(sample="far_ms", title="  p99", digits=2, statistic=_p99),
    *(line for lease_s in LEASES_S for line in _lost("lost", "leader's machine lost", lease_s, lease_s + SPARE_S)),
    *(line for lease_s in LEASES_S for line in _lost("both", "... just when it leads etcd", lease_s)),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Rounds:
    """How often everything is measured."""

    joins: int
    losses: int
    """For each lease, of each kind."""
    calls: int
    """Writes, and messages of each kind."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Machines:
    """What all measures need."""

    hosts: PeerHosts
    rounds: Rounds
    found: Found


class Etcd:
    """A connection to the etcd of one machine, as any client has it."""

    def __init__(self, host: PeerHost) -> None:
        """Find its socket."""
        (path,) = host.folder.glob("localhost:*")
        self._channel = grpc.insecure_channel(f"unix:{path}")
        self._kv, self._maintenance = etcdrpc.KVStub(self._channel), etcdrpc.MaintenanceStub(self._channel)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._channel.close()

    def put(self, number: int) -> None:
        """Write a value."""
        request = etcdrpc.PutRequest(key=b"benchmark", value=str(number).encode())
        self._kv.Put(request, timeout=_DEADLINE_S)

    def who(self) -> tuple[int, int]:
        """Return the number of this server, and that of the leader; 0: none."""
        status = self._maintenance.Status(etcdrpc.StatusRequest(), timeout=_DEADLINE_S)
        return status.header.member_id, status.leader

    def lead(self, server: int) -> None:
        """Have another server lead. Only the leader takes this request."""
        self._maintenance.MoveLeader(etcdrpc.MoveLeaderRequest(targetID=server), timeout=_DEADLINE_S)


# Joining


def joins(machines: Machines) -> None:
    """Start a member on each machine at once, each time without any daemon or data."""
    for turn in range(machines.rounds.joins):
        say(f"join, {turn + 1} of {machines.rounds.joins}")
        began = clock()
        members = [host.begin(hosts=machines.hosts.addresses) for host in machines.hosts]
        joined = [member.expect(joined=...)["at"] for member in members]
        led, _ = _next_leader(members, began)
        machines.found.add("join_s", OURS, max(*joined, led) - began)
        for host in machines.hosts:
            host.end()
            host.wipe()


# Writes and messages


def writes(machines: Machines) -> None:
    """Write a shared state, and in turn a plain value through the same etcd."""
    member = machines.hosts.start()[0]
    _ask(member, "cluster.state('benchmark') and None")
    with Etcd(machines.hosts[0]) as etcd:
        _in_turn(
            machines,
            "write_ms",
            lambda count: _timed(member, "cluster.state('benchmark').write('key', number)", count),
            lambda count: _taken_ms(etcd.put, count),
        )


def messages(machines: Machines) -> None:
    """Send messages on one machine, and from it to another one, and in turn empty gRPC calls."""
    here, there, _ = machines.hosts
    asker, far, _ = machines.hosts.start()
    near = here.begin("neighbour", hosts=machines.hosts.addresses)
    near.expect(joined=...)
    for sample, member, host in (("near_ms", near, here), ("far_ms", far, there)):
        _ask(member, "cluster.on_message(lambda message, sender: message) and None")
        with _answering(host) as address:
            _in_turn(
                machines,
                sample,
                lambda count, to=member.identifier: _timed(asker, f"cluster.ask({to!r}, number)", count),
                lambda count, to=address: _called(here, to, count),
            )


def _in_turn(
    machines: Machines, sample: str, ours: Callable[[int], list[float]], other: Callable[[int], list[float]]
) -> None:
    say(f"{sample.removesuffix('_ms')}: {machines.rounds.calls} of each kind")
    # The first ones open connections.
    ours(TURN), other(TURN)
    for _ in range(machines.rounds.calls // TURN):
        machines.found.add(sample, OURS, *ours(TURN))
        machines.found.add(sample, OTHER, *other(TURN))


def _ask(member: MemberProcess, expression: str) -> Any:
    found = member.ask(expression)
    if "error" in found:
        raise AssertionError(f"{member.identifier}: {found['text']}")
    return found["answer"]


def _timed(member: MemberProcess, expression: str, count: int) -> list[float]:
    """Have a member evaluate an expression so often, and return how long each time took."""
    now = "__import__('time').perf_counter()"
    each = f"(lambda before: ({expression}, {now} - before)[1])({now})"
    return [_MS_PER_S * float(taken) for taken in _ask(member, f"[{each} for number in range({count})]")]


def _taken_ms(call: Callable[[int], object], count: int) -> list[float]:
    taken_ms = []
    for number in range(count):
        before = time.perf_counter()
        call(number)
        taken_ms.append(_MS_PER_S * (time.perf_counter() - before))
    return taken_ms


@contextmanager
def _answering(host: PeerHost) -> Iterator[str]:
    """Answer empty gRPC calls on a machine during the block, which gets the address."""
    command = [*host.prefix, sys.executable, "-m", "leading.empty_calls", host.address]
    with subprocess.Popen(command, cwd=_FOLDER, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None  # noqa: S101 - made with a pipe
        try:
            yield process.stdout.readline().strip()
        finally:
            process.kill()


def _called(host: PeerHost, address: str, count: int) -> list[float]:
    command = [*host.prefix, sys.executable, "-m", "leading.empty_calls", address, str(count)]
    done = subprocess.run(command, cwd=_FOLDER, stdout=subprocess.PIPE, check=True, timeout=_DEADLINE_S)
    found: list[float] = json.loads(done.stdout)
    return found


# The loss of a machine


def losses(machines: Machines) -> None:
    """Cut the power of the machine whose member leads: as the daemons have set etcd up, and when it leads etcd, too."""
    for lease_s in LEASES_S:
        group = f"lease{lease_s}"
        members = machines.hosts.start(group=group, lease_s=lease_s)
        for turn in range(machines.rounds.losses):
            for sample in ("lost", "both"):
                say(f"{sample}, lease {lease_s} s, {turn + 1} of {machines.rounds.losses}")
                place = _settled(machines.hosts, members)
                if sample == "both":
                    _lead_etcd_from(machines.hosts, place)
                began = clock()
                machines.hosts[place].kill()
                led, _ = _next_leader([each for each in members if each is not members[place]], began)
                machines.found.add(f"{sample}_{lease_s}_s", OURS, led - began)
                machines.hosts[place].boot()
                members[place] = machines.hosts[place].begin(
                    group=group, lease_s=lease_s, hosts=machines.hosts.addresses
                )
                members[place].expect(joined=...)
        for member in members:
            member.kill()


def _next_leader(members: Sequence[MemberProcess], after: float) -> tuple[float, MemberProcess]:
    """Wait until a member says that it leads, and return when it did, and which one."""

    def found() -> list[tuple[float, int]]:
        return [
            (line["at"], number)
            for number, member in enumerate(members)
            for line in member.changes()
            if line["leads"] and line["at"] > after
        ]

    at, number = min(wait_until(found, _DEADLINE_S, "another member to lead"))
    return at, members[number]


def _settled(hosts: PeerHosts, members: Sequence[MemberProcess]) -> int:
    """Wait until a member leads and another machine leads etcd, and return the member's place."""

    def found() -> list[int]:
        leading = [place for place, member in enumerate(members) if _ask(member, "cluster.is_leader()")]
        # A server that has just started does not answer yet.
        with suppress(grpc.RpcError):
            for host in hosts:
                with Etcd(host) as etcd:
                    own, leader = etcd.who()
                    if leader == 0 or (own == leader and [host] == [hosts[place] for place in leading]):
                        return []
            return leading
        return []

    return wait_until(found, _DEADLINE_S, "etcd to be led from another machine")[0]


def _lead_etcd_from(hosts: PeerHosts, place: int) -> None:
    with Etcd(hosts[place]) as etcd:
        own, leader = etcd.who()
    for host in hosts:
        with Etcd(host) as etcd:
            if etcd.who()[0] == leader:
                etcd.lead(own)
