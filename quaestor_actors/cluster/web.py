"""WSGI and ASGI middleware that redirects leader-only requests to the leader."""

from __future__ import annotations

import inspect
import posixpath
import re
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any
from urllib.parse import quote, unquote_to_bytes, urlparse

from quaestor_actors.cluster.leader_address import PathPrefixes, find_leader_address, find_other_leader
from quaestor_actors.cluster.member import BaseCluster
from quaestor_actors.cluster.peer import Peer

RETRY_AFTER_S = 1

Redirect = Callable[[Peer, str], str | None]
"""Builds the URL from the leader and the request's path and query, or returns None if the leader has no such URL."""

AsgiScope = Mapping[str, Any]
AsgiSend = Callable[[dict[str, Any]], Awaitable[None]]

_DENIAL = "websocket.http.response"
"""The name of the ASGI extension for refusing a websocket with a full HTTP response."""
_PATH_SAFE = "/!$&'()*+,;=:@"
"""The characters besides letters and digits that a path may have unquoted, by RFC 3986."""
_URL_SAFE = "".join(map(chr, range(0x21, 0x7F)))
_ORIGIN = re.compile(r"\A[a-zA-Z][a-zA-Z0-9+.-]*://[^/]*")
"""Some servers leave the scheme and host before the path if a request names a whole URL (RFC 9112, 3.2.2)."""
_BODY_CHUNK_BYTES = 65_536


def LeaderOnly(  # noqa: N802 - it stands for one of two classes, as `app` needs
    app: Any,
    cluster: BaseCluster,
    *,
    paths: Sequence[str] = ("/",),
    address: str = "http",
    redirect: Redirect | None = None,
) -> Any:
    """Wrap a web application so that it serves the given paths only while this process leads.

    Otherwise it answers 307 with the leader's own address, or 503 with Retry-After while no member leads. It is a WSGI
    or an ASGI application, like the one that it gets. With Flask, wrap `app.wsgi_app`. With Starlette and FastAPI, call
    `app.add_middleware(LeaderOnly, cluster=cluster, paths=[...])`.

    A segment of a path such as `{id}` or `<int:id>` matches any segment, and `*` matches the whole rest. Letter case
    counts, and the method does not. If the framework has other names for a route, list them too: the path with Django's
    `FORCE_SCRIPT_NAME`, or CherryPy's `/new-order` and `/new.order` for `new_order`.

    Args:
        app: a WSGI or ASGI application.
        cluster: the membership of this process.
        paths: the paths, each with all below it, as the application sees them: without the place where it is mounted.
        address: the key in the leader's metadata that has its address: `HOST:PORT`, a URL, or a port of its host.
        redirect: makes the URL instead.
    """
    rule = _Rule(cluster, paths, address, redirect)
    return _AsgiMiddleware(app, rule) if _is_asgi(app) else _WsgiMiddleware(app, rule)


def _is_asgi(app: Any) -> bool:
    """An application is ASGI if it is asynchronous, or needs three arguments. WSGI has two."""
    is_object = not (inspect.isroutine(app) or inspect.isclass(app) or isinstance(app, partial))
    # Ask the object, not its class: Sentry's middleware chooses its method when it is made.
    call = app.__call__ if is_object and callable(app) else app
    if inspect.iscoroutinefunction(call):
        return True
    return _accepts(call, 3) and (not _accepts(call, 2) or inspect.iscoroutinefunction(inspect.unwrap(call)))


def _accepts(call: Callable[..., Any], count: int) -> bool:
    """Return whether a callable is known to accept `count` arguments. Compiled code may have no signature."""
    try:
        inspect.signature(call, follow_wrapped=False).bind(*range(count))
    except TypeError, ValueError:
        return False
    return True


class _Response:
    """What the middleware sends instead of calling the application."""

    def __init__(self, status: int, reason: str, headers: Mapping[str, str], text: str) -> None:
        self.status = status
        self.reason = reason
        self.text = text
        self.body = f"{text}\n".encode()
        self.headers = {**headers, "Content-Type": "text/plain; charset=utf-8", "Content-Length": str(len(self.body))}


class _Rule:
    """Decides for each request whether the application answers it, or it is redirected or refused."""

    def __init__(self, cluster: BaseCluster, paths: Sequence[str], address: str, redirect: Redirect | None) -> None:
        self._cluster = cluster
        self._paths = PathPrefixes(paths)
        self._address_key = address
        self._redirect = redirect

    def decide(self, path: str, roots: Sequence[str], target: Callable[[], str], scheme: str) -> _Response | None:
        """Return a redirect or refusal for a request, or None if the application may handle it.

        Args:
            path: the path of the request, decoded, as the application gets it.
            roots: the places where the application is mounted, if the path may still start with one.
            target: returns the whole path and the query as the URL has them.
            scheme: `http`, `https`, `ws` or `wss`.
        """
        if not self._is_leader_only(path, roots) or self._cluster.is_leader():
            return None
        leader = find_other_leader(self._cluster)
        if leader is None:
            return _unavailable("no leader at the moment; try again soon")
        url = self._build_url(leader, target(), scheme)
        if url is None:
            missing_part = (
                "URL for this request" if self._redirect else f"address {self._address_key!r} in its metadata"
            )
            return _unavailable(f"the leader {leader.identifier} has no {missing_part}")
        # A URL is ASCII, and must not end the header.
        url = quote(url, safe=_URL_SAFE)
        return _Response(307, "Temporary Redirect", {"Location": url}, f"the leader is at {url}")

    def _is_leader_only(self, path: str, roots: Sequence[str]) -> bool:
        """Return whether any web framework could route a request's path to a leader-only path.

        Frameworks normalise paths differently, and this middleware does not know which one it wraps. So it errs towards
        True: redirecting an ordinary request to the leader is harmless, but a follower must never answer a leader-only
        request.
        """
        for whole in (path, _extract_path(path)):
            mounts = [root.rstrip("/") for root in roots if root.strip("/") and whole.startswith(root.rstrip("/"))]
            routes = [whole.removeprefix(mount) for mount in mounts]
            # Falcon routes by the whole path, and Starlette does if the mount ends within a segment.
            if not any(mount in self._paths and f"{whole}/".startswith(f"{mount}/") for mount in mounts):
                routes.append(whole)
            if any(each in self._paths for route in routes for each in _variants(route)):
                return True
        return False

    def _build_url(self, leader: Peer, target: str, scheme: str) -> str | None:
        if self._redirect is not None:
            # To `urljoin`, a path that starts with two slashes names another host.
            return self._redirect(leader, f"/{target.lstrip('/')}")
        address = find_leader_address(leader, self._address_key)
        if address is None:
            return None
        if "://" not in address:
            return f"{scheme}://{address.rstrip('/')}{target}"
        # A client of websockets follows only to its own schemes, which are those of HTTP with other names.
        is_http = address.startswith("http") and scheme.startswith("ws")
        return f"{address.replace('http', 'ws', 1) if is_http else address}".rstrip("/") + target


def _extract_path(path: str) -> str:
    """Return the path part of a request target that may be a whole URL, as the Quart framework does."""
    try:
        return path if path.startswith("/") else urlparse(path).path
    except ValueError:
        return path


def _variants(route: str) -> Iterator[str]:
    """Yield three forms of a URL path: as given, with repeated slashes merged, and with `..` resolved."""
    yield route
    # In a router's regular expression, `$` also matches before a last line feed.
    merged = re.sub("/+", "/", f"/{route}").removesuffix("\n")
    yield merged
    yield posixpath.normpath(merged)


def _unavailable(text: str) -> _Response:
    return _Response(503, "Service Unavailable", {"Retry-After": str(RETRY_AFTER_S)}, text)


def _quote_target(path: str, query: str) -> str:
    """Characters beyond ASCII stand for bytes, as servers read them."""
    whole = _ORIGIN.sub("", path) + (f"?{query}" if query else "")
    return quote(f"{'' if whole.startswith('/') else '/'}{whole}".encode("latin-1"), safe=_URL_SAFE)


class _WsgiMiddleware:
    def __init__(self, app: Any, rule: _Rule) -> None:
        self._app = app
        self._rule = rule

    def __call__(self, environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]:
        # PEP 3333: each character stands for one byte of the decoded path. Bottle drops bytes that are no UTF-8.
        path = environ.get("PATH_INFO", "").encode("latin-1").decode(errors="ignore")
        answer = self._rule.decide(path, (), lambda: _wsgi_target(environ), environ["wsgi.url_scheme"])
        if answer is None:
            found: Iterable[bytes] = self._app(environ, start_response)
            return found
        _drain_body(environ)
        start_response(f"{answer.status} {answer.reason}", list(answer.headers.items()))
        return [] if environ["REQUEST_METHOD"] == "HEAD" else [answer.body]


def _wsgi_target(environ: Mapping[str, Any]) -> str:
    decoded = f"{environ.get('SCRIPT_NAME', '')}{environ.get('PATH_INFO', '')}".encode("latin-1")
    # Most servers have the path as it came, too. The decoded one no longer distinguishes %2F from a slash.
    raw = str(environ.get("REQUEST_URI") or environ.get("RAW_URI") or "").partition("?")[0]
    path = raw if unquote_to_bytes(raw.encode("latin-1")) == decoded else quote(decoded, safe=_PATH_SAFE)
    return _quote_target(path, environ.get("QUERY_STRING", ""))


def _drain_body(environ: Mapping[str, Any]) -> None:
    """If the server closed the connection before it has read the body, the client could miss the response."""
    body, is_whole = environ["wsgi.input"], environ.get("wsgi.input_terminated", False)
    length = str(environ.get("CONTENT_LENGTH", ""))
    left = int(length) if length.isdecimal() else 0
    while (is_whole or left > 0) and (
        part := body.read(_BODY_CHUNK_BYTES if is_whole else min(left, _BODY_CHUNK_BYTES))
    ):
        left -= len(part)


class _AsgiMiddleware:
    def __init__(self, app: Any, rule: _Rule) -> None:
        self._app = app
        self._rule = rule
        self._root_path = getattr(app, "root_path", None)

    async def __call__(self, scope: AsgiScope, receive: Any, send: AsgiSend) -> None:
        kind, answer = scope["type"], None
        if kind in {"http", "websocket"}:
            scheme = scope.get("scheme") or ("http" if kind == "http" else "ws")
            # FastAPI replaces the server's mount with its own.
            roots = [root for root in (scope.get("root_path"), self._root_path) if isinstance(root, str)]
            answer = self._rule.decide(scope["path"], roots, lambda: _asgi_target(scope), scheme)
        if answer is None:
            await self._app(scope, receive, send)
        elif kind == "websocket" and _DENIAL not in (scope.get("extensions") or {}):
            # Before the connection is accepted, this becomes an answer with status 403.
            await send({"type": "websocket.close", "code": 1013, "reason": answer.text})
        else:
            kind = "http.response" if kind == "http" else _DENIAL
            headers = [(name.lower().encode(), value.encode()) for name, value in answer.headers.items()]
            await send({"type": f"{kind}.start", "status": answer.status, "headers": headers})
            await send({"type": f"{kind}.body", "body": answer.body})


def _asgi_target(scope: AsgiScope) -> str:
    raw = scope.get("raw_path")
    path = quote(scope["path"], safe=_PATH_SAFE) if raw is None else raw.decode("latin-1")
    return _quote_target(path, scope.get("query_string", b"").decode("latin-1"))
