"""Measures members on demand: how long they run, beside a simulation of the same rule, and how soon they answer.

Exit code: 0 if every target is kept; 1 if one is not; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import json
import random
import statistics
import sys
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingUnixStreamServer
from typing import NamedTuple

import grpc
from balancing.goals import Goal, is_broken
from balancing.whole_run import BROKEN_GOAL, conditions, run, say
from testbed.cluster import Cluster
from testbed.ports import free_port
from testbed.waiting import wait_until

from quaestor_actors.client import Balancers, balanced_channel

_WORKER = Path(__file__).parent / "balancing" / "loading_worker.py"
_MEMBERS, _LOAD_S, _IDLE_S, _TIMEOUT_S = 4, 2.0, 4.0, 60.0
_STEP_S = 0.001


class _Call(NamedTuple):
    at: float
    work_s: float


@dataclass
class _Life:
    began_at: float
    served_at: float
    ended_at: float | None = None


def _now() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def draw_day(episodes: int) -> list[_Call]:
    """Return lone calls, light traffic and bursts, with pauses both shorter and longer than the idle time."""
    chance, calls, at = random.Random(1), [], 0.0  # noqa: S311 - no secret
    for _ in range(episodes):
        rate, seconds = chance.choice([(1, 0), (1, 8), (4, 4), (20, 1.5)])
        end = at + seconds
        while at <= end:
            calls.append(_Call(at, chance.uniform(0.2, 0.6)))
            at += chance.expovariate(rate)
        at += chance.uniform(0.5, 3) * _IDLE_S
    return calls


def simulate(calls: list[_Call]) -> float:
    """Return the member-seconds if every step takes no time, apart from loading and work."""
    coming, waiting = deque(calls), deque[_Call]()
    served_at: list[float] = []
    free_at: list[float] = []
    now = total_s = 0.0
    while coming or waiting or free_at:
        while coming and coming[0].at <= now:
            waiting.append(coming.popleft())
        for number, at in enumerate(free_at):
            if waiting and at <= now:
                free_at[number] = now + waiting.popleft().work_s
        lacking = len(waiting) - sum(at > now for at in served_at)
        started = [now + _LOAD_S] * min(lacking, _MEMBERS - len(free_at))
        kept = [number for number, at in enumerate(free_at) if now < at + _IDLE_S]
        served_at, free_at = [served_at[each] for each in kept] + started, [free_at[each] for each in kept] + started
        now, total_s = now + _STEP_S, total_s + len(free_at) * _STEP_S
    return total_s


@contextmanager
def _observe(path: Path) -> Iterator[list[_Life]]:
    lives: list[_Life] = []

    class Handler(StreamRequestHandler):
        def handle(self) -> None:
            began_at, served_at = map(float, self.rfile.readline().split())
            lives.append(life := _Life(began_at, served_at))
            self.rfile.read()
            life.ended_at = _now()

    with ThreadingUnixStreamServer(str(path), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield lives
        finally:
            server.shutdown()


def _start_pool(running: ExitStack, directory: Path) -> grpc.UnaryUnaryMultiCallable[bytes, bytes]:
    cluster = Cluster(directory, worker_ports=(), balancer_port=free_port(), name="pool")
    agent = {
        "executablePath": sys.executable,
        "commandLineArguments": f"{_WORKER} {{Port}} {directory}/lives {_LOAD_S}",
        "serviceNames": ["W"],
        "minProcessCount": 0,
        "processCount": _MEMBERS,
        "idleSeconds": _IDLE_S,
        "clusterShutdownAction": "Kill",
    }
    balancer = {"port": cluster.balancer_port, "services": {"W": {"queue": True, "requestCapacity": 1}}}
    agents = {"W": agent, "LoadBalancer": {}}
    configuration = {"clusterConfig": {"name": "pool"}, "agents": agents, "loadBalancerConfig": balancer}
    (directory / "quaestor.cluster.config.yml").write_text(json.dumps(configuration))
    running.callback(cluster.clean_up)
    cluster.launch(wait_for="rest")
    balancers = running.enter_context(Balancers([f"localhost:{cluster.balancer_port}"]))
    return running.enter_context(balanced_channel("W", balancers)).unary_unary("/W/Do")


def _measure(directory: Path, *, episodes: int, rounds: int) -> int:
    print(conditions())
    with ExitStack() as running:
        lives = running.enter_context(_observe(directory / "lives"))
        method = _start_pool(running, directory)

        def await_rest() -> None:
            wait_until(lambda: all(each.ended_at for each in lives), _TIMEOUT_S, "the end of all members")

        say("from zero")
        starts_s, answers_s = [], []
        for _ in range(rounds):
            called_at = _now()
            method(b"0", timeout=_TIMEOUT_S)
            answers_s.append(_now() - lives[-1].served_at)
            starts_s.append(lives[-1].began_at - called_at)
            await_rest()

        say("a day")
        lives.clear()
        calls, futures, began_at = draw_day(episodes), [], _now()
        for call in calls:
            time.sleep(max(0.0, began_at + call.at - _now()))
            futures.append(method.future(str(call.work_s).encode(), timeout=_TIMEOUT_S))
        lost = sum(each.exception() is not None for each in futures)
        await_rest()

    used_s, ideal_s = sum((each.ended_at or 0) - each.began_at for each in lives), simulate(calls)
    for title, seconds in (("a call until its member starts", starts_s), ("serving until the answer", answers_s)):
        print(f"from {title}, ms: median {1000 * statistics.median(seconds):.0f}, most {1000 * max(seconds):.0f}")
    print(f"{len(calls)} calls in {calls[-1].at:.0f} s, {len(lives)} starts")
    print(f"member-seconds: {used_s:.0f}, simulated {ideal_s:.0f}, all members always {_MEMBERS * calls[-1].at:.0f}")
    goals = [
        Goal(title="member-seconds, by those of the simulation", measured=used_s / ideal_s, limit=1.25),
        Goal(title="lost calls", measured=lost, limit=0, unit="calls"),
        Goal(title="from serving until the first answer, the longest", measured=max(answers_s), limit=0.3, unit="s"),
    ]
    print("\ntargets", *(each.line for each in goals), sep="\n")
    return BROKEN_GOAL if is_broken(goals) else 0


def main() -> int:
    """Run the measurements."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--quick", action="store_true", help="a shorter day, and fewer starts from zero")
    episodes, rounds = (4, 2) if parser.parse_args().quick else (16, 8)
    return run(lambda directory: _measure(directory, episodes=episodes, rounds=rounds), in_memory=True)


if __name__ == "__main__":
    sys.exit(main())
