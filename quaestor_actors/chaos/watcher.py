"""Checks the test cluster's processes and the balancer's answers ten times a second."""

from __future__ import annotations

import math
import threading
import time

from quaestor_actors.chaos.checks import DiscoveryAnswer, StaleAnswerChecker, describe_duplicate_members
from quaestor_actors.chaos.cluster import ChaosCluster
from quaestor_actors.chaos.processes import ProcessSnapshot

_POLL_INTERVAL_S = 0.1


class InvariantWatcher:
    """A thread that checks for stale balancer answers and for members with several processes."""

    def __init__(self, cluster: ChaosCluster, *, response_timeout_s: float) -> None:
        """Start the thread that does the checks."""
        self._cluster = cluster
        self._stale_answer_checker = StaleAnswerChecker(response_timeout_s=response_timeout_s)
        self._lock = threading.Lock()
        self._violations: list[str] = []
        self._previous_snapshot: ProcessSnapshot | None = None
        self._stop_event = threading.Event()
        self._thread = threading.Thread(target=self._check_until_stopped, name="watcher")
        self._thread.start()

    def close(self) -> None:
        """Stop the thread that checks the invariants."""
        self._stop_event.set()
        self._thread.join()

    def queue_balancer_answer(self, answer: DiscoveryAnswer) -> None:
        """Queue a balancer's answer to the discovery client for checking."""
        with self._lock:
            self._stale_answer_checker.add_answer(answer)

    def pause_answer_checks(self) -> None:
        """Stop checking the balancer's answers until `resume_answer_checks` is called.

        This is for times when wrong answers are expected, such as during a fault that affects the balancer.
        """
        with self._lock:
            self._stale_answer_checker.answers_must_be_correct_since = math.inf

    def resume_answer_checks(self) -> None:
        """Resume checking the balancer's answers.

        For members that died during the pause, the balancer's grace period for noticing the death starts now.
        """
        with self._lock:
            if self._stale_answer_checker.answers_must_be_correct_since == math.inf:
                self._stale_answer_checker.answers_must_be_correct_since = time.monotonic()

    def list_violations(self) -> list[str]:
        """Return the descriptions of all invariant violations found so far."""
        crashed = [] if self._stop_event.is_set() or self._thread.is_alive() else ["the checks have crashed, see above"]
        with self._lock:
            return [*self._violations, *crashed]

    def _check_until_stopped(self) -> None:
        while not self._stop_event.wait(_POLL_INTERVAL_S):
            snapshot = self._cluster.scan_processes()
            with self._lock:
                new_violations = self._stale_answer_checker.check_answers_against_processes(snapshot)
                if self._previous_snapshot is not None:
                    new_violations += describe_duplicate_members(self._previous_snapshot, snapshot)
                self._violations += [each for each in new_violations if each not in self._violations]
            self._previous_snapshot = snapshot
