"""The security checks on every HTTP request: Host header, origin, body size and token."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Sequence

from starlette.datastructures import Headers
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from quaestor_actors.core.access.api_access import ApiToken, find_matching_token
from quaestor_actors.web.api.responses import build_json_response

MAX_BODY_BYTES = 65_536
"""The maximum size of a request body. Bodies contain only member names and a few numbers."""
_ALLOWED_SEC_FETCH_SITES = frozenset({"same-origin", "none"})


class RequestGuard:
    """The ASGI middleware that rejects cross-site browser requests and oversized bodies."""

    def __init__(self, app: ASGIApp, host_names: Sequence[str]) -> None:
        """Wrap an ASGI application with the request checks.

        The Host header of a request must be one of `host_names`, or any IP address.
        """
        self._app = app
        self._allowed_host_names = frozenset(each.lower() for each in host_names)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Pass a request to the application, or reject it if a check fails."""
        if scope["type"] != "http":
            return
        headers = Headers(scope=scope)
        refusal = self._find_rejection_reason(headers, is_page=(scope["method"], scope["path"]) == ("GET", "/"))
        if refusal is not None:
            status, why = refusal
            await build_json_response({"error": why}, status)(scope, receive, send)
            return
        await self._app(scope, _limit_body_size(receive), send)

    def _find_rejection_reason(self, headers: Headers, *, is_page: bool) -> tuple[int, str] | None:
        host = headers.get("host", "")
        if not self._is_allowed_host_header(host):
            # A foreign page may have pointed its own name at this server.
            return 421, f"{host!r} is no name of this server; set it in hostNames of api"
        origin = headers.get("origin")
        is_own = headers.get("sec-fetch-site", "none") in _ALLOWED_SEC_FETCH_SITES and origin in {
            None,
            f"http://{host}",
            f"https://{host}",
        }
        # A link in a chat or a wiki leads to the page. Its file has no data, and no address makes it change anything.
        if not is_own and not is_page:
            return 403, "a web page of another site must not use this API"
        length = headers.get("content-length", "0")
        if not length.isdecimal() or int(length) > MAX_BODY_BYTES:
            return 413, f"the body is larger than {MAX_BODY_BYTES} bytes"
        return None

    def _is_allowed_host_header(self, host: str) -> bool:
        name = host.rpartition(":")[0] if host.rpartition(":")[2].isdecimal() else host
        if name.lower() in self._allowed_host_names:
            return True
        try:
            ipaddress.ip_address(name.strip("[]"))
        except ValueError:
            return False
        return True


def _limit_body_size(receive: Receive) -> Receive:
    """Wrap an ASGI `receive` function so that it rejects a body larger than `MAX_BODY_BYTES`."""
    received_bytes = 0

    async def receive_with_limit() -> Message:
        nonlocal received_bytes
        message = await receive()
        received_bytes += len(message.get("body", b""))
        if received_bytes > MAX_BODY_BYTES:
            raise HTTPException(413, f"the body is larger than {MAX_BODY_BYTES} bytes")
        return message

    return receive_with_limit


def authenticate_request(request: Request, tokens: Iterable[ApiToken]) -> ApiToken:
    """Return the token that matches a request's Authorization header.

    Raises:
        HTTPException: the request has no token, or one that is not valid.
    """
    scheme, _, secret = request.headers.get("authorization", "").partition(" ")
    found = find_matching_token(tokens, secret.strip()) if scheme.lower() == "bearer" else None
    if found is None:
        why = "this token is not valid" if secret else "send a token: Authorization: Bearer TOKEN"
        raise HTTPException(401, f"{why}; `quaestor api --token` prints one", {"WWW-Authenticate": "Bearer"})
    return found
