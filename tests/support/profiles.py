"""How many examples the property tests and the models draw, by the profile that QUAESTOR_PROFILE names.

`quick` and `long` (`make models`) use the same examples every time, `quick` a fifth as many. `nightly` uses random
examples, for hours.
"""

from __future__ import annotations

import os

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

PROFILE = os.environ.get("QUAESTOR_PROFILE", "quick")

QUICK_PART = 5
NIGHTLY_FACTOR = 20
FEWEST = 10


def examples(count: int) -> int:
    """Return the number of examples in the present profile, for a test with `count` of them in the profile `long`."""
    match PROFILE:
        case "nightly":
            return count * NIGHTLY_FACTOR
        case "long":
            return count
        case _:
            return min(count, max(FEWEST, count // QUICK_PART))


def story_counts(quick: int) -> list[object]:
    """Return the numbers of stories for a model's parameter: a few for `make test`, and more for CI."""
    # They take a minute of a CPU, which they share with other tests.
    marks = pytest.mark.long, pytest.mark.timeout(deadline_s(900))
    return [quick, pytest.param(1000 * NIGHTLY_FACTOR if PROFILE == "nightly" else 300, marks=marks)]


def seeds(count: int) -> list[object]:
    """Return the seeds for a parameter: all but the first are `long`."""
    return [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, count))]


def deadline_s(seconds: int) -> int:
    """Return the time limit of a test in the present profile, if it is `seconds` in the profile `long`."""
    return seconds * NIGHTLY_FACTOR if PROFILE == "nightly" else seconds


def load() -> None:
    """Activate the chosen profile for all tests."""
    same_every_time = {"derandomize": True, "database": None, "deadline": None, "print_blob": True}
    settings.register_profile("long", **same_every_time)
    settings.register_profile("quick", **same_every_time, max_examples=examples(100))
    # This profile is meant to draw large structures.
    settings.register_profile(
        "nightly",
        deadline=None,
        print_blob=True,
        suppress_health_check=[HealthCheck.too_slow],
        max_examples=examples(100),
    )
    settings.load_profile(PROFILE)
    if PROFILE != "nightly":
        # Hypothesis also uses constants from all modules that are already imported, which differ from run to run.
        providers.is_local_module_file = lambda _path: False  # type: ignore[assignment]  # no module counts as local
