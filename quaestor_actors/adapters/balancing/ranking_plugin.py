"""Loads the ranking that the configuration names: a built-in one, or a class that the user has installed.

Only the balancer's process loads a user's class. When quaestor reads a configuration, a separate process tries the
class out (`python -m quaestor_actors.adapters.ranking_plugin NAME`), so that its code cannot harm the reader.
"""

from __future__ import annotations

import logging
import sys
from itertools import permutations
from typing import Any, Final

from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.ranking import (
    Candidate,
    IncrementalRanking,
    KeyedRanking,
    LeastLoaded,
    OriginalRanking,
    Ranking,
    RankingUpdate,
)
from quaestor_actors.core.location import Location
from quaestor_actors.core.spec import BalancerSpec
from quaestor_actors.errors import ConfigError, ConfigFault
from quaestor_actors.util.user_code import (
    UserImportError,
    UserModuleMissingError,
    import_by_path,
    suggest_close_name,
    summarize_exception,
)

ENTRY_POINT_GROUP: Final = "quaestor_actors.rankings"
CONFIG_KEY: Final = "loadBalancerConfig.ranking"
LEAST_LOADED: Final = "least_loaded"
ORIGINAL: Final = "original"
NO_MODULE_EXIT_CODE = 3

_SAMPLES: Final = tuple(
    Candidate(
        location=Location(service_name="Worker", host_name=host, port=port),
        report=LoadReport(request_capacity=10, current_requests=requests, known_load_rate=rate),
    )
    for host, port, requests, rate in (("a", 1, 9, 0.1), ("b", 1, 5, None), ("c", 1, 2, 0.5), ("c", 2, 2, 0.5))
)
"""They test whether a user's ranking is a total order.

A ranking that compares rates if both locations have one, and requests otherwise, orders the first three in a circle.
The last two have equal loads, and test that it breaks ties.
"""

_log = logging.getLogger(__name__)


def load_ranking(name: str, *, recently_used_timeout_s: float, seed: int = 0) -> Ranking:
    """Return a built-in ranking with these settings, or else make a user's class without arguments, and test it.

    A user's `name` is an entry point, or `package.module:Class`.

    Raises:
        ConfigError: The ranking does not exist, or cannot be imported, made or used.
    """
    if name == LEAST_LOADED:
        return LeastLoaded(recently_used_timeout_s=recently_used_timeout_s, seed=seed)
    if name == ORIGINAL:
        return OriginalRanking(recently_used_timeout_s=recently_used_timeout_s)
    factory = _import(name) if ":" in name else _load_entry_point(name)
    if not callable(factory):
        raise _fault(f"{name} is not a class; name a class, or a function without arguments that returns a ranking")
    try:
        ranking: Ranking = factory()
    except (Exception, SystemExit) as error:
        raise _fault(f"{name} cannot be made without arguments: {summarize_exception(error)}") from error
    _try_out(name, ranking)
    return ranking


def load_ranking_or_default(spec: BalancerSpec, *, seed: int = 0) -> Ranking:
    """Fall back to `LeastLoaded` if the ranking's package was removed, instead of crashing again and again.

    Each balancer has its own `seed`, so that they do not all begin with the same location.
    """
    timeout_s = spec.recently_used_timeout_s
    try:
        return load_ranking(spec.ranking, recently_used_timeout_s=timeout_s, seed=seed)
    except ConfigError as error:
        _log.error("%s; ranking by least_loaded until the balancer restarts", error)
        return LeastLoaded(recently_used_timeout_s=timeout_s, seed=seed)


def _import(name: str) -> Any:
    try:
        return import_by_path(name)
    except UserImportError as error:
        raise _fault(str(error), may_pass=isinstance(error, UserModuleMissingError)) from error


def _load_entry_point(name: str) -> Any:
    # This imports the e-mail package: 2 MB in each actor, which few configurations need.
    from importlib.metadata import entry_points  # noqa: PLC0415

    installed = {point.name: point for point in entry_points(group=ENTRY_POINT_GROUP)}
    if name not in installed:
        known = (LEAST_LOADED, ORIGINAL, *sorted(installed))
        remedy = suggest_close_name(name, known) or f" (known are {', '.join(known)}; or use package.module:Class)"
        raise _fault(f"there is no ranking {name}{remedy}")
    point = installed[name]
    try:
        return point.load()
    except (Exception, SystemExit) as error:
        raise _fault(
            f"the entry point {name} ({point.value}) cannot be loaded: {summarize_exception(error)}"
        ) from error


def _try_out(name: str, ranking: Any) -> None:
    if not callable(getattr(ranking, "rank", None)):
        raise _fault(f"{name} has no method rank(candidates, *, now)")
    try:
        answers = [list(ranking.rank(list(each), now=0.0)) for each in permutations(_SAMPLES)]
        if isinstance(ranking, KeyedRanking):
            order = IncrementalRanking(ranking)
            order.update([RankingUpdate(each.location, each) for each in _SAMPLES], now=0.0)
            answers.append(order.list_best(0, now=0.0))
    except (Exception, SystemExit) as error:
        raise _fault(f"{name} cannot rank four locations: {summarize_exception(error)}") from error
    if any(len(answer) != len(_SAMPLES) or any(each not in answer for each in _SAMPLES) for answer in answers):
        raise _fault(f"{name} does not return the candidates that it was given")
    if any(answer != answers[0] for answer in answers):
        raise _fault(f"{name} is not a total order: it ranks the same four locations differently in another sequence")


def _fault(message: str, *, may_pass: bool = False) -> ConfigError:
    return ConfigError((ConfigFault(file="", line=0, column=0, path=CONFIG_KEY, message=message, may_pass=may_pass),))


def main(arguments: list[str]) -> int:
    """Test a ranking. `NO_MODULE_EXIT_CODE` means that the fault may pass, as when a disk is mounted late."""
    (name,) = arguments
    try:
        load_ranking(name, recently_used_timeout_s=0.0)
    except ConfigError as error:
        sys.stderr.write(f"\n{error.faults[0].message}\n")
        return NO_MODULE_EXIT_CODE if error.may_pass else 1
    return 0
