"""Serves the static files of the web dashboard from `web/page`.

They contain no data about a cluster, so they need no token.
"""

from __future__ import annotations

from hashlib import blake2b
from pathlib import Path

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from quaestor_actors.util import running_code

_MEDIA_TYPE_BY_SUFFIX = {".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}
_CONTENT_SECURITY_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
)
"""The dashboard's Content-Security-Policy, which forbids foreign resources, HTML injection and framing."""
_STATIC_FILE_HEADERS = {
    "Content-Security-Policy": _CONTENT_SECURITY_POLICY,
    "Cross-Origin-Opener-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-cache",
}


def build_page_routes() -> list[Route]:
    """Return a route for each static file of the web dashboard."""
    files = {Path(name): content for name, content in running_code.read_files("web/page").items()}
    return [_build_file_route(path, content) for path, content in files.items() if path.suffix in _MEDIA_TYPE_BY_SUFFIX]


def _build_file_route(path: Path, content: bytes) -> Route:
    headers = {**_STATIC_FILE_HEADERS, "ETag": f'"{blake2b(content, digest_size=12).hexdigest()}"'}

    async def serve_file(request: Request) -> Response:
        if request.headers.get("if-none-match") == headers["ETag"]:
            return Response(status_code=304, headers=headers)
        return Response(content, headers=headers, media_type=_MEDIA_TYPE_BY_SUFFIX[path.suffix])

    return Route("/" if path.name == "index.html" else f"/page/{path.name}", serve_file, name=path.name)
