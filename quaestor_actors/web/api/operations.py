"""The table entries that define the API: each yields a route, its checks, and a part of the OpenAPI document."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, TypeAlias, TypedDict

from quaestor_actors.core.access.api_access import ApiToken, Permission

if TYPE_CHECKING:
    from starlette.responses import Response

    from quaestor_actors.operations.periods import ParsedTime
    from quaestor_actors.util.json_types import Json, JsonObject

JSON_MEDIA_TYPE = "application/json"


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiParameter:
    """A value that a client may send: in the query, or with POST also as a field of a JSON object."""

    name: str
    description: str
    schema: JsonObject
    """The JSON schema of the value."""
    parse: Callable[[Json], object]
    """The function that parses the value; it raises ValueError with the reason."""
    default: Json = None
    is_list: bool = False
    """Whether the client may send the parameter several times."""
    is_required: bool = False


class ParameterValues(TypedDict, total=False):
    """The parsed values or defaults of parameters, by name. A request has exactly those of its operation."""

    agent: str
    canary: str
    count: int
    digest: str
    follow: bool
    group: str | None
    health: bool
    hosts: tuple[str, ...]
    lines: int | None
    number: int | None
    rollback: bool
    rolling: bool
    service: tuple[str, ...]
    since: ParsedTime | None
    until: ParsedTime | None
    wait: float


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiRequest:
    """A request whose token and values are valid."""

    directory: Path
    """The cluster's runtime directory."""
    hosts: tuple[str, ...]
    """The names of the cluster's hosts; one empty name on one machine."""
    token: ApiToken
    selectors: tuple[str, ...]
    """The members or agents that the request names; empty: all. `web.api.rights` narrows a limited token's change."""
    values: ParameterValues
    """The values of all other parameters, by name."""
    headers: Mapping[str, str]
    """The request's headers, by case-insensitive name."""
    is_token_valid: Callable[[], bool]
    """A function that returns whether the token still gives the same rights. A long response calls it repeatedly."""
    is_disconnected: Callable[[], Awaitable[bool]]
    """A function that returns whether the client has closed its connection."""


@dataclass(frozen=True, slots=True)
class ResumePoint:
    """The end of a streamed message. A client that reconnects with this text gets what follows."""

    text: str


StreamChunk = str | ResumePoint
"""Lines of JSON, or the end of the message that they make up; an empty text if there is nothing new."""


@dataclass(frozen=True, slots=True)
class StreamResult:
    """A result that is sent chunk by chunk."""

    chunks: AsyncGenerator[StreamChunk, None]


HandlerResult: TypeAlias = "Mapping[str, object] | Response | StreamResult"
"""A document, a JSON response, or a stream."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiOperation:
    """One kind of request."""

    method: str
    path: str
    summary: str
    handler: Callable[[ApiRequest], HandlerResult | Awaitable[HandlerResult]]
    """The function that answers a request; a QuaestorError becomes an error response.

    A plain function runs on a thread of its own, so it may block; a coroutine function runs on the server's loop.
    """
    permission: Permission = Permission.READ
    has_selectors: bool = False
    """Whether the operation is about members or agents, which the client names with `select`."""
    needs_selectors: bool = False
    """Whether the client must send `select`, so that an empty request does not stop everything."""
    names_agent: bool = False
    """Whether the parameter `agent` names the one agent that the operation is about."""
    parameters: Sequence[ApiParameter] = ()
    schema: str = ""
    """The file in docs/schemas that describes the document, without its extension.

    A limited token may use the operation only if `core.access.limited_answers` has a rule for that schema.
    """
    media_types: Sequence[str] = (JSON_MEDIA_TYPE,)
    """The media types of the responses. All but JSON are streams: the schema describes each of their lines."""
    statuses: Sequence[tuple[int, str]] = ((200, "The document."),)
    """The HTTP status codes of answers with a document, and their meanings; those of errors are the same everywhere."""
    is_cluster_independent: bool = False
    """Whether the response is the same in every cluster, so that a limited token gets it unfiltered."""


def parse_text(value: Json) -> str:
    """Return the value of a text parameter; raise ValueError if it is not a string."""
    if not isinstance(value, str):
        raise ValueError(f"{value!r} is no text")  # noqa: TRY004 - it is the client's error
    return value


def parse_boolean(value: Json) -> bool:
    """Return the value of a parameter that is true or false; raise ValueError if it is neither."""
    try:
        return {"true": True, "1": True, "false": False, "0": False}[str(value).lower()]
    except KeyError as error:
        raise ValueError(f"{value!r} is neither true nor false") from error
