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
"""The length below which a value is a secret only if its name suggests one.

Such a short value is masked only as a whole word.
"""
MIN_PASSWORD_LENGTH: Final = 3
"""The length of the shortest value that is masked.

Masking shorter values would make a line unreadable.
"""

_SECRET_VARIABLE_NAME_PATTERN: Final = re.compile(
    r"hook|private|mnemonic|licen[cs]e|(?<![a-z])(?:pin|t?otp|seed|psk|keys)(?![a-z])", re.IGNORECASE
)
"""The pattern of words that suggest a secret only in the name of an environment variable.

In configuration keys, these words have other meanings.
"""
_NON_SECRET_VARIABLE_NAME_PATTERN: Final = re.compile(
    r"(?:^|[_.-]|^PG)(?:env|environment|stage|mode|profiles?|active|level|format|host|hostname|hosts|domain|server|addr"
    r"|address|region|zone|tz|timezone|lang|locale|user|username|name|db|database|schema|bucket|queue|version|driver"
    r"|adapter|engine|backend|module|file|path|dir|directory|home|root)$",
    re.IGNORECASE,
)
"""The pattern of variable names for ordinary settings, whose values are not masked if they are words."""
_NON_SECRET_NAME_SUFFIX_PATTERN: Final = re.compile(
    r"[_.-](?:mode|type|class|method|algorithm|provider|realm|prefix|header|connection|disk|timeout|interval|lifetime"
    r"|expiry|expiration|ms|seconds|minutes|hours|days|bytes)$",
    re.IGNORECASE,
)
"""The pattern of suffixes that identify a variable as an ordinary setting, as in `AUTH_MODE`.

The value of such a variable is not masked if it is a number or made of words.
"""
_BOOLEAN_VALUE_PATTERN: Final = re.compile(r"true|false|yes|no|on|off|none|null|(?:en|dis)abled?", re.IGNORECASE)
_COMMON_SETTING_VALUE_PATTERN: Final = re.compile(
    r"production|development|staging|testing|preview|sandbox|release|default|standard|require[d]?|prefer|always"
    r"|verbose|notice|warning|critical|information|console|stdout|stderr|postgres(?:ql)?|sqlite3?|[a-z]{2}_[a-z]{2}"
    r"|(?:c|[a-z]{2}_[a-z]{2})\.utf-?8|(?:africa|america|asia|australia|europe|pacific|etc)/[a-z_]+"
    r"|(?:localhost|\d{1,3}(?:\.\d{1,3}){3}|\[::1?\])?(?::\d{1,5})?|\d{1,5}(?:\.\d{1,3})?(?:ms|[smhd]|[kmg]i?b?)?",
    re.IGNORECASE,
)
_HUMAN_READABLE_WORD_REGEX: Final = r"(?:[A-Z]?[a-z]{1,15}+\d{0,4}+|[A-Z]{1,5}+|[a-z0-9]{1,5}+)(?![A-Za-z0-9])"
_HUMAN_READABLE_VALUE_PATTERN: Final = re.compile(
    rf"[./~]*+{_HUMAN_READABLE_WORD_REGEX}(?:[-_.,:/ ]++{_HUMAN_READABLE_WORD_REGEX})*+/?"
)
_FILE_PATH_PATTERN: Final = re.compile(
    r"(?:~|\.{1,2})?/|[\w./-]+\.(?:ya?ml|json|toml|ini|conf|log|pem|crt|db|sock|txt|py|js)$"
)
_LOWER_CASE_PATH_PATTERN: Final = re.compile(r"(?:/[._-]*+[a-z0-9]{1,11}+(?:[._-]++[a-z0-9]{1,11}+)*+[._-]*+){2,}+/?")
"""The pattern of a lower-case path whose parts are too short to be secret tokens.

The parts need not be words, as in temporary directories.
"""
_URL_WITHOUT_LOGIN_PATTERN: Final = re.compile(
    r"(?:jdbc:)?(?P<scheme>[a-z][a-z0-9+]*+)://(?P<host>[a-z0-9_.,:\[\]-]*+)(?P<path>/[^?#@]*+)?", re.ASCII
)
_COMMON_URL_PATH_PATTERN: Final = re.compile(r"(?:/(?:api|v\d+|graphql|health|metrics))*/?")

_URL_LOGIN_PATTERN: Final = re.compile(
    r"(?:://|^)(?P<user>[^\s:/]*+):(?!//)(?P<password>\S+)@|://(?P<token>[^\s:/@]++)@"
)
_USER_AND_PASSWORD_PATTERN: Final = re.compile(r"[^\s:/]++:(?!//)(?!\d{1,5}$)(?P<password>\S++)")
_URL_LOGIN_AND_HOST_PATTERN: Final = re.compile(r"://(?:[^\s/]*@)?[^\s/?#]*+")
_HTTP_URL_PATH_PATTERN: Final = re.compile(r"https?://[^\s/?#]*+(?P<route>(?P<path>[^\s?#]*+)\S*+)")
_ASSIGNMENT_PATTERN: Final = re.compile(r"(?<![\w.-])(?P<name>[\w.-]++)\s*+(?:=|:\s)\s*+")
_ASSIGNED_VALUE_PATTERN: Final = re.compile(r"""'((?:\\.|[^'\\])*+)'|"([^"]*+)"|\{((?:[^}]|\}\})*+)\}|([^\s;&]++)""")
_OPTION_WITH_VALUE_PATTERN: Final = re.compile(
    r"(?<!\S)(?P<name>--?[\w.-]++|Bearer|Basic|Token) ++(?P<value>[^\s-]\S*+)"
)
_CREDENTIAL_CHARACTER_REGEX: Final = r"""[^\s,;:&=/?#@"'()]"""
_POSSIBLE_TOKEN_PATTERN: Final = re.compile(
    rf"(?<!{_CREDENTIAL_CHARACTER_REGEX})(?![A-Za-z]++=[^\s=,;&]){_CREDENTIAL_CHARACTER_REGEX}{{8,}}"
)
"""The pattern of a word of eight or more characters, which is long enough to be a secret token.

It does not match the name in `name=value`, such as `AccountName` in a connection string.
"""


def select_secrets(variables: Iterable[tuple[str, str]]) -> frozenset[str]:
    """Return the values that must be masked, given the names and values of variables."""
    return frozenset(value for name, value in variables if not _is_non_secret_value(name, value.strip()))


def select_credentials(variables: Iterable[tuple[str, str]], arguments: Sequence[str] = ()) -> frozenset[str]:
    """Return only the obvious secrets in variables and command-line arguments, such as passwords.

    Use this instead of `select_secrets` where most values are harmless, as in a process's whole environment.
    """
    found = set(_find_values_of_secret_names(" ".join(arguments)))
    for name, value in (*variables, *(("", argument) for argument in arguments)):
        if _is_secret_name(name) and name not in {"PWD", "OLDPWD"}:
            found.add(value)
        elif "@" in value:
            found.update(_find_passwords(value))
    return frozenset(found)


def split_secret(secret: str) -> set[str]:
    """Return a secret and those of its parts that a program may print alone, such as the password of a URL."""
    parts = {secret, secret.strip(), *_find_secret_parts(secret.strip())}
    for value in _find_secrets_in_json(secret):
        parts |= {value, *_find_secret_parts(value)}
    parts |= {unquote(part, errors="surrogateescape") for part in parts}
    return {
        part
        for part in parts
        if len(part.strip()) >= MIN_PASSWORD_LENGTH and not _BOOLEAN_VALUE_PATTERN.fullmatch(part)
    }


def _is_secret_name(name: str) -> bool:
    return is_secret_name(name) or _SECRET_VARIABLE_NAME_PATTERN.search(name) is not None


def _is_non_secret_value(name: str, value: str) -> bool:
    if len(value) < MIN_PASSWORD_LENGTH or _BOOLEAN_VALUE_PATTERN.fullmatch(value):
        return True
    if (
        _NON_SECRET_NAME_SUFFIX_PATTERN.search(name)
        and (value.isdecimal() or _HUMAN_READABLE_VALUE_PATTERN.fullmatch(value))
        and not _USER_AND_PASSWORD_PATTERN.fullmatch(value)
    ):
        return True
    if _is_secret_name(name):
        return False
    if (
        len(value) < MIN_SECRET_LENGTH
        or _COMMON_SETTING_VALUE_PATTERN.fullmatch(value)
        or _LOWER_CASE_PATH_PATTERN.fullmatch(value)
    ):
        return True
    if all(addresses := [_URL_WITHOUT_LOGIN_PATTERN.fullmatch(each) for each in re.split(r", ?(?=[a-z]++://)", value)]):
        return all(_is_non_secret_url(each) for each in addresses if each)
    is_setting = _NON_SECRET_VARIABLE_NAME_PATTERN.search(name) or _FILE_PATH_PATTERN.match(value)
    return bool(
        is_setting
        and _HUMAN_READABLE_VALUE_PATTERN.fullmatch(value)
        and not _USER_AND_PASSWORD_PATTERN.fullmatch(value)
    )


def _is_non_secret_url(address: re.Match[str]) -> bool:
    # The path of a webhook is its password, also if it is made of words.
    usual = _COMMON_URL_PATH_PATTERN if address["scheme"].startswith(("http", "ws")) else _HUMAN_READABLE_VALUE_PATTERN
    host, path = address["host"], address["path"]
    return bool((not host or _HUMAN_READABLE_VALUE_PATTERN.fullmatch(host)) and (not path or usual.fullmatch(path)))


def _find_secret_parts(secret: str) -> Iterator[str]:
    lines = [line.strip() for line in secret.splitlines()]
    yield from (line for line in lines if len(line) >= MIN_SECRET_LENGTH)
    for line in lines:
        yield from _find_passwords(line)
        yield from _find_values_of_secret_names(line)
        for found in _HTTP_URL_PATH_PATTERN.finditer(line):
            last = found["path"].rstrip("/").rpartition("/")[2]
            routes = (
                (found["route"], found["path"], last) if not _COMMON_URL_PATH_PATTERN.fullmatch(found["path"]) else ()
            )
            yield from (each for each in routes if len(each) >= 2 * MIN_SECRET_LENGTH)
        # Tokens in a list, a path or a query. A host is no secret, and errors about it must stay readable.
        yield from (
            piece
            for piece in _POSSIBLE_TOKEN_PATTERN.findall(_URL_LOGIN_AND_HOST_PATTERN.sub(" ", line))
            if not _HUMAN_READABLE_VALUE_PATTERN.fullmatch(piece.strip("-"))
        )


def _find_passwords(line: str) -> Iterator[str]:
    """Yield the passwords of `scheme://user:password@host`, `user:password@host` and `user:password`."""
    # A password may contain a comma, and a comma may separate addresses.
    for address in {line, *re.split(r"[,;](?=\w+://)", line)}:
        for found in _URL_LOGIN_PATTERN.finditer(address):
            if found["token"] is not None:
                yield from select_secrets([("user", found["token"])])
                continue
            yield from (found["password"], *found["password"].split("@"))
            yield from select_secrets([("user", found["user"])])
            # A library that finds the end of the host too early takes the password's beginning for a port.
            yield re.split(r"[/?#]", found["password"])[0]
    if "@" not in line and (pair := _USER_AND_PASSWORD_PATTERN.fullmatch(line)) is not None:
        yield pair["password"]


def _find_values_of_secret_names(line: str) -> Iterator[str]:
    """Yield the values in a line whose names suggest a secret.

    The line may be a URL query, a connection string, command-line options or a header.
    """
    at = 0
    while (found := _ASSIGNMENT_PATTERN.search(line, at)) is not None:
        at = found.end()
        if _is_secret_name(found["name"]) and (written := _ASSIGNED_VALUE_PATTERN.match(line, at)) is not None:
            at, value = written.end(), written[written.lastindex or 0]
            yield from (value, value.partition(",")[0], value.replace("}}", "}"))
    for setting in line.split(";") if ";" in line else ():
        name, _, value = setting.partition("=")
        if _is_secret_name(name):
            yield value.strip()
    for found in _OPTION_WITH_VALUE_PATTERN.finditer(line):
        if found["name"] == "Basic":
            yield found["value"]
            with suppress(ValueError):
                yield binascii.a2b_base64(found["value"]).decode().partition(":")[2]
        elif _is_secret_name(found["name"]):
            yield found["value"]


def _find_secrets_in_json(secret: str) -> frozenset[str]:
    """Return the secrets within a JSON document, such as the key of a service account."""
    fields: list[tuple[str, object]] = []
    if secret.lstrip().startswith(("{", "[")):
        with suppress(ValueError, RecursionError):
            json.loads(secret, object_pairs_hook=fields.extend)
    texts = [(name, value) for name, value in fields if isinstance(value, str)]
    return select_secrets(
        (name, value)
        for name, value in texts
        if _is_secret_name(name) or not _HUMAN_READABLE_VALUE_PATTERN.fullmatch(value)
    )
