"""Requests to a follower's web server are sent on to the leader: with real servers and curl, and in each detail."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial, wraps
from pathlib import Path
from typing import Any
from urllib.parse import urljoin
from wsgiref.simple_server import WSGIRequestHandler, make_server

import pytest
from starlette.applications import Starlette
from support.programs import one_daemon
from support.python_path import build_python_path
from support.terminal import terminal
from testbed.groups import run_groups
from testbed.ports import free_port
from testbed.waiting import wait_until

from quaestor_actors.cluster import Cluster, LeaderOnly, Peer

METADATA = {
    "http": "leader.example:8001",
    "port": 8002,
    "url": "https://leader.example/shop/",
    "wrong": ["leader.example:8001"],
    "unusable": "leader.example:8001\r\nX: 1",
}
BIG = 5_000_000


class Quiet(WSGIRequestHandler):
    """A handler of the standard library's server that writes no log."""

    def log_message(self, *_: object) -> None:
        """Write nothing."""


def shop(environ: dict[str, Any], start_response: Callable[..., Any]) -> list[bytes]:
    """Answer as the application of a member."""
    start_response("200 OK", [])
    return [environ["PATH_INFO"].encode()]


async def asgi_shop(scope: dict[str, Any], _receive: Any, send: Any) -> None:
    """Say only that the application has got the request."""
    await send({"type": f"the application got {scope['type']}"})


@contextmanager
def serving(app: Any) -> Iterator[int]:
    """Serve an application with the standard library's server, and yield the port."""
    with make_server("localhost", 0, app, handler_class=Quiet) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server.server_port
        finally:
            server.shutdown()
            thread.join()


def curl(*arguments: str, body: bytes | None = None) -> str:
    """Run curl, and return its output."""
    command = ["curl", "-sS", "--max-time", "30", *arguments]
    return subprocess.run(command, input=body, capture_output=True, check=True).stdout.decode()


@pytest.fixture(scope="module")
def follower(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Join a group that another process leads."""
    with one_daemon(tmp_path_factory.mktemp("web")) as groups:
        groups.start("shop", "leader", host="10.0.0.7", metadata=METADATA).expect(leads=True)
        with Cluster("shop", "follower") as cluster:
            yield cluster


def wsgi(app: Any, path: str, **environ: Any) -> tuple[str, dict[str, str], bytes]:
    """Send a WSGI application a request, as a server does; return status, headers and body."""
    found: list[Any] = []

    class Empty:
        def read(self, _size: int) -> bytes:
            return b""

    whole = {"PATH_INFO": path, "REQUEST_METHOD": "GET", "wsgi.url_scheme": "http", "wsgi.input": Empty(), **environ}
    body = app(whole, lambda status, headers: found.extend((status, dict(headers))))
    return found[0], found[1], b"".join(body)


def asgi(app: Any, path: str, **scope: Any) -> list[dict[str, Any]]:
    """Send an ASGI application a request, as a server does; return what it sends."""
    sent: list[dict[str, Any]] = []

    async def send(message: dict[str, Any]) -> None:
        sent.append(message)

    asyncio.run(app({"type": "http", "path": path, "query_string": b"", **scope}, None, send))
    return sent


def asgi_location(app: Any, path: str, **scope: Any) -> str:
    """Return the address to which an ASGI application redirects."""
    start, _ = asgi(app, path, **scope)
    assert start["status"] == 307
    return str(dict(start["headers"])[b"location"].decode())


# With real servers


@pytest.mark.long
def test__curl_reaches_the_leader_through_a_follower_with_any_method_and_body(tmp_path: Path) -> None:
    environment = {**os.environ, "QUAESTOR_PEERS_DIR": str(tmp_path), "PYTHONPATH": build_python_path()}
    with run_groups(tmp_path), ExitStack() as ends:
        members, ports = {}, {}
        for name in ("first", "second"):
            ports[name] = free_port()
            command = (sys.executable, "-m", "e2e.peers.web_member", name, str(ports[name]))
            members[name] = ends.enter_context(terminal(*command, environment=environment))
            members[name].expect(lambda text: "it serves" in text, f"{name} to serve")
        url = f"localhost:{ports['second']}/orders"

        answer = curl("-i", f"{url}?item=apple")
        assert answer.startswith("HTTP/1.0 307 Temporary Redirect\r\n")
        assert f"\r\nLocation: http://localhost:{ports['first']}/orders?item=apple\r\n" in answer
        assert curl("-L", url) == "first got GET /orders 0"
        assert curl("-L", "-d", "apple", url) == "first got POST /orders 5"
        assert curl("-L", "--data-binary", "@-", url, body=bytes(BIG)) == f"first got POST /orders {BIG}"
        assert curl("-L", "-X", "PUT", "-d", "apple", url) == "first got PUT /orders 5"
        assert curl("-L", "-I", url).count("HTTP/1.0 ") == 2
        assert curl(f"localhost:{ports['second']}/free") == "second got GET /free 0"

        members["first"].process.kill()
        wait_until(lambda: curl(url) == "second got GET /orders 0", what="the next leader")


@pytest.mark.usefixtures("groups")
def test__without_a_leader_the_client_learns_when_to_try_again() -> None:
    with Cluster("shop", standby=True) as cluster, serving(LeaderOnly(shop, cluster)) as port:
        answer = curl("-i", f"localhost:{port}")
    assert answer.startswith("HTTP/1.0 503 Service Unavailable\r\n")
    assert "\r\nRetry-After: 1\r\n" in answer
    assert answer.endswith("\r\n\r\nno leader at the moment; try again soon\n")


@pytest.mark.usefixtures("groups")
def test__a_leader_whose_term_is_ending_does_not_redirect_to_itself() -> None:
    with ExitStack() as ends:
        cluster = ends.enter_context(Cluster("shop", "a", metadata=METADATA))
        works, ends_work = threading.Event(), threading.Event()

        def work(_term: object) -> None:
            works.set()
            ends_work.wait()

        worker = threading.Thread(target=cluster.run_while_leading, args=(work,), kwargs={"exits": False})
        worker.start()
        works.wait()
        other = ends.enter_context(Cluster("shop", "b"))
        handing = threading.Thread(target=other.hand_over)
        handing.start()
        wait_until(lambda: not cluster.is_leader(), what="the end of the term")
        status, _, _ = wsgi(LeaderOnly(shop, cluster), "/")
        ends_work.set()
        handing.join()
        cluster.leave()
        worker.join()
    assert status == "503 Service Unavailable"


# Paths


@pytest.mark.parametrize("paths", [["/orders"], ["orders/"], "/orders", ["/bills", "/orders"]])
def test__only_the_paths_and_those_below_are_for_the_leader(follower: Cluster, paths: Any) -> None:
    for path, is_redirected in {
        "/orders": True,
        "/orders/": True,
        "/orders/7": True,
        "/orders-old": False,
        "/": False,
        "/shop/orders": False,
    }.items():
        status, _, _ = wsgi(LeaderOnly(shop, follower, paths=paths), path)
        assert status.startswith("307") is is_redirected, path
        (first, *_) = asgi(LeaderOnly(asgi_shop, follower, paths=paths), path)
        assert (first.get("status") == 307) is is_redirected, path


@pytest.mark.parametrize("route", ["{id}/buy", "<int:id>/buy", ":id/buy", "{rest:path}", "<path:rest>", "*"])
def test__parameter_of_a_route__stands_for_any_value(follower: Cluster, route: str) -> None:
    guarded = LeaderOnly(shop, follower, paths=[f"/shops/{route}"])
    paths = ("/shops/7/buy", "/shops/7/buy/now", "/shops/7/show", "/shops", "/bills/7/buy")
    redirected = tuple(path for path in paths if wsgi(guarded, path)[0].startswith("307"))
    assert redirected == paths[: 2 if route.endswith("buy") else 3]


def test__all_paths_are_for_the_leader_by_default(follower: Cluster) -> None:
    for path in ("/", "", "*", "/orders"):
        assert wsgi(LeaderOnly(shop, follower), path)[0].startswith("307")


def test__a_path_is_compared_as_the_application_sees_it(follower: Cluster) -> None:
    """`/%6Frders` and `/orders` are the same path, so no way of writing it reaches a follower's application."""
    app = LeaderOnly(asgi_shop, follower, paths=["/orders", "/käse"])
    assert asgi_location(app, "/orders", raw_path=b"/%6Frders") == "http://leader.example:8001/%6Frders"
    assert asgi_location(app, "/käse", raw_path=b"/k%C3%A4se") == "http://leader.example:8001/k%C3%A4se"
    app = LeaderOnly(shop, follower, paths=["/käse"])
    _, headers, _ = wsgi(app, "/käse".encode().decode("latin-1"))
    assert headers["Location"] == "http://leader.example:8001/k%C3%A4se"


@pytest.mark.parametrize(
    "path",
    [
        # Flask, Quart and Falcon
        "//orders",
        "///orders/7",
        "orders",
        "/api//bills",
        # Quart
        "http://other.example/orders",
        "http://other.example//orders;a",
        "x:ord\ters",
        # Routers with regular expressions, and those that resolve dots or do not
        "/orders\n",
        "/free/../orders",
        "/./orders",
        "//orders/../free",
    ],
)
def test__a_path_that_a_framework_routes_to_the_leaders__is_redirected_to_its_host(
    follower: Cluster, path: str
) -> None:
    paths = ["/orders", "/api/bills"]
    status, headers, _ = wsgi(LeaderOnly(shop, follower, paths=paths), path)
    assert status.startswith("307")
    assert headers["Location"].startswith("http://leader.example:8001/")
    assert asgi_location(LeaderOnly(asgi_shop, follower, paths=paths), path) == headers["Location"]


@pytest.mark.parametrize(
    "path", ["//free", "/free//orders", "/Orders", "/%6Frders", "http://orders/", "http://[/", "*"]
)
def test__an_odd_path_that_is_not_the_leaders__reaches_the_application(follower: Cluster, path: str) -> None:
    assert wsgi(LeaderOnly(shop, follower, paths=["/orders"]), path)[0] == "200 OK"
    assert asgi(LeaderOnly(asgi_shop, follower, paths=["/orders"]), path) == [{"type": "the application got http"}]


def test__bytes_that_bottle_drops_from_a_path__do_not_hide_it(follower: Cluster) -> None:
    _, headers, _ = wsgi(LeaderOnly(shop, follower, paths=["/orders"]), "/ord\xffers")
    assert headers["Location"] == "http://leader.example:8001/ord%FFers"


def test__a_request_that_names_another_host__does_not_lead_there(follower: Cluster) -> None:
    url = "http://other.example/orders"
    app = LeaderOnly(asgi_shop, follower)
    assert asgi_location(app, url, raw_path=url.encode()) == "http://leader.example:8001/orders"
    app = LeaderOnly(asgi_shop, follower, redirect=lambda _, path: urljoin("http://leader.example", path))
    assert asgi_location(app, "//other.example/orders") == "http://leader.example/other.example/orders"


@pytest.mark.parametrize(
    ("root", "path", "guarded", "is_redirected"),
    [
        ("/shop", "/shop//orders", "/orders", True),
        ("/shop/", "/shop/orders", "/orders", True),
        ("/shop", "/shoporders", "/orders", True),
        ("/shop", "http://other.example/shop/orders", "/orders", True),
        ("/shop", "/shop/orders", "/shop/orders", True),
        ("/ord", "/orders", "/orders", True),
        ("/shop", "/shop/free", "/orders", False),
        ("/orders", "/orders/free", "/orders", False),
    ],
)
def test__a_mount_is_removed_in_each_way_that_frameworks_have(
    follower: Cluster, root: str, path: str, guarded: str, *, is_redirected: bool
) -> None:
    (first, *_) = asgi(LeaderOnly(asgi_shop, follower, paths=[guarded]), path, root_path=root)
    assert (first.get("status") == 307) is is_redirected


def test__an_application_that_knows_its_own_mount__as_fastapi_does(follower: Cluster) -> None:
    app = Starlette()
    app.root_path = "/v1"
    location = asgi_location(LeaderOnly(app, follower, paths=["/orders"]), "/v1/orders")
    assert location == "http://leader.example:8001/v1/orders"


def test__a_mounted_application_names_its_own_paths_and_the_url_has_the_whole_path(follower: Cluster) -> None:
    _, headers, _ = wsgi(LeaderOnly(shop, follower, paths=["/orders"]), "/orders/7", SCRIPT_NAME="/shop")
    assert headers["Location"] == "http://leader.example:8001/shop/orders/7"
    app = LeaderOnly(asgi_shop, follower, paths=["/orders"])
    assert asgi_location(app, "/shop/orders/7", root_path="/shop") == "http://leader.example:8001/shop/orders/7"
    # Some frameworks leave only the rest in the path.
    assert (
        asgi_location(app, "/orders/7", root_path="/shop", raw_path=b"/shop/orders/7")
        == "http://leader.example:8001/shop/orders/7"
    )


@pytest.mark.parametrize("variable", ["REQUEST_URI", "RAW_URI"])
def test__an_encoded_slash_stays_encoded_where_the_server_has_the_path_as_it_came(
    follower: Cluster, variable: str
) -> None:
    raw = {variable: "/orders/a%2Fb?c=%2F", "QUERY_STRING": "c=%2F"}
    _, headers, _ = wsgi(LeaderOnly(shop, follower), "/orders/a/b", **raw)
    assert headers["Location"] == "http://leader.example:8001/orders/a%2Fb?c=%2F"
    # Another middleware has changed the path since.
    _, headers, _ = wsgi(LeaderOnly(shop, follower), "/other", **raw)
    assert headers["Location"] == "http://leader.example:8001/other?c=%2F"


def test__bytes_beyond_ascii_in_a_query_come_encoded(follower: Cluster) -> None:
    query = "ü".encode()
    _, headers, _ = wsgi(LeaderOnly(shop, follower), "/", QUERY_STRING=query.decode("latin-1"))
    assert headers["Location"] == "http://leader.example:8001/?%C3%BC"
    assert asgi_location(LeaderOnly(asgi_shop, follower), "/", query_string=query) == headers["Location"]


# Addresses


@pytest.mark.parametrize(
    ("address", "http", "websocket"),
    [
        ("http", "http://leader.example:8001/7", "ws://leader.example:8001/7"),
        ("port", "http://10.0.0.7:8002/7", "ws://10.0.0.7:8002/7"),
        ("url", "https://leader.example/shop/7", "wss://leader.example/shop/7"),
    ],
)
def test__the_leaders_metadata_say_its_address(follower: Cluster, address: str, http: str, websocket: str) -> None:
    assert wsgi(LeaderOnly(shop, follower, address=address), "/7")[1]["Location"] == http
    app = LeaderOnly(asgi_shop, follower, address=address)
    assert asgi_location(app, "/7") == http
    extensions = {"websocket.http.response": {}}
    assert asgi_location(app, "/7", type="websocket", extensions=extensions) == websocket


@pytest.mark.parametrize("address", ["missing", "wrong", "unusable"])
def test__a_leader_without_a_usable_address_is_named(follower: Cluster, address: str) -> None:
    status, headers, body = wsgi(LeaderOnly(shop, follower, address=address), "/")
    assert status == "503 Service Unavailable"
    assert headers["Retry-After"] == "1"
    assert body.decode() == f"the leader leader has no address {address!r} in its metadata\n"


def test__a_function_of_the_users_makes_the_url(follower: Cluster) -> None:
    def redirect(leader: Peer, path: str) -> str | None:
        return None if path == "/none" else f"https://{leader.identifier}.example{path}\r\nX: ü"

    app = LeaderOnly(shop, follower, redirect=redirect)
    _, headers, _ = wsgi(app, "/orders", QUERY_STRING="a=1")
    assert headers["Location"] == "https://leader.example/orders?a=1%0D%0AX:%20%C3%BC"
    assert wsgi(app, "/none")[2] == b"the leader leader has no URL for this request\n"


# ASGI


def test__a_websocket_is_refused_where_the_server_cannot_redirect_it(follower: Cluster) -> None:
    (refusal,) = asgi(LeaderOnly(asgi_shop, follower), "/", type="websocket")
    assert refusal["type"] == "websocket.close"
    assert refusal["code"] == 1013


def test__other_events_of_a_server_reach_the_application(follower: Cluster) -> None:
    assert asgi(LeaderOnly(asgi_shop, follower), "/", type="lifespan") == [{"type": "the application got lifespan"}]


class Framework:
    """An ASGI application as most frameworks have it."""

    async def __call__(self, *arguments: Any) -> None:
        """Answer a request."""
        await asgi_shop(*arguments)


class Reporter:
    """A middleware that chooses its method when it is made, as Sentry's does."""

    __slots__ = ("__call__",)

    def __init__(self, app: Any) -> None:
        """Stand for an application."""
        self.__call__ = app


def decorate(function: Any, app: Any) -> Any:
    """Return an application that has the name and the signature of a function, as decorators do."""
    return wraps(function)(lambda *given: app(*given))  # noqa: PLW0108 - it hides the application's signature


@pytest.mark.parametrize(
    "app",
    [
        Framework(),
        Reporter(asgi_shop),
        partial(asgi_shop),
        partial(Starlette()),
        decorate(asgi_shop, asgi_shop),
        lambda scope, receive, send: asgi_shop(scope, receive, send),  # noqa: PLW0108 - it is no coroutine function
    ],
)
def test__a_wrapped_asgi_application__is_recognised(follower: Cluster, app: Any) -> None:
    assert asgi_location(LeaderOnly(app, follower), "/") == "http://leader.example:8001/"


@pytest.mark.parametrize("app", [Reporter(shop), partial(shop), decorate(lambda _request, _a, _b: None, shop)])
def test__a_wrapped_wsgi_application__is_recognised(follower: Cluster, app: Any) -> None:
    assert wsgi(LeaderOnly(app, follower, paths=["/orders"]), "/free") == ("200 OK", {}, b"/free")
