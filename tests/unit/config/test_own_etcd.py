"""`clusterConfig.etcd`, and the changes of a file that would leave the data of a cluster's etcd behind."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from testbed.etcd import program

from quaestor_actors.config import CLUSTER_FILE, LoadedClusterConfig, load_cluster
from quaestor_actors.core.agent.rules import build_member_rules
from quaestor_actors.core.changes.planning import plan_change
from quaestor_actors.core.etcd.agent import find_certificate_directory, find_managed_etcd, read_etcd_flags
from quaestor_actors.errors import ConfigError

ETCD = str(program("etcd"))


@pytest.fixture(autouse=True)
def _as_a_user(monkeypatch: pytest.MonkeyPatch) -> None:
    """Have the default data directory below XDG_STATE_HOME, also for root."""
    monkeypatch.setattr(
        "quaestor_actors.config.etcd_data._find_state_directory", lambda found: Path(found["XDG_STATE_HOME"])
    )


def load(
    directory: Path, *agents: dict[str, Any], count: int = 0, host: str | None = None, **keys: Any
) -> LoadedClusterConfig:
    hosts = {f"a{number}": {"address": f"127.0.0.{number}"} for number in range(1, count + 1)}
    document = {"clusterConfig": {"name": "c", **({"hosts": hosts} if hosts else {}), **keys}, "agents": agents}
    (directory / CLUSTER_FILE).write_text(json.dumps(document))
    environ = {"PATH": "", "XDG_STATE_HOME": str(directory), "QUAESTOR_COOKIE": "c" * 64}
    return load_cluster(directory, environ=environ, host=host)


def store(**keys: Any) -> dict[str, Any]:
    return {"agentType": "KeyValueStore", **keys}


def give_data(directory: Path) -> None:
    (directory / "member" / "wal").mkdir(parents=True)


@pytest.mark.parametrize("value", [True, "yes", {}])
@pytest.mark.parametrize("count", [0, 2, 3])
def test__one_key__gives_an_etcd_that_requires_certificates_on_both_ports(
    tmp_path: Path, value: Any, count: int
) -> None:
    loaded = load(tmp_path, etcd=value, count=count, host="a1" if count else None)
    (agent,), (found,) = loaded.spec.agents, loaded.spec.stores
    flags = read_etcd_flags(agent)
    assert not loaded.warnings
    assert flags["client-cert-auth"] == flags["peer-client-cert-auth"] == "true"
    assert flags["initial-cluster"].count("=https://") == len(found.endpoints) == max(1, count)
    assert flags["listen-client-urls"] == "https://127.0.0.1:2379"
    assert (found.use_tls, found.tls.client_certificate) == (True, flags["cert-file"])
    assert find_certificate_directory(agent) == flags["data-dir"] == str(tmp_path / "quaestor" / "c" / "etcd-2379")
    assert build_member_rules(agent, loaded.spec, cpu_count=1).needs_other_hosts is (count > 1)
    assert not (tmp_path / "quaestor").exists()


def test__false__gives_none(tmp_path: Path) -> None:
    assert load(tmp_path, etcd=False).spec.stores == ()


def test__host_outside_its_list__has_a_certificate_and_no_member(tmp_path: Path) -> None:
    spec = load(tmp_path, etcd={"hosts": ["a1"], "port": 12379, "dataDirectory": "d"}, count=2, host="a2").spec
    assert find_managed_etcd(spec) is None
    assert find_certificate_directory(spec.agents[0]) == str(tmp_path / "d")
    assert (spec.stores[0].endpoints, spec.stores[0].use_tls) == ((("127.0.0.1", 12379),), True)


@pytest.mark.parametrize(
    ("keys", "agents", "error"),
    [
        ({"etcd": "a1"}, (), "expected true, false or a mapping"),
        ({"etcd": True}, (store(),), "clusterConfig.etcd in line 1 runs etcd already"),
        ({"etcd": {"hosts": ["a1"]}}, (), "clusterConfig has no hosts"),
        ({"etcd": {"hosts": ["b1"]}, "count": 1}, (), "b1"),
        ({"etcd": {"port": 0}}, (), "expected a port"),
        ({"etcd": {"port": 5, "peerPort": 5}}, (), "port 5"),
        ({"etcd": {"useTLS": False}}, (), "unknown key"),
        ({"etcd": True, "count": 6, "host": "a1"}, (), "6 hosts are too many for etcd; name three or five"),
    ],
)
def test__wrong_value__gets_one_error(
    tmp_path: Path, keys: dict[str, Any], agents: tuple[Any, ...], error: str
) -> None:
    with pytest.raises(ConfigError) as caught:
        load(tmp_path, *agents, **keys)
    (found,) = caught.value.faults
    assert error in found.message


@pytest.mark.parametrize(
    ("keys", "with_data", "is_derived"),
    [
        ({"dataDirectory": "d"}, None, True),
        ({}, "quaestor/c/etcd-2379", True),
        ({}, None, False),
        ({"dataDirectory": "d"}, "default.etcd", False),
        ({"commandLineArguments": "--data-dir mine"}, "quaestor/c/etcd-2379", False),
    ],
)
def test__named_program__keeps_the_data_that_the_agent_has(
    tmp_path: Path, keys: dict[str, Any], with_data: str | None, *, is_derived: bool
) -> None:
    if with_data is not None:
        give_data(tmp_path / with_data)
    spec = load(tmp_path, store(executablePath=ETCD, **keys)).spec
    assert (find_managed_etcd(spec) is not None) is is_derived


def test__another_default_directory__is_refused_while_the_cluster_runs_and_named_at_a_start(tmp_path: Path) -> None:
    before = load(tmp_path, store()).spec
    give_data(tmp_path / "quaestor" / "c" / "etcd-2379")
    after = load(tmp_path, store(ports=[3379]))
    assert "etcd-3379 has no data, and" in after.warnings[0]
    assert "etcd has its data in" in (plan_change(before, None, after.spec, {}).plan.refusal or "")
    assert plan_change(before, None, load(tmp_path, etcd=True).spec, {}).plan.refusal is None


@pytest.mark.parametrize(
    ("before", "after", "is_refused"), [("1", "2", True), ("123", "1", True), ("123", "12", False), ("1", "123", False)]
)
def test__other_hosts_for_etcd__need_a_majority_of_the_present_ones(
    tmp_path: Path, before: str, after: str, *, is_refused: bool
) -> None:
    old, new = (
        load(tmp_path, etcd={"hosts": [f"a{n}" for n in each]}, count=3, host="a3").spec for each in (before, after)
    )
    assert ("would lose its majority" in (plan_change(old, None, new, {}).plan.refusal or "")) is is_refused


def test__only_member_whose_data_is_gone__is_named_at_a_start(tmp_path: Path) -> None:
    (tmp_path / "started").touch()
    assert "is gone, so etcd starts empty" in load(tmp_path, etcd={"dataDirectory": "."}).warnings[0]
