"""Follows three guides on one cluster, from the web stack on one machine to releases on three."""

import json
import re

import pytest
from e2e.clusters.http_load import require_programs
from e2e.guides.machines import run_machines
from e2e.guides.web_stack import install_example
from support.followed_page import GUIDES, read_sections, repeating, replaced, type_in
from testbed.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]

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


@pytest.fixture
def machines(tmp_path):
    require_programs("haproxy", "redis-server", "gunicorn", "celery", "curl", "rsync", "dig")
    quicker = {"agentDefaults:": "agentDefaults:\n  settleSeconds: 0.2", "--concurrency 4": "--concurrency 1"}
    install_example(tmp_path / "venv", quicker | {"--workers 2": "--workers 1"})
    with run_machines(tmp_path, project="shop", port=6380) as machines:
        yield machines


def collect_releases(machines, host, *, last):
    """Wait until only one release answers a host's requests. Return all that have answered."""

    def read():
        return re.findall(r'"release": "(\d)"', (machines.folders[host] / "answers").read_text())

    wait_until(lambda: {*read()[-12:]} == {last}, what=f"answers of release {last} alone")
    return {*read()}


def list_migrations(reader):
    return sorted(re.findall(r"the data fit release (\d)", type_in(reader, "quaestor logs Migrate -n 999")))


def read_from_several_machines(*headings):
    text = read_sections(GUIDES / "several-machines.md", *headings)
    return replaced(text, {"speech": "shop", "releases/hosts": "releases/6"})


def lose_a3(machines):
    a1, a2, _ = machines.shells.values()

    def list_offers():
        return sorted(type_in(a2, "dig +short -p 8053 @127.0.0.1 web.quaestor").split())

    wait_until(lambda: list_offers() == machines.networks.addresses, what="the members of all hosts")
    machines.networks.pull(2)
    wait_until(lambda: list_offers() == machines.networks.addresses[:2], what="a3 to leave")
    assert "1 orders" in type_in(a2, "quaestor run-now Report")
    machines.networks.plug(2)
    type_in(a1, "quaestor wait")


@pytest.mark.before_release
def test__guides__combine__and_their_deploys_fail_no_call(machines):
    a1, a2, a3 = machines.shells.values()
    web_stack, _, its_hosts = (GUIDES / "web-stack.md").read_text().partition("## Run it on several machines")
    deploys, _, deploys_to_hosts = (GUIDES / "deploying.md").read_text().partition("## Deploy to several hosts")
    machines.follow(web_stack)

    with repeating(a1, REQUEST):
        machines.follow(deploys)
        assert collect_releases(machines, "a1", last="3") == {"2", "3", "5"}
    # The new secret has run it again, and the rollback has not.
    assert list_migrations(a1) == [*"122345"]

    app = machines.folders["a1"] / "app"
    (app / "conf.d").mkdir()
    for name, text in {"conf.d/echo.yml": AGENT, "echo.py": SERVER, "client.py": CLIENT}.items():
        (app / name).write_text(text)
    machines.follow(read_from_several_machines("Prepare the machines") + its_hosts)
    machines.follow(read_from_several_machines("Add the second machine", "Add the third machine"))
    lose_a3(machines)

    with repeating(a1, f"python3 app/client.py {machines.networks.addresses[0]}:5150 $$"), repeating(a2, REQUEST):
        machines.follow(deploys_to_hosts)
        assert collect_releases(machines, "a2", last="7") - {"8"} == {"6", "7", "9"}
    assert list_migrations(a1) == [*"1223456789"]
    assert {str((each / "current").readlink()) for each in machines.folders.values()} == {"releases/7"}
    assert json.loads(type_in(a3, f"{REQUEST}orders"))["order"] == 2, "the first guide's order is still there"
    for each in (a1, a2, a3):
        type_in(each, "quaestor doctor")
