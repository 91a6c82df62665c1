"""Decides which values of an `envFile` are secrets, and which parts of them must also be masked alone.

A value is a secret unless it is plainly harmless. A mask over `production` would only hide the cause of an error.
"""

from __future__ import annotations

import binascii
import json
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Final
from urllib.parse import unquote

from quaestor_actors.core.secrets.configuration_masking import is_secret_name

MIN_SECRET_LENGTH: Final = 6
"""A shorter value is a secret only if its name suggests one, and is masked only as a whole word."""
MIN_PASSWORD_LENGTH: Final = 3
"""Masking shorter values would make a line unreadable."""

_SECRET_NAME: Final = re.compile(
    r"hook|private|mnemonic|licen[cs]e|(?<![a-z])(?:pin|t?otp|seed|psk|keys)(?![a-z])", re.IGNORECASE
)
"""These words suggest a secret only in the name of a variable. In configuration keys, they have other meanings."""
_SETTING_NAME: Final = re.compile(
    r"(?:^|[_.-]|^PG)(?:env|environment|stage|mode|profiles?|active|level|format|host|hostname|hosts|domain|server|addr"
    r"|address|region|zone|tz|timezone|lang|locale|user|username|name|db|database|schema|bucket|queue|version|driver"
    r"|adapter|engine|backend|module|file|path|dir|directory|home|root)$",
    re.IGNORECASE,
)
"""The values of such variables are not masked if they are words."""
_SETTING_SUFFIX: Final = re.compile(
    r"[_.-](?:mode|type|class|method|algorithm|provider|realm|prefix|header|connection|disk|timeout|interval|lifetime"
    r"|expiry|expiration|ms|seconds|minutes|hours|days|bytes)$",
    re.IGNORECASE,
)
"""Even a variable such as `AUTH_MODE` is not masked if its value is a number or made of words."""
_BOOLEAN: Final = re.compile(r"true|false|yes|no|on|off|none|null|(?:en|dis)abled?", re.IGNORECASE)
_COMMON_VALUE: Final = re.compile(
    r"production|development|staging|testing|preview|sandbox|release|default|standard|require[d]?|prefer|always"
    r"|verbose|notice|warning|critical|information|console|stdout|stderr|postgres(?:ql)?|sqlite3?|[a-z]{2}_[a-z]{2}"
    r"|(?:c|[a-z]{2}_[a-z]{2})\.utf-?8|(?:africa|america|asia|australia|europe|pacific|etc)/[a-z_]+"
    r"|(?:localhost|\d{1,3}(?:\.\d{1,3}){3}|\[::1?\])?(?::\d{1,5})?|\d{1,5}(?:\.\d{1,3})?(?:ms|[smhd]|[kmg]i?b?)?",
    re.IGNORECASE,
)
_WORD: Final = r"(?:[A-Z]?[a-z]{1,15}+\d{0,4}+|[A-Z]{1,5}+|[a-z0-9]{1,5}+)(?![A-Za-z0-9])"
_WORDS: Final = re.compile(rf"[./~]*+{_WORD}(?:[-_.,:/ ]++{_WORD})*+/?")
_FILE_PATH: Final = re.compile(r"(?:~|\.{1,2})?/|[\w./-]+\.(?:ya?ml|json|toml|ini|conf|log|pem|crt|db|sock|txt|py|js)$")
_LOWER_CASE_PATH: Final = re.compile(r"(?:/[._-]*+[a-z0-9]{1,11}+(?:[._-]++[a-z0-9]{1,11}+)*+[._-]*+){2,}+/?")
"""Its parts are too short to be tokens. They need not be words, as in temporary directories."""
_URL_WITHOUT_LOGIN: Final = re.compile(
    r"(?:jdbc:)?(?P<scheme>[a-z][a-z0-9+]*+)://(?P<host>[a-z0-9_.,:\[\]-]*+)(?P<path>/[^?#@]*+)?", re.ASCII
)
_COMMON_ROUTE: Final = re.compile(r"(?:/(?:api|v\d+|graphql|health|metrics))*/?")

_URL_LOGIN: Final = re.compile(r"(?:://|^)(?P<user>[^\s:/]*+):(?!//)(?P<password>\S+)@|://(?P<token>[^\s:/@]++)@")
_USER_AND_PASSWORD: Final = re.compile(r"[^\s:/]++:(?!//)(?!\d{1,5}$)(?P<password>\S++)")
_LOGIN_AND_HOST: Final = re.compile(r"://(?:[^\s/]*@)?[^\s/?#]*+")
_HTTP_URL: Final = re.compile(r"https?://[^\s/?#]*+(?P<route>(?P<path>[^\s?#]*+)\S*+)")
_ASSIGNMENT: Final = re.compile(r"(?<![\w.-])(?P<name>[\w.-]++)\s*+(?:=|:\s)\s*+")
_ASSIGNED_VALUE: Final = re.compile(r"""'((?:\\.|[^'\\])*+)'|"([^"]*+)"|\{((?:[^}]|\}\})*+)\}|([^\s;&]++)""")
_OPTION_WITH_VALUE: Final = re.compile(r"(?<!\S)(?P<name>--?[\w.-]++|Bearer|Basic|Token) ++(?P<value>[^\s-]\S*+)")
_WORD_CHARACTER: Final = r"""[^\s,;:&=/?#@"'()]"""
_POSSIBLE_TOKEN: Final = re.compile(rf"(?<!{_WORD_CHARACTER})(?![A-Za-z]++=[^\s=,;&]){_WORD_CHARACTER}{{8,}}")
"""It does not match the name in `name=value`, such as `AccountName` in a connection string."""


def select_secrets(variables: Iterable[tuple[str, str]]) -> frozenset[str]:
    """Return the values that must be masked, given the names and values of variables."""
    return frozenset(value for name, value in variables if not _is_harmless(name, value.strip()))


def select_credentials(variables: Iterable[tuple[str, str]], arguments: Sequence[str] = ()) -> frozenset[str]:
    """Return only the obvious secrets in variables and command-line arguments, such as passwords.

    Use this instead of `select_secrets` where most values are harmless, as in a process's whole environment.
    """
    found = set(_find_named(" ".join(arguments)))
    for name, value in (*variables, *(("", argument) for argument in arguments)):
        if _is_secret_name(name) and name not in {"PWD", "OLDPWD"}:
            found.add(value)
        elif "@" in value:
            found.update(_find_passwords(value))
    return frozenset(found)


def split_secret(secret: str) -> set[str]:
    """Return a secret and those of its parts that a program may print alone, such as the password of a URL."""
    parts = {secret, secret.strip(), *_find_parts(secret.strip())}
    for value in _find_in_json(secret):
        parts |= {value, *_find_parts(value)}
    parts |= {unquote(part, errors="surrogateescape") for part in parts}
    return {part for part in parts if len(part.strip()) >= MIN_PASSWORD_LENGTH and not _BOOLEAN.fullmatch(part)}


def _is_secret_name(name: str) -> bool:
    return is_secret_name(name) or _SECRET_NAME.search(name) is not None


def _is_harmless(name: str, value: str) -> bool:
    if len(value) < MIN_PASSWORD_LENGTH or _BOOLEAN.fullmatch(value):
        return True
    if (
        _SETTING_SUFFIX.search(name)
        and (value.isdecimal() or _WORDS.fullmatch(value))
        and not _USER_AND_PASSWORD.fullmatch(value)
    ):
        return True
    if _is_secret_name(name):
        return False
    if len(value) < MIN_SECRET_LENGTH or _COMMON_VALUE.fullmatch(value) or _LOWER_CASE_PATH.fullmatch(value):
        return True
    if all(addresses := [_URL_WITHOUT_LOGIN.fullmatch(each) for each in re.split(r", ?(?=[a-z]++://)", value)]):
        return all(_is_harmless_url(each) for each in addresses if each)
    is_setting = _SETTING_NAME.search(name) or _FILE_PATH.match(value)
    return bool(is_setting and _WORDS.fullmatch(value) and not _USER_AND_PASSWORD.fullmatch(value))


def _is_harmless_url(address: re.Match[str]) -> bool:
    # The path of a webhook is its password, also if it is made of words.
    usual = _COMMON_ROUTE if address["scheme"].startswith(("http", "ws")) else _WORDS
    host, path = address["host"], address["path"]
    return bool((not host or _WORDS.fullmatch(host)) and (not path or usual.fullmatch(path)))


def _find_parts(secret: str) -> Iterator[str]:
    lines = [line.strip() for line in secret.splitlines()]
    yield from (line for line in lines if len(line) >= MIN_SECRET_LENGTH)
    for line in lines:
        yield from _find_passwords(line)
        yield from _find_named(line)
        for found in _HTTP_URL.finditer(line):
            last = found["path"].rstrip("/").rpartition("/")[2]
            routes = (found["route"], found["path"], last) if not _COMMON_ROUTE.fullmatch(found["path"]) else ()
            yield from (each for each in routes if len(each) >= 2 * MIN_SECRET_LENGTH)
        # Tokens in a list, a path or a query. A host is no secret, and errors about it must stay readable.
        yield from (
            piece
            for piece in _POSSIBLE_TOKEN.findall(_LOGIN_AND_HOST.sub(" ", line))
            if not _WORDS.fullmatch(piece.strip("-"))
        )


def _find_passwords(line: str) -> Iterator[str]:
    """Yield the passwords of `scheme://user:password@host`, `user:password@host` and `user:password`."""
    # A password may contain a comma, and a comma may separate addresses.
    for address in {line, *re.split(r"[,;](?=\w+://)", line)}:
        for found in _URL_LOGIN.finditer(address):
            if found["token"] is not None:
                yield from select_secrets([("user", found["token"])])
                continue
            yield from (found["password"], *found["password"].split("@"))
            yield from select_secrets([("user", found["user"])])
            # A library that finds the end of the host too early takes the password's beginning for a port.
            yield re.split(r"[/?#]", found["password"])[0]
    if "@" not in line and (pair := _USER_AND_PASSWORD.fullmatch(line)) is not None:
        yield pair["password"]


def _find_named(line: str) -> Iterator[str]:
    """Yield the values whose names suggest a secret, in a URL's query, a connection string, options or a header."""
    at = 0
    while (found := _ASSIGNMENT.search(line, at)) is not None:
        at = found.end()
        if _is_secret_name(found["name"]) and (written := _ASSIGNED_VALUE.match(line, at)) is not None:
            at, value = written.end(), written[written.lastindex or 0]
            yield from (value, value.partition(",")[0], value.replace("}}", "}"))
    for setting in line.split(";") if ";" in line else ():
        name, _, value = setting.partition("=")
        if _is_secret_name(name):
            yield value.strip()
    for found in _OPTION_WITH_VALUE.finditer(line):
        if found["name"] == "Basic":
            yield found["value"]
            with suppress(ValueError):
                yield binascii.a2b_base64(found["value"]).decode().partition(":")[2]
        elif _is_secret_name(found["name"]):
            yield found["value"]


def _find_in_json(secret: str) -> frozenset[str]:
    """Return the secrets within a JSON document, such as the key of a service account."""
    fields: list[tuple[str, object]] = []
    if secret.lstrip().startswith(("{", "[")):
        with suppress(ValueError, RecursionError):
            json.loads(secret, object_pairs_hook=fields.extend)
    texts = [(name, value) for name, value in fields if isinstance(value, str)]
    return select_secrets(
        (name, value) for name, value in texts if _is_secret_name(name) or not _WORDS.fullmatch(value)
    )
