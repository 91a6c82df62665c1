"""Makes edits of the list of hosts in this host's files, and puts them in force, one at a time.

An edit is made twice: in the files, and in the configuration in force. So it neither deploys nor overwrites another
change that waits in the files.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from quaestor_actors.actors.messages.host_list import HostListReply, HostListRequest
from quaestor_actors.adapters.records.configuration_files import require_replaceable, write_configuration_files
from quaestor_actors.core.changes.plan import ChangePlan
from quaestor_actors.core.changes.request import ChangeOrigin, ChangeRequest
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.spec import ApplyChanges, ClusterSpec
from quaestor_actors.daemon.launcher.change_queue import ReadResult
from quaestor_actors.daemon.launcher.configuration_source import NO_FILES_REASON
from quaestor_actors.daemon.launcher.deploys import DeployManager
from quaestor_actors.daemon.launcher.event_source import EventSource
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded, paths
from quaestor_actors.util.directory_names import find_retargeted_links, replace_symlinks_with_targets

OTHER_CHANGE_TIMEOUT_S = 15.0
"""The seconds that an edit waits for the verdict of another change, before it is refused."""


@dataclass(slots=True, kw_only=True)
class _PendingEdit:
    request: HostListRequest
    reply: Callable[[HostListReply], None]
    give_up_at: float
    base: Configuration | None = None
    """The configuration in force whose edited copy is being read."""
    read: ReadResult | None = None
    result: HostListReply | None = None
    """The reply that is due if the edit passes its trial."""

    def finish_read(self, read: ReadResult) -> None:
        self.read = read


class HostListEditor(EventSource):
    """Carries out each `HostListRequest` of one launcher."""

    def __init__(self, deploys: DeployManager, print_line: Callable[[str], None]) -> None:
        self._deploys, self._print_line = deploys, print_line
        self._edits: deque[_PendingEdit] = deque()

    @property
    def needs_polling(self) -> bool:
        """Whether an edit is in progress, and may time out."""
        return bool(self._edits)

    def begin_edit(self, request: HostListRequest, reply: Callable[[HostListReply], None]) -> None:
        """Queue an edit, and call `reply` when it is in force, or was refused."""
        give_up_at = time.monotonic() + OTHER_CHANGE_TIMEOUT_S
        self._edits.append(_PendingEdit(request=request, reply=reply, give_up_at=give_up_at))
        self.tick()

    def handle_readable(self, _ready: Collection[int]) -> None:
        """Continue with the configuration that has been read."""
        self.tick()

    def handle_message(self, _message: object) -> None:
        """Continue, because the message may have brought a verdict."""
        self.tick()

    def tick(self) -> None:
        """Take the edits as far as possible."""
        while self._edits:
            edit = self._edits[0]
            try:
                reply = self._advance(edit)
            except (OperationError, OSError) as error:
                reply = HostListReply(request_id=edit.request.request_id, refusal=str(error))
            if reply is None:
                return
            self._edits.popleft().reply(reply)

    def _advance(self, edit: _PendingEdit) -> HostListReply | None:
        """Take the next step of an edit, and return its reply after the last one."""
        if edit.result is not None:
            return self._check_verdict(edit.result)
        if edit.base is None:
            self._begin_read(edit)
            return None
        if edit.read is None:
            return None
        base, spec, before = edit.base, edit.read.spec, self._deploys.spec
        if spec is None:
            raise OperationError(edit.read.refusal)
        edit.base = edit.read = None
        if base is before.origin:
            edit.result = self._apply_edit(edit.request, base, spec)
            # The tree that carries the reply ends when the host gets its first other host, or loses its last one.
            if edit.request.only_plans or spec.has_other_hosts != before.has_other_hosts:
                return edit.result
        return self._advance(edit)

    def _begin_read(self, edit: _PendingEdit) -> None:
        base, changes = self._deploys.spec.origin, self._deploys.changes
        if base is None:
            raise OperationError(NO_FILES_REASON)
        if (change := changes.change) is not None and change.previous_spec is not None:
            if change.canary is None and not change.failure_reason and time.monotonic() < edit.give_up_at:
                return
            raise OperationError(
                f"configuration {change.number} is on trial; wait for it, or run `quaestor promote` or "
                "`quaestor abort` there"
            )
        if changes.history.rolled_back_entry is not None and self._deploys.spec.apply_changes is ApplyChanges.AUTOMATIC:
            raise OperationError(
                f"{changes.why_config_files_are_not_applied}; an edit of the files would deploy them again, so correct "
                "them first"
            )
        if edit.request.own_name:
            self._deploys.source.name_this_host(edit.request.own_name)
        edited = replace(base, files={**base.files, **_edit_files(base.files, edit.request)})
        edit.base = base
        self._deploys.queue.submit(replace(_build_change_request(edit.request), configuration=edited), edit.finish_read)

    def _apply_edit(self, request: HostListRequest, base: Configuration, spec: ClusterSpec) -> HostListReply:
        spec, planned = self._deploys.plan_host_list(spec)
        if planned.plan.refusal is not None:
            raise OperationError(planned.plan.refusal)
        # The link may lead to a release that is not in force, which gets the edit when it is read.
        moved = find_retargeted_links(base.links.items())
        names = [replace_symlinks_with_targets(name, moved) for name in base.files]
        on_disk: Mapping[str, bytes] = bounded.read_with_timeout(base.folder, _read_files, names)
        if base.release_link:
            on_disk = self._deploys.keep_host_list(replace(base, files=on_disk)).files
        files = {Path(path): content for path, content in _edit_files(on_disk, request).items()}
        bounded.read_with_timeout(base.folder, require_replaceable, tuple(files))
        reply = HostListReply(request_id=request.request_id, written=tuple(map(str, files)), plan=planned.plan)
        if request.only_plans:
            return reply
        change = _build_change_request(request)
        if files:
            bounded.write_with_timeout(base.folder, write_configuration_files, files)
            self._print_line(f"{change.how}, by {request.by}; wrote {', '.join(reply.written)}")
            if on_disk == base.files:
                self._deploys.queue.mark_files_as_read()
        if spec == self._deploys.spec:
            return replace(reply, plan=ChangePlan())
        return replace(reply, number=self._deploys.begin_change(spec, change, planned))

    def _check_verdict(self, reply: HostListReply) -> HostListReply | None:
        change, view = self._deploys.changes.change, self._deploys.changes.view
        if view is None or view.number != reply.number:
            return reply
        if change is not None and not change.failure_reason:
            return None
        has_failed = change is not None or self._deploys.changes.history.rolled_back_entry is not None
        return replace(reply, refusal=view.differs) if has_failed else reply


def _build_change_request(request: HostListRequest) -> ChangeRequest:
    return ChangeRequest(origin=ChangeOrigin.HOST_LIST, by=request.by, detail=request.edit.describe())


def _edit_files(files: Mapping[str, bytes], request: HostListRequest) -> dict[str, bytes]:
    # Imported only where it is needed, as each actor would carry the YAML library.
    from quaestor_actors.config.host_edits import edit_host_list  # noqa: PLC0415

    return edit_host_list(files, request.edit)


def _read_files(names: Iterable[str]) -> dict[str, bytes]:
    try:
        return {name: paths.read_regular_file(Path(name)) for name in names}
    except OSError as error:
        raise OperationError(f"{error.filename} cannot be read: {error.strerror}") from error
