"""Loads the ranking that the configuration names: a built-in one, or a class that the user has installed.

Only the balancer's process loads a user's class. When quaestor reads a configuration, a separate process tries the
class out (`python -m quaestor_actors.adapters.ranking_plugin NAME`), so that its code cannot harm the reader.
"""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable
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
RANKING_CONFIG_KEY: Final = "loadBalancerConfig.ranking"

LEAST_LOADED_RANKING: Final = "least_loaded"
MINI_CLUSTER_COMPATIBLE_RANKING: Final = "original"
BUILT_IN_RANKINGS: Final = (LEAST_LOADED_RANKING, MINI_CLUSTER_COMPATIBLE_RANKING)
"""The names of the built-in rankings, which entry points cannot use."""

_TEST_CANDIDATES: Final = tuple(
    Candidate(
        location=Location(service_name="Worker", host_name=host, port=port),
        report=LoadReport(request_capacity=10, current_requests=requests, known_load_rate=rate),
    )
    for host, port, requests, rate in (("a", 1, 9, 0.1), ("b", 1, 5, None), ("c", 1, 2, 0.5), ("c", 2, 2, 0.5))
)
"""Sample locations with which a user's ranking is tested for giving a consistent order.

The first three catch a ranking that compares load rates if both locations have one, and request counts otherwise:

it would order them in a circle. The last two have equal loads, and test that a ranking breaks ties.
"""

NO_MODULE_EXIT_CODE = 3
"""The exit code of the process that tests a ranking, if the ranking's module does not exist."""

_log = logging.getLogger(__name__)


def load_ranking(name: str, *, recently_used_timeout_s: float, seed: int = 0) -> Ranking:
    """Return the location ranking with the given name, after testing it if it is a user's class.

    Args:
        name: `least_loaded`, `original`, an entry point of the group `quaestor_actors.rankings`, or
            `package.module:Class`. A user's class is made without arguments.
        recently_used_timeout_s: For the built-in rankings.
        seed: For `least_loaded`: decides between equal locations.

    Raises:
        ConfigError: The ranking does not exist, or cannot be imported, made or used.
    """
    if name == LEAST_LOADED_RANKING:
        return LeastLoaded(recently_used_timeout_s=recently_used_timeout_s, seed=seed)
    if name == MINI_CLUSTER_COMPATIBLE_RANKING:
        return OriginalRanking(recently_used_timeout_s=recently_used_timeout_s)
    factory = _load_by_import_path(name) if ":" in name else _load_by_entry_point(name)
    try:
        ranking = factory()
    except (Exception, SystemExit) as error:
        raise _build_config_error(f"{name} cannot be made without arguments: {summarize_exception(error)}") from error
    _validate_ranking(name, ranking)
    usable: Ranking = ranking
    return usable


def load_ranking_or_default(spec: BalancerSpec, *, seed: int = 0) -> Ranking:
    """Return the ranking that the configuration names, or `LeastLoaded` if it cannot be loaded any more.

    The ranking was usable when the configuration was read. If its package was removed since, the balancer should use
    another order and log the error, instead of crashing again and again.

    Args:
        spec: Names the ranking.
        seed: For `least_loaded`. Each balancer has its own, so that they do not all begin with the same location.
    """
    timeout_s = spec.recently_used_timeout_s
    try:
        return load_ranking(spec.ranking, recently_used_timeout_s=timeout_s, seed=seed)
    except ConfigError as error:
        _log.error("%s; ranking by least_loaded until the balancer restarts", error)
        return LeastLoaded(recently_used_timeout_s=timeout_s, seed=seed)


def _load_by_import_path(name: str) -> Callable[[], Any]:
    try:
        return _require_callable(name, import_by_path(name))
    except UserImportError as error:
        raise _build_config_error(str(error), may_pass=isinstance(error, UserModuleMissingError)) from error


def _load_by_entry_point(name: str) -> Callable[[], Any]:
    # This imports the e-mail package: 2 MB in each actor, which few configurations need.
    from importlib.metadata import entry_points  # noqa: PLC0415

    installed = {point.name: point for point in entry_points(group=ENTRY_POINT_GROUP)}
    if name not in installed:
        known = (*BUILT_IN_RANKINGS, *sorted(installed))
        remedy = suggest_close_name(name, known) or f" (known are {', '.join(known)}; or use package.module:Class)"
        raise _build_config_error(f"there is no ranking {name}{remedy}")
    point = installed[name]
    try:
        found = point.load()
    except (Exception, SystemExit) as error:
        raise _build_config_error(
            f"the entry point {name} ({point.value}) cannot be loaded: {summarize_exception(error)}"
        ) from error
    return _require_callable(name, found)


def _require_callable(name: str, found: Any) -> Callable[[], Any]:
    if not callable(found):
        raise _build_config_error(
            f"{name} is not a class; name a class, or a function without arguments that returns a ranking"
        )
    factory: Callable[[], Any] = found
    return factory


def _validate_ranking(name: str, ranking: Any) -> None:
    if not callable(getattr(ranking, "rank", None)):
        raise _build_config_error(f"{name} has no method rank(candidates, *, now)")
    try:
        answers = [list(ranking.rank(list(each), now=0.0)) for each in permutations(_TEST_CANDIDATES)]
        if isinstance(ranking, KeyedRanking):
            answers.append(_rank_incrementally(ranking))
    except (Exception, SystemExit) as error:
        raise _build_config_error(f"{name} cannot rank four locations: {summarize_exception(error)}") from error
    if any(
        len(answer) != len(_TEST_CANDIDATES) or any(each not in answer for each in _TEST_CANDIDATES)
        for answer in answers
    ):
        raise _build_config_error(f"{name} does not return the candidates that it was given")
    if any(answer != answers[0] for answer in answers):
        raise _build_config_error(
            f"{name} is not a total order: it ranks the same four locations differently in another sequence"
        )


def _rank_incrementally(ranking: KeyedRanking) -> list[Candidate]:
    order = IncrementalRanking(ranking)
    order.update([RankingUpdate(candidate.location, candidate) for candidate in _TEST_CANDIDATES], now=0.0)
    return order.list_best_candidates(0, now=0.0)


def _build_config_error(message: str, *, may_pass: bool = False) -> ConfigError:
    problem = ConfigFault(file="", line=0, column=0, path=RANKING_CONFIG_KEY, message=message, may_pass=may_pass)
    return ConfigError((problem,))


def main(arguments: list[str]) -> int:
    """Test the ranking that the only argument names, and return the exit code 0 if it is usable.

    Otherwise write the reason to standard error. Return `NO_MODULE_EXIT_CODE` if the reason may be temporary, like a
    disk that is mounted late, else 1.
    """
    (name,) = arguments
    try:
        load_ranking(name, recently_used_timeout_s=0.0)
    except ConfigError as error:
        sys.stderr.write(f"\n{error.faults[0].message}\n")
        return NO_MODULE_EXIT_CODE if error.may_pass else 1
    return 0
