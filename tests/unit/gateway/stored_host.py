"""A gateway with `async`, and its clients."""

import json
from contextlib import ExitStack, closing

import pytest
from support.lossy_disk import LossyDisk
from testbed.waiting import PATIENCE_S, wait_until
from unit.gateway.conftest import Caller, GatewayPool, make_directories

from quaestor_actors.adapters.records.stored_files import locate_store
from quaestor_actors.gateway.store import name_files

ASYNC, JSON, WAIT = "Prefer: respond-async", "Accept: application/json", f"Prefer: wait={PATIENCE_S:.0f}"
_PATIENT = f"""
from quaestor_actors.gateway import disk
disk.BEHIND_S = disk.PATIENCE_S = {PATIENCE_S}
from quaestor_actors.gateway import store, stored_call
stored_call.PROMPT_S = {PATIENCE_S}
"""


class Host(GatewayPool):
    def __init__(self, home, **service):
        self.home, (self.environment, balancer) = home, make_directories(home)
        super().__init__(balancer=balancer, is_http=True, **service)
        self.directory, self.member = locate_store(home / "log", "Worker"), self.members[0]

    def start(self, *, code="", is_patient=True, **spec):
        """Unless a test is about that, a pause of this machine must not look like a slow disk."""
        port, code = getattr(self, "port", None), f"{_PATIENT * is_patient}{code}\n"
        return self.start_gateway(port=port, environment=self.environment, code=code, **{"is_async": True, **spec})

    def start_on_lossy_disk(self, *, code="", **spec):
        self.disk = LossyDisk(self.directory, self.home / "synced")
        return self.start(code=self.disk.code + code, **spec)

    def kill(self):
        self.gateway.kill()
        self.gateway.wait()

    def locate(self, location, part):
        return self.directory / f"{name_files(location[-32:])}.{part}"

    def ask(self, line, *headers, **options):
        with closing(Caller(self.port, options.pop("source", "127.0.0.1"))) as caller:
            return caller.send(line, *headers, **options).read()

    def submit(self, line, *headers, **options):
        answer = self.ask(line, ASYNC, *headers, **options)
        assert answer.status == 202, answer.body
        return answer.headers["Location"]

    def refuse(self, line, *headers, **options):
        answer = self.ask(line, JSON, *headers, **options)
        return answer.status, json.loads(answer.body)["error"]["code"]

    def show(self, location, *headers):
        return json.loads(self.ask(f"GET {location}", *headers).body)

    def fetch(self, location):
        return self.ask(f"GET {location}/response", WAIT)

    def hold(self, method="POST"):
        """Return the location of a request that the member has."""
        location = self.submit(f"{method} /hold/{len(self.member.requests)}")
        wait_until(lambda: len(self.member.requests) > len(self.member.ended), what="the request at the member")
        return location

    def list_parts(self, location):
        return sorted(each.suffix for each in self.directory.glob(f"{name_files(location[-32:])}.*"))

    def count(self):
        (report,) = self.running.balancer.report_services()
        return {name: count for name, count in report.get("stored", {}).items() if count and name != "bytes"}


@pytest.fixture(name="make_host")
def provide_hosts(tmp_path):
    with ExitStack() as stack:
        hosts = []

        def make(**service):
            hosts.append(stack.enter_context(Host(tmp_path / str(len(hosts)), **service)))
            return hosts[-1]

        yield make
        assert not any("Traceback" in each.log for each in hosts), [each.log for each in hosts]
