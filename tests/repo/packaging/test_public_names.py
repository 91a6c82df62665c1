"""What a released version let users import and call, they can still import and call."""

from __future__ import annotations

from itertools import takewhile

import pytest
from repo.packaging.public_names import find, list_arguments, read_released

from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.adapters.members.processes import ProcessExit
from quaestor_actors.core.restart import Backoff, Intensity
from quaestor_actors.util.ports import ListeningProcess
from quaestor_actors.worker.meters import Throughput


def accepts(today: list[str], released: list[str]) -> bool:
    """Return whether each call that fitted the released arguments fits today's."""
    old, new = ([each.rstrip("=") for each in takewhile("*".__ne__, words)] for words in (released, today))
    are_kept = all(each in today or f"{each}=" in today for each in released if each != "*")
    are_optional = all(each.endswith("=") or each in released for each in today if each != "*")
    return new[: len(old)] == old and are_kept and are_optional


def test__released_names__exist_and_take_their_arguments() -> None:
    assert "core.spec:COOKIE_VARIABLE" in read_released(), "the list has lost the names of 0.1.0"
    errors = []
    for name, released in read_released().items():
        try:
            today = list_arguments(find(name))
        except AttributeError:
            errors.append(f"{name} is gone")
        else:
            if not accepts(today, released):
                errors.append(f"{name} took {released}, and takes {today}")
    assert errors == []


@pytest.mark.parametrize(
    ("kind", "attributes"),
    [
        (Backoff, "cap_s delay_s factor initial_s jitter stable_s"),
        (Intensity, "limit period_s recent"),
        (ListeningProcess, "pid text"),
        (ProcessExit, "code normal peak_bytes reason"),
        (Throughput, "busy ended_per_s failed_per_s"),
        (TreeChanged, "actors agents configuration gone hosts locations members registry said"),
    ],
)
def test__objects_that_users_get_but_do_not_import__keep_their_attributes(kind: type, attributes: str) -> None:
    assert set(attributes.split()) - {*dir(kind), *kind.__annotations__} == set()
