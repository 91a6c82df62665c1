"""The blocking client in programs whose threads are greenlets."""

import os
import re
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from urllib.request import ProxyHandler, build_opener

import pytest
from testbed.cluster import ROOT
from testbed.waiting import wait_until

pytestmark = pytest.mark.long

DEADLINE_S = 30.0

APPLICATION = """
import os, _socket
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import HttpResponse
from django.urls import path
from quaestor_actors.client import Balancers, balanced_channel, paths

# The member counts as one on another host, so the channel searches for its sockets.
paths.is_loopback = lambda _: False
database, _ = _socket.socketpair()
channel = balanced_channel("Worker", Balancers([os.environ["BALANCER"]], timeout_s=20))

def view(request, text):
    unary = channel.unary_unary("/Echo/UnaryUnary")
    answers = [unary(text.encode(), timeout=20), unary.future(b"future", timeout=20).result()]
    answers += channel.stream_stream("/Echo/StreamStream")(iter([b"stream"]), timeout=20)
    # Django refuses this while an event loop runs.
    connection.cursor().execute("select 1")
    assert os.get_blocking(database.fileno())
    return HttpResponse(b" ".join(each.partition(b":")[2] for each in answers))

def watched(request):
    return HttpResponse(sum(map(len, channel.router.watch.paths._sockets.values())) or "")

urlpatterns = [path("watched", watched), path("<text>", view)]
databases = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], DATABASES=databases, DEBUG_PROPAGATE_EXCEPTIONS=True)
application = get_wsgi_application()
"""


@pytest.mark.parametrize("options", [[], ["--preload"]], ids=["plain", "preloaded"])
def test__django_under_gunicorn__calls_a_pool__and_keeps_its_database_and_sockets(make_field, tmp_path, options):
    """More calls run at once than gevent's pool has threads by default."""
    field = make_field(workers=1, is_stock=True, has_queue=True, request_capacity=12)
    (worker,), (balancer,) = field.workers, field.balancers
    (tmp_path / "site_of_test.py").write_text(APPLICATION)
    # Django itself needs the patches before it is loaded.
    patches = "from gevent import monkey; monkey.patch_all()\n" if options else ""
    _, _, section = (ROOT / "docs/reference/clients.md").read_text().partition("## Clients under gevent")
    (tmp_path / "gunicorn.conf.py").write_text(patches + section.split("```")[1].removeprefix("python"))
    with ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        command = [sys.executable, "-m", "gunicorn", "-k", "gevent", "-b", f"fd://{listener.fileno()}", *options]
        environment = os.environ | {"BALANCER": field.addresses[0], "HOME": str(tmp_path)}
        process = subprocess.Popen(
            [*command, "site_of_test"], cwd=tmp_path, env=environment, pass_fds=[listener.fileno()]
        )
        stack.callback(process.wait, DEADLINE_S)
        stack.callback(process.terminate)

        def get(path):
            url = f"http://127.0.0.1:{listener.getsockname()[1]}/{path}"
            with build_opener(ProxyHandler({})).open(url, timeout=DEADLINE_S) as response:
                return response.read().decode()

        threads = stack.enter_context(ThreadPoolExecutor(30))
        stack.callback(lambda: worker.held.done() or worker.held.set_result(None))
        held = threads.map(get, ["hold"] * 12)
        wait_until(lambda: len(worker.requests) == 12, what="a call in each slot")
        waiting = threads.map(get, map(str, range(15)))
        wait_until(lambda: balancer.waiting == 15, what="the calls of all greenlets")
        assert wait_until(lambda: get("watched"), what="the search for sockets") == "1"
        worker.held.set_result(None)
        assert [*held, *waiting] == [f"{each} future stream" for each in (*["hold"] * 12, *range(15))]


PROGRAM = """
import sys
from gevent import monkey; monkey.patch_all(thread={patches_threads})
import gevent, grpc.experimental.gevent
{init}
from quaestor_actors.client import Balancers, balanced_channel
method = balanced_channel("Worker", Balancers(sys.argv[1:], timeout_s=20)).unary_unary("/Echo/UnaryUnary")
def call():
    try:
        method(b"first", timeout=20)
        return method.future(b"answered", timeout=20).result().partition(b":")[2].decode()
    except grpc.RpcError as error:
        return f"{{error.code().name}} {{error.details()}}"
print(*{{each.get() for each in [gevent.spawn(call) for _ in range(4)]}})
"""


@pytest.mark.parametrize(
    ("patches_threads", "init", "printed"),
    [
        (True, "", r"FAILED_PRECONDITION under gevent, gRPC would block .*init_gevent\(\).*"),
        (False, "", "answered"),
        (False, "grpc.experimental.gevent.init_gevent()", "answered"),
    ],
)
def test__other_set_ups__work__or_their_calls_name_the_remedy(make_field, patches_threads, init, printed):
    field = make_field(workers=1, is_stock=True, has_queue=True, request_capacity=1)
    command = [sys.executable, "-c", PROGRAM.format(patches_threads=patches_threads, init=init), *field.addresses]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=True)
    assert re.fullmatch(printed, (ended.stdout + ended.stderr).strip())
