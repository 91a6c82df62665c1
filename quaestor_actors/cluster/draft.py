"""The changes that a function of `transact` makes to a shared state, before they are written."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, MutableMapping
from typing import Any

from quaestor_actors.cluster.message_content import encode_json
from quaestor_actors.cluster.state_values import decode_value, encode_values

_MISSING = object()
_ALL_KEYS_ERROR = "a function of `transact` can use only keys that it names: ask the state itself for all keys"


class Draft(MutableMapping[str, Any]):
    """A shared state as a function of `transact` sees it: as it was at one moment, with the function's own changes.

    What the function changes inside a value is written, too. It can use any key, but not ask for all.
    """

    def __init__(self, entries: Mapping[str, tuple[str, int]]) -> None:
        """Take the texts of all values, with their revisions."""
        self._entries = entries
        self._values: dict[str, Any] = {}
        """The values that the function has read or changed, by key."""
        self._assigned_keys: set[str] = set()
        self.texts: Mapping[str, str | None] = {}
        """The values to write, as JSON by key; None: delete the key."""
        self.result: Any = None
        self.error: Exception | None = None

    def __getitem__(self, key: str) -> Any:
        """Return a value."""
        if key not in self._values:
            self._values[key] = decode_value(self._entries[key][0], key) if key in self._entries else _MISSING
        if (value := self._values[key]) is _MISSING:
            raise KeyError(key)
        return value

    def __setitem__(self, key: str, value: Any) -> None:
        """Record a value to be written."""
        self._values[key] = value
        self._assigned_keys.add(key)

    def __delitem__(self, key: str) -> None:
        """Record a key to be deleted."""
        if key not in self:
            raise KeyError(key)
        self._values[key] = _MISSING
        self._assigned_keys.discard(key)

    def __iter__(self) -> Iterator[str]:
        """Refuse to name all keys, because others may appear before the changes are written."""
        raise TypeError(_ALL_KEYS_ERROR)

    def __len__(self) -> int:
        """Refuse to count all keys."""
        raise TypeError(_ALL_KEYS_ERROR)

    @classmethod
    def from_function(cls, function: Callable[[Draft], Any], entries: Mapping[str, tuple[str, int]]) -> Draft:
        """Return the changes of a function, and its result, or the error that it has raised."""
        draft = cls(entries)
        try:
            draft.result = function(draft)
            draft.texts = draft._encode_changes()
        except Exception as error:  # noqa: BLE001 - raised when it is certain that the function knew the newest values
            draft.error = error
        return draft

    @property
    def revisions(self) -> dict[str, int]:
        """The revision of each key that the function has used; 0: there was no such key."""
        return {key: self._entries[key][1] if key in self._entries else 0 for key in self._values}

    def _encode_changes(self) -> dict[str, str | None]:
        """Return what is to be written, as JSON; None: delete the key.

        Raises:
            TypeError: a value is no JSON.
            ValueError: it has numbers that JSON does not have.
        """
        live_values = {key: value for key, value in self._values.items() if value is not _MISSING}
        deletions = {key: None for key in self._values if key in self._entries and key not in live_values}
        return {
            key: text for key, text in encode_values(live_values).items() if self._needs_write(key, text)
        } | deletions

    def _needs_write(self, key: str, text: str | None) -> bool:
        if key in self._assigned_keys:
            return True
        # Another program may have written the same value with other spaces.
        return text != encode_json(decode_value(self._entries[key][0], key), what="")
