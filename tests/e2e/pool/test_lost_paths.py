"""The path from a client to one of two members goes silent. Each has a network namespace, which needs root."""

import json
import select
import subprocess
import sys
import time
from contextlib import ExitStack

import pytest
from peers.ours import program
from testbed.host_networks import host_networks, why_impossible
from testbed.waiting import wait_until

from quaestor_actors.client.paths import LOST_S, SILENT_S

pytestmark = pytest.mark.long

WORKER = """
import pathlib, sys, threading, grpc
from quaestor_actors.worker import CountRequests, ServiceLoad, WorkerServer
host, name = sys.argv[1:]
def work(request, _context):
    if (request, name) == (b"stays", "far"):
        pathlib.Path("has begun").touch()
        threading.Event().wait()
    return name.encode()
load = ServiceLoad(request_capacity=4)
server = WorkerServer(host_name=host, port=5161, loads={"W": load}, interceptors=[CountRequests(load)])
methods = {"Do": grpc.unary_unary_rpc_method_handler(work)}
server.grpc_server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("W", methods)])
server.start()
server.wait()
"""
CLIENT = """
import sys, grpc
from quaestor_actors.client import Balancers, balanced_channel
channel = balanced_channel("W", Balancers([sys.argv[1]]), max_tries=int(sys.argv[2]), idempotent=True)
for line in sys.stdin:
    try:
        print(channel.unary_unary("/W/Do")(line.strip().encode(), timeout=60).decode(), flush=True)
    except grpc.RpcError as error:
        print(error.code().name, flush=True)
"""
CLIENT_HOST, NEAR, FAR = range(3)


@pytest.fixture
def networks():
    if (why := why_impossible()) is not None:
        pytest.skip(why)
    with host_networks(3) as made:
        yield made


@pytest.fixture
def start_client(networks, tmp_path):
    workers = [
        {"agentType": "Worker", "hostName": each, "ports": [5161], "serviceNames": ["W"]}
        for each in networks.addresses[NEAR:]
    ]
    balancer = {"hostName": networks.addresses[NEAR], "port": 5150, "services": {"W": {"queue": True}}}
    content = {"loadBalancerConfig": balancer, "agents": workers}
    (tmp_path / "quaestor.loadbalancer.config.yml").write_text(json.dumps(content))
    places = [f"QUAESTOR_{each}_DIR={tmp_path / each}" for each in ("RUNTIME", "LOG")]
    with ExitStack() as stack:

        def run(host, *arguments, **pipes):
            command = *networks.prefix(host), "env", *places, sys.executable, *arguments
            process = stack.enter_context(subprocess.Popen(command, cwd=tmp_path, text=True, **pipes))
            stack.callback(process.terminate if "load-balancer" in arguments else process.kill)
            return process

        def start(max_tries):
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            client = run(CLIENT_HOST, "-c", CLIENT, f"{networks.addresses[NEAR]}:5150", str(max_tries), **pipes)
            answers = set()
            wait_until(lambda: answers.add(call(client, "a")) or {"near", "far"} <= answers, 60, "both members")
            return client

        for host, name in ((NEAR, "near"), (FAR, "far")):
            run(host, "-c", WORKER, networks.addresses[host], name)
        run(NEAR, program(), "load-balancer", "-c", ".")
        yield start


def call(client, request):
    print(request, file=client.stdin, flush=True)
    return client.stdout.readline().strip()


def test__path_that_only_the_client_has_lost__gets_no_further_call(networks, start_client):
    client = start_client(max_tries=1)
    networks.block(FAR, CLIENT_HOST)
    # The silence is the case itself. No event marks it, because the client looks only when it has a call.
    time.sleep(SILENT_S + 0.5)
    assert {call(client, "a") for _ in range(10)} == {"near"}
    networks.unblock(FAR, CLIENT_HOST)
    wait_until(lambda: call(client, "a") == "far", 60, "a call over the path that is back")


def test__call_at_a_lost_host__is_repeated_when_the_balancer_knows(networks, start_client, tmp_path):
    client = start_client(max_tries=2)
    has_begun = (tmp_path / "has begun").exists

    def call_stays():
        print("stays", file=client.stdin, flush=True)
        wait_until(lambda: has_begun() or select.select([client.stdout], [], [], 0)[0], what="either member")
        return has_begun() or client.stdout.readline().strip() != "near"

    wait_until(call_stays, what="a call at the far member")
    assert has_begun()
    networks.pull(FAR)
    lost_at = time.monotonic()
    assert client.stdout.readline().strip() == "near"
    assert time.monotonic() < lost_at + LOST_S - 2, "only the longer limit has ended it"
