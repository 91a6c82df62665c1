"""Answers each `LauncherRequest` of a command or another host, and passes the root's messages to the other parts."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from quaestor_actors.actors.messages.hosts import LauncherRequest, MaintenanceReply
from quaestor_actors.actors.messages.launcher import CatchUp
from quaestor_actors.actors.messages.maintenance import (
    CookieRequest,
    HistoryReply,
    HistoryRequest,
    HostListRequest,
    HostVersionsRequest,
    JoinTokenRequest,
    LeaveRequest,
    PortProbesReply,
    PortProbesRequest,
)
from quaestor_actors.actors.messages.operator import EndRequest
from quaestor_actors.adapters.connections.port_probes import PortProber
from quaestor_actors.adapters.joining.etcd_flag import set_removal_flag
from quaestor_actors.adapters.records.history import serialize_entry
from quaestor_actors.core.changes.history import ConfigurationHistory, HistoryEntry
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.changes.deploys import Deploys
from quaestor_actors.daemon.launcher.hosts.catch_up import ReleaseCatchUp
from quaestor_actors.daemon.launcher.hosts.cookie_changes import CookieChanger
from quaestor_actors.daemon.launcher.hosts.joining import JoinService
from quaestor_actors.daemon.launcher.hosts.list_edits import ListEditor
from quaestor_actors.daemon.launcher.hosts.list_sync import ListSync
from quaestor_actors.daemon.launcher.tree.setup import Setup

MAX_REPLY_CHARACTERS = 3_000_000
"""A longer reply might not fit into one frame."""

Reply = Callable[[MaintenanceReply], None]


class HostServices:
    def __init__(
        self,
        setup: Setup,
        deploys: Deploys,
        callbacks: Callbacks,
        send: Callable[[object], None],
        say: Callable[[str], None],
    ) -> None:
        self._deploys, self._callbacks, self._send, self._say = deploys, callbacks, send, say
        logs = setup.directories.logs
        self._cookies = CookieChanger(setup, say)
        self._joining = JoinService(logs, setup.cookies, lambda: deploys.spec, callbacks, say)
        self._probes = _PortProbes(callbacks)
        self._catch_up = ReleaseCatchUp(deploys, callbacks, say)
        self._editor = ListEditor(deploys, callbacks, say)
        self._list = ListSync(deploys, self._editor, logs, callbacks, send, say)

    def answer(self, request: LauncherRequest, reply: Reply) -> None:
        """Call `reply` now or later."""
        match request:
            case CookieRequest():
                reply(self._cookies.answer(request))
            case JoinTokenRequest():
                reply(self._joining.answer(request))
            case LeaveRequest():
                self._leave(request, reply)
            case PortProbesRequest():
                self._probes.begin(self._deploys.running_spec, request, reply)
            case HistoryRequest():
                reply(build_history_reply(request, self._deploys.trials.store.read()))
            case HostVersionsRequest():
                reply(self._list.tell_versions(request))
            case HostListRequest():
                self._list.edit(request, reply)

    def receive(self, message: object) -> None:
        if isinstance(message, CatchUp):
            self._catch_up.follow(message)
        # Any message may have brought a verdict.
        self._editor.advance()
        self._list.receive(message)

    def on_new_spec(self) -> None:
        self._callbacks.call_in(self._joining.follow_hosts, 0)

    def _leave(self, request: LeaveRequest, reply: Reply) -> None:
        """Keep this host's etcd from joining again, or stop the cluster."""
        done = MaintenanceReply(request_id=request.request_id)
        if request.should_stop:
            self._say(f"{request.by} removes this host from the cluster")
            reply(done)
            self._send(EndRequest(request_id="", stops_all_members=True))
            return
        try:
            set_removal_flag(self._deploys.running_spec, is_removed=True)
        except OSError as error:
            done = replace(done, refusal=f"it cannot record its removal: {error}; run `quaestor down` there")
        reply(done)

    def close(self) -> None:
        self._probes.close()
        self._joining.close()


def build_history_reply(request: HistoryRequest, history: ConfigurationHistory) -> HistoryReply:
    """Return a history with only the files of the requested entry, and of the one that it is compared with."""
    wanted = None if request.number is None else history.find_entry(request.number)
    compared = () if wanted is None else (wanted.number, wanted.former)
    shortened = (replace(each, actions=(), steps=()) if request.is_brief else each for each in history.entries)
    entries = tuple(serialize_entry(each if each.number in compared else _empty_files(each)) for each in shortened)
    if sum(map(len, entries)) > MAX_REPLY_CHARACTERS:
        refusal = "its history is too large for a message; run `quaestor history` on that host"
        return HistoryReply(request_id=request.request_id, refusal=refusal)
    return HistoryReply(request_id=request.request_id, entries=entries, unreadable_files=history.unreadable_files)


def _empty_files(entry: HistoryEntry) -> HistoryEntry:
    configuration = entry.configuration
    return replace(entry, configuration=replace(configuration, files=dict.fromkeys(configuration.files, b"")))


class _PortProbes:
    """Tries the ports between the hosts for `quaestor doctor`. Requests that overlap share one set of attempts."""

    def __init__(self, callbacks: Callbacks) -> None:
        self._callbacks = callbacks
        self._prober: PortProber | None = None
        self._waiting: list[tuple[str, Reply]] = []

    def begin(self, spec: ClusterSpec, request: PortProbesRequest, reply: Reply) -> None:
        try:
            self._prober = prober = self._prober or PortProber(spec)
        except OSError as error:
            reply(MaintenanceReply(request_id=request.request_id, refusal=str(error)))
            return
        self._waiting.append((request.request_id, reply))
        self._callbacks.watch(prober.fileno(), self._check)
        self._callbacks.call_at(self._check, prober.deadline)
        self._check()

    def _check(self) -> None:
        if self._prober is not None and (probes := self._prober.poll()) is not None:
            for request_id, reply in self._waiting:
                reply(PortProbesReply(request_id=request_id, probes=probes))
            self.close()

    def close(self) -> None:
        if self._prober is not None:
            self._callbacks.unwatch(self._prober.fileno())
            self._prober.close()
        self._prober, self._waiting = None, []
