"""Computes the digests by which hosts see that they have the same configuration, or have run the same step."""

from __future__ import annotations

import hashlib
import json
import os
import unicodedata
from typing import TYPE_CHECKING, Final

from quaestor_actors.config.yaml.values import parse_boolean, to_plain_value
from quaestor_actors.core.keys.sections import KEY_SECTIONS

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    import yaml

    from quaestor_actors.config.yaml.values import Value
    from quaestor_actors.core.keys.agent import AgentKeys
    from quaestor_actors.core.spec import AgentSpec

_DIGEST_LENGTH: Final = 12
"""In hex digits. That is enough to tell apart all configurations that one cluster will ever have."""

_STEP_ITERATIONS: Final = 50_000
"""Everybody who can read etcd sees the digest of a step, so trying passwords must be expensive."""

_BOOLEAN_KEYS: Final = frozenset(
    key.name.lower() for kind in KEY_SECTIONS for key in kind.list_keys() if isinstance(key.default, bool)
)

_FREE_FORM_KEYS: Final = frozenset({"environmentvariables", "settings"})
"""Below these keys, the user may write any names."""


def compute_config_digest(documents: Iterable[yaml.Node]) -> str:
    """Return a hash of the values in YAML documents, regardless of how they are formatted.

    Comments, spaces, the order of keys and spellings do not count.

    Documents may hold secrets. One digest covers all values at once, so a single secret cannot be guessed from it.
    """
    values = [_normalize(to_plain_value(document, keeps_text=True)) for document in documents]
    return hashlib.sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()[:_DIGEST_LENGTH]


def _normalize(value: Value, key: str = "", *, is_free_form: bool = False) -> Value:
    """Spell booleans as `true` or `false`, and text in Unicode's NFC.

    Files that are already spelled so keep the digest that earlier versions computed.
    """
    match value:
        case dict():
            is_free_form = is_free_form or key in _FREE_FORM_KEYS
            return {
                _join_accents(name): _normalize(each, name.lower(), is_free_form=is_free_form)
                for name, each in value.items()
            }
        case tuple():
            return tuple(_normalize(item, key, is_free_form=is_free_form) for item in value)
        case str():
            truth = parse_boolean(value) if key in _BOOLEAN_KEYS and not is_free_form else value
            return json.dumps(truth) if isinstance(truth, bool) else _join_accents(truth)
        case _:
            return value


def _join_accents(text: str) -> str:
    """On macOS, an accent and its base are two characters."""
    return unicodedata.normalize("NFC", text)


def compute_step_digest(keys: AgentKeys, spec: AgentSpec, *, cluster: str, directory: Path) -> str:
    """Hash the program, arguments, environment and user of a floating one-off step.

    etcd holds the hash, so every version must compute the same one.
    Paths count as they are written, because hosts may keep the configuration in different directories.
    """
    started_with = (
        keys.executable_path,
        keys.working_directory,
        spec.release and os.path.relpath(spec.release, directory),
        spec.arguments,
        sorted(spec.environment),
        sorted(spec.secrets),
        spec.user,
        *spec.member_values[:1],
    )
    return hashlib.pbkdf2_hmac(
        "sha256", ascii(started_with).encode(), ascii(cluster).encode(), _STEP_ITERATIONS, 16
    ).hex()
