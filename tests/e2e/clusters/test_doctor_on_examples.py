"""`quaestor doctor` exits with 0 on each example and each whole configuration of the manual, and on two while they run.

Only ports and the addresses of hosts differ from the original. The sample's worker stands in for a reader's programs.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
import yaml
from support.certificates import Authority
from support.followed_page import BLOCK
from testbed.cluster import ROOT, WORKER, Cluster
from testbed.ports import LOWEST, NUMBER, free_port
from testbed.waiting import wait_until

pytestmark = pytest.mark.long

Document = dict[str, Any]

CLUSTER_FILE = "quaestor.cluster.config.yml"
ADMIN_PORT, ETCD_PORT, ETCD_PEER_PORT = 1900, 2379, 2380
WEB_STACK = ROOT / "examples" / "web_stack" / "app"
"""test_web_stack.py has the programs of this example, and runs `doctor` on it."""
EXAMPLES = sorted({file.parent for top in ("conf", "examples") for file in (ROOT / top).rglob(CLUSTER_FILE)})


def read_blocks(page: Path) -> Iterator[Document]:
    return (yaml.safe_load(block) for language, block in BLOCK.findall(page.read_text()) if language == "yaml")


def is_runnable(document: Document) -> bool:
    """Return whether a block is a whole configuration that needs neither other people's servers nor unshown classes."""
    cluster = document.get("clusterConfig", {})
    return "name" in cluster and "agents" in document and not cluster.keys() & {"notify", "actors"}


GUIDES_WITH_PROGRAMS = {"running-a-pool", "troubleshooting"}
"""Their configurations need the programs in their other blocks, so only the tests of the guides run them."""

RUNNABLE = [
    (page, number, document)
    for page in (ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md")))
    for number, document in enumerate(read_blocks(page))
    if is_runnable(document)
]
MANUAL = [
    pytest.param(document, id=f"{page.name}, block {number}")
    for page, number, document in RUNNABLE
    if page.stem not in GUIDES_WITH_PROGRAMS
]


def replace_ports(value: Any, ports: dict[int, int], key: str = "") -> Any:
    if isinstance(value, dict):
        return {name: replace_ports(each, ports, name) for name, each in value.items()}
    if isinstance(value, list):
        return [replace_ports(each, ports, key) for each in value]
    return ports[value] if key in {"port", "ports"} else value


def localise(document: Document, directory: Path, ports: dict[int, int]) -> Document:
    """Return a file of a configuration for this machine: free ports, hosts on loopback, and data in the directory."""
    document = replace_ports(document, ports)
    cluster = document.get("clusterConfig", {})
    for number, host in enumerate(cluster.get("hosts", {}).values(), start=1):
        host |= {"address": f"127.0.0.{number}", "adminPort": ports[ADMIN_PORT]}
    if "memberPorts" in cluster:
        # The range must not contain a result of `free_port`.
        cluster["memberPorts"] = f"{LOWEST + NUMBER}-{LOWEST + NUMBER + 999}"
    if etcd := cluster.get("etcd"):
        own = {"port": ports[ETCD_PORT], "peerPort": ports[ETCD_PEER_PORT], "dataDirectory": "data"}
        cluster["etcd"] = own | ({} if etcd is True else etcd)
    if "hosts" in cluster and (balancer := document.get("loadBalancerConfig")):
        # Each host then listens on its own address.
        balancer.pop("hostName", None)
    agents = document.get("agents", [])
    for agent in agents.values() if isinstance(agents, dict) else agents:
        program = agent.get("executablePath", "sh")
        if program == "python":
            agent["executablePath"] = sys.executable
        elif not any(Path(each, program).exists() for each in (directory, "/bin")):
            service, *_ = agent.get("serviceNames", ["Worker"])
            agent |= {"executablePath": str(WORKER), "commandLineArguments": f"{service} {{Port}}"}
            agent |= {"hostName": "localhost"}
    return document


def assert_doctor_is_content(host: Cluster, *options: object) -> None:
    answer = host.run("doctor", *map(str, options))
    assert answer.returncode == 0, answer.stdout + answer.stderr
    assert "no configuration found" not in answer.stdout + answer.stderr


def run_doctor_on(
    original: Path, tmp_path: Path, documents: dict[str, Document], *, top: Path, launches: bool = False
) -> None:
    """Copy a configuration's directory to each of its hosts, and run `doctor` on the first.

    Args:
        original: the directory.
        tmp_path: gets a directory for each host.
        documents: the files of the configuration, by name.
        top: the directory above `original` that has everything that it refers to.
        launches: whether the cluster then starts, and `doctor` runs on each host again.
    """
    cluster = documents[CLUSTER_FILE]["clusterConfig"]
    shared_ports = {port: free_port() for port in (ADMIN_PORT, ETCD_PORT, ETCD_PEER_PORT)}
    cookie, hosts = os.urandom(32), []
    with ExitStack() as stack:
        for name in cluster.get("hosts", [""]):
            home = tmp_path / (name or "host")
            directory = shutil.copytree(top, home / "files") / original.relative_to(top)
            # Hosts on one machine share only the ports that are on their own addresses.
            ports = defaultdict(free_port, shared_ports)
            for file_name, document in documents.items():
                local = localise(document, directory, ports)
                text = json.dumps(local)
                # All hosts need the same files.
                for port in ports.keys() - shared_ports.keys() if name else ():
                    text = text.replace(f'"port": {ports[port]}', f'"port": "{{env:PORT_{port}}}"')
                (directory / file_name).write_text(text)
            (directory / "cookie").touch(mode=0o600)
            (directory / "cookie").write_bytes(cookie)
            for proto in directory.glob("*.proto"):
                protoc = ("grpc_tools.protoc", "-I.", "--python_out=.", "--grpc_python_out=.", proto.name)
                subprocess.run([sys.executable, "-m", *protoc], cwd=directory, check=True)
            variables = {"QUAESTOR_PEERS_DIR": str(home / "peers")}
            variables |= {f"PORT_{port}": str(own) for port, own in ports.items()}
            host = Cluster(home, worker_ports=(), balancer_port=0, name=cluster["name"], environment_extra=variables)
            stack.callback(host.clean_up)
            hosts.append((host, ("-c", directory, *(("--host", name) if name else ()))))
        assert_doctor_is_content(hosts[0][0], *hosts[0][1])
        if not launches:
            return
        for host, options in hosts:
            # `doctor` takes on the launcher's environment, which /proc shows only for a process that was started anew.
            host.prefix = ("env",)
            host.start_launcher("cluster", *options)
            host.prefix = ()
        for host, _ in hosts:
            wait_until(lambda host=host: is_up(host), 60, "all actors to run")
            assert host.run("wait").returncode == 0, host.output
            # The running cluster knows its files and its host.
            assert_doctor_is_content(host)


def is_up(host: Cluster) -> bool:
    status = host.status_or_none()
    return status is not None and all(actor["state"] == "running" for actor in status["actors"])


def test__search__finds_the_examples_and_the_manual() -> None:
    assert WEB_STACK in EXAMPLES
    assert len(EXAMPLES) >= 7
    assert {page.stem for page, _, _ in RUNNABLE} >= {*GUIDES_WITH_PROGRAMS, "configuration", "etcd", "jobs"}


@pytest.mark.parametrize("example", [each for each in EXAMPLES if each != WEB_STACK], ids=lambda each: each.name)
def test__example(example: Path, tmp_path: Path) -> None:
    top = tmp_path / "project"
    for name in ("conf", "examples"):
        shutil.copytree(ROOT / name, top / name, ignore=shutil.ignore_patterns("node_modules", "cookie"))
    documents = {file.name: yaml.safe_load(file.read_text()) for file in example.glob("quaestor.*.config.yml")}
    run_doctor_on(top / example.relative_to(ROOT), tmp_path, documents, top=top, launches=example == ROOT / "conf")


@pytest.mark.parametrize("document", MANUAL)
def test__configuration_of_the_manual(document: Document, tmp_path: Path) -> None:
    (top := tmp_path / "project").mkdir()
    run_doctor_on(top, tmp_path, {CLUSTER_FILE: document}, top=top)


@pytest.mark.before_release
def test__servers_of_the_manual__with_tls_on_several_hosts(tmp_path: Path) -> None:
    (top := tmp_path / "project").mkdir()
    authority = Authority(tmp_path)
    certificate, key = authority.issue("127.0.0.1")
    Path(key).chmod(0o600)
    tls = {"certificate": certificate, "privateKeyFile": key}
    document = {
        "clusterConfig": {
            "name": "shop",
            "cookieFile": "cookie",
            "hosts": {"a1": {}, "a2": {}},
            "api": {"port": 5180, "host": "127.0.0.1", **tls},
            "metrics": {"port": 9464, "host": "127.0.0.1"},
        },
        "agents": [{"agentType": "LoadBalancer"}],
        "loadBalancerConfig": {
            "port": 5150,
            "xds": {"port": 18000},
            "dns": {"port": 5353},
            "enforceMutualTls": True,
            "caCertificateFile": authority.root_file,
            **tls,
        },
    }
    run_doctor_on(top, tmp_path, {CLUSTER_FILE: document}, top=top, launches=True)
