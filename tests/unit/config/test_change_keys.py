"""The keys that say how a change may treat an agent: `neverRunTwice`, and `maxRunSeconds` of a one-off step."""

from __future__ import annotations

from pathlib import Path

import pytest

from quaestor_actors.cli.doctor.configuration import check_configuration
from quaestor_actors.config import CLUSTER_FILE, LoadedClusterConfig, load_cluster
from quaestor_actors.core.agent.launch import compute_launch_fingerprints
from quaestor_actors.core.agent.rules import compute_max_surge
from quaestor_actors.core.changes.differences import diff_specs
from quaestor_actors.errors import ConfigError

STEP = "executablePath: sh, restart: transient, probe: none"


def load(directory: Path, agents: str, *, defaults: str = "") -> LoadedClusterConfig:
    """Load a cluster with these agents and defaults, each the inside of a mapping."""
    text = f"clusterConfig: {{name: c}}\nagentDefaults: {{{defaults}}}\nagents: {{{agents}}}\n"
    (directory / CLUSTER_FILE).write_text(text)
    return load_cluster(directory, environ={"PATH": "/usr/bin:/bin"})


@pytest.mark.parametrize(
    ("keys", "defaults", "surge"),
    [
        ("neverRunTwice: false", "", 1),
        ("neverRunTwice: true", "", 0),
        ("neverRunTwice: true, maxSurge: 0", "", 0),
        ("neverRunTwice: yes", "maxSurge: 2", 0),
        ("neverRunTwice: no", "maxSurge: 2", 2),
        ("maxUnavailable: 2", "neverRunTwice: true", 0),
    ],
)
def test__never_run_twice__allows_no_successor(tmp_path: Path, keys: str, defaults: str, surge: int) -> None:
    (agent,) = load(tmp_path, f"Db: {{executablePath: sh, {keys}}}", defaults=defaults).spec.agents
    assert compute_max_surge(agent) == surge


def test__never_run_twice__with_max_surge__is_an_error(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"agents\.Db\.maxSurge: contradicts neverRunTwice"):
        load(tmp_path, "Db: {executablePath: sh, neverRunTwice: true, maxSurge: 1}")


def test__never_run_twice__with_two_members__is_an_error(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"Db\.processCount: 2 members contradict neverRunTwice; .* maxSurge: 0"):
        load(tmp_path, "Db: {executablePath: sh, neverRunTwice: true, processCount: 2}")


@pytest.mark.parametrize(
    ("keys", "remedy"),
    [
        ("probe: tcp", "add neverRunTwice: true"),
        ("probe: tcp, ports: [22379]", "add neverRunTwice: true"),
        ("probe: tcp, processCount: 2", "add maxSurge: 0"),
        ("probe: tcp, neverRunTwice: true", None),
        ("probe: tcp, maxSurge: 1", None),
        ("probe: none", None),
    ],
)
def test__database_that_may_get_a_successor__check_and_doctor_warn(
    tmp_path: Path, keys: str, remedy: str | None
) -> None:
    loaded = load(tmp_path, f"Db: {{executablePath: env, commandLineArguments: redis-server, {keys}}}")
    risk = "Db runs Redis, and a change or a rolling restart may start a second process on its data"
    assert [each.partition("executablePath: ")[2] for each in loaded.warnings] == [f"{risk}; {remedy}"] * bool(remedy)
    found = [each for each in check_configuration(loaded.spec, tmp_path) if each.check == "configuration"]
    assert [(each.what, each.remedy) for each in found] == [(risk, remedy)] * bool(remedy)


def test__both_keys__added__are_in_the_plan_and_replace_no_member(tmp_path: Path) -> None:
    web = "Web: {executablePath: sh, dependsOn: {migrate: completed}}"
    old = load(tmp_path, f"Migrate: {{{STEP}}}, {web}").spec.agents[0]
    new = load(tmp_path, f"Migrate: {{{STEP}, maxRunSeconds: 90, neverRunTwice: true}}, {web}").spec.agents[0]
    assert (new.max_run_s, new.job) == (90, None)
    assert diff_specs(old, new) == (("neverRunTwice", False, True), ("maxRunSeconds", None, 90))
    assert compute_launch_fingerprints(old) == compute_launch_fingerprints(new)


def test__max_run_seconds__nobody_waits_for_the_end__is_an_error(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"Migrate\.maxRunSeconds: only a job or a one-off step has this key"):
        load(tmp_path, f"Migrate: {{{STEP}, maxRunSeconds: 90}}, Web: {{executablePath: sh, dependsOn: Migrate}}")
