"""Parses the HTTP API's tokens file, and decides what each token may access.

A client sends a token. The file of tokens has a line for each of them: a name for people, `read` or `operate`, the
token, and the agents to which it is limited, if it is. A comment may follow.
"""

from __future__ import annotations

import hmac
import io
import json
import re
from collections.abc import Callable, Iterable, Sequence
from enum import StrEnum
from hashlib import sha256
from itertools import takewhile

from quaestor_actors.core.hosts.near_names import find_nearest_name
from quaestor_actors.core.hosts.selector import (
    ALL_HOSTS_SELECTOR,
    ALL_SELECTORS,
    append_host_to_member_name,
    split_selector,
)
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.util.data_classes import dataclass

MIN_TOKEN_LENGTH = 20
"""A shorter token can be guessed."""

_LINE_FORMAT = "NAME read|operate TOKEN [AGENT...]"

_AGENT_NAME = re.compile(r"(?!(?:not?|never|except|but|without)$)\w[^/#*,;!()\"']{0,59}", re.IGNORECASE)
"""It rejects wildcards, punctuation and words such as `except`.

The user means those as a pattern, a comment or an exclusion, so reading them as allowed agents would grant too much.
"""


class ApiPermission(StrEnum):
    READ = "read"
    OPERATE = "operate"


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiToken:
    """Only the hash of the token itself is kept."""

    name: str
    """It appears in events and in the history."""
    token_digest: bytes
    permission: ApiPermission
    agents: tuple[str, ...] = ()
    """Those that the token may see and command. Empty for the whole cluster."""


def derive_token(cookie: bytes) -> str:
    """Derive the cluster's own API token, which has all rights, from its cookie.

    Users with access to the cookie have this token without any file.
    """
    return hmac.new(cookie, b"quaestor api", sha256).hexdigest()


def build_api_token(name: str, text: str, permission: ApiPermission, agents: Iterable[str] = ()) -> ApiToken:
    return ApiToken(name=name, token_digest=sha256(text.encode()).digest(), permission=permission, agents=tuple(agents))


def parse_tokens_file(content: bytes) -> tuple[ApiToken, ...]:
    """A wrong line is a `ValueError`, whose message has its number, and never the token."""
    return tuple(_parse_lines(content).values())


def describe_unknown_agents(content: bytes, configured_agents: Sequence[str]) -> list[str]:
    """Return a warning for each agent name in the tokens file that the cluster does not have.

    Such a name grants nothing until the agent is configured.

    Raises:
        ValueError: as for `parse_tokens_file`.
    """
    known = {each.lower() for each in configured_agents}
    return [
        f"line {number}: {_quote(word)} is no agent of this cluster; {_suggest_remedy(word, configured_agents)}"
        for number, token in _parse_lines(content).items()
        for word in token.agents
        if word.lower() not in known
    ]


def _suggest_remedy(word: str, configured_agents: Sequence[str]) -> str:
    if word.lower() in ALL_SELECTORS:
        return "for the whole cluster, name no agent"
    near = find_nearest_name(word, configured_agents)
    return "remove the word, or begin a comment with #" if near is None else f"did you mean {near}?"


def _quote(word: str) -> str:
    """Give only the length of a word that is long enough to be a token."""
    return repr(word) if len(word) < MIN_TOKEN_LENGTH else f"a word of {len(word)} characters"


def _parse_lines(content: bytes) -> dict[int, ApiToken]:
    """Return the tokens by the numbers of their lines."""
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
        token = found[number] = _parse_line(fields, number)
        if (first := first_lines.setdefault(token.name, number)) != number:
            raise ValueError(f"line {number}: a second token with the name of line {first}; give each its own name")
    return found


def _parse_line(fields: Sequence[str], number: int) -> ApiToken:
    match fields:
        case [name, permission, text, *rest] if permission.lower() in {*ApiPermission}:
            if len(text) < MIN_TOKEN_LENGTH:
                raise ValueError(
                    f"line {number}: the token is shorter than {MIN_TOKEN_LENGTH} characters; make one with: "
                    "openssl rand -hex 32"
                )
            agents = list(takewhile(lambda word: not word.startswith("#"), rest))
            if wrong := [word for word in agents if not (word.isprintable() and _AGENT_NAME.fullmatch(word))]:
                raise ValueError(
                    f"line {number}: expected an agent's name, found {_quote(wrong[0])}; "
                    "list only the agents that "
                    "the token is for, with spaces between them, and begin a comment with a space and #"
                )
            return build_api_token(name, text, ApiPermission(permission.lower()), agents)
        case _:
            raise ValueError(f"line {number}: expected {_LINE_FORMAT}")


def find_matching_token(tokens: Iterable[ApiToken], supplied_token: str) -> ApiToken | None:
    """Each check takes the same time."""
    digest = sha256(supplied_token.encode(errors="surrogateescape")).digest()
    found = None
    for token in tokens:
        if hmac.compare_digest(token.token_digest, digest):
            found = token
    return found


def is_selector_allowed(token: ApiToken, selector: str, hosts: Sequence[str], *, may_be_all: bool) -> bool:
    """Return whether a selector names only agents, or members of agents, that a limited token allows.

    `hosts` has one empty name on one machine. If `all` is allowed, it means all of the token's agents.
    """
    name = split_selector(selector, hosts)[0].lower()
    if name in ALL_SELECTORS:
        return may_be_all
    agent, suffix = MemberName.parse(name) if "/" in name else (name, "*")
    return agent in map(str.lower, token.agents) and "/" not in agent and (suffix == "*" or suffix.isdecimal())


def limit_selectors_to_token(
    token: ApiToken, selectors: Sequence[str], hosts: Sequence[str], list_agents: Callable[[str | None], Iterable[str]]
) -> tuple[str, ...]:
    """Replace `all`, or an empty list of selectors, by the agents that a limited token allows.

    For an unlimited token, the selectors stay unchanged.

    `list_agents` returns the agents to choose from, on one host or with None on all.
    """
    if not token.agents:
        return tuple(selectors)
    own = {each.lower() for each in token.agents}
    found: list[str] = []
    for selector in selectors or ("all",):
        name, host = split_selector(selector, hosts)
        if name.lower() not in ALL_SELECTORS:
            found.append(selector)
            continue
        # An agent may have the name `all`, or an `@` in its name. It must not be read as a selector of others.
        where = host or (ALL_HOSTS_SELECTOR if any(hosts) else "")
        agents = (each for each in list_agents(host) if each.lower() in own)
        found += [
            append_host_to_member_name(f"{each}/*" if each.lower() in ALL_SELECTORS else each, where) for each in agents
        ]
    return tuple(dict.fromkeys(found))
