"""Names the missed targets of a result in words."""

from __future__ import annotations

import re
from typing import Final

from publishing.results import Result, ResultError

_SENTENCES: Final = {
    "supervisors": {
        "daemontools SIGKILL": "A restart takes {measured} times as long as with daemontools",
        "daemontools 1,000 members started": "The start takes {measured} times as long as with daemontools",
        "idle, the sample's tree": "With health checks, the idle sample takes {measured} % of a CPU",
        "PSS of the sample's tree": "The sample takes {measured} MB",
    },
    "services": {
        "runit +300 agents, SIGKILL": "A restart takes {measured} times as long as with runit",
        "300 agents stopped": "Stopping 300 services takes {measured} times as long as stopping 100",
    },
    "balance": {
        "SDK servers.*mean by the ideal's": "With SDK servers, the mean is {measured} times that of an ideal balancer",
        "mean by that with stock": "With SDK servers, the mean is {measured} times that with stock servers",
        "SDK servers, equal.*: mean by": "With SDK servers, the mean is {measured} times that of the better proxy",
        "stock servers, equal.*: (?:mean|p99) by": (
            "With equal stock servers, a call takes {measured} times as long as through the better proxy"
        ),
        "CPU by": "A call takes {measured} times the CPU time of the cheaper proxy",
        "failed calls minus": "A failing server costs {measured} calls more than with Envoy",
        "one fails.*p99 by": "With a failing server, the p99 is {measured} times that of the better proxy",
    },
    "discover": {"answers per CPU second with (.+) locations": "With {names} locations, the ratio is {measured}"},
    "xds_clients": {"CPU of a watched": "An SDK server takes {measured} times the CPU time of a plain one"},
    "leaders": {"memory of the peers daemon": "The peers daemon takes {measured} MB"},
    "machines": {"message between machines": "A message between machines takes {measured} ms"},
    "large_hosts": {r": quaestor (\w+(?: -o \w+)?)": "The commands {names} take {measured} s"},
    "records": {"events --since": "With 3,000 agents or a stopped cluster, `events` takes {measured} s"},
    "growth": {"change of one line": "A change of one line costs {measured} times as much as with 30 agents"},
    "churn": {r"(\w+): more memory": "A process grows by {measured} MB with {names}"},
}
"""A sentence for the targets whose titles match a pattern, by result. The pattern's group gives `{names}`."""


def describe_misses(result: Result) -> list[str]:
    """Return a sentence for each kind of missed target.

    Raises:
        ResultError: a missed target has no sentence, so the page would hide it.
    """
    missed = [target for target in result.list_targets() if target.is_missed]
    sentences = []
    for pattern, sentence in _SENTENCES.get(result.name, {}).items():
        matches = {target: found for target in missed if (found := re.search(pattern, target.title))}
        if not matches:
            continue
        missed = [target for target in missed if target not in matches]
        figures = sorted(target.measured for target in matches)
        measured = " to ".join(dict.fromkeys(f"{figure:.3g}" for figure in (figures[0], figures[-1])))
        names = _join([*dict.fromkeys(name for found in matches.values() for name in found.groups())])
        limit = next(iter(matches)).limit
        sentences.append(f"{sentence.format(measured=measured, names=names)} (target: {limit:g}).")
    if missed:
        raise ResultError(
            f"results/{result.name}.txt misses `{missed[0].title}`; give it a sentence in publishing/misses.py"
        )
    return sentences


def _join(names: list[str]) -> str:
    return f"{', '.join(names[:-1])} and {names[-1]}" if names[1:] else "".join(names)
