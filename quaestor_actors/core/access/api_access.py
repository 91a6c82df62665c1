"""The rights of the HTTP API's clients.

A client shows a token. The file of tokens has a line for each of them: a name for people, `read` or `operate`, the
token, and the agents to which it is limited, if it is. A comment may follow.
"""

from __future__ import annotations

import hmac
import io
import json
import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from hashlib import sha256
from itertools import takewhile

from quaestor_actors.core.hosts.near_names import nearest
from quaestor_actors.core.hosts.selector import ALL_HOSTS, EVERY, on_host, split

LEAST_LENGTH = 20
"""Of a token, in characters. A shorter one can be guessed."""

FORM = "NAME read|operate TOKEN [AGENT...]"
"""Of a line in the file, for people."""

_AGENT = re.compile(r"(?!(?:not?|never|except|but|without)$)\w[^/#*,;!()\"']{0,59}", re.IGNORECASE)
"""A word after the token. Others are an attempt at a comment, a pattern or an exception, which would grant too much."""


class Permission(StrEnum):
    """The right of a client."""

    READ = "read"
    OPERATE = "operate"
    """Also change the cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiToken:
    """A token that clients may show. Only its digest is kept."""

    name: str
    """Events and the history name it."""
    digest: bytes
    permission: Permission
    agents: tuple[str, ...] = ()
    """Those that the client may see and command; none: the whole cluster."""


def own_token(cookie: bytes) -> str:
    """Return the token that users with access to the cluster's cookie have without any file: it may do everything."""
    return hmac.new(cookie, b"quaestor api", sha256).hexdigest()


def token_of(name: str, text: str, permission: Permission, agents: Iterable[str] = ()) -> ApiToken:
    """Return the record of a token."""
    return ApiToken(name=name, digest=sha256(text.encode()).digest(), permission=permission, agents=tuple(agents))


def tokens_in(content: bytes) -> tuple[ApiToken, ...]:
    """Return the tokens of a file.

    Raises:
        ValueError: a line is wrong; the message has its number, and never the token.
    """
    return tuple(_parse_lines(content).values())


def find_unknown_agents(content: bytes, configured: Sequence[str]) -> list[str]:
    """Return a message for each agent of a token that is not configured. Such a word grants nothing until it is.

    Raises:
        ValueError: as for `tokens_in`.
    """
    known = {each.lower() for each in configured}
    return [
        f"line {number}: {_quote(word)} is no agent of this cluster; {_suggest(word, configured)}"
        for number, token in _parse_lines(content).items()
        for word in token.agents
        if word.lower() not in known
    ]


def _suggest(word: str, configured: Sequence[str]) -> str:
    if word.lower() in EVERY:
        return "for the whole cluster, name no agent"
    near = nearest(word, configured)
    return "remove the word, or begin a comment with #" if near is None else f"did you mean {near}?"


def _quote(word: str) -> str:
    """Return a word for a message, unless it may be a token."""
    return repr(word) if len(word) < LEAST_LENGTH else f"a word of {len(word)} characters"


def _parse_lines(content: bytes) -> dict[int, ApiToken]:
    """Return the tokens of a file by the numbers of their lines."""
    try:
        text = content.decode("utf-8-sig" if content.startswith(b"\xef\xbb\xbf") else json.detect_encoding(content))
    except UnicodeDecodeError as error:
        raise ValueError("not text; save the file as UTF-8") from error
    found: dict[int, ApiToken] = {}
    first_lines: dict[str, int] = {}
    # `splitlines` would also end a comment at a form feed, where no editor shows a new line.
    for number, line in enumerate(io.StringIO(text, newline=None), start=1):
        fields = line.split()
        if not fields or fields[0].startswith("#"):
            continue
        token = found[number] = _token_in(fields, number)
        if (first := first_lines.setdefault(token.name, number)) != number:
            raise ValueError(f"line {number}: a second token with the name of line {first}; give each its own name")
    return found


def _token_in(fields: Sequence[str], number: int) -> ApiToken:
    match fields:
        case [name, permission, text, *rest] if permission.lower() in {*Permission}:
            if len(text) < LEAST_LENGTH:
                raise ValueError(
                    f"line {number}: the token is shorter than {LEAST_LENGTH} characters; make one with: "
                    "openssl rand -hex 32"
                )
            agents = list(takewhile(lambda word: not word.startswith("#"), rest))
            if wrong := [word for word in agents if not (word.isprintable() and _AGENT.fullmatch(word))]:
                raise ValueError(
                    f"line {number}: expected an agent's name, found {_quote(wrong[0])}; list only the agents that "
                    "the token is for, with spaces between them, and begin a comment with a space and #"
                )
            return token_of(name, text, Permission(permission.lower()), agents)
        case _:
            raise ValueError(f"line {number}: expected {FORM}")


def holder_of(tokens: Iterable[ApiToken], shown: str) -> ApiToken | None:
    """Return the token that a client shows; None: it is not valid. Each one takes the same time."""
    digest = sha256(shown.encode(errors="surrogateescape")).digest()
    found = None
    for token in tokens:
        if hmac.compare_digest(token.digest, digest):
            found = token
    return found


def may_select(token: ApiToken, selector: str, hosts: Sequence[str], *, may_be_all: bool) -> bool:
    """Return whether a token for some agents may name a selector: one of its agents, or a member of one.

    Args:
        token: the client's.
        selector: as for commands: `Worker`, `Worker/2@a3`.
        hosts: the names of the cluster's hosts; one empty name on one machine.
        may_be_all: whether `all` is allowed, which means all of the token's agents.
    """
    name = split(selector, hosts)[0].lower()
    if name in EVERY:
        return may_be_all
    agent, slash, number = name.partition("/")
    return agent in map(str.lower, token.agents) and (not slash or number == "*" or number.isdecimal())


def narrow_selectors(
    token: ApiToken, selectors: Sequence[str], hosts: Sequence[str], agents_on: Callable[[str | None], Iterable[str]]
) -> tuple[str, ...]:
    """Return selectors with a token's agents in place of `all`, or of none. For an unlimited token they stay.

    Args:
        token: the client's.
        selectors: as for commands.
        hosts: the names of the cluster's hosts; one empty name on one machine.
        agents_on: returns the agents to choose from, on one host or with None on all.
    """
    if not token.agents:
        return tuple(selectors)
    own = {each.lower() for each in token.agents}
    found: list[str] = []
    for selector in selectors or ("all",):
        name, host = split(selector, hosts)
        if name.lower() not in EVERY:
            found.append(selector)
            continue
        # An agent may have the name `all`, or an `@` in its name. It must not be read as a selector of others.
        where = host or (ALL_HOSTS if any(hosts) else "")
        agents = (each for each in agents_on(host) if each.lower() in own)
        found += [on_host(f"{each}/*" if each.lower() in EVERY else each, where) for each in agents]
    return tuple(dict.fromkeys(found))
