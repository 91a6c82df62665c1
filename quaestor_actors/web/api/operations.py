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
    from quaestor_actors.web.api.output import OutputStyle

JSON_MEDIA_TYPE = "application/json"


def parse_text(value: Json) -> str:
    if not isinstance(value, str):
        raise ValueError(f"{value!r} is no text")  # noqa: TRY004 - it is the client's error
    return value


def _parse_boolean(value: Json) -> bool:
    try:
        return {"true": True, "1": True, "false": False, "0": False}[str(value).lower()]
    except KeyError as error:
        raise ValueError(f"{value!r} is neither true nor false") from error


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiParameter:
    """A client sends it in the query string or, with POST, also as a field of a JSON object."""

    name: str
    description: str
    schema: JsonObject = field(default_factory=lambda: {"type": "string"})
    parse: Callable[[Json], object] = parse_text
    """Raises ValueError if the value is invalid."""
    default: Json = None
    is_repeatable: bool = False
    is_required: bool = False


def define_flag(name: str, description: str, *, default: bool = False) -> ApiParameter:
    return ApiParameter(
        name=name, description=description, schema={"type": "boolean"}, parse=_parse_boolean, default=default
    )


class ParameterValues(TypedDict, total=False):
    """The parsed or default values of a request. It has exactly the parameters of its operation, but for `select`."""

    agent: str
    caller: str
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
    id: str
    ignore_case: bool
    limit: int | None
    lines: int | None
    min_duration: float
    number: int | None
    result: tuple[str, ...]
    rollback: bool
    rolling: bool
    service: tuple[str, ...]
    signal: str
    since: ParsedTime | None
    slowest: bool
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
    """Empty means all members. `web.api.rights` narrows them if a limited token changes the cluster."""
    values: ParameterValues
    headers: Mapping[str, str]
    """The names ignore case."""
    may_continue: Callable[[], bool]
    """Whether the token is still valid with the same rights. A long response asks repeatedly.

    With `follow`, the hosts must also be the same, because a stream follows those of its start.
    """
    is_disconnected: Callable[[], Coroutine[Any, Any, bool]]

    @property
    def directory(self) -> Path:
        return self.cluster.directory


@dataclass(frozen=True, slots=True)
class ResumePoint:
    """Ends a message of a stream. A client that reconnects with the token gets the stream from this point on."""

    token: str


StreamChunk = str | ResumePoint
"""A text has lines of JSON. An empty one means that there is nothing new to send."""


@dataclass(frozen=True, slots=True)
class StreamResult:
    chunks: AsyncGenerator[StreamChunk]


HandlerResult: TypeAlias = "Mapping[str, object] | Response | StreamResult"


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiOperation:
    method: str
    path: str
    summary: str
    handler: Callable[[ApiRequest], HandlerResult | Awaitable[HandlerResult]]
    """A plain function runs on a worker thread, so it may block. A QuaestorError becomes an error response."""
    permission: ApiPermission = ApiPermission.READ
    accepts_selectors: bool = False
    """Whether the operation is about members or agents, which the client names with `select`."""
    needs_selectors: bool = False
    """Keeps a request without `select` from acting on all members, for example stopping them."""
    has_agent_parameter: bool = False
    """Whether the operation has a parameter `agent` that names the one agent it acts on."""
    parameters: Sequence[ApiParameter] = ()
    schema_name: str = ""
    """The name of the response's JSON schema in docs/reference/schemas, without the file extension.

    A token that is limited to some agents may use the operation only if `core.access.limited_answers` has a rule for
    filtering documents of that schema.
    """
    media_types: Sequence[str] = (JSON_MEDIA_TYPE,)
    """Every type other than JSON is a stream, in which each line follows the schema."""
    success_statuses: Sequence[tuple[int, str]] = ((200, "The document."),)
    has_no_cluster_data: bool = False
    """Such a response needs no filtering for tokens that are limited to some agents."""
