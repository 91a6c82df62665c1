"""Contenders get the same requests at the same time. Each has new servers, clients and a balancer or proxy."""

from __future__ import annotations

import socket
import tempfile
import time
from collections.abc import Iterable, Sequence
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from measure import processes
from measure.follower import DeadlineError

from balancing.arrivals import Request, dealt
from balancing.cases import Trial, Trouble
from balancing.children import Child
from balancing.comparison import Cpu, Figures, figures_of
from balancing.contenders import MARKED, MAXCONN, OURS, PRIORITIES, PROXIES, XDS_WITHOUT_ORCA, Arrangement, arranged
from balancing.deployed_balancer import HOST_NAME, free_port, target
from balancing.simulation import WARMING_S
from quaestor_actors.client import BACKGROUND

_START_DEADLINE_S = 60.0
_PATIENCE_S = 120.0
"""For the answers, after the last request has come."""
_LEAD_S = 0.3
"""Before the first request: all clients must have read theirs."""
_PAUSE_S = 0.02
_NS_PER_US = 1_000

_used_ports: set[int] = set()


@dataclass(frozen=True, slots=True, kw_only=True)
class Entry:
    """A contender with so many client processes."""

    contender: str
    clients: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """What came out of a race."""

    figures: dict[Entry, Figures]
    busy: float
    """The share of the machine's processors that was in use, by whomever."""


class _Lane:
    """The processes of one entry. Each step only begins what the next one waits for, so lanes start side by side."""

    def __init__(self, entry: Entry, trial: Trial, running: ExitStack) -> None:
        self._entry, self._trial, self._running = entry, trial, running
        self._servers = running.enter_context(Child("working_locations" if trial.case.has_sdk else "stock_locations"))
        self._servers.tell(servers=list(map(asdict, trial.servers())), has_orca=entry.contender != XDS_WITHOUT_ORCA)
        self._locations: list[int] = []
        self._port = 0
        self._arrangement = Arrangement(channel={})
        self._clients: list[Child] = []
        self._directory = Path()
        self._hands: list[list[int]] = []

    def await_servers(self) -> None:
        self._locations = self._servers.hear(deadline_s=_START_DEADLINE_S)

    def start(self, directory: Path) -> None:
        self._port, self._directory = _new_port(), directory
        self._arrangement = arranged(
            self._entry.contender,
            self._trial.case,
            locations=self._locations,
            port=self._port,
            xds_port=_new_port(),
            directory=Path(tempfile.mkdtemp(dir=directory, prefix="")),
        )
        if front := self._arrangement.front:
            self._running.enter_context(front).start()
        self._clients = [
            self._running.enter_context(Child("sending_client", **self._arrangement.environment))
            for _ in range(self._entry.clients + bool(self._trial.case.backlog))
        ]

    def connect(self, asker: Child) -> None:
        if (front := self._arrangement.front) and not (
            _comes_to_listen(self._port, pid=front.top)
            and (self._entry.contender in {*PROXIES, MAXCONN, PRIORITIES} or self._offers(asker))
        ):
            raise DeadlineError(f"{self._entry.contender} does not offer its servers; it says: {front.output()}")
        for client in self._clients:
            own = {"memory": tempfile.mkdtemp(dir=self._directory)} if self._trial.case.is_apart else {}
            client.ask(deadline_s=_START_DEADLINE_S, **self._arrangement.channel, **own)

    def _offers(self, asker: Child) -> bool:
        healthy = sum(server.joins_at_s < 0 for server in self._trial.servers())
        question: dict[str, Any] = {"await": target(self._port), "locations": healthy, "seconds": _START_DEADLINE_S}
        return bool(asker.ask(deadline_s=2 * _START_DEADLINE_S, **question))

    def parts(self) -> tuple[Iterable[int], ...]:
        """Return the processes of the clients, of the servers, and of the balancer or the proxy."""
        front = self._arrangement.front
        return [client.pid for client in self._clients], [self._servers.pid], front.tree() if front else ()

    def send(self, requests: Sequence[Request], *, begin: float) -> None:
        self._servers.ask(begin=begin, deadline_s=_START_DEADLINE_S)
        self._hands = dealt(requests, hands=self._entry.clients, seed=self._trial.seed)

        def tell(client: Child, own: Iterable[Request], *metadata: tuple[str, str]) -> None:
            case, pairs = self._trial.case, [(each.at_s, each.work_s) for each in own]
            client.tell(begin=begin, requests=pairs, timeout_s=case.timeout_s, padding=case.padding, metadata=metadata)

        for client, hand in zip(self._clients[: self._entry.clients], self._hands, strict=True):
            tell(client, (requests[each] for each in hand))
        if backlog := self._trial.draw_backlog():
            tell(self._clients[-1], backlog, *[BACKGROUND] * (self._entry.contender in {MARKED, PRIORITIES}))

    def responses(self) -> list[float | None]:
        found: dict[int, float | None] = {}
        for client, hand in zip(self._clients[: self._entry.clients], self._hands, strict=True):
            found.update(zip(hand, client.hear(deadline_s=_PATIENCE_S), strict=True))
        return [found[number] for number in sorted(found)]

    def measure_useful_share(self, responses: Sequence[float | None]) -> float:
        if self._trial.case.backlog:
            return self._trial.busy_share(responses, self._clients[-1].hear(deadline_s=_PATIENCE_S))
        return self._trial.useful_share(responses[self._trial.uncounted :])

    def dismiss(self) -> None:
        for child in (*self._clients, self._servers):
            child.dismiss()


def heats(contenders: Sequence[str], clients: Sequence[int], *, size: int) -> list[list[Entry]]:
    """Divide all entries into races of so many. Ours and the proxies come side by side, to meet the same noise."""
    entries = [Entry(contender=contender, clients=count) for count in clients for contender in contenders]
    entries.sort(key=lambda entry: entry.contender not in {OURS, *PROXIES})
    return [entries[first : first + size] for first in range(0, len(entries), size)]


def race(trial: Trial, entries: Sequence[Entry], *, directory: Path) -> Result:
    """Start all that the entries need, send the requests, and end it again.

    Raises:
        DeadlineError: a balancer or a proxy does not come up; the message has the end of what it printed.
        ChildError: a process of clients or servers has ended, or does not answer.
    """
    requests = trial.requests()
    with ExitStack() as running:
        lanes = _ready_lanes(trial, entries, running, directory=directory)
        parts = [lane.parts() for lane in lanes]
        # The slow start that the first servers may have must be over when the cold one joins.
        lead_s = max(_LEAD_S, WARMING_S - trial.calm_s) if trial.case.trouble is Trouble.COLD else _LEAD_S
        begin = time.monotonic() + lead_s
        for lane in lanes:
            lane.send(requests, begin=begin)
        used_ns, ticks = [], []
        for request in (requests[trial.uncounted], requests[-1]):
            time.sleep(max(begin + request.at_s - time.monotonic(), 0.0))
            used_ns.append([[processes.clocked_ns(pids) for pids in each] for each in parts])
            ticks.append(processes.machine_ticks())
        figures = {}
        for entry, lane, before, after in zip(entries, lanes, *used_ns, strict=True):
            responses = lane.responses()
            counted = responses[trial.uncounted :]
            cpu = Cpu(*((end - start) / len(counted) / _NS_PER_US for start, end in zip(before, after, strict=True)))
            figures[entry] = figures_of(counted, cpu, useful=lane.measure_useful_share(responses))
        for lane in lanes:
            lane.dismiss()
    busy, passed = (end - start for start, end in zip(*ticks, strict=True))
    return Result(figures=figures, busy=busy / max(passed, 1))


def _ready_lanes(trial: Trial, entries: Sequence[Entry], running: ExitStack, *, directory: Path) -> list[_Lane]:
    asker = running.enter_context(Child("discovering_client"))
    lanes = [_Lane(entry, trial, running) for entry in entries]
    # All servers have their ports before any port is chosen for later use.
    for lane in lanes:
        lane.await_servers()
    for lane in lanes:
        lane.start(directory)
    for lane in lanes:
        lane.connect(asker)
    asker.dismiss()
    return lanes


def _new_port() -> int:
    """Return a free port that was never returned: clients that name the same balancer share what they know."""
    while (port := free_port()) in _used_ports:
        pass
    _used_ports.add(port)
    return port


def _comes_to_listen(port: int, *, pid: int) -> bool:
    """Wait until a port takes connections; in vain if the process ends before."""
    deadline = time.monotonic() + _START_DEADLINE_S
    while processes.is_alive(pid) and time.monotonic() < deadline:
        with socket.socket() as probe:
            if probe.connect_ex((HOST_NAME, port)) == 0:
                return True
        time.sleep(_PAUSE_S)
    return False
