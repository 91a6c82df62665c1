"""What each host concludes from the configuration: whether etcd is open, and whether the cluster keeps it."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from unit.config.config_hosts import be

from quaestor_actors.config import CLUSTER_FILE, LoadedClusterConfig, load_cluster
from quaestor_actors.core.etcd.agent import manages_etcd

CLIENTS = "--listen-client-urls=https://10.0.0.7:2379"
PEERS = "--listen-peer-urls https://10.0.0.7:2380"


def load(directory: Path, keys: dict[str, Any], *, has_hosts: bool = False, **environ: str) -> LoadedClusterConfig:
    """Load a cluster with this etcd agent; with hosts, on the second of two."""
    (directory / "etcd.py").touch()
    hosts = {"hosts": {"a1": {"address": "10.0.0.7"}, "a2": {"address": "10.0.0.8"}}} if has_hosts else {}
    document = {"clusterConfig": {"name": "c", **hosts}, "agents": [{"agentType": "KeyValueStore", **keys}]}
    (directory / CLUSTER_FILE).write_text(json.dumps(document))
    environ |= {"PATH": "", "QUAESTOR_COOKIE": "ab" * 32}
    return load_cluster(directory, environ=environ, host="a2" if has_hosts else None)


def find_open(loaded: LoadedClusterConfig) -> str:
    """Return the addresses in the warning."""
    found = "".join(each for each in loaded.warnings if "open to the network" in each)
    assert not found or "clusterConfig.etcd" in found
    return found.partition(", at ")[2].partition(";")[0]


@pytest.mark.parametrize(
    ("arguments", "addresses"),
    [
        ("", ""),
        ("--listen-client-urls http://localhost:1,http://[::1]:1,http://127.0.0.2:1,unix://a:1", ""),
        ("--listen-client-urls http://127.0.0.1:1,http://0.0.0.0:2", "0.0.0.0:2"),
        ("-listen-client-urls http://[::]:{Port}", "[::]:2379"),
        ("--listen-client-http-urls http://:1", "0.0.0.0:1"),
        (f"{CLIENTS} {PEERS}", "10.0.0.7:2379, 10.0.0.7:2380"),
        (f"{CLIENTS} {PEERS} --client-cert-auth", "10.0.0.7:2380"),
        (f"{CLIENTS} {PEERS} --client-cert-auth=false --peer-client-cert-auth", "10.0.0.7:2379"),
        (f"{CLIENTS} {PEERS} --client-cert-auth --peer-client-cert-auth=true", ""),
        (f"{CLIENTS} --trusted-ca-file ca.pem", ""),
        ("--listen-client-urls http://10.0.0.7:1 --client-cert-auth", "10.0.0.7:1"),
        (f"{CLIENTS} --config-file etcd.yml", ""),
    ],
)
def test__an_etcd_as_written__is_judged_by_its_arguments(tmp_path: Path, arguments: str, addresses: str) -> None:
    assert find_open(load(tmp_path, {"executablePath": "etcd.py", "commandLineArguments": arguments})) == addresses


def test__a_login__protects_only_the_port_for_clients(tmp_path: Path) -> None:
    variables = {"ETCD_LISTEN_PEER_URLS": "http://10.0.0.7:2380"}
    keys = {"executablePath": "etcd.py", "commandLineArguments": CLIENTS, "environmentVariables": variables}
    assert find_open(load(tmp_path, keys, QUAESTOR_ETCD_USER="u")) == "10.0.0.7:2380"


@pytest.mark.parametrize(
    ("keys", "is_kept", "addresses"),
    [
        ({"hosts": ["a1"]}, True, "10.0.0.7:2379"),
        ({"hosts": ["a1"], "executablePath": "etcd.py"}, True, "10.0.0.7:2379"),
        ({"hosts": ["a1"], "storeUser": "u"}, True, ""),
        ({"hosts": ["a1"], "processCount": 0}, False, ""),
        ({"executablePath": "etcd.py"}, False, ""),
    ],
)
def test__a_host_outside_the_list_of_etcd__judges_like_the_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, keys: dict[str, Any], *, is_kept: bool, addresses: str
) -> None:
    be(monkeypatch, "10.0.0.8")
    loaded = load(tmp_path, keys, has_hosts=True, QUAESTOR_ETCD_PASSWORD="secret")  # noqa: S106 - of no etcd
    assert (manages_etcd(loaded.spec), find_open(loaded)) == (is_kept, addresses)
