"""Hashes configuration files, so that hosts can check whether they have the same configuration."""

from __future__ import annotations

import hashlib
import json
import unicodedata
from typing import TYPE_CHECKING, Final

from quaestor_actors.config.yaml.values import parse_boolean, to_plain_value
from quaestor_actors.core.keys.sections import KEY_SECTIONS

if TYPE_CHECKING:
    from collections.abc import Iterable

    import yaml

    from quaestor_actors.config.yaml.values import Value

_DIGEST_LENGTH: Final = 12
"""The number of hex digits in a configuration's digest.

That is enough to tell apart all configurations that one cluster will ever have.
"""

_BOOLEAN_KEYS: Final = frozenset(
    key.name.lower() for kind in KEY_SECTIONS for key in kind.list_keys() if isinstance(key.default, bool)
)

_FREE_FORM_MAPPING_KEYS: Final = frozenset({"environmentvariables", "settings"})
"""The configuration keys, such as `environmentVariables`, under which the user may write any names."""


def compute_config_digest(documents: Iterable[yaml.Node]) -> str:
    """Return a hash of the values in YAML documents, regardless of how they are formatted.

    Comments, spaces, the order of keys and spellings do not count.

    Documents may hold secrets. One digest covers all values at once, so a single secret cannot be guessed from it.
    """
    values = [_normalize_value(to_plain_value(document, keeps_text=True)) for document in documents]
    return hashlib.sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()[:_DIGEST_LENGTH]


def _normalize_value(value: Value, key: str = "", *, is_in_user_mapping: bool = False) -> Value:
    """Return a configuration value in canonical form, so that equal values get the same digest.

    Booleans become `true` or `false`, and text is normalised to Unicode NFC. Files that are already spelled so keep the
    digest that earlier versions computed.
    """
    match value:
        case dict():
            is_in_user_mapping = is_in_user_mapping or key in _FREE_FORM_MAPPING_KEYS
            return {
                _normalize_unicode(name): _normalize_value(each, name.lower(), is_in_user_mapping=is_in_user_mapping)
                for name, each in value.items()
            }
        case tuple():
            return tuple(_normalize_value(item, key, is_in_user_mapping=is_in_user_mapping) for item in value)
        case str():
            truth = parse_boolean(value) if key in _BOOLEAN_KEYS and not is_in_user_mapping else value
            return json.dumps(truth) if isinstance(truth, bool) else _normalize_unicode(truth)
        case _:
            return value


def _normalize_unicode(text: str) -> str:
    """Return text in Unicode form NFC, which joins each accent with its base character.

    macOS writes them as two characters.
    """
    return unicodedata.normalize("NFC", text)
