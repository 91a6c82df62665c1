"""Processor time of supervisors that have nothing to do.

All peers idle at the same time, each from at least ten seconds after its own start: what each uses is counted process
by process, in the scheduler's nanoseconds. Beside it, for comparison, what the kernel charges in ticks, which includes
children that have ended.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial

from peers.ours import Ours
from peers.peer import Peer, Workload, among, sleepers

from measure import processes
from measure.deployment import Deployment
from measure.follower import following
from measure.our_tree import serving_sample
from measure.session import Session, deployed, start

COUNTS = (100, 1_000)
_SETTLE_S = 10.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Usage:
    """Processor time of one supervisor's own processes up to some moment, and the members that it had then."""

    at: float
    scheduled_ns: int
    charged_s: float
    members: frozenset[int]


def _usage(deployment: Deployment) -> Usage:
    members = deployment.members()
    own = deployment.tree() - members
    return Usage(
        at=time.monotonic(),
        scheduled_ns=processes.scheduled_ns(own),
        charged_s=processes.charged_s(own),
        members=frozenset(members),
    )


def measure(session: Session) -> None:
    """Measure with each number of members, and the sample with its health checks and its balancer."""
    for members in COUNTS:
        rest(session, partial(_members, members), what=f"{members} members", sample=f"idle_{members}")
    if isinstance(peer := session.peers.get("ours"), Ours):
        with session.attempt("ours: the sample, idle"), serving_sample(session, peer) as deployment:
            time.sleep(_SETTLE_S)
            before = _usage(deployment)
            time.sleep(session.thoroughness.idle_s)
            _compare(session, peer.name, before, _usage(deployment), sample="idle_sample")


def _members(count: int) -> list[Workload]:
    return [sleepers(count)]


def rest(session: Session, workloads: Callable[[], list[Workload]], *, what: str, sample: str) -> None:
    """Let every peer rest with workloads of its own, all at the same time."""
    with ExitStack() as running:
        started: dict[str, tuple[Deployment, float]] = {}
        windows: dict[str, tuple[Deployment, Usage]] = {}
        # The first, which is ours, is started last: its time is the shortest, and what it does once after a start
        # weighs most.
        for peer in reversed(session.peers.values()):
            with session.attempt(f"{peer.name}: {what}, to be idle"):
                deployment = running.enter_context(_started(session, peer, workloads()))
                started[peer.name] = (deployment, time.monotonic())
        for name, (deployment, at) in started.items():
            time.sleep(max(0.0, at + _SETTLE_S - time.monotonic()))
            windows[name] = (deployment, _usage(deployment))
        for name, (deployment, before) in windows.items():
            with session.attempt(f"{name}: {what}, idle"):
                time.sleep(max(0.0, before.at + session.thoroughness.idle_s - time.monotonic()))
                _compare(session, name, before, _usage(deployment), sample=sample)


@contextmanager
def _started(session: Session, peer: Peer, workloads: list[Workload]) -> Iterator[Deployment]:
    with deployed(session, peer, *workloads) as deployment:
        with following(among(workloads)) as follower:
            start(deployment, follower, members=sum(workload.count for workload in workloads))
        yield deployment


def _compare(session: Session, name: str, before: Usage, after: Usage, *, sample: str) -> None:
    if after.members != before.members:
        session.figures.fail(f"{name}: was not idle with {len(before.members)} members: it replaced some of them")
        return
    elapsed_s = after.at - before.at
    scheduled = (after.scheduled_ns - before.scheduled_ns) / 1e9 / elapsed_s
    charged = (after.charged_s - before.charged_s) / elapsed_s
    session.figures.add(f"{sample}_percent", name, 100 * scheduled)
    session.figures.add(f"{sample}_charged_percent", name, 100 * charged)
