"""The types that declare the HTTP API's operations (endpoints), with their parameters and results.

An operation's route, the checks of its requests and its part of the OpenAPI document are all derived from its
declaration.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Mapping, Sequence
from dataclasses import field
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeAlias, TypedDict

from quaestor_actors.core.access.api_access import ApiPermission, ApiToken
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from starlette.responses import Response

    from quaestor_actors.operations.periods import ParsedTime
    from quaestor_actors.util.json_types import Json, JsonObject
    from quaestor_actors.web.api.styled_output import OutputStyle

JSON_MEDIA_TYPE = "application/json"


def parse_text(value: Json) -> str:
    """Return the value of a text parameter; raise ValueError if it is not a string."""
    if not isinstance(value, str):
        raise ValueError(f"{value!r} is no text")  # noqa: TRY004 - it is the client's error
    return value


def _parse_boolean(value: Json) -> bool:
    """Return the value of a parameter that is true or false; raise ValueError if it is neither."""
    try:
        return {"true": True, "1": True, "false": False, "0": False}[str(value).lower()]
    except KeyError as error:
        raise ValueError(f"{value!r} is neither true nor false") from error


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiParameter:
    """The definition of one parameter of an API operation.

    A client sends it in the query string or, with POST, also as a field of a JSON object. By default it is a text.
    """

    name: str
    description: str
    schema: JsonObject = field(default_factory=lambda: {"type": "string"})
    """The JSON schema of the parameter's value."""
    parse: Callable[[Json], object] = parse_text
    """The function that parses the parameter's value, and raises ValueError if it is invalid."""
    default: Json = None
    is_repeatable: bool = False
    """Whether the client may send the parameter several times."""
    is_required: bool = False


def define_flag(name: str, description: str, *, default: bool = False) -> ApiParameter:
    """Return a parameter that is true or false."""
    return ApiParameter(
        name=name, description=description, schema={"type": "boolean"}, parse=_parse_boolean, default=default
    )


class ParameterValues(TypedDict, total=False):
    """The parsed or default values of a request's parameters, by name.

    A request has exactly the parameters of its operation.
    """

    agent: str
    canary: str
    comment: str
    count: int
    digest: str
    duration: float
    fixed_strings: bool
    follow: bool
    force: bool
    grep: str | None
    group: str | None
    health: bool
    host: str
    hosts: tuple[str, ...]
    ignore_case: bool
    limit: int | None
    lines: int | None
    number: int | None
    rollback: bool
    rolling: bool
    service: tuple[str, ...]
    signal: str
    since: ParsedTime | None
    style: OutputStyle
    until: ParsedTime | None
    wait: float


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiRequest:
    """An authenticated API request with its parsed parameters."""

    cluster: RunningCluster
    """It is reached through the API's own actor."""
    hosts: tuple[str, ...]
    """The names of the cluster's hosts. A single-host cluster has one empty name."""
    token: ApiToken
    selectors: tuple[str, ...]
    """The selectors of the members or agents that the request is about. Empty means all members.

    If the token is limited to some agents and the request changes the cluster, `web.api.rights` narrows the selectors
    to those agents.
    """
    values: ParameterValues
    """The values of the request's parameters other than `select`, by name."""
    headers: Mapping[str, str]
    """The request's headers, by case-insensitive name."""
    may_continue: Callable[[], bool]
    """A function that checks whether the request's token is still valid with the same rights.

    A long response calls it repeatedly. With `follow`, the hosts must also be the same, because a stream follows those
    of its start.
    """
    is_disconnected: Callable[[], Coroutine[Any, Any, bool]]
    """A function that returns whether the client has closed its connection."""

    @property
    def directory(self) -> Path:
        """The cluster's runtime directory."""
        return self.cluster.directory


@dataclass(frozen=True, slots=True)
class StreamResumePoint:
    """The marker at the end of a message in a streamed response, which carries a resume token.

    A client that reconnects and sends this token gets the stream from this point on.
    """

    resume_token: str


StreamChunk = str | StreamResumePoint
"""One item that a streaming handler yields: a text of JSON lines, or a `StreamResumePoint` that ends a message.

An empty string means that there is nothing new to send.
"""


@dataclass(frozen=True, slots=True)
class StreamResult:
    """The result of an API operation that is streamed to the client in chunks."""

    chunks: AsyncGenerator[StreamChunk, None]


HandlerResult: TypeAlias = "Mapping[str, object] | Response | StreamResult"
"""The result of an API handler: a JSON document, a ready response, or a stream."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiOperation:
    """The definition of one API endpoint: its method, path, parameters, permission and handler."""

    method: str
    path: str
    summary: str
    handler: Callable[[ApiRequest], HandlerResult | Awaitable[HandlerResult]]
    """The function that handles a request and returns its result.

    A QuaestorError from the handler becomes an error response. A plain function runs on a worker thread, so it may
    block. An `async` function runs on the server's event loop.
    """
    permission: ApiPermission = ApiPermission.READ
    accepts_selectors: bool = False
    """Whether the operation is about members or agents, which the client names with `select`."""
    needs_selectors: bool = False
    """Whether a request must name its members or agents in the parameter `select`.

    This keeps a request without parameters from acting on all members, for example stopping them.
    """
    has_agent_parameter: bool = False
    """Whether the operation has a parameter `agent` that names the one agent it acts on."""
    parameters: Sequence[ApiParameter] = ()
    schema_name: str = ""
    """The name of the response's JSON schema in docs/reference/schemas, without the file extension.

    A token that is limited to some agents may use the operation only if `core.access.limited_answers` has a rule for
    filtering documents of that schema.
    """
    media_types: Sequence[str] = (JSON_MEDIA_TYPE,)
    """The media types in which the operation can respond.

    Every type other than `application/json` is a stream, in which each line follows the response's JSON schema.
    """
    success_statuses: Sequence[tuple[int, str]] = ((200, "The document."),)
    """The HTTP status codes of the operation's regular responses, each with its description.

    The status codes of errors are the same for all operations.
    """
    has_no_cluster_data: bool = False
    """Whether the response contains no data about the cluster.

    Such a response needs no filtering for tokens that are limited to some agents.
    """
