"""Finds the *spoiled* processes: they have answered a kind of calls, and now fail each one, as after a CUDA error.

Nothing shows from outside whether a new process would help. One that does not help answers nothing, and so is never
taken for spoiled.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field

MIN_INPUTS, MIN_INPUTS_IF_EJECTED = 5, 3
"""Different ones, unless they were answered before. Otherwise one bad input and its retries would be enough."""
LASTING_S = 5.0
LONE_S = 20.0
"""No other member can show whether an input is bad. So after this long, its retries count, too."""
MAX_CHANCE = 0.001
"""Of so many failures in a row, at the rate at which the process has failed before."""
ASSUMED_FAILURES = 0.1
AGAIN_S = 600.0
"""Within so long after a member was spoiled, one answer of its next process does not show that this has helped."""
AGAIN_ANSWERS, AGAIN_FIRST_ANSWERS = 5, 2
"""That takes so many, or so many before any failure."""


@dataclass(slots=True)
class Streak:
    """How the calls of one kind have fared at one process."""

    answers: int = 0
    earlier_failures: int = 0
    failures: int = 0
    """Since the last answer, like the rest."""
    inputs: set[object] = field(default_factory=set)
    began_at: float = math.inf
    failed_at: float = -math.inf

    def record_answer(self) -> None:
        self.answers += 1
        if self.failures:
            self.earlier_failures += self.failures
            self.failures, self.inputs, self.began_at = 0, set(), math.inf

    def record_failure(self, key: object, now: float) -> None:
        """Equal keys stand for the same input."""
        self.failures, self.began_at, self.failed_at = self.failures + 1, min(self.began_at, now), now
        if len(self.inputs) < MIN_INPUTS:
            self.inputs.add(key)

    def is_spoiled(self, *, is_ejected: bool, is_alone: bool, spoiled_at: float, now: float) -> bool:
        """An ejected member gets hardly any calls, so its failures need not go on."""
        again_answers = AGAIN_ANSWERS if self.earlier_failures else AGAIN_FIRST_ANSWERS
        if self.answers < (again_answers if now < spoiled_at + AGAIN_S else 1):
            return False
        lasted_s = (now if is_ejected else self.failed_at) - self.began_at
        inputs = self.failures if is_alone and lasted_s >= LONE_S else len(self.inputs)
        has_enough = inputs >= (MIN_INPUTS_IF_EJECTED if is_ejected else MIN_INPUTS)
        rate = (self.earlier_failures + ASSUMED_FAILURES) / (self.earlier_failures + self.answers + 1)
        return has_enough and lasted_s >= LASTING_S and rate**self.failures <= MAX_CHANCE
