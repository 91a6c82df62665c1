"""The rows of which the API consists: from each come a route, its checks, and a part of the OpenAPI document."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from quaestor_actors.core.access.api_access import ApiToken, Permission

JSON = "application/json"


@dataclass(frozen=True, slots=True, kw_only=True)
class Parameter:
    """A value that a client may send: in the query, or with POST also as a field of a JSON object."""

    name: str
    description: str
    schema: Mapping[str, Any]
    """Of the value, as in JSON schemas."""
    read: Callable[[Any], Any]
    """Returns the value; raises ValueError with the reason."""
    default: Any = None
    is_list: bool = False
    """The client may send it several times."""
    is_required: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Asked:
    """A request whose token and values are valid."""

    directory: Path
    """The cluster's runtime directory."""
    hosts: tuple[str, ...]
    """The names of the cluster's hosts; one empty name on one machine."""
    token: ApiToken
    selectors: tuple[str, ...]
    """The members or agents that it is about; none: all. For a limited token, `web.api.rights` narrows a change."""
    values: Mapping[str, Any]
    """Those of all other parameters, by name."""
    headers: Mapping[str, str]
    """Those of the request, by name in any case."""
    is_valid: Callable[[], bool]
    """Returns whether the token still gives the same rights. An answer that goes on for long asks again and again."""
    is_gone: Callable[[], Awaitable[bool]]
    """Returns whether the client has closed its connection."""


@dataclass(frozen=True, slots=True)
class Place:
    """The end of a message. A client that comes back with this text gets what follows."""

    text: str


Piece = str | Place
"""Lines of JSON, or the end of the message that they make up; an empty text if there is nothing new."""


@dataclass(frozen=True, slots=True)
class Stream:
    """An answer that is sent piece by piece."""

    pieces: AsyncGenerator[Piece, None]


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """One kind of request."""

    method: str
    path: str
    summary: str
    answer: Callable[[Asked], Any]
    """Returns the document, a result of `json_response`, or a `Stream`. A QuaestorError becomes an error answer.

    A plain function runs on a thread of its own, so it may block; a coroutine function runs on the server's loop.
    """
    permission: Permission = Permission.READ
    has_selectors: bool = False
    """It is about members or agents, which the client names with `select`."""
    needs_selectors: bool = False
    """The client must name them, so that an empty request does not stop everything."""
    names_agent: bool = False
    """Its parameter `agent` names the one agent that it is about."""
    parameters: Sequence[Parameter] = ()
    schema: str = ""
    """The file in docs/schemas that describes the document, without its ending.

    A limited token may use the operation only if `core.access.limited_answers` has a rule for that schema.
    """
    media_types: Sequence[str] = (JSON,)
    """Those of its answers. All others than JSON are streams: the schema describes each of their lines."""
    statuses: Sequence[tuple[int, str]] = ((200, "The document."),)
    """The HTTP status codes of answers with a document, and their meanings; those of errors are the same everywhere."""
    is_for_all: bool = False
    """Its answer is the same in every cluster, so a limited token gets it as it is."""


def text(value: Any) -> str:
    """Return the value of a parameter that is a text; raise ValueError if it is none."""
    if not isinstance(value, str):
        raise ValueError(f"{value!r} is no text")  # noqa: TRY004 - it is the client's fault
    return value


def truth(value: Any) -> bool:
    """Return the value of a parameter that is true or false; raise ValueError if it is neither."""
    try:
        return {"true": True, "1": True, "false": False, "0": False}[str(value).lower()]
    except KeyError as error:
        raise ValueError(f"{value!r} is neither true nor false") from error
