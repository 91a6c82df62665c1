"""The key determines the type of a value, in any form: in quotes, as in YAML 1.1, or one value for a list."""

from __future__ import annotations

from pathlib import Path

import pytest

from quaestor_actors.config import CLUSTER_FILE, load_cluster
from quaestor_actors.core.restart import Intensity
from quaestor_actors.core.spec import AgentSpec, Condition
from quaestor_actors.errors import ConfigError


def agent(folder: Path, keys: str) -> AgentSpec:
    text = f"clusterConfig: {{name: c}}\nagents:\n- {{agentType: Worker, executablePath: sh, {keys}}}\n- agentType: B\n"
    (folder / CLUSTER_FILE).write_text(f"{text}  executablePath: sh\n")
    return load_cluster(folder, environ={"PATH": "/bin"}).spec.agents[0]


@pytest.mark.parametrize("text", ["yes", "Yes", "on", "ON", "y", "TRUE", "'true'", '"True"', "' yes '"])
def test__boolean__accepts_all_spellings_of_yaml(tmp_path: Path, text: str) -> None:
    assert agent(tmp_path, f"useTLS: {text}").use_tls


@pytest.mark.parametrize("text", ["no", "No", "off", "n", "FALSE", "'false'"])
def test__boolean__may_be_false(tmp_path: Path, text: str) -> None:
    assert not agent(tmp_path, f"useTLS: {text}").use_tls


def test__number__accepts_quotes_and_separators(tmp_path: Path) -> None:
    spec = agent(tmp_path, "processCount: '4', startupWaitSeconds: \"2.5\", intensity: 1_000, periodSeconds: ' 60 '")
    assert (spec.process_count, spec.startup_deadline_s) == (4, 2.5)
    assert spec.restart.intensity == Intensity(limit=1000, period_s=60)
    assert agent(tmp_path, "processCount: 4.0, rlimits: {nofile: '4096'}").rlimits == (("nofile", 4096),)


def test__text__stays_unchanged(tmp_path: Path) -> None:
    spec = agent(tmp_path, "environmentVariables: {A: no, B: 0x10, C: 1.10, D: TRUE, E: 007}, serviceNames: [1.0]")
    assert spec.environment == (("A", "no"), ("B", "0x10"), ("C", "1.10"), ("D", "TRUE"), ("E", "007"))
    assert spec.service_names == ("1.0",)


@pytest.mark.parametrize(
    ("ports", "expected"),
    [
        ("5161", (5161,)),
        ("5161-5164", (5161, 5162, 5163, 5164)),
        ("'5161 - 5162, 5170'", (5161, 5162, 5170)),
        ("[5170, 5161-5162]", (5170, 5161, 5162)),
    ],
)
def test__ports__accept_one_port_and_a_range(tmp_path: Path, ports: str, expected: tuple[int, ...]) -> None:
    assert agent(tmp_path, f"ports: {ports}, processCount: {len(expected)}").ports == expected


def test__list__accepts_one_value(tmp_path: Path) -> None:
    spec = agent(tmp_path, "serviceNames: 'Worker, Reader', dependsOn: B")
    assert spec.service_names == ("Worker", "Reader")
    assert spec.depends_on == (("B", Condition.SERVING),)
    assert agent(tmp_path, "serviceNames: Worker").service_names == ("Worker",)


def test__ranges__do_not_use_all_memory(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="expected a whole number, found text '1-65535'"):
        agent(tmp_path, f"ports: [{', '.join(['1-65535'] * 200)}]")
