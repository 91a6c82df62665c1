"""Finds the *spoiled* processes: they have answered a kind of calls, and now fail each one, as after a CUDA error.

Nothing shows from outside whether a new process would help. One that does not help answers nothing, and so is never
taken for spoiled.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field

MIN_INPUTS = 5
"""Different ones, unless they were answered before. Otherwise one bad input and its retries would be enough."""
LASTING_S = 5.0
MAX_CHANCE = 0.001
"""Of so many failures in a row, at the rate at which the process has failed before."""
ASSUMED_FAILURES = 0.1
AGAIN_S, AGAIN_ANSWERS = 600.0, 5
"""Within so long after a member was spoiled, its next process must have given so many answers to count as healed."""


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

    def is_spoiled(self, *, is_ejected: bool, spoiled_at: float, now: float) -> bool:
        """An ejected member gets hardly any calls, so its failures need not go on."""
        has_worked = self.answers >= (AGAIN_ANSWERS if now < spoiled_at + AGAIN_S else 1)
        lasts = (now if is_ejected else self.failed_at) >= self.began_at + LASTING_S
        rate = (self.earlier_failures + ASSUMED_FAILURES) / (self.earlier_failures + self.answers + 1)
        return has_worked and lasts and len(self.inputs) >= MIN_INPUTS and rate**self.failures <= MAX_CHANCE
