"""The keys and placeholders by which members differ, and what follows from them."""

from __future__ import annotations

from pathlib import Path

import pytest

from quaestor_actors.config import CLUSTER_FILE, load_cluster
from quaestor_actors.config.loaded import LoadedClusterConfig
from quaestor_actors.core.agent.launch import compute_launch_fingerprints
from quaestor_actors.core.agent.rules import explain_why_no_successors
from quaestor_actors.core.changes.conflicts import find_conflicts
from quaestor_actors.errors import ConfigError

USES_VALUE = "commandLineArguments: '{MemberValue}'"


def load(directory: Path, keys: str, defaults: str = "") -> LoadedClusterConfig:
    (directory / CLUSTER_FILE).write_text(
        f"clusterConfig: {{name: c}}\nagentDefaults: {{{defaults}}}\nagents: {{W: {{executablePath: /bin/sh, {keys}}}}}"
    )
    return load_cluster(directory, environ={})


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        (USES_VALUE, "{MemberValue} needs memberValues"),
        (f"{USES_VALUE}, memberValues: [a], processCount: 2", "1 value for 2 members; name at least as many"),
        (f"{USES_VALUE}, memberValues: [a, b]", "2 values for 1 member; set processCount"),
        ("watchdogSeconds: 5", "only probe notify has this key"),
        ("normalExitCodes: [256]", "255"),
    ],
)
def test__contradictions__are_errors(tmp_path: Path, keys: str, message: str) -> None:
    with pytest.raises(ConfigError) as error:
        load(tmp_path, keys)
    assert message in str(error.value)


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ("memberValues: [a]", "no member gets its value"),
        ("commandLineArguments: '{memberNumber}'", "{memberNumber} is not replaced (did you mean {MemberNumber}?)"),
        ("stopCommand: 'kill {PID}'", "did you mean {Pid}?"),
        ("probe: exec, probeCommand: 'kill -0 {Pid}'", "only stopCommand has it"),
        ("drainSeconds: 5", "without serviceNames"),
    ],
)
def test__keys_without_effect__are_warnings(tmp_path: Path, keys: str, message: str) -> None:
    (warning,) = load(tmp_path, keys).warnings
    assert message in warning


def test__default_drain__is_waited_out_only_in_discovery(tmp_path: Path) -> None:
    outside, inside = (load(tmp_path, keys, "drainSeconds: 5") for keys in ("", "serviceNames: [web]"))
    assert not outside.warnings
    assert [each.spec.agents[0].stop.waits_without_load_report for each in (outside, inside)] == [False, True]
    assert not load(tmp_path, "serviceNames: [web]").spec.agents[0].stop.waits_without_load_report


@pytest.mark.parametrize(
    ("keys", "has_successors"),
    [
        ("environmentVariables: {GPU: '{MemberNumber}'}", False),
        ("environmentVariables: {GPU: '{MemberNumber}'}, maxSurge: 1", True),
        ("stopCommand: 'nginx -s quit'", False),
        ("stopCommand: 'halt {Port}', ports: [7000]", False),
        ("stopCommand: 'halt {Port}'", True),
        ("stopCommand: 'halt {Pid}', ports: [7000]", True),
    ],
)
def test__successors__only_where_two_processes_do_no_harm(tmp_path: Path, keys: str, *, has_successors: bool) -> None:
    assert (not explain_why_no_successors(load(tmp_path, keys).spec.agents[0])) is has_successors


@pytest.mark.parametrize(
    ("values", "replaced", "stopped_early"),
    [
        ("a, x, c", ["W/2"], []),
        ("a, b, c, d", [], []),
        ("b, a, c", ["W/1", "W/2"], ["W/1", "W/2"]),
        ("a, a, c", ["W/2"], []),
    ],
)
def test__changed_values__replace_their_members__and_none_runs_twice(
    tmp_path: Path, values: str, replaced: list[str], stopped_early: list[str]
) -> None:
    old, new = (
        load(tmp_path, f"{USES_VALUE}, processCount: 3, memberValues: [{each}]").spec.agents[0]
        for each in ("a, b, c", values)
    )
    before, after = compute_launch_fingerprints(old), compute_launch_fingerprints(new)
    assert [name for name in before if before[name] != after[name]] == replaced
    assert [each.member for each in find_conflicts({"W": old}, {"W": new})] == stopped_early
