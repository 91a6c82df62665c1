"""Collects the changes that a user's function makes in `State.transact`, to write them atomically."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterator, Mapping, MutableMapping
from typing import Any

from quaestor_actors.cluster.message_content import encode_json
from quaestor_actors.cluster.state_values import decode_value, encode_values

_MISSING = object()
_NO_ITERATION = "a function of `transact` can use only keys that it names: ask the state itself for all keys"


def refuse_coroutine(result: Any) -> Any:
    """Nobody would run a function's coroutine, so the transaction would seem to succeed without a change."""
    if isinstance(result, Coroutine):
        result.close()
        raise TypeError("the function of `change` or `transact` cannot be async: define it with `def`")
    return result


class Draft(MutableMapping[str, Any]):
    """The dictionary that `State.transact` passes to the user's function: a snapshot that records changes.

    Changes inside a value, such as appending to a list, are written too. The function can read and write any key by
    name, but cannot list or count the keys.
    """

    def __init__(self, entries: Mapping[str, tuple[str, int]]) -> None:
        """`entries` has the JSON text and the revision of each value."""
        self._entries = entries
        self._used: dict[str, Any] = {}
        """The values that the function has read or changed, by key."""
        self._assigned: set[str] = set()
        self.texts: Mapping[str, str | None] = {}
        """The JSON text to write for each changed key, or None for a key to delete."""
        self.result: Any = None
        self.error: Exception | None = None

    def __getitem__(self, key: str) -> Any:
        if key not in self._used:
            self._used[key] = decode_value(self._entries[key][0], key) if key in self._entries else _MISSING
        if (value := self._used[key]) is _MISSING:
            raise KeyError(key)
        return value

    def __setitem__(self, key: str, value: Any) -> None:
        self._used[key] = value
        self._assigned.add(key)

    def __delitem__(self, key: str) -> None:
        if key not in self:
            raise KeyError(key)
        self._used[key] = _MISSING
        self._assigned.discard(key)

    def __iter__(self) -> Iterator[str]:
        """Raise TypeError: a transaction cannot list all keys, as other members may add some meanwhile."""
        raise TypeError(_NO_ITERATION)

    def __len__(self) -> int:
        raise TypeError(_NO_ITERATION)

    @classmethod
    def from_function(cls, function: Callable[[Draft], Any], entries: Mapping[str, tuple[str, int]]) -> Draft:
        """Run a transaction function, and return a draft with its changes and its result or exception."""
        draft = cls(entries)
        try:
            draft.result = refuse_coroutine(function(draft))
            draft.texts = draft._encode_changes()
        except Exception as error:  # noqa: BLE001 - raised when it is certain that the function knew the newest values
            draft.error = error
        return draft

    @property
    def revisions(self) -> dict[str, int]:
        """The revision of each key that the transaction has used, or 0 for a key that did not exist."""
        return {key: self._entries[key][1] if key in self._entries else 0 for key in self._used}

    def _encode_changes(self) -> dict[str, str | None]:
        values = {key: value for key, value in self._used.items() if value is not _MISSING}
        deletions = {key: None for key in self._used if key in self._entries and key not in values}
        return {key: text for key, text in encode_values(values).items() if self._has_changed(key, text)} | deletions

    def _has_changed(self, key: str, text: str | None) -> bool:
        if key in self._assigned:
            return True
        # Another program may have written the same value with other spaces.
        return text != encode_json(decode_value(self._entries[key][0], key), what="")
