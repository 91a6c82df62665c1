"""Keeps the secrets that a rollback, a reboot or the masking of output may still need."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path

from quaestor_actors.adapters.machine.path_watch import escape_paths
from quaestor_actors.adapters.records import kept_secrets
from quaestor_actors.core.changes.history import ConfigurationHistory, HistoryEntry
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.secrets.secret_values import select_secrets
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.errors import OperationError


class SavedSecrets:
    def __init__(self, runtime: Path, persistent: Path | None, say: Callable[[str], None]) -> None:
        """`persistent` is the directory that keeps secrets over a boot."""
        self._runtime, self._persistent, self._say = runtime, persistent, say
        self._files: kept_secrets.SecretFiles = {}

    @property
    def watched_patterns(self) -> tuple[str, ...]:
        return escape_paths(self._files)

    @property
    def exist(self) -> bool:
        return (self._runtime / kept_secrets.SECRETS_DIRECTORY_NAME).is_dir()

    def poll_files(self) -> bool:
        # The launcher reports a runtime directory that cannot be written.
        try:
            kept_secrets.restore_files(self._files)
        except OSError, OperationError:
            return True
        return False

    def restore_after_boot(self) -> None:
        if self._persistent is not None:
            try:
                kept_secrets.copy_from_disk(self._persistent, self._runtime)
            except (OSError, OperationError) as error:
                self._say(f"the secrets from before the last boot cannot be used: {error}")

    def fill_in(self, history: ConfigurationHistory) -> ConfigurationHistory:
        """Return a history with the secrets that are still saved for its entries."""
        entries = (
            replace(each, configuration=kept_secrets.fill_in_saved_secrets(each.configuration, self._runtime))
            for each in history.entries
        )
        return replace(history, entries=tuple(entries))

    def save(self, origin: Configuration, agents: Iterable[AgentSpec], keep: Iterable[HistoryEntry | None]) -> None:
        """Save the secrets of a configuration, and remove all others but those of the entries in `keep`."""
        values = select_secrets({variable for agent in agents for variable in agent.secrets})
        digests = {each.configuration.secrets_digest for each in keep if each is not None}
        try:
            self._files = kept_secrets.save_secrets(origin, values, self._runtime, digests_to_keep=digests)
        except (OSError, OperationError) as error:
            self._say(f"the secrets cannot be kept, so a rollback will use those of the files: {error}")
            return
        if self._persistent is not None:
            try:
                kept_secrets.copy_to_disk(self._files, self._persistent)
            except (OSError, OperationError) as error:
                self._say(
                    f"the secrets cannot be kept over a reboot, so the next boot will use those in the files: {error}"
                )
