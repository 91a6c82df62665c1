"""Builds JSON responses, and lets identical concurrent requests share one response."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Hashable, Mapping, Sequence
from weakref import WeakValueDictionary

from starlette.concurrency import run_in_threadpool
from starlette.responses import Response

from quaestor_actors.operations.remarks import collect_remarks
from quaestor_actors.web.api.operations import JSON_MEDIA_TYPE, ApiRequest


class DocumentResponse(Response):
    """A JSON response that keeps its unencoded document, so that it can be filtered for a limited token."""

    def __init__(self, document: Mapping[str, object], status: int, headers: Mapping[str, str] | None) -> None:
        """Encode a document as the JSON body of the response."""
        # With an indentation, Python's own encoder would write it, which takes four times as long.
        super().__init__(
            json.dumps(document, separators=(",", ":")) + "\n", status, headers, media_type=JSON_MEDIA_TYPE
        )
        self.document = document


def build_json_response(
    document: Mapping[str, object],
    status: int = 200,
    headers: Mapping[str, str] | None = None,
    *,
    remarks: Sequence[str] = (),
) -> Response:
    """Return a JSON response for a document, with any remarks added under the key `remarks`.

    The remarks are those that a command would print along with the document.
    """
    return DocumentResponse({**document, "remarks": remarks} if remarks else document, status, headers)


def coalesce_requests(
    answer: Callable[[ApiRequest], Mapping[str, object]],
) -> Callable[[ApiRequest], Awaitable[Response]]:
    """Wrap a handler so that identical concurrent requests share one response.

    A request that arrives while a response is being computed waits for the next computation. That way a
    client that has changed the cluster sees the change.

    Args:
        answer: returns the document for a request; it may block.
    """
    pending_responses: dict[Hashable, asyncio.Future[Response]] = {}
    """The future responses that new identical requests can still share, because their computation has not begun."""
    locks: WeakValueDictionary[Hashable, asyncio.Lock] = WeakValueDictionary()

    async def build_response(api_request: ApiRequest, request_key: Hashable) -> Response:
        async with locks.setdefault(request_key, asyncio.Lock()):
            del pending_responses[request_key]
            with collect_remarks() as remarks:
                document = await run_in_threadpool(answer, api_request)
            return build_json_response(document, remarks=remarks)

    async def handle_coalesced_request(api_request: ApiRequest) -> Response:
        request_key = (api_request.selectors, api_request.token.agents, *api_request.values.items())
        if request_key not in pending_responses:
            pending_responses[request_key] = asyncio.ensure_future(build_response(api_request, request_key))
        return await pending_responses[request_key]

    return handle_coalesced_request
