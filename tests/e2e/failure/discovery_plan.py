"""A random plan of changes of locations. It depends on a seed alone."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from random import Random

from e2e.failure.discovery_history import Cause

PAUSES_S = (0.0, 0.0, 0.0, 0.01, 0.05, 0.1, 0.3)
"""Most steps come in bursts."""

REST_EVERY = 12
"""The number of steps between two pauses, which let all changes spread."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    """A change, and the pause after it."""

    location: int | None
    """The number of the location; None: the step concerns a whole site."""
    cause: Cause | None
    """None: the site's registrar is killed, and its successor starts."""
    site: int
    pause_s: float


@dataclass(slots=True)
class _Place:
    is_registered: bool = True
    is_alive: bool = True
    is_well: bool = True

    def possible(self) -> list[Cause]:
        causes = [Cause.DEREGISTERED, Cause.REGISTERED] if self.is_registered else [Cause.REGISTERED] * 2
        if not self.is_alive:
            return [*causes, Cause.STARTED, Cause.STARTED]
        return [*causes, Cause.DIED, Cause.SICKENED if self.is_well else Cause.HEALED]

    def become(self, cause: Cause) -> None:
        match cause:
            case Cause.REGISTERED | Cause.DEREGISTERED:
                self.is_registered = cause is Cause.REGISTERED
            case Cause.STARTED | Cause.DIED:
                self.is_alive = self.is_well = cause is Cause.STARTED
            case Cause.SICKENED | Cause.HEALED:
                self.is_well = cause is Cause.HEALED


def plan(seed: int, number: int, *, owners: Sequence[int], rest_s: float, restarts: bool = True) -> list[Step]:
    """Return a plan.

    Args:
        seed: The same seed always gives the same plan.
        number: The number of steps.
        owners: The number of the site for each location. All begin registered and serving.
        rest_s: The time of the pauses between the groups of steps.
        restarts: Whether the plan also kills registrars.
    """
    rng = Random(seed)
    places = [_Place() for _ in owners]
    steps = []
    for turn in range(1, number + 1):
        pause_s = rest_s if turn % REST_EVERY == 0 else rng.choice(PAUSES_S)
        if restarts and turn % (2 * REST_EVERY) == REST_EVERY // 2:
            steps.append(Step(location=None, cause=None, site=rng.randrange(max(owners) + 1), pause_s=pause_s))
            continue
        location = rng.randrange(len(places))
        cause = rng.choice(places[location].possible())
        places[location].become(cause)
        steps.append(Step(location=location, cause=cause, site=owners[location], pause_s=pause_s))
    return steps
