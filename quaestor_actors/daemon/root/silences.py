"""Keeps this host's copy of the cluster's silences."""

from __future__ import annotations

from collections.abc import Iterable

from quaestor_actors.actors.messages.hosts import MaintenanceReply
from quaestor_actors.actors.messages.maintenance import SilenceRequest
from quaestor_actors.adapters.records.silence_file import SILENCE_FILE_NAME, load_silences, save_silences
from quaestor_actors.core.alerts.silences import SilenceView, merge_silences
from quaestor_actors.daemon.root.context import RootContext
from quaestor_actors.daemon.root.status import Status

FILE_RETRY_INTERVAL_S = 5.0


class Silences:
    """Merges the silences from operators, other hosts and the file, and stores them."""

    def __init__(self, root: RootContext, status: Status) -> None:
        """Read the stored silences. This comes before the notifier starts."""
        self._root, self._status = root, status
        self._log_directory = root.start.log_directory
        self._versions: tuple[SilenceView, ...] = ()
        self._stored: tuple[SilenceView, ...] | None = None
        """What the file has, or None until it has been read."""
        self._last_error = ""
        self._update()

    def handle(self, request: SilenceRequest) -> MaintenanceReply:
        if request.is_new:
            if error := self._store(request.silences):
                return MaintenanceReply(request_id=request.request_id, refusal=error)
            self._root.events.record_silences(request.silences)
        self._update(request.silences)
        return MaintenanceReply(request_id=request.request_id)

    def _update(self, learned: Iterable[SilenceView] = ()) -> None:
        """Add versions, drop the expired ones, and bring the file and the status up to date."""
        env = self._root.env
        self._versions = merge_silences((*self._versions, *learned), at=env.wall_clock())
        error = self._store(())
        if error and not self._last_error:
            self._root.log.error("%s; it is tried again", error)
        self._last_error, at = error, env.wall_clock()
        self._status.set_silences(self._versions, at=at)
        delays = [end - at for each in self._versions for end in (each.until, each.kept_until) if end > at]
        delays += [FILE_RETRY_INTERVAL_S] if error else []
        self._root.call_at(self._update, env.clock() + min(delays) if delays else None)

    def _store(self, new: Iterable[SilenceView]) -> str:
        """Make the file and the memory hold the same versions, with the new ones; return an error if that fails."""
        at = self._root.env.wall_clock()
        try:
            if self._stored is None:
                self._stored = self._load()
                self._versions = merge_silences((*self._versions, *self._stored), at=at)
            versions = merge_silences((*self._versions, *new), at=at)
            if versions != self._stored:
                save_silences(self._log_directory, versions)
        except OSError as error:
            return f"cannot use {self._log_directory / SILENCE_FILE_NAME}: {error.strerror or error}"
        self._versions = self._stored = versions
        return ""

    def _load(self) -> tuple[SilenceView, ...]:
        try:
            return load_silences(self._log_directory)
        except ValueError as error:
            self._root.log.error("%s; its silences do not hold, and the next one replaces it", error)  # noqa: TRY400 - no bug
            return ()
