"""Makes edits of the list of hosts in this host's files, and puts them in force, one at a time.

An edit is made twice: in the files, and in the configuration in force. So it neither deploys nor overwrites another
change that waits in the files.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from quaestor_actors.actors.messages.maintenance import HostListReply, HostListRequest
from quaestor_actors.adapters.records.configuration_files import require_replaceable, write_configuration_files
from quaestor_actors.core.changes.plan import ChangePlan
from quaestor_actors.core.changes.request import ChangeOrigin, ChangeRequest
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.spec import ApplyChanges, ClusterSpec
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.changes.deploys import Deploys
from quaestor_actors.daemon.launcher.changes.queue import ReadResult
from quaestor_actors.daemon.launcher.changes.source import NO_FILES_REASON
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded, paths
from quaestor_actors.util.directory_names import find_retargeted_links, follow_links

OTHER_CHANGE_TIMEOUT_S = 15.0
"""How long an edit waits for the verdict of another change, before it is refused."""


@dataclass(slots=True, kw_only=True)
class _Edit:
    request: HostListRequest
    reply: Callable[[HostListReply], None]
    give_up_at: float
    base: Configuration | None = None
    """The configuration in force whose edited copy is being read."""
    read: ReadResult | None = None
    result: HostListReply | None = None
    """The reply that is due if the edit passes its trial."""


class ListEditor:
    def __init__(self, deploys: Deploys, callbacks: Callbacks, say: Callable[[str], None]) -> None:
        self._deploys, self._callbacks, self._say = deploys, callbacks, say
        self._edits: deque[_Edit] = deque()

    def submit(self, request: HostListRequest, reply: Callable[[HostListReply], None]) -> None:
        """Queue an edit, and call `reply` when it is in force, or was refused."""
        give_up_at = time.monotonic() + OTHER_CHANGE_TIMEOUT_S
        self._edits.append(_Edit(request=request, reply=reply, give_up_at=give_up_at))
        self.advance()

    def advance(self) -> None:
        """Take the edits as far as possible."""
        while self._edits:
            edit = self._edits[0]
            try:
                reply = self._step(edit)
            except (OperationError, OSError) as error:
                reply = HostListReply(request_id=edit.request.request_id, refusal=str(error))
            if reply is None:
                return
            self._edits.popleft().reply(reply)

    def _step(self, edit: _Edit) -> HostListReply | None:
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
            edit.result = self._apply(edit.request, base, spec)
            # The tree that carries the reply ends when the host gets its first other host, or loses its last one.
            if edit.request.only_plans or spec.has_other_hosts != before.has_other_hosts:
                return edit.result
        return self._step(edit)

    def _begin_read(self, edit: _Edit) -> None:
        base, trials = self._deploys.spec.origin, self._deploys.trials
        if base is None:
            raise OperationError(NO_FILES_REASON)
        if (change := trials.change) is not None and change.previous_spec is not None:
            if change.canary is None and not change.failure_reason and time.monotonic() < edit.give_up_at:
                self._callbacks.call_at(self.advance, edit.give_up_at)
                return
            raise OperationError(
                f"configuration {change.number} is on trial; wait for it, or run `quaestor promote` or "
                "`quaestor abort` there"
            )
        if trials.history.rolled_back_entry is not None and self._deploys.spec.apply_changes is ApplyChanges.AUTOMATIC:
            raise OperationError(
                f"{trials.why_unapplied}; an edit of the files would deploy them again, so correct them first"
            )
        if edit.request.own_name:
            self._deploys.source.name_this_host(edit.request.own_name)
        edited = replace(base, files={**base.files, **_edit_files(base.files, edit.request)})
        edit.base = base
        request = replace(_to_change(edit.request), configuration=edited)
        self._deploys.queue.submit(request, partial(self._on_read, edit))

    def _on_read(self, edit: _Edit, read: ReadResult) -> None:
        edit.read = read
        # Not at once, because the queue may answer within `_begin_read`.
        self._callbacks.call_in(self.advance, 0)

    def _apply(self, request: HostListRequest, base: Configuration, spec: ClusterSpec) -> HostListReply:
        spec, planned = self._deploys.plan_host_list(spec)
        if planned.plan.refusal is not None:
            raise OperationError(planned.plan.refusal)
        # The link may lead to a release that is not in force, which gets the edit when it is read.
        moved = find_retargeted_links(base.links.items())
        names = [follow_links(name, moved) for name in base.files]
        on_disk: Mapping[str, bytes] = bounded.read_with_timeout(base.folder, _read_files, names)
        if base.release_link:
            on_disk = self._deploys.keep_host_list(replace(base, files=on_disk)).files
        files = {Path(path): content for path, content in _edit_files(on_disk, request).items()}
        bounded.read_with_timeout(base.folder, require_replaceable, tuple(files))
        reply = HostListReply(request_id=request.request_id, written=tuple(map(str, files)), plan=planned.plan)
        if request.only_plans:
            return reply
        change = _to_change(request)
        if files:
            bounded.write_with_timeout(base.folder, write_configuration_files, files)
            self._say(f"{change.how}, by {request.by}; wrote {', '.join(reply.written)}")
            if on_disk == base.files:
                self._deploys.queue.mark_as_read()
        if spec == self._deploys.spec:
            return replace(reply, plan=ChangePlan())
        return replace(reply, number=self._deploys.begin_change(spec, change, planned))

    def _check_verdict(self, reply: HostListReply) -> HostListReply | None:
        change, view = self._deploys.trials.change, self._deploys.trials.view
        if view is None or view.number != reply.number:
            return reply
        if change is not None and not change.failure_reason:
            return None
        has_failed = change is not None or self._deploys.trials.history.rolled_back_entry is not None
        return replace(reply, refusal=view.differs) if has_failed else reply


def _to_change(request: HostListRequest) -> ChangeRequest:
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
