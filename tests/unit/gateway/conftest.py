"""A real gateway in its own process, before a real balancer and HTTP servers."""

import http.client
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import psutil
import pytest
from support.web_members import WebPool
from testbed.ports import free_port
from testbed.waiting import PATIENCE_S, wait_until

from quaestor_actors.adapters.records.runtime_directory import ActorSystemRecord, serialize_system_record
from quaestor_actors.core.gateway import GatewaySpec
from quaestor_actors.util import records

WITH_PATIENCE = """
import resource, runpy
from quaestor_actors.gateway import connections, member_try, upload
upload.CALLER_PATIENCE_S = connections.READER_PATIENCE_S = member_try.ABANDONED_STREAM_S = {}
member_try.QUIET_S = 0.5
resource.setrlimit(resource.RLIMIT_NOFILE, [{}] * 2)
runpy.run_module("quaestor_actors.gateway", run_name="__main__")
"""


class Caller:
    """One connection to the gateway."""

    def __init__(self, port, source="127.0.0.1"):
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE_S, (source, 0))

    def send(self, line, *headers, body=b"", version="1.1", front="front"):
        length = [f"Content-Length: {len(body)}"] if body else []
        head = "\r\n".join([f"{line} HTTP/{version}", f"Host: {front}", *length, *headers, "\r\n"])
        self.socket.sendall(head.encode("latin-1") + body)
        self._method = line.split()[0]
        return self

    def read_head(self):
        self._answer = http.client.HTTPResponse(self.socket, method=self._method)
        self._answer.begin()
        return self._answer

    def read(self):
        """Return the answer, with `body`."""
        answer = self.read_head()
        answer.body = answer.read()
        return answer

    def read_echo(self):
        """Return what the member has seen."""
        answer = self.read()
        assert answer.status == 200, answer.body
        return json.loads(answer.body)

    def close(self):
        with suppress(AttributeError):
            self._answer.close()
        self.socket.close()


class GatewayPool(WebPool):
    def start_gateway(
        self,
        *,
        port=None,
        patience_s=PATIENCE_S,
        files=1_000,
        environment=None,
        routes=None,
        prefix=(),
        code="",
        **spec,
    ):
        """`routes` has the further settings of each service on a shared port. The gateway first runs the `code`."""
        self.port = port or free_port()
        common = {"port": self.port, "balancer": self.address, **spec}
        specs = [GatewaySpec(**{"service": name, **common, **own}) for name, own in (routes or {"Worker": {}}).items()]
        self._log = self.enter_context(tempfile.TemporaryFile("a+"))  # noqa: SIM115 - the stack closes it
        code += WITH_PATIENCE.format(patience_s, files)
        command = [*prefix, sys.executable, "-c", code, *map(records.dumps, specs)]
        self.gateway = self.enter_context(
            subprocess.Popen(command, stderr=self._log, env=os.environ | (environment or {}))
        )
        self.callback(self.gateway.kill)
        wait_until(self._listens, what="the gateway")
        return self

    def _listens(self):
        assert self.gateway.poll() is None, self.log
        return self.is_listening(self.gateway)

    def is_listening(self, gateway):
        return any(each.status == "LISTEN" for each in psutil.Process(gateway.pid).net_connections())

    @property
    def log(self):
        self._log.seek(0)
        return self._log.read()

    def expect_log(self, pattern):
        """A thread writes the log, a moment after the answer."""
        wait_until(lambda: re.search(pattern, self.log), what=f"{pattern!r} in the log")

    def send(self, *request, source="127.0.0.1", **options):
        return self.enter_context(closing(Caller(self.port, source))).send(*request, **options)

    def list_spool_files(self):
        paths = (os.path.realpath(each) for each in Path(f"/proc/{self.gateway.pid}/fd").iterdir())
        return [each for each in paths if each.endswith("(deleted)") and "/spool/" in each]

    def fill(self):
        """Give each member a request that waits for `released`."""
        callers = [self.send("GET /hold") for _ in self.members]
        wait_until(lambda: all("/hold" in each.requests for each in self.members), what="a request at each member")
        return callers


@contextmanager
def run_pool(members=1, *, service=None, **gateway):
    names = tuple(gateway.get("routes", ["Worker"]))
    service = {"is_http": True, "cancels_on_disconnect": gateway.get("cancels_on_disconnect", False), **(service or {})}
    with GatewayPool(members, names=names, **service) as pool:
        yield pool.start_gateway(**gateway)
        assert "Traceback" not in pool.log


def make_directories(home):
    """Return a gateway's environment, and its balancer's settings, for a cluster whose directories are in `home`."""
    (agents := home / "run" / "agents").mkdir(parents=True)
    record = ActorSystemRecord(admin_port=1, root_address="", log_directory=str(home / "log"))
    (home / "run" / "system.json").write_bytes(serialize_system_record(record))
    return {"QUAESTOR_MEMBER": f"{agents}/Worker-gateway.json"}, {"directory": agents}


@pytest.fixture
def make_pool():
    with ExitStack() as stack:
        yield lambda *arguments, **named: stack.enter_context(run_pool(*arguments, **named))


@pytest.fixture(scope="module")
def pool():
    """For tests that leave no request behind."""
    with run_pool(max_body_bytes=200_000_000, patience_s=2) as pool:
        yield pool
