"""Real clusters that run the etcd of the package themselves, on one host."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import psutil
import pytest
from support.certificates import Authority
from testbed.cluster import Cluster
from testbed.etcd import program
from testbed.ports import free_port
from testbed.waiting import wait_until

from quaestor_actors.adapters.keeper.program import DEFAULT_ETCD_VARIABLES

# The tests lose no power, and need a leader in a tenth of the usual time.
HASTE = "--unsafe-no-fsync --heartbeat-interval 20 --election-timeout 200 --log-level warn"
CTL_TIMEOUT_S = 20.0


class Etcd:
    """The managed etcd of a test's cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.port = free_port()
        self.peer_port = free_port()

    def configure(self, *keys: str, arguments: str = HASTE, workers: str = "") -> None:
        """Write the cluster's configuration, with further keys for etcd."""
        more = "".join(f"    {key}\n" for key in keys)
        self.cluster.write(
            f"""
  - agentType: KeyValueStore
    ports: [{self.port}]
    peerPort: {self.peer_port}
    dataDirectory: data
    startupWaitSeconds: 30
    commandLineArguments: "{arguments}"
{more}{workers}"""
        )

    def ctl(self, *arguments: str) -> str:
        """Run etcdctl, and return its output."""
        command = [str(program("etcdctl")), "--endpoints", f"127.0.0.1:{self.port}", *arguments]
        return subprocess.run(command, capture_output=True, text=True, timeout=CTL_TIMEOUT_S, check=True).stdout

    @property
    def process(self) -> psutil.Process:
        """The member's process."""
        return psutil.Process(self.cluster.member("KeyValueStore/1")["pid"])


@pytest.fixture
def etcd(cluster: Cluster) -> Etcd:
    return Etcd(cluster)


def workers(cluster: Cluster) -> str:
    """Return an agent of sample workers that wait for the etcd."""
    worker = Path(__file__).parents[3] / "examples" / "hello_world" / "worker.py"
    return f"""
  - agentType: Worker
    executablePath: {worker}
    commandLineArguments: "Worker {{Port}}"
    processCount: {len(cluster.worker_ports)}
    ports: {list(cluster.worker_ports)}
    serviceNames: [Worker]
    dependsOn: {{KeyValueStore: serving}}
    clusterShutdownAction: Kill
"""


def test__etcd__serves_before_a_worker_starts__and_keeps_its_data(cluster: Cluster, etcd: Etcd) -> None:
    etcd.configure(workers=workers(cluster))
    cluster.launch()
    told = [line.split()[1:3] for line in cluster.output.splitlines()]
    first_worker = min(told.index([f"Worker/{number}", "starting"]) for number in (1, 2))
    assert told.index(["KeyValueStore/1", "serving"]) < first_worker
    assert etcd.process.exe() == str(program("etcd"))
    assert (cluster.directory / "data").stat().st_mode & 0o777 == 0o700
    listening = {each.laddr.ip for each in etcd.process.net_connections("tcp") if each.status == psutil.CONN_LISTEN}
    assert listening == {"127.0.0.1"}

    etcd.ctl("put", "key", "value")
    etcd.process.kill()
    wait_until(lambda: cluster.member("KeyValueStore/1")["restarts"] == 1, what="the restart")
    cluster.wait_for_member("KeyValueStore/1", "serving")
    restarted = etcd.process
    assert cluster.stop() == 0
    assert etcd.ctl("get", "key", "--print-value-only") == "value\n"
    cluster.launch()
    assert etcd.process == restarted


def test__password_and_variables_of_another_etcd__do_not_reach_ours__which_ends_with_kill(
    cluster: Cluster, etcd: Etcd
) -> None:
    told = subprocess.run([program("etcd"), "--help"], capture_output=True, text=True, check=True, timeout=20)
    flags = re.findall(r"^  --([a-z0-9-]+)", told.stdout + told.stderr, re.MULTILINE)
    assert len(flags) > 50
    cluster.environment_extra |= {f"ETCD_{flag.upper().replace('-', '_')}": "1" for flag in flags}
    cluster.environment_extra["QUAESTOR_ETCD_PASSWORD"] = "not-for-members"  # noqa: S105 - nobody's
    etcd.configure("environmentVariables: {ETCD_MAX_TXN_OPS: '200'}", "clusterShutdownAction: Kill")
    cluster.launch()
    process = etcd.process
    assert "QUAESTOR_ETCD_PASSWORD" not in process.environ()
    assert {name for name in etcd.process.environ() if name.startswith("ETCD_")} == {
        "ETCD_MAX_TXN_OPS",
        *DEFAULT_ETCD_VARIABLES,
    }
    assert (cluster.stop(), process.is_running()) == (0, False)


def test__variable_beside_the_same_argument_of_the_user__does_not_reach_it(cluster: Cluster, etcd: Etcd) -> None:
    cluster.environment_extra |= {"ETCD_NAME": "another", "ETCD_MAX_TXN_OPS": "200"}
    client, peer = (f"http://127.0.0.1:{port}" for port in (etcd.port, etcd.peer_port))
    listen = f"--listen-client-urls {client} --advertise-client-urls {client} --listen-peer-urls {peer}"
    cluster.write(
        f"""
  - agentType: KeyValueStore
    executablePath: {program("etcd")}
    commandLineArguments: "--name mine --data-dir {cluster.directory}/data {listen} {HASTE}"
    ports: [{etcd.port}]
    startupWaitSeconds: 30
"""
    )
    cluster.launch()
    assert {name for name in etcd.process.environ() if name.startswith("ETCD_")} == {"ETCD_MAX_TXN_OPS"}


@pytest.mark.long
def test__tls_with_client_certificates__is_used_by_members_and_health_checks(cluster: Cluster, etcd: Etcd) -> None:
    ours = Authority(cluster.directory)
    ours.issue("localhost", file_name="server")
    ours.issue("somebody", file_name="client")
    folder = cluster.directory
    tls = f"--cert-file {folder}/server.pem --key-file {folder}/server.key"
    mutual = f"--client-cert-auth --trusted-ca-file {ours.root_file}"
    keys = ("useTLS: true", "caCertificateFile: root.pem")
    certificate = ("clientCertificate: client.pem", "clientPrivateKeyFile: client.key")
    etcd.configure(*keys, *certificate, "clusterShutdownAction: Kill", arguments=f"{HASTE} {tls} {mutual}")
    cluster.launch()
    assert cluster.member("KeyValueStore/1")["state"] == "serving"
    assert cluster.stop() == 0
    # The server really requires a client certificate.
    etcd.configure(*keys, "clusterShutdownAction: Kill", arguments=f"{HASTE} {tls} {mutual}")
    cluster.launch(wait_for="starting")
    log = folder / "log" / cluster.name / "KeyValueStore-1.log"
    wait_until(lambda: "client didn't provide a certificate" in log.read_text(), what="the refusal")
    assert cluster.member("KeyValueStore/1")["state"] == "starting"
