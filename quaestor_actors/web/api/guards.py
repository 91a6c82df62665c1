"""The checks of every request: the name of this server, the page that asks, the size of the body, the token."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Sequence

from starlette.datastructures import Headers
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from quaestor_actors.core.access.api_access import ApiToken, holder_of
from quaestor_actors.web.api.documents import json_response

LARGEST_BODY = 65_536
"""In bytes. A body has names of members and some numbers."""
_SAME = frozenset({"same-origin", "none"})


class Guard:
    """Refuses requests that a foreign web page may have sent through a browser, and bodies that are too large."""

    def __init__(self, app: ASGIApp, names: Sequence[str]) -> None:
        """Take the application, and the names by which clients may reach it; each IP address may be used, too."""
        self._app = app
        self._names = frozenset(each.lower() for each in names)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer a request, or refuse it."""
        if scope["type"] != "http":
            return
        headers = Headers(scope=scope)
        refusal = self._refusal(headers, is_page=(scope["method"], scope["path"]) == ("GET", "/"))
        if refusal is not None:
            status, why = refusal
            await json_response({"error": why}, status)(scope, receive, send)
            return
        await self._app(scope, _limited(receive), send)

    def _refusal(self, headers: Headers, *, is_page: bool) -> tuple[int, str] | None:
        host = headers.get("host", "")
        if not self._is_own(host):
            # A foreign page may have pointed its own name at this server.
            return 421, f"{host!r} is no name of this server; set it in hostNames of api"
        origin = headers.get("origin")
        is_own = headers.get("sec-fetch-site", "none") in _SAME and origin in {
            None,
            f"http://{host}",
            f"https://{host}",
        }
        # A link in a chat or a wiki leads to the page. Its file has no data, and no address makes it change anything.
        if not is_own and not is_page:
            return 403, "a web page of another site must not use this API"
        length = headers.get("content-length", "0")
        if not length.isdecimal() or int(length) > LARGEST_BODY:
            return 413, f"the body is larger than {LARGEST_BODY} bytes"
        return None

    def _is_own(self, host: str) -> bool:
        name = host.rpartition(":")[0] if host.rpartition(":")[2].isdecimal() else host
        if name.lower() in self._names:
            return True
        try:
            ipaddress.ip_address(name.strip("[]"))
        except ValueError:
            return False
        return True


def _limited(receive: Receive) -> Receive:
    """Return a function that receives a body, and refuses one that turns out too large."""
    received = 0

    async def limited() -> Message:
        nonlocal received
        message = await receive()
        received += len(message.get("body", b""))
        if received > LARGEST_BODY:
            raise HTTPException(413, f"the body is larger than {LARGEST_BODY} bytes")
        return message

    return limited


def token_of_request(request: Request, tokens: Iterable[ApiToken]) -> ApiToken:
    """Return the token that a client shows.

    Raises:
        HTTPException: it shows none, or one that is not valid.
    """
    scheme, _, shown = request.headers.get("authorization", "").partition(" ")
    found = holder_of(tokens, shown.strip()) if scheme.lower() == "bearer" else None
    if found is None:
        why = "this token is not valid" if shown else "send a token: Authorization: Bearer TOKEN"
        raise HTTPException(401, f"{why}; `quaestor api --token` prints one", {"WWW-Authenticate": "Bearer"})
    return found
