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
"""The text that is shown instead of a secret that is new in a changed configuration."""

_SECRET_NAME_PATTERN: Final = re.compile(
    r"(?<!by)pass(?!age|eng|ive|ing)|pwd|secret|token|credential|cookie|bearer|signature|auth(?!or(?!iz))"
    r"|(?:salt|dsn|key|(?:api|access|private|signing|encryption)[_-]?keys)(?![a-z])|(?<![a-z])(?:pw|sig)(?![a-z])",
    re.IGNORECASE,
)
_NON_SECRET_NAME_PATTERN: Final = re.compile(
    r"^-*(?:max|min|num)(?![a-z])|(?:file|path|folder|dir|directory|ttl|size|length|limit|count)s?$", re.IGNORECASE
)
"""The pattern of names whose values are no secrets, such as `--password-file` and `--max-tokens`."""

_SHELL_WORD_PATTERN: Final = re.compile(r"""(?:'[^']*(?:'|$)|"(?:\\.|[^"\\])*(?:"|$)|\\[^\n]|[^\s'"\\])+""", re.DOTALL)
"""The pattern of one word of a command line, including its quotes."""
_NAME_BEFORE_VALUE_PATTERN: Final = re.compile(r"""(?<![\w.-])(?P<name>[\w.-]++)(?:["'\\]*\s*[=:]\s*|(?P<space>\s+))""")
"""The pattern of an option or key name whose value follows in the same word.

Examples are `--name=`, `"name": `, `name: ` and, within quotes, `--name `.
"""
_NAME_BEFORE_NEXT_WORD_PATTERN: Final = re.compile(r"""^-[\w.-]+$|(?<![\w.-])[\w.-]++(?=["'\\]*[:=]$)""")
"""The pattern of an option or key name whose value is the next word, such as `--name` or `name:`."""
_AUTHORIZATION_SCHEMES: Final = frozenset({"Basic", "Bearer", "Token"})
"""The HTTP authorization schemes that a secret follows, as in `Authorization: Bearer TOKEN`."""
_URL_PASSWORD_PREFIX_PATTERN: Final = re.compile(r"://(?:[^:/]*:)?|^[^:/]*:(?!//)")
"""The pattern of the part of an address that comes before its password or token.

It matches in `scheme://user:password@host`, `user:password@host` and `scheme://token@host`.
"""

_LONG_SECRET_KEY_PATTERN: Final = re.compile(
    r"(?<![\w+/.-])(?=[\w+/-]*\d)(?=[\w+/-]*[A-Z])(?=[\w+/-]*[a-z])[\w+-][\w+/-]{23,}={0,2}(?![\w.-])"
    # Commits and the digests of images have 40 and 64 digits.
    r"|(?<![\w-])(?<!sha256:)(?![0-9a-f]{40}(?!\w))[0-9a-fA-F]{32,}(?![\w-])"
)


def is_secret_name(name: str) -> bool:
    """Return whether the name of a variable or option suggests that its value is a secret."""
    return _SECRET_NAME_PATTERN.search(name) is not None and _NON_SECRET_NAME_PATTERN.search(name) is None


def is_last_line_of_base64_secret(name: str, value: str) -> bool:
    """Return whether `name=value` is probably the last line of a base64 key, and no real variable.

    The key's padding reads as the `=` of an assignment.
    """
    return value in {"", "="} and name.isalnum() and not name.isupper() and not name.islower()


def mask_secrets(text: str) -> str:
    """Return a text, such as a command line, with its possible secrets masked.

    All that follows the name of a secret within a word is hidden, because nobody knows where the secret ends.
    """
    return _replace_secrets(text, lambda _: SECRET_MASK)


def mask_secrets_in_change(before: str, after: str) -> tuple[str, str]:
    """Mask the secrets in the old and the new version of a text; new secrets get a different mask."""
    known: set[str] = set()

    def mask_and_remember(secret: str) -> str:
        known.add(secret)
        return SECRET_MASK

    return _replace_secrets(before, mask_and_remember), _replace_secrets(
        after, lambda secret: SECRET_MASK if secret in known else NEW_SECRET_MASK
    )


def _replace_secrets(text: str, hide: Callable[[str], str]) -> str:
    masked_text, end, is_value = "", 0, False
    for found in _SHELL_WORD_PATTERN.finditer(text):
        word = found[0]
        # An option such as `--no-auth` has no value, and the next option follows. A text may have masks already.
        is_hidden = is_value and not word.startswith(("--", SECRET_MASK))
        masked_text += text[end : found.start()] + (
            hide(word) if is_hidden else _mask_secrets_in_shell_word(word, hide)
        )
        end, is_value = (
            found.end(),
            word in _AUTHORIZATION_SCHEMES if is_hidden else _precedes_secret(word.strip("'\"")),
        )
    return masked_text + text[end:]


def _mask_secrets_in_shell_word(word: str, hide: Callable[[str], str]) -> str:
    for found in _NAME_BEFORE_VALUE_PATTERN.finditer(word):
        has_value = found["space"] is None or found["name"].startswith("-")
        if has_value and found.end() < len(word) and is_secret_name(found["name"]):
            return _mask_url_password(word[: found.end()], hide) + hide(word[found.end() :])
    return _LONG_SECRET_KEY_PATTERN.sub(lambda key: hide(key[0]), _mask_url_password(word, hide))


def _mask_url_password(word: str, hide: Callable[[str], str]) -> str:
    login, _, host = word.rpartition("@")
    if (user := _URL_PASSWORD_PREFIX_PATTERN.search(login)) is None or user.end() == len(login):
        return word
    return f"{login[: user.end()]}{hide(login[user.end() :])}@{host}"


def _precedes_secret(word: str) -> bool:
    """Return whether a word announces that the next word is a secret, as `--password` does.

    `Authorization:` is another example.
    """
    found = _NAME_BEFORE_NEXT_WORD_PATTERN.search(word)
    return found is not None and is_secret_name(found[0])
