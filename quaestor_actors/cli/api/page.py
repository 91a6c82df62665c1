"""The files of the page, from `cli/page`. They show nothing of a cluster, so they need no token."""

from __future__ import annotations

from functools import partial
from hashlib import blake2b
from pathlib import Path

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

FOLDER = Path(__file__).parents[1] / "page"

_MEDIA_TYPES = {".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}
_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
)
"""The browser loads nothing from elsewhere, refuses to turn a text into markup, and shows the page in no frame."""
_HEADERS = {
    "Content-Security-Policy": _POLICY,
    "Cross-Origin-Opener-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-cache",
}


def page_routes() -> list[Route]:
    """Return a route for each file. They are read now: an upgrade of the package must not change a running server."""
    return [
        Route(
            "/" if path.name == "index.html" else f"/page/{path.name}",
            partial(_send, path.read_bytes(), _MEDIA_TYPES[path.suffix]),
            name=path.name,
        )
        for path in FOLDER.iterdir()
        if path.suffix in _MEDIA_TYPES
    ]


async def _send(content: bytes, media_type: str, request: Request) -> Response:
    headers = {**_HEADERS, "ETag": f'"{blake2b(content, digest_size=12).hexdigest()}"'}
    if request.headers.get("if-none-match") == headers["ETag"]:
        return Response(status_code=304, headers=headers)
    return Response(content, headers=headers, media_type=media_type)
