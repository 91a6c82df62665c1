"""A pool on three hosts behind the firewall rules of the manual, with a gateway on each. Its queue moves."""

import json
import subprocess
import sys
from contextlib import ExitStack, contextmanager

import pytest
from testbed.firewall import MEMBER_PORTS, load_rules, why_impossible
from testbed.host_cluster import all_joined, make_hosts, start_hosts
from testbed.host_networks import host_networks
from testbed.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

SERVER = """
import sys, threading, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
in_use = threading.Lock()
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        if is_alone := in_use.acquire(blocking=False):
            time.sleep(0.1)
            in_use.release()
        self.send_response(200 if is_alone else 409)
        self.end_headers()
    def log_message(self, *_): pass
ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
"""
CALLER = """
import collections, json, sys, threading
from http.client import HTTPConnection
from quaestor_actors.client import Balancers
seconds, balancer, *gateways = sys.argv[1:]
statuses, is_over = [], threading.Event()
def post(address):
    connection = HTTPConnection(address, timeout=60)
    connection.request("POST", "/")
    statuses.append(connection.getresponse().status)
def post_with_slot(balancers):
    with balancers.slot("W", timeout=60) as address:
        post(address)
def repeat(call, target):
    while not is_over.is_set():
        call(target)
targets = [(post, each) for each in gateways] + [(post_with_slot, Balancers([balancer]))]
threads = [threading.Thread(target=repeat, args=each) for each in 2 * targets]
for each in threads: each.start()
is_over.wait(float(seconds)) if seconds else sys.stdin.read()
is_over.set()
for each in threads: each.join()
print(json.dumps(collections.Counter(statuses)))
"""
CLIENT = 3


@pytest.fixture
def site(tmp_path):
    if (why := why_impossible()) is not None:
        pytest.skip(why)
    (tmp_path / "server.py").write_text(SERVER)
    worker = {
        "agentType": "W",
        "executablePath": sys.executable,
        "commandLineArguments": f"{tmp_path}/server.py {{HostName}} {{Port}}",
        "serviceNames": ["W"],
        "probe": "tcp",
        "hosts": ["a2", "a3"],
    }
    service = {"queue": True, "requestCapacity": 1, "gateway": {"port": 8000, "host": "0.0.0.0"}}  # noqa: S104 - in namespaces
    balancer = json.dumps({"services": {"W": service}})
    agents = f"- agentType: LoadBalancer\n- {json.dumps(worker)}\nloadBalancerConfig: {balancer}"
    alerts = f"notify: {{log: {{program: tee -a {tmp_path}/alerts, unhealthySeconds: 1}}}}"
    cluster = f"etcd: {{dataDirectory: data}}\nmemberPorts: {MEMBER_PORTS}\n{alerts}"
    with host_networks(4) as networks, ExitStack() as stack:
        hosts = make_hosts(
            tmp_path, addresses=networks.addresses[:CLIENT], agents=agents, cluster_extra=cluster, port=7071
        )
        for number, host in enumerate(hosts):
            load_rules(networks, number)
            host.prefix = networks.prefix(number)
            host.environment_extra["QUAESTOR_PEERS_DIR"] = str(host.directory / "peers")
            stack.callback(host.clean_up)
        yield networks, hosts


@contextmanager
def calling(networks, seconds=""):
    """Call all gateways, and take slots by the first balancer's address. Yield a function that returns the statuses."""
    addresses = f"{networks.addresses[0]}:5150", *(f"{each}:8000" for each in networks.addresses[:CLIENT])
    command = *networks.prefix(CLIENT), sys.executable, "-P", "-c", CALLER, seconds, *addresses
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:

        def finish():
            output, errors = process.communicate()
            assert not errors
            return set(json.loads(output))

        try:
            yield finish
        finally:
            process.kill()


def expect_one_queue(networks):
    with calling(networks, "2") as finish:
        assert finish() == {"200"}


def read_service(host):
    return next(iter((host.status_or_none() or {}).get("services", ())), {})


def await_holder(hosts, names):
    def find_holder():
        seen = {read_service(each).get("queue_host") for each in hosts}
        return len(seen) == 1 and seen <= names and seen.pop()

    return wait_until(find_holder, what=f"the queue on one of {names}")


def test__queue__stays_away_from_a_host_that_was_lost__and_two_queues_are_reported(site, tmp_path):
    networks, hosts = site
    start_hosts(hosts)
    assert hosts[0].run("wait").returncode == 0
    expect_one_queue(networks)
    # The machine may have been slow enough to move it already.
    lost = int(await_holder(hosts, {"a1", "a2", "a3"})[1]) - 1
    others = [each for each in hosts if each is not hosts[lost]]

    networks.pull(lost)
    holder = await_holder(others, {each.host for each in others})
    networks.plug(lost)
    wait_until(lambda: all_joined(hosts), what="the host's return")
    assert await_holder(hosts, {holder}) == holder
    assert f"the queue moves to {holder}, because {hosts[lost].host} does not answer" in hosts[0].run("events").stdout
    assert hosts[0].run("wait").returncode == 0
    expect_one_queue(networks)
    assert read_service(hosts[0])["problem"] is None

    for number in range(CLIENT):
        load_rules(networks, number, f"iif eth0 ip saddr != {networks.addresses[CLIENT]} tcp dport 5150 drop")
    with calling(networks) as finish:
        wait_until(lambda: read_service(hosts[0]).get("problem") == "two_queues", what="the problem")
        doctor = hosts[0].run("doctor", "-c", str(hosts[0].directory))
        alerts = tmp_path / "alerts"
        wait_until(lambda: alerts.exists() and "both give out its slots" in alerts.read_text(), what="the alert")
        assert "409" in finish()
    assert doctor.returncode == 3
    assert "has two queues" in doctor.stdout
    assert "cannot reach port 5150 of a1, for the queues of services" in doctor.stdout
