"""Reads and validates the fields of the messages that members send to the peers daemon.

See docs/internals/peers-protocol.md. A wrong field raises `UnusableMessageError`.
"""

from __future__ import annotations

import json
from math import inf
from typing import TYPE_CHECKING, TypeGuard, cast

from quaestor_actors.core.peers.join_request import UnusableMessageError

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import (
        AskMemberFields,
        FailureKind,
        GetStateFields,
        MemberAnswerOrFailure,
        MessageContentFields,
        OneWayMessageFields,
        SetStateFields,
        SubscribeStateFields,
    )
    from quaestor_actors.util.json_types import JsonObject

MAX_VALUE_BYTES = 1_000_000
"""etcd takes requests of 1.5 MB."""
MAX_CHANGE_BYTES = 1_100_000
"""One change of a shared state has room for a value of `MAX_VALUE_BYTES` and some more keys."""
MAX_KEYS_PER_CHANGE = 100
"""etcd takes 128, and the daemon needs some itself."""
MAX_KEY_BYTES = 512
"""It holds for names, too."""
MAX_TIMEOUT_S = 86_400.0
_MAX_INT64 = 2**63 - 1


def read_integer(fields: JsonObject, name: str) -> int:
    found = fields.get(name)
    if not isinstance(found, int) or isinstance(found, bool) or not 0 <= found <= _MAX_INT64:
        raise UnusableMessageError(f"{name} must be a whole number from 0 to {_MAX_INT64}")
    return found


def read_text(fields: JsonObject, name: str, *, is_required: bool = False) -> str:
    found = fields.get(name) or ""
    if not isinstance(found, str) or len(found.encode()) > MAX_KEY_BYTES:
        raise UnusableMessageError(f"{name} must be a text of at most {MAX_KEY_BYTES} bytes")
    if is_required and not found:
        raise UnusableMessageError(f"{name} is missing")
    return found


def read_value(fields: JsonObject) -> str | None:
    found = fields.get("value")
    if found is not None and (not isinstance(found, str) or len(found.encode()) > MAX_VALUE_BYTES):
        raise UnusableMessageError(f"value must be a text of at most {MAX_VALUE_BYTES:,} bytes, or null")
    return found


def read_tell(fields: JsonObject) -> OneWayMessageFields:
    to = None if fields.get("to") is None else read_text(fields, "to", is_required=True)
    found = cast("OneWayMessageFields", {"to": to, **_read_content(fields)})
    if (trace := fields.get("trace")) is None:
        return found
    if not isinstance(trace, dict) or not all(isinstance(value, str) for value in trace.values()):
        raise UnusableMessageError("trace must be an object whose values are texts")
    return {**found, "trace": cast("dict[str, str]", trace)}


def read_ask(fields: JsonObject) -> AskMemberFields:
    timeout_s, until = fields.get("timeout_s"), fields.get("until")
    if not _is_duration(timeout_s) or not _is_duration(until, max_s=inf):
        raise UnusableMessageError(f"timeout_s must be seconds from 0 to {MAX_TIMEOUT_S:g}, and until a time")
    key = read_text(fields, "key", is_required=True)
    return {**read_tell(fields), "id": fields.get("id"), "key": key, "timeout_s": timeout_s, "until": until}


def _is_duration(value: object, *, max_s: float = MAX_TIMEOUT_S) -> TypeGuard[float]:
    return isinstance(value, int | float) and not isinstance(value, bool) and 0 <= value <= max_s


def read_answer(fields: JsonObject) -> tuple[str, MemberAnswerOrFailure]:
    """Return the key of the request, and the answer or failure."""
    key, content = read_text(fields, "key", is_required=True), _read_content(fields)
    if kind := read_text(fields, "kind"):
        # The daemon passes on kinds that it does not know.
        return key, {"kind": cast("FailureKind", kind), "reason": str(fields.get("reason") or "")}
    return key, content


def _read_content(fields: JsonObject) -> MessageContentFields:
    """The daemon does not interpret it."""
    found = {name: fields[name] for name in ("body", "bytes") if name in fields}
    if not all(isinstance(each, str) for each in found.values()):
        raise UnusableMessageError("body must be the text of a JSON value, and bytes a text in base64")
    return cast("MessageContentFields", found)


def read_follow(fields: JsonObject) -> SubscribeStateFields:
    since = None if fields.get("since") is None else read_integer(fields, "since")
    state = read_text(fields, "state", is_required=True)
    return {"id": fields.get("id"), "state": state, "since": since, "unsafe": fields.get("unsafe") is True}


def read_get(fields: JsonObject) -> GetStateFields:
    return {"state": read_text(fields, "state", is_required=True), "key": read_text(fields, "key", is_required=True)}


def read_set(fields: JsonObject) -> SetStateFields:
    state, values, revisions = (
        read_text(fields, "state", is_required=True),
        fields.get("values"),
        fields.get("revisions"),
    )
    revisions = {} if revisions is None else revisions
    if not isinstance(values, dict) or not isinstance(revisions, dict):
        raise UnusableMessageError("values and revisions must be objects whose keys are those of the state")
    if len(values) > MAX_KEYS_PER_CHANGE or len(revisions) > MAX_KEYS_PER_CHANGE:
        raise UnusableMessageError(f"values and revisions must have at most {MAX_KEYS_PER_CHANGE} keys")
    for key in (*values, *revisions):
        if not 0 < len(key.encode()) <= MAX_KEY_BYTES:
            raise UnusableMessageError(f"a key must be a text of 1 to {MAX_KEY_BYTES} bytes")
    size = sum(len(key.encode()) + _measure_value(value) for key, value in values.items())
    if size > MAX_CHANGE_BYTES:
        raise UnusableMessageError(f"a change must have at most {MAX_CHANGE_BYTES:,} bytes, not {size:,}")
    return {
        "id": fields.get("id"),
        "state": state,
        "values": cast("dict[str, str | None]", values),
        "revisions": {key: read_integer(revisions, key) for key in revisions},
        "token": None if fields.get("token") is None else read_integer(fields, "token"),
        "unsafe": fields.get("unsafe") is True,
    }


def _measure_value(value: object) -> int:
    if value is None:
        return 0
    if not isinstance(value, str):
        raise UnusableMessageError("a value must be the text of a JSON value, or null")
    try:
        json.loads(value)
    except (ValueError, RecursionError) as error:
        raise UnusableMessageError(f"a value must be the text of a JSON value: {error}") from error
    return len(value.encode())
