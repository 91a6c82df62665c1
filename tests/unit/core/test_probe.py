"""Which health checks can ask one of two processes."""

from __future__ import annotations

import pytest

from quaestor_actors.core.probe import ProbeKind, ProbeSpec, can_distinguish_processes


@pytest.mark.parametrize(
    ("probe", "environment", "expected"),
    [
        (ProbeSpec(), (), True),
        (ProbeSpec(kind=ProbeKind.NONE), (), False),
        (ProbeSpec(kind=ProbeKind.EXEC, command="ask {HostName}:{Port}"), (), True),
        (ProbeSpec(kind=ProbeKind.EXEC, command="ask"), (("ASKED_PORT", "{Port}"),), True),
        (ProbeSpec(kind=ProbeKind.EXEC, command="ask localhost:5161"), (("NAME", "Worker"),), False),
    ],
)
def test__shared_port__a_check_without_the_port_tells_nobody_apart(
    probe: ProbeSpec, environment: tuple[tuple[str, str], ...], *, expected: bool
) -> None:
    assert can_distinguish_processes(probe, environment) is expected
