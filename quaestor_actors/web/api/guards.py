"""The security checks on every HTTP request: Host header, origin, body size and token."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Sequence
from urllib.parse import urlsplit

from starlette.datastructures import Headers
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from quaestor_actors.core.access.api_access import ApiToken, find_matching_token
from quaestor_actors.web.api.responses import build_json_response

MAX_BODY_BYTES = 65_536
"""The maximum size of a request body. Bodies contain only member names and a few numbers."""
TOKEN_HEADER = "Quaestor-Token"  # noqa: S105 - it is a name
"""The header for the token where a proxy needs `Authorization` for its own login."""
_DEFAULT_PORTS = {"http": ":80", "https": ":443"}
_OWN_SITES = frozenset({"same-origin", "none"})


class RequestGuard:
    """The ASGI middleware that rejects cross-site browser requests and oversized bodies."""

    def __init__(self, app: ASGIApp, host_names: Sequence[str], page_url: str | None) -> None:
        """The Host header must be one of `host_names`, or any IP address. `page_url` is the page's behind a proxy."""
        self._app = app
        self._host_names = frozenset(each.lower() for each in host_names)
        self._proxy_origin = None if page_url is None else _format_origin(page_url)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return
        headers = Headers(scope=scope)
        refusal = self._find_refusal(headers, scope["method"], scope["path"])
        if refusal is not None:
            status, why = refusal
            await build_json_response({"error": why}, status)(scope, receive, send)
            return
        await self._app(scope, _limit_body(receive), send)

    def _find_refusal(self, headers: Headers, method: str, path: str) -> tuple[int, str] | None:
        host = headers.get("host", "")
        if not self._is_own_host(host):
            # A foreign page may have pointed its own name at this server.
            return 421, f"{host!r} is no name of this server; set it in hostNames of api"
        site = headers.get("sec-fetch-site", "none")
        # A link in a chat or a wiki leads to the page. Its file has no data, and no address makes it change anything.
        if site not in _OWN_SITES and (method, path) != ("GET", "/"):
            return 403, "a web page of another site must not use this API"
        # Behind a proxy that is not configured, the page still loads, and shows this refusal.
        is_page_file = method == "GET" and (path == "/" or path.startswith("/page/"))
        if not is_page_file and not self._is_own_origin(headers.get("origin"), host, site):
            return 403, (
                "a web page of another site must not use this API; "
                "if this is quaestor's page behind a proxy, set its address in url of api"
            )
        length = headers.get("content-length", "0")
        if not length.isdecimal() or int(length) > MAX_BODY_BYTES:
            return 413, f"the body is larger than {MAX_BODY_BYTES} bytes"
        return None

    def _is_own_origin(self, origin: str | None, host: str, site: str) -> bool:
        if origin in {None, self._proxy_origin, f"http://{host}", f"https://{host}"}:
            return True
        # A proxy may send another Host than the browser did. Only the browser knows whether the port is the same, too.
        return site == "same-origin" and _remove_port(str(origin).partition("://")[2]) in self._host_names

    def _is_own_host(self, host: str) -> bool:
        name = _remove_port(host)
        if name.lower() in self._host_names:
            return True
        try:
            ipaddress.ip_address(name.strip("[]"))
        except ValueError:
            return False
        return True


def _remove_port(host: str) -> str:
    name, _, port = host.rpartition(":")
    return name if port.isdecimal() else host


def _format_origin(url: str) -> str:
    """Return the origin of a URL as a browser sends it."""
    parts = urlsplit(url.lower())
    return f"{parts.scheme}://{parts.netloc.removesuffix(_DEFAULT_PORTS[parts.scheme])}"


def _limit_body(receive: Receive) -> Receive:
    received_bytes = 0

    async def receive_with_limit() -> Message:
        nonlocal received_bytes
        message = await receive()
        received_bytes += len(message.get("body", b""))
        if received_bytes > MAX_BODY_BYTES:
            raise HTTPException(413, f"the body is larger than {MAX_BODY_BYTES} bytes")
        return message

    return receive_with_limit


def authenticate(request: Request, tokens: Iterable[ApiToken]) -> ApiToken:
    """Return the token in `TOKEN_HEADER`, or else in the Authorization header. Without a valid one, answer 401."""
    scheme, _, credentials = request.headers.get("authorization", "").partition(" ")
    secret = request.headers.get(TOKEN_HEADER, credentials if scheme.lower() == "bearer" else "").strip()
    found = find_matching_token(tokens, secret)
    if found is None:
        header = f"{TOKEN_HEADER}: TOKEN" if scheme.lower() == "basic" else "Authorization: Bearer TOKEN"
        why = "this token is not valid" if secret else f"send a token: {header}"
        raise HTTPException(401, f"{why}; `quaestor api --token` prints one", {"WWW-Authenticate": "Bearer"})
    return found
