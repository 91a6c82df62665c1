"""Starts the sample cluster, whose tree has every kind of actor, and measures its memory."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from peers import ours

from measure import processes
from measure.deployment import Deployment
from measure.follower import DeadlineError
from measure.memory import BYTES_PER_MB, SETTLE_S
from measure.session import Session

_SERVING_DEADLINE_S = 30.0
_PAUSE_S = 0.3


def measure(session: Session) -> None:
    """Measure the tree and its workers apart."""
    peer = session.peers.get("ours")
    if not isinstance(peer, ours.Ours):
        return
    with session.attempt("ours: memory of the sample"):
        own, workers = _sample(session, peer)
        session.figures.add("sample_mb", peer.name, own / BYTES_PER_MB)
        session.figures.add("sample_workers_mb", peer.name, workers / BYTES_PER_MB)


@contextmanager
def serving_sample(session: Session, peer: ours.Ours) -> Iterator[Deployment]:
    """Run the sample for the block, which begins when all its members serve."""
    directory = session.new_directory()
    launch = peer.configure_sample(directory)
    with Deployment(launch, directory=directory, is_member=_is_worker) as deployment:
        deployment.start()
        _wait_until_serving(deployment)
        yield deployment


def _sample(session: Session, peer: ours.Ours) -> tuple[int, int]:
    with serving_sample(session, peer) as deployment:
        time.sleep(SETTLE_S)
        members = deployment.members()
        return (
            processes.proportional_bytes(deployment.tree() - members),
            processes.proportional_bytes(members),
        )


def _is_worker(command_line: tuple[str, ...]) -> bool:
    return any(Path(part).name == "worker.py" for part in command_line)


def _wait_until_serving(deployment: Deployment) -> None:
    # Not by `quaestor status`: the tree has a process more for a while after a command.
    deadline = time.monotonic() + _SERVING_DEADLINE_S
    while not deployment.has_said("members serve"):
        if time.monotonic() > deadline:
            raise DeadlineError(f"the sample does not serve within {_SERVING_DEADLINE_S:g} s")
        time.sleep(_PAUSE_S)
