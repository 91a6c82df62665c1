"""Follows four guides on one cluster, from the web stack on one machine to releases on three.

Each machine is a network namespace behind the manual's firewall.
"""

import json
import os
import re
from contextlib import ExitStack

import pytest
from e2e.clusters.http_load import PATH, require_programs
from e2e.guides.web_stack import install_example
from support.followed_page import INSTALLED, follow, repeating, replaced, shell, split_into_steps, type_in
from testbed.cluster import ROOT
from testbed.firewall import load_rules, why_impossible
from testbed.host_networks import host_networks
from testbed.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]

ADDRESSES = {"a1": "10.0.0.7", "a2": "10.0.0.8", "a3": "10.0.0.9"}
PLACE = re.compile(r"On \*\*(a\d)\*\*")
"""Says where the reader types, until the guide names another place."""
REQUEST = "curl -fsS -m 30 -d tea http://127.0.0.1:8080/"
SERVER = """
import sys
import grpc
from quaestor_actors.worker import CountRequests, ServiceLoad, WorkerServer

load = ServiceLoad(request_capacity=4)
server = WorkerServer(
    host_name=sys.argv[1], port=int(sys.argv[2]), loads={"Echo": load}, interceptors=[CountRequests(load)]
)
echo = grpc.unary_unary_rpc_method_handler(lambda request, context: request)
server.grpc_server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Echo", {"Echo": echo})])
server.start()
server.wait()
"""
AGENT = """
agents:
  Echo: {executablePath: echo.py, commandLineArguments: "{HostName} {Port}", workingDirectory: ., serviceNames: [Echo]}
"""
CLIENT = """
import os, sys, time
from quaestor_actors.client import Balancers, balanced_channel

with Balancers([sys.argv[1]]) as balancers, balanced_channel("Echo", balancers, max_tries=1) as channel:
    while os.path.exists(f"/proc/{sys.argv[2]}") and not os.path.exists("enough"):
        print(channel.unary_unary("/Echo/Echo")(b"", timeout=20))
        time.sleep(0.02)
"""


class Machines:
    """A shell on each machine. The reader begins in a1's home, and on the others in `~/shop`."""

    def __init__(self, directory, networks, stack):
        self.directory, self.networks, self.shells = directory, networks, {}
        self.folders = {host: directory / host / "shop" for host in ADDRESSES}
        quicker = {"agentDefaults:": "agentDefaults:\n  settleSeconds: 0.2", "--concurrency 4": "--concurrency 1"}
        install_example(directory / "venv", quicker | {"--workers 2": "--workers 1"})
        (directory / "ssh").write_text(f'cd "{directory}/$1" && shift && exec "$@"')
        for number, host in enumerate(ADDRESSES):
            load_rules(networks, number, "tcp dport 6380 accept")
            home = directory / host
            (folder := home if host == "a1" else self.folders[host]).mkdir(parents=True)
            environment = os.environ | {
                "PATH": PATH,
                "VIRTUAL_ENV": str(directory / "venv"),
                "RSYNC_RSH": f"sh {directory}/ssh",
                "QUAESTOR_SECRETS_DIR": str(home / "secrets"),
                "QUAESTOR_PEERS_DIR": str(home / "peers"),
            }
            opened = stack.enter_context(shell(folder, environment, state=home, prefix=networks.prefix(number)))
            type_in(opened, "stty columns 400 <&1")
            self.shells[host] = opened

    def follow(self, guide):
        # The namespaces share one file system.
        places = {"etcd: true": "etcd: {dataDirectory: ../shared/etcd}", "/home/you": str(self.directory / "a3")}
        places |= dict(zip(ADDRESSES.values(), self.networks.addresses, strict=True))
        host, given = "a1", dict(INSTALLED)
        for step in split_into_steps(replaced((ROOT / "docs" / "guides" / guide).read_text(), places)):
            host = [host, *PLACE.findall(step)][-1]
            if "Pull the network cable of a3" in step:
                wait_until(lambda: self.list_offers() == self.networks.addresses, what="the members of all hosts")
                self.networks.pull(2)
            if "Plug the cable in again" in step:
                wait_until(lambda: self.list_offers() == self.networks.addresses[:2], what="a3 to leave")
                assert "1 orders" in type_in(self.shells["a2"], "quaestor run-now Report")
                self.networks.plug(2)
            for command, output in follow(step, self.shells[host], folder=self.folders[host], given=given):
                if command.startswith("quaestor hosts admit"):
                    given["qj1-TOKEN"] = re.findall(r"qj1-\S+", output)[0]

    def list_offers(self):
        return sorted(type_in(self.shells["a2"], "dig +short -p 8053 @127.0.0.1 web.quaestor").split())

    def collect_releases(self, host, *, last):
        """Wait until only one release answers a host's requests. Return all that have answered."""

        def read():
            return re.findall(r'"release": "(\d)"', (self.folders[host] / "answers").read_text())

        wait_until(lambda: {*read()[-12:]} == {last}, what=f"answers of release {last} alone")
        return {*read()}

    def list_migrations(self):
        return sorted(
            re.findall(r"the data fit release (\d)", type_in(self.shells["a1"], "quaestor logs Migrate -n 999"))
        )


@pytest.fixture
def machines(tmp_path):
    require_programs("haproxy", "redis-server", "gunicorn", "celery", "curl", "rsync", "dig")
    if (why := why_impossible()) is not None:
        pytest.skip(why)
    with host_networks(len(ADDRESSES)) as networks, ExitStack() as stack:
        yield Machines(tmp_path, networks, stack)


def test__guides__combine__and_their_deploys_fail_no_call(machines):
    a1, a2, a3 = machines.shells.values()
    machines.follow("web-stack.md")

    with repeating(a1, REQUEST):
        machines.follow("deploying.md")
        assert machines.collect_releases("a1", last="3") == {"2", "3", "5"}
    # The new secret has run it again, and the rollback has not.
    assert machines.list_migrations() == [*"122345"]

    app = machines.folders["a1"] / "app"
    (app / "conf.d").mkdir()
    for name, text in {"conf.d/echo.yml": AGENT, "echo.py": SERVER, "client.py": CLIENT}.items():
        (app / name).write_text(text)
    machines.follow("several-machines.md")

    with repeating(a1, f"python3 app/client.py {machines.networks.addresses[0]}:5150 $$"), repeating(a2, REQUEST):
        machines.follow("releasing-to-several-hosts.md")
        assert machines.collect_releases("a2", last="7") - {"8"} == {"6", "7", "9"}
    assert machines.list_migrations() == [*"1223456789"]
    assert {str((each / "current").readlink()) for each in machines.folders.values()} == {"releases/7"}
    assert json.loads(type_in(a3, f"{REQUEST}orders"))["order"] == 2, "the first guide's order is still there"
    for each in (a1, a2, a3):
        type_in(each, "quaestor doctor")
