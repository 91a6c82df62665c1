"""Members that do everything at random moments, while their peers daemon is killed: one works at a time."""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from random import Random

import pytest
from support.programs import one_daemon
from testbed.groups import Groups

from quaestor_actors.cluster import Cluster, ClusterError, NotLeaderError, StoreUnavailableError, Term

DURATION_S = 20.0
MEMBERS = 4


@pytest.fixture(scope="module", autouse=True)
def groups(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Groups]:
    with one_daemon(tmp_path_factory.mktemp("sdk")) as found:
        yield found


class Story:
    """The lives of one member after another, under one name."""

    def __init__(self, name: str, chance: Random, end: float, working: threading.Lock, tokens: list[int]) -> None:
        """Take what the stories share: the end, the right to work, and the tokens of all terms."""
        self._name = name
        self._chance = chance
        self._end = end
        self._working = working
        self._tokens = tokens
        self.faults: list[str] = []
        self._cluster: Cluster

    def run(self) -> None:
        while time.monotonic() < self._end:
            self._cluster = Cluster("turmoil", self._name)
            leaving = threading.Timer(self._chance.uniform(0.1, 4), self._cluster.leave)
            others = [leaving, threading.Thread(target=self._meddle), threading.Thread(target=self._follow)]
            for thread in others:
                thread.start()
            while not self._cluster._membership.is_leaving:
                with suppress(ZeroDivisionError, ClusterError):
                    self._cluster.run_while_leading(self._work)
            for thread in others:
                thread.join()

    def _work(self, term: Term) -> None:
        if not self._working.acquire(blocking=False):
            self.faults.append(f"{self._name} works beside another one")
            return
        with suppress(NotLeaderError, StoreUnavailableError):
            try:
                self._tokens.append(term.token)
                self._chance.choice((self._fail, self._cluster.hand_over, self._cluster.leave, int, int, int))()
                term.wait(self._chance.uniform(0, 0.1))
                term.write("last", str(term.token))
            finally:
                self._working.release()

    def _fail(self) -> None:
        raise ZeroDivisionError

    def _meddle(self) -> None:
        """Call everything from another thread."""
        while not self._cluster._membership.has_ended:
            time.sleep(self._chance.uniform(0, 0.2))
            with suppress(ClusterError):
                self._cluster.update(metadata={"number": self._chance.random()}, standby=self._chance.random() < 0.2)
                self._cluster.hand_over()
                self._cluster.read("last")

    def _follow(self) -> None:
        for _ in self._cluster.events():
            self._cluster.members()


@pytest.mark.long
def test__one_member_works_at_a_time_whatever_all_of_them_do(groups: Groups) -> None:
    chance, end = Random(1), time.monotonic() + DURATION_S
    working = threading.Lock()
    tokens: list[int] = []
    stories = [Story(f"m{number}", Random(number), end, working, tokens) for number in range(MEMBERS)]
    running = [threading.Thread(target=story.run) for story in stories]
    for thread in running:
        thread.start()
    while time.monotonic() < end:
        time.sleep(chance.uniform(1, 5))
        os.kill(groups.daemon(), signal.SIGKILL)
    for thread in running:
        thread.join()
    assert [story.faults for story in stories] == MEMBERS * [[]]
    assert len(tokens) > MEMBERS
    assert tokens == sorted(tokens)
