"""Compares this host's list of hosts with those of the others whenever one joins, and makes the edits that it missed.

It compares only then, so that it does not get ahead of a deploy that goes from host to host. The decisions are in
`core.hosts.list_versions`.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

from quaestor_actors.actors.messages.hosts import (
    ALL_HOSTS_WILDCARD,
    HostsReply,
    HostsRequest,
    MaintenanceReply,
)
from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.actors.messages.maintenance import (
    HostListReply,
    HostListRequest,
    HostVersionsReply,
    HostVersionsRequest,
)
from quaestor_actors.adapters.records.host_versions_file import (
    HOST_VERSIONS_FILE_NAME,
    load_host_versions,
    save_host_versions,
)
from quaestor_actors.core.changes.request import BY_CLUSTER
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.hosts import list_versions
from quaestor_actors.core.hosts.list_edit import HostListEdit
from quaestor_actors.core.hosts.list_versions import HostVersions
from quaestor_actors.core.states import HostConnectionState
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.changes.deploys import Deploys
from quaestor_actors.daemon.launcher.hosts.list_edits import ListEditor

COMPARISON_DELAY_S = 2.0
"""From a host's greeting to the comparison. Meanwhile the other hosts that run have greeted, too."""
MAX_ATTEMPTS = 10
"""How often a host that greets is asked for its list."""
REFUSAL_DELAY_S = 30.0

_REQUEST_ID = "host list"


class ListSync:
    """Keeps the numbered changes of this host's list, and answers the requests about the list."""

    def __init__(
        self,
        deploys: Deploys,
        editor: ListEditor,
        logs: Path,
        callbacks: Callbacks,
        send: Callable[[object], None],
        say: Callable[[str], None],
    ) -> None:
        self._deploys, self._editor, self._callbacks, self._send, self._say = deploys, editor, callbacks, send, say
        self._path = logs / HOST_VERSIONS_FILE_NAME
        self._versions: HostVersions | None = None
        self._attempts_left = 0
        self._said_refusal = ""
        deploys.keep_host_list = self._keep_host_list

    def _keep_host_list(self, configuration: Configuration) -> Configuration:
        from quaestor_actors.config.host_edits import keep_host_list  # noqa: PLC0415 - each actor would carry YAML

        return keep_host_list(configuration, list_versions.collect_commands(self._record_own()))

    def tell_versions(self, request: HostVersionsRequest) -> HostVersionsReply:
        return HostVersionsReply(request_id=request.request_id, versions=tuple(self._record_own().values()))

    def edit(self, request: HostListRequest, reply: Callable[[MaintenanceReply], None]) -> None:
        self._editor.submit(request, partial(self._finish_command, request, reply))

    def receive(self, message: object) -> None:
        """Follow the configuration in force, the hosts that join, and their answers."""
        if isinstance(message, HostsReply) and message.request_id == _REQUEST_ID:
            self._compare(message)
        elif isinstance(message, TreeChanged):
            if message.configuration is not None:
                self._record_own()
            if any(host.state == HostConnectionState.JOINED for host in message.hosts):
                self._ask_in(COMPARISON_DELAY_S)

    def _ask_in(self, delay_s: float, *, attempts: int = MAX_ATTEMPTS) -> None:
        self._attempts_left = attempts
        if attempts:
            self._callbacks.call_in(self._ask, delay_s)

    def _ask(self) -> None:
        self._ask_in(COMPARISON_DELAY_S, attempts=self._attempts_left - 1)
        asks = ((ALL_HOSTS_WILDCARD, HostVersionsRequest(request_id="")),)
        self._send(HostsRequest(request_id=_REQUEST_ID, asks=asks))

    def _compare(self, reply: HostsReply) -> None:
        answers = {name: each.versions for name, each in reply.answers if isinstance(each, HostVersionsReply)}
        joined = [host.name for host in reply.hosts if host.state == HostConnectionState.JOINED]
        # A host that has joined since the request has begun a new series of attempts.
        if reply.hosts and answers.keys() >= {*joined} and self._attempts_left < MAX_ATTEMPTS:
            self._callbacks.call_at(self._ask, None)
        others = [answers.get(name, ()) for name in joined]
        versions = self._save(list_versions.merge_numbers(self._record_own(), others))
        edit = list_versions.find_missed_edit(versions, others, own=reply.own)
        if edit != HostListEdit():
            self._callbacks.call_at(self._ask, None)
            request = HostListRequest(request_id="", edit=edit, by=BY_CLUSTER)
            self._editor.submit(request, partial(self._finish_missed, edit))

    def _finish_missed(self, edit: HostListEdit, result: HostListReply) -> None:
        if result.refusal not in {"", self._said_refusal}:
            self._say(f"the other hosts have changed their list ({edit.describe()}), but: {result.refusal}")
        self._said_refusal = result.refusal
        # After a success, the next comparison takes over the numbers.
        self._ask_in(COMPARISON_DELAY_S if result.number else REFUSAL_DELAY_S)

    def _finish_command(
        self, request: HostListRequest, reply: Callable[[MaintenanceReply], None], result: HostListReply
    ) -> None:
        if not result.refusal and not request.only_plans:
            self._save(list_versions.record_command(self._record_own(), request.edit))
        reply(result)

    def _record_own(self) -> HostVersions:
        """Count the changes of the last good list, and return the versions."""
        trials, spec = self._deploys.trials, self._deploys.spec
        if self._versions is None and not spec.has_other_hosts:
            return {}
        if self._versions is None:
            try:
                self._versions = load_host_versions(self._path)
            except (OSError, ValueError) as error:
                self._say(f"{self._path} cannot be read, so the other hosts' lists count as newer: {error}")
        if self._versions is not None and trials.history.rolled_back_entry is not None:
            # A rollback leaves the files as they are, so it is no reason for other hosts to edit theirs.
            return self._versions
        good = spec if trials.change is None else trials.change.previous_spec or spec
        # The command that adds the second host gets its reply before the verdict.
        return self._save(list_versions.record_own_list(self._versions, (good if good.has_other_hosts else spec).hosts))

    def _save(self, versions: HostVersions) -> HostVersions:
        if versions and versions != self._versions:
            # A release that lacks the hosts gets them in this order.
            places = {host.name: at for at, host in enumerate(self._deploys.spec.hosts)}
            self._versions = versions = dict(sorted(versions.items(), key=lambda each: places.get(each[0], -1)))
            try:
                save_host_versions(self._path, versions)
            except OSError as error:
                self._say(f"{self._path} cannot be written, so it is kept in memory: {error.strerror or error}")
        return versions
