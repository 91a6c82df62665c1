"""Only a start whose settings posix_spawn(3) is known to apply takes that path."""

from __future__ import annotations

from dataclasses import asdict, dataclass, replace

import pytest

from quaestor_actors.adapters.members import launching
from quaestor_actors.core.agent.launch import LaunchSpec, build_launch_spec
from quaestor_actors.core.spec import AgentSpec

AGENT = AgentSpec(
    agent_type="Worker",
    executable="/bin/worker",
    arguments="--port {Port}",
    environment=(("A", "1"),),
    secrets=(("B", "2"),),
    ports=(5161,),
    release="/srv/releases/7",
    links=(("/srv/current", "/srv/releases/7"),),
)
PLAIN = replace(build_launch_spec(AGENT, 1), token=17)


@dataclass(frozen=True, slots=True, kw_only=True)
class LaterLaunchSpec(LaunchSpec):
    new_field: int | None = None


def test__known_fields__take_the_fast_path() -> None:
    assert launching._can_use_posix_spawn(PLAIN, None)


@pytest.mark.parametrize(
    "values", [{"working_directory": "/"}, {"umask": 0}, {"rlimits": (("core", 0),)}, {"control_group": "/group"}]
)
def test__settings_of_the_process__need_a_fork(values: dict[str, object]) -> None:
    assert not launching._can_use_posix_spawn(replace(PLAIN, **values), None)


def test__new_field__needs_a_fork_where_it_is_set() -> None:
    assert launching._can_use_posix_spawn(LaterLaunchSpec(**asdict(PLAIN)), None)
    assert not launching._can_use_posix_spawn(LaterLaunchSpec(**asdict(PLAIN), new_field=0), None)
