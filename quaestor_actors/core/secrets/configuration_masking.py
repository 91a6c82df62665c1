"""Masks values that may be secrets, before a screen or a log shows a configuration.

Most are recognised by their name, as in the error pages of Django and the logs of Rails. Whatever the name is, a
password in an address is masked, and so is a long key.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

SECRET_MASK: Final = "***"  # noqa: S105 - it hides a secret
NEW_SECRET_MASK: Final = "*** (new)"  # noqa: S105 - it hides a secret
"""For a secret that is new in a changed configuration."""

_SECRET_NAME: Final = re.compile(
    r"(?<!by)pass(?!age|eng|ive|ing)|pwd|secret|token|credential|cookie|bearer|signature|auth(?!or(?!iz))"
    r"|(?:salt|dsn|key|(?:api|access|private|signing|encryption)[_-]?keys)(?![a-z])|(?<![a-z])(?:pw|sig)(?![a-z])",
    re.IGNORECASE,
)
_HARMLESS_NAME: Final = re.compile(
    r"^-*(?:max|min|num)(?![a-z])|(?:file|path|folder|dir|directory|ttl|size|length|limit|count)s?$", re.IGNORECASE
)
"""Such as `--password-file` and `--max-tokens`."""

_SHELL_WORD: Final = re.compile(r"""(?:'[^']*(?:'|$)|"(?:\\.|[^"\\])*(?:"|$)|\\[^\n]|[^\s'"\\])+""", re.DOTALL)
_NAME_BEFORE_VALUE: Final = re.compile(r"""(?<![\w.-])(?P<name>[\w.-]++)(?:["'\\]*\s*[=:]\s*|(?P<space>\s+))""")
"""The value follows in the same word: `--name=`, `"name": `, `name: ` and, within quotes, `--name `."""
_NAME_BEFORE_WORD: Final = re.compile(r"""^-[\w.-]+$|(?<![\w.-])[\w.-]++(?=["'\\]*[:=]$)""")
"""The value is the next word, as after `--name` or `name:`."""
_SCHEMES: Final = frozenset({"Basic", "Bearer", "Token"})
"""A secret follows them, as in `Authorization: Bearer TOKEN`."""
_BEFORE_PASSWORD: Final = re.compile(r"://(?:[^:/]*:)?|^[^:/]*:(?!//)")
"""It matches in `scheme://user:password@host`, `user:password@host` and `scheme://token@host`."""

_LONG_KEY: Final = re.compile(
    r"(?<![\w+/.-])(?=[\w+/-]*\d)(?=[\w+/-]*[A-Z])(?=[\w+/-]*[a-z])[\w+-][\w+/-]{23,}={0,2}(?![\w.-])"
    # Commits and the digests of images have 40 and 64 digits.
    r"|(?<![\w-])(?<!sha256:)(?![0-9a-f]{40}(?!\w))[0-9a-fA-F]{32,}(?![\w-])"
)


def is_secret_name(name: str) -> bool:
    return _SECRET_NAME.search(name) is not None and _HARMLESS_NAME.search(name) is None


def is_last_line_of_base64_secret(name: str, value: str) -> bool:
    """The padding of a key in base64 reads as the `=` of an assignment."""
    return value in {"", "="} and name.isalnum() and not name.isupper() and not name.islower()


def mask_secrets(text: str) -> str:
    """Return a text, such as a command line, with its possible secrets masked.

    All that follows the name of a secret within a word is hidden, because nobody knows where the secret ends.
    """
    return _replace_secrets(text, lambda _: SECRET_MASK)


def mask_secrets_in_change(before: str, after: str) -> tuple[str, str]:
    """Mask the secrets in the old and the new version of a text; new secrets get a different mask."""
    known: set[str] = set()

    def remember(secret: str) -> str:
        known.add(secret)
        return SECRET_MASK

    return _replace_secrets(before, remember), _replace_secrets(
        after, lambda secret: SECRET_MASK if secret in known else NEW_SECRET_MASK
    )


def _replace_secrets(text: str, hide: Callable[[str], str]) -> str:
    masked, end, is_value = "", 0, False
    for found in _SHELL_WORD.finditer(text):
        word = found[0]
        # An option such as `--no-auth` has no value, and the next option follows. A text may have masks already.
        is_hidden = is_value and not word.startswith(("--", SECRET_MASK))
        masked += text[end : found.start()] + (hide(word) if is_hidden else _mask_word(word, hide))
        end = found.end()
        is_value = word in _SCHEMES if is_hidden else _precedes_secret(word.strip("'\""))
    return masked + text[end:]


def _mask_word(word: str, hide: Callable[[str], str]) -> str:
    for found in _NAME_BEFORE_VALUE.finditer(word):
        has_value = found["space"] is None or found["name"].startswith("-")
        if has_value and found.end() < len(word) and is_secret_name(found["name"]):
            return _mask_password(word[: found.end()], hide) + hide(word[found.end() :])
    return _LONG_KEY.sub(lambda key: hide(key[0]), _mask_password(word, hide))


def _mask_password(word: str, hide: Callable[[str], str]) -> str:
    login, _, host = word.rpartition("@")
    if (user := _BEFORE_PASSWORD.search(login)) is None or user.end() == len(login):
        return word
    return f"{login[: user.end()]}{hide(login[user.end() :])}@{host}"


def _precedes_secret(word: str) -> bool:
    found = _NAME_BEFORE_WORD.search(word)
    return found is not None and is_secret_name(found[0])
