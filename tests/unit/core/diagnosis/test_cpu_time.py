"""A SIGKILL is put beside the limit of CPU time only if the process has reached that."""

from __future__ import annotations

import pytest

from quaestor_actors.core.diagnosis.cpu_time import add_reached_cpu_limit
from quaestor_actors.core.diagnosis.remedies import suggest_remedy
from quaestor_actors.core.spec import UNLIMITED


def test__kill_at_the_limit__names_it() -> None:
    found = add_reached_cpu_limit("killed by SIGKILL", used_s=1.003, limit_s=1)
    assert found == "killed by SIGKILL after 1.0 s of CPU time, and its limit is 1 s"
    assert "`cpu` in `rlimits`" in suggest_remedy(found, "Worker")


@pytest.mark.parametrize(
    ("reason", "used_s", "limit_s"),
    [
        ("killed by SIGKILL", 3.0, 60),
        ("killed by SIGKILL", 3.0, None),
        ("killed by SIGKILL", 3.0, UNLIMITED),
        ("killed by SIGKILL", None, 1),
        ("killed by SIGTERM", 3.0, 3),
    ],
)
def test__other_end__keeps_its_reason(reason: str, used_s: float | None, limit_s: int | None) -> None:
    assert add_reached_cpu_limit(reason, used_s=used_s, limit_s=limit_s) == reason
