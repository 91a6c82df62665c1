"""Validates and encodes the keys and values of shared states for etcd."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from quaestor_actors.cluster.errors import ClusterError
from quaestor_actors.cluster.message_content import encode_json

MAX_CHANGE_BYTES = 1_000_000
"""etcd accepts requests of up to 1.5 MB."""
MAX_KEY_BYTES = 512
MAX_KEYS_PER_CHANGE = 100
"""etcd takes 128, and the peers daemon needs some itself."""


def validate_name(name: str, *, what: str = "the name") -> str:
    if not isinstance(name, str) or not name or len(name.encode()) > MAX_KEY_BYTES:
        raise ValueError(f"{what} of a state is a text of 1 to {MAX_KEY_BYTES} bytes, not {name!r:.100}")
    return name


def validate_key(key: str) -> str:
    return validate_name(key, what="a key")


def encode_values(values: Mapping[str, object]) -> dict[str, str | None]:
    return {key: encode_json(value, what="a value of a state") for key, value in values.items()}


def decode_value(text: str, key: str) -> Any:
    try:
        return json.loads(text)
    except (ValueError, RecursionError) as error:
        raise ClusterError(
            f"the value of {key} is no JSON ({error}), so another program has written it: write it anew"
        ) from None


def check_limits(texts: Mapping[str, str | None], revisions: Mapping[str, int]) -> None:
    """Raise `ValueError` for a change that etcd would refuse."""
    keys = texts.keys() | revisions.keys()
    for key in keys:
        validate_key(key)
    if len(keys) > MAX_KEYS_PER_CHANGE:
        raise ValueError(
            f"one change can read and write at most {MAX_KEYS_PER_CHANGE} keys, not {len(keys):,}: use several changes"
        )
    if (size := sum(len(text or "") for text in texts.values())) > MAX_CHANGE_BYTES:
        raise ValueError(
            f"{', '.join(texts):.100}: the change has {size:,} bytes as JSON, "
            f"and etcd takes at most {MAX_CHANGE_BYTES:,}: divide it "
            "among several keys and steps, or store it elsewhere and name the place"
        )
