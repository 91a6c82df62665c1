"""`quaestor hosts rotate-cookie` on real hosts: what keeps running, what is refused, and what the old cookie opens."""

from __future__ import annotations

import json
import queue
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from http.client import HTTPConnection, HTTPResponse
from pathlib import Path
from typing import Any

import grpc
import psutil
import pytest
from support.directories import point_at
from testbed.cluster import Cluster, make_cluster
from testbed.groups import Groups, run_groups
from testbed.host_cluster import all_joined, make_hosts, see, start_hosts
from testbed.ports import free_port
from testbed.waiting import wait_until

from quaestor_actors.adapters.connections.cookie_identity import make_identity_for_cookies
from quaestor_actors.adapters.peers.link_tags import find_daemons_with_other_secret
from quaestor_actors.adapters.records.rotation_lock import hold_rotation_lock
from quaestor_actors.core.access.api_access import derive_token
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.operations.actions.cookie_rotation import rotate_cookie
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.peers.links import GRPC_CLIENT_OPTIONS, GRPC_METHOD_NAME, GRPC_SERVICE_NAME
from quaestor_actors.remote import RemoteCluster

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

TIMEOUT_S = 120
NEW = b"n" * 32
ECHO = """
from quaestor_actors.actor import Actor
class Echo(Actor):
    def receive(self, message, sender):
        self.reply(message)
"""


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as made:
        yield made


def write_secret(path: Path, content: bytes) -> str:
    path.touch(mode=0o600)
    path.write_bytes(content)
    return str(path)


def runtime(host: Cluster) -> Path:
    return host.directory / "run" / host.name


def rotate(host: Cluster, *options: str, code: int = 0) -> str:
    command = [host.program, "hosts", "rotate-cookie", "--timeout=400", *options]
    done = subprocess.run(command, env=host.environment, capture_output=True, text=True, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def interrupt_after(host: Cluster, text: str, cookie: bytes | None = None) -> None:
    def report(line: str) -> None:
        if text in line:
            raise InterruptedError

    with pytest.raises(InterruptedError):
        rotate_cookie(RunningCluster(runtime(host)), cookie, timeout_s=TIMEOUT_S, report=report)


def connect_to_etcd(stack: ExitStack, address: tuple[str, int], cookie: bytes) -> Callable[[], bool]:
    """Return a function that says whether etcd answers on one connection. The client accepts any server."""
    identity, context = make_identity_for_cookies([cookie], ["127.0.0.1"]), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with tempfile.NamedTemporaryFile("w") as file:
        print(identity.certificate + identity.key, file=file, flush=True)
        context.load_cert_chain(file.name)
    connection = stack.enter_context(closing(HTTPConnection(*address)))
    connection.sock = context.wrap_socket(socket.create_connection(address, TIMEOUT_S), do_handshake_on_connect=False)

    def answers() -> bool:
        try:
            connection.request("GET", "/version")
            return b"etcdserver" in connection.getresponse().read()
        except ssl.SSLError, ConnectionError:
            return False

    return answers


def connect_to_daemon(stack: ExitStack, groups: Groups, cookie: bytes) -> Callable[[], bool]:
    """Return a function that says whether a daemon sends a frame on one stream. The client trusts the new CA, too."""
    (own,) = (each.laddr for each in psutil.Process(groups.daemon()).net_connections() if each.status == "LISTEN")
    ca, certificate, key = map(str.encode, make_identity_for_cookies([cookie, NEW], ()))
    address, credentials = (
        f"{own.ip.removeprefix('::ffff:')}:{own.port}",
        grpc.ssl_channel_credentials(ca, key, certificate),
    )
    channel = stack.enter_context(grpc.secure_channel(address, credentials, GRPC_CLIENT_OPTIONS))
    requests: queue.Queue[bytes | None] = queue.Queue()
    stack.callback(requests.put, None)
    stream = channel.stream_stream(f"/{GRPC_SERVICE_NAME}/{GRPC_METHOD_NAME}")(iter(requests.get, None))

    def answers() -> bool:
        requests.put(json.dumps({"number": 1, "name": "Deliver", "message": {}, "until": 0}).encode())
        try:
            return any(json.loads(each).get("number") == 1 for each in stream)
        except grpc.RpcError:
            return False

    return answers


@pytest.mark.before_release
def test__three_hosts_with_etcd_and_groups__lose_nothing_and_refuse_the_old_cookie(
    tmp_path: Path, stack: ExitStack
) -> None:
    ports = free_port(), free_port()
    agents = f"""
- {{agentType: Float, executablePath: /bin/sleep, commandLineArguments: "1000", probe: none, floating: {{count: 3}}}}
- agentType: Talker
  executablePath: {sys.executable}
  commandLineArguments: "{Path(__file__).with_name("talking_member.py")} shop report.json"
  workingDirectory: .
  probe: none
"""
    etcd = f"etcd: {{port: {ports[0]}, peerPort: {ports[1]}, dataDirectory: data}}"
    hosts = make_hosts(tmp_path, agents=agents, cluster_extra=etcd)
    old = (tmp_path / "cookie").read_bytes()
    daemons = [stack.enter_context(run_groups(each.directory / "peers")) for each in hosts]
    for host, groups in zip(hosts, daemons, strict=True):
        host.environment_extra["QUAESTOR_PEERS_DIR"] = str(groups.folder)
        stack.callback(host.clean_up)
    start_hosts(hosts)

    def read_reports() -> list[dict[str, Any]]:
        return [json.loads(each.read_text()) for each in sorted(tmp_path.glob("a?/report.json"))]

    def list_numbers() -> list[list[int]]:
        return [numbers for each in read_reports() for _, numbers in sorted(each["received"].items())]

    def list_pids() -> set[int]:
        return {each["pid"] for name, each in hosts[0].members().items() if each["pid"] and "KeyValue" not in name}

    def connect(cookie: bytes) -> list[Callable[[], bool]]:
        to_etcd = [connect_to_etcd(stack, (each.address, port), cookie) for each in hosts for port in ports]
        return to_etcd + [connect_to_daemon(stack, each, cookie) for each in daemons]

    wait_until(lambda: len(list_numbers()) == len(list_pids()) == 6, TIMEOUT_S, "all members and their messages")
    wait_until(lambda: any(each["terms"][-1] for each in read_reports()), TIMEOUT_S, "a leader")
    pids, terms, firsts = list_pids(), [each["terms"] for each in read_reports()], list(map(max, list_numbers()))

    new_file = write_secret(tmp_path / "new", NEW)
    interrupt_after(hosts[0], "restarts its etcd", NEW)
    interrupt_after(hosts[2], "a3 uses")
    wait_until(
        lambda: not any(find_daemons_with_other_secret(runtime(each), NEW + old) for each in hosts),
        TIMEOUT_S,
        "the links of this phase",
    )
    opened = connect(old)
    assert all(answers() for answers in opened)
    output = rotate(hosts[1], "--from-file", new_file)

    assert output.count("restarts its etcd") == 3
    assert "has handed the leadership" in output
    assert (tmp_path / "cookie").read_bytes() == NEW
    assert not any(answers() for answers in (*opened, *connect(old)))
    assert all(answers() for answers in connect(NEW))
    wanted = [set(range(first, max(each) + 5)) for first, each in zip(firsts, list_numbers(), strict=True)]
    wait_until(lambda: all(map(set.issubset, wanted, list_numbers(), strict=False)), what="every message")
    assert all(len(each) == len(set(each)) for each in list_numbers())
    assert (list_pids(), [each["terms"] for each in read_reports()]) == (pids, terms)

    assert hosts[0].run("stop", "KeyValueStore/1@a3").returncode == 0
    assert "KeyValueStore/1@a3 is stopped" in rotate(hosts[0], code=1)
    assert not (runtime(hosts[0]) / "accepted.cookie").read_bytes()


def test__a_host_that_is_not_ready__is_named_and_nothing_changes(tmp_path: Path, stack: ExitStack) -> None:
    hosts = first, second = make_hosts(tmp_path, addresses=("127.0.0.1", "127.0.0.2"))
    old = (tmp_path / "cookie").read_bytes()
    for host in hosts:
        stack.callback(host.clean_up)
    second.environment_extra[COOKIE_VARIABLE] = old.hex()
    start_hosts(hosts)
    assert f"{COOKIE_VARIABLE} is set" in rotate(second, code=5)
    assert f"a2: its cookie comes from {COOKIE_VARIABLE}" in rotate(first, code=5)
    for host, place in ((first, "this host"), (second, "a2")):
        with hold_rotation_lock(runtime(host)):
            assert f"another command is changing the cookie, on {place}" in rotate(first, code=5)
    assert "not 32 bytes long" in rotate(first, "--from-file", write_secret(tmp_path / "new", b"short"), code=1)
    second.cut_power()
    wait_until(lambda: see([first], second, "lost"), TIMEOUT_S, "the loss")
    assert "needs all hosts: a2 is lost" in rotate(first, code=1)
    assert (tmp_path / "cookie").read_bytes() == old
    assert not list(tmp_path.glob("*.keyring"))


def test__a_single_machine__keeps_a_program_connected_and_ends_the_old_token(tmp_path: Path, stack: ExitStack) -> None:
    cluster, port = make_cluster(tmp_path, workers=0), free_port()
    stack.callback(cluster.clean_up)
    (tmp_path / "echo_actor.py").write_text(ECHO)
    agents = '- {agentType: Idle, executablePath: /bin/sleep, commandLineArguments: "1000", probe: none}'
    cluster.write(agents, cluster_extra=f"api: {{port: {port}}}\nactors: {{Echo: {{class: 'echo_actor:Echo'}}}}")
    cluster.launch()
    cluster.actor_pid("api")

    def follow_events(token: str) -> HTTPResponse:
        connection = stack.enter_context(closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)))
        connection.request("GET", "/v1/events?follow=true", headers={"Authorization": f"Bearer {token}"})
        return connection.getresponse()

    old = derive_token((runtime(cluster) / "cookie").read_bytes())
    stream, program = follow_events(old), stack.enter_context(RemoteCluster(runtime(cluster)))
    assert (stream.status, program.ask("Echo", 1, timeout_s=TIMEOUT_S)) == (200, 1)
    rotate(cluster)
    assert program.ask("Echo", 2, timeout_s=TIMEOUT_S) == 2
    assert follow_events(old).status == 401
    assert follow_events(cluster.run("api", "--token").stdout.strip()).status == 200
    assert cluster.run("stop", "Idle").returncode == 0
    assert b"stopp" not in stream.read()


def test__cookie_inside_a_release__outlives_it(tmp_path: Path, stack: ExitStack) -> None:
    first, second = hosts = make_hosts(
        tmp_path, addresses=("127.0.0.1", "127.0.0.2"), cluster_extra="applyChanges: manual"
    )
    for host in hosts:
        stack.callback(host.clean_up)
        file = host.directory / "quaestor.cluster.config.yml"
        for number in "12":
            (release := host.directory / "releases" / number).mkdir(parents=True)
            (release / file.name).write_text(file.read_text().replace(f"{tmp_path}/cookie", "cookie"))
        file.unlink()
        point_at(current := host.directory / "current", "releases/1")
        shutil.copy(tmp_path / "cookie", current)
        host.start_launcher("cluster", "-c", current, "--host", host.host)
    wait_until(lambda: all_joined(hosts), TIMEOUT_S, "both hosts")
    interrupt_after(first, ".keyring", NEW)
    for host in hosts:
        point_at(host.directory / "current", "releases/2")
    rotate(first)
    applied = first.run("apply", "--yes")
    assert applied.returncode == 0, applied.stderr
    assert "cluster's cookie" not in first.run("doctor", "-c", str(first.directory / "current")).stdout
    for release in "releases/2", "releases/1":
        second.cut_power()
        shutil.rmtree(runtime(second))
        point_at(second.directory / "current", release)
        second.start_launcher("cluster", "-c", second.directory / "current", "--host", second.host)
        wait_until(lambda: all_joined(hosts), TIMEOUT_S, f"a2 in {release}")
    rotate(first)
