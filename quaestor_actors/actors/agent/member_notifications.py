"""Listens to the members of an agent with `probe: notify`, and turns their messages into health reports.

The supervisor and the standby both hold each socket, so the death of either loses no message.
"""

from __future__ import annotations

import socket
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from math import inf

from quaestor_actors.actors.agent.child_reaper import ChildReaper
from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.adapters.members import notify_socket, standby_connection
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.agent.state import AgentState, MemberEventReported
from quaestor_actors.core.member import notifications
from quaestor_actors.core.member.notifications import NotifiedState
from quaestor_actors.core.member.state import (
    Health,
    HealthReported,
    SettingsAnnounced,
    SupervisedMember,
    strip_successor_suffix,
)
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.probe import ProbeKind
from quaestor_actors.core.process_id import ProcessId

STATUS_INTERVAL_S = 0.5
"""The least time between two reports that differ only in the member's status. Some programs send one for each task."""
STANDBY_RETRY_INTERVAL_S = 1.0
"""The least time between two connections to the standby for one process."""
MAX_STATUS_LENGTH = 200
_MAX_WAITING_MESSAGES = 512
"""The most messages that a socket holds, by the highest usual net.unix.max_dgram_qlen."""


@dataclass(slots=True, kw_only=True)
class _Listener:
    """The socket of one process, and what the process has said."""

    name: str
    member_id: str
    incarnation: int
    process: ProcessId
    is_main_only: bool
    bound: socket.socket | None
    """The socket, or None until the standby has sent it."""
    state: NotifiedState
    reported: tuple[Health | None, str]
    reported_at: float = -inf
    standby: socket.socket | None = None
    connected_at: float = -inf


class MemberNotifications:
    """The notify sockets of one agent's processes, by their environment tags."""

    def __init__(self, agent: AgentContext) -> None:
        self._agent = agent
        self._sockets_of_starts: dict[str, socket.socket] = {}
        """The sockets of the processes that were just started, and that the agent's state does not have yet."""
        self._listeners: dict[str, _Listener] = {}
        self._has_logged_standby_error = False

    def open_socket(self, environment_tag: str, watchdog_s: float) -> Mapping[str, str]:
        """Create the socket for a process that is about to start, and return the variables that name it.

        Raises:
            OSError: the socket cannot be created.
        """
        name = notify_socket.build_socket_name(environment_tag)
        self._sockets_of_starts[environment_tag] = notify_socket.bind_notify_socket(name)
        watchdog = (
            {"WATCHDOG_USEC": str(max(1, round(watchdog_s * notifications.MICROSECONDS_PER_S)))} if watchdog_s else {}
        )
        return {"NOTIFY_SOCKET": f"@{name}", **watchdog}

    def report_health(self, member: SupervisedMember, group: AgentState) -> MemberEventReported:
        """Return the health of a member's process, also if it has not changed."""
        listener = self._listeners.get(self._build_tag(member)) or self._begin_listening(member, group)
        health, detail = self._judge_health(listener)
        fact = HealthReported(incarnation=member.incarnation, health=health, detail=detail)
        return MemberEventReported(member_id=member.member_id, fact=fact)

    def sync_listeners(self, group: AgentState) -> None:
        """Listen to exactly those processes of the agent's state that were started with `probe: notify`."""
        if not (self._listeners or self._sockets_of_starts or self._agent.specs.may_have_notifying_members):
            return
        ended = set(self._listeners)
        for member in group.all_processes:
            if member.process is None or member.has_foreign_process:
                continue
            ended.discard(tag := self._build_tag(member))
            if tag in self._listeners:
                # A successor takes the name of its member.
                self._listeners[tag].member_id = member.member_id
            elif self._agent.specs.select_running_member_spec(member, group).probe.kind is ProbeKind.NOTIFY:
                self._begin_listening(member, group)
        for tag in ended:
            self._close_listener(self._listeners.pop(tag))
        while self._sockets_of_starts:
            # Their starts have failed.
            self._sockets_of_starts.popitem()[1].close()
        self._schedule_wake()

    def _check_deadlines(self) -> None:
        """Report missed watchdog times and delayed statuses, and connect again to a standby that has ended."""
        now = self._agent.env.clock()
        for tag, listener in list(self._listeners.items()):
            if tag in self._listeners and listener.standby is None and now >= self._find_retry_time(listener):
                self._connect(listener)
            # This process may have been held up, while the member was not.
            if tag in self._listeners and not self._handle_next_message(listener):
                self._report_if_changed(listener)
        self._schedule_wake()

    def read_last_messages(self, process: ProcessId) -> None:
        """Handle what a main process has sent before its exit. It may have named another one in its place."""
        for listener in [each for each in self._listeners.values() if each.process == process]:
            for _ in range(_MAX_WAITING_MESSAGES):
                if not self._handle_next_message(listener):
                    break
            self._schedule_wake()

    def release_all(self) -> None:
        """Close all sockets. The standby then reads those of the processes that still run."""
        while self._listeners:
            self._close_listener(self._listeners.popitem()[1])
        while self._sockets_of_starts:
            self._sockets_of_starts.popitem()[1].close()

    def _build_tag(self, member: SupervisedMember) -> str:
        return f"{self._agent.tag} {strip_successor_suffix(member.member_id)} {member.incarnation} {member.port}"

    def _begin_listening(self, member: SupervisedMember, group: AgentState) -> _Listener:
        assert member.process is not None  # noqa: S101 - only a process is checked
        tag, number = self._build_tag(member), MemberName.parse(strip_successor_suffix(member.member_id)).number
        launch = build_launch_spec(self._agent.specs.select_running_member_spec(member, group), number)
        # Of a process whose settings are lost, nobody knows whether it was told about a watchdog.
        are_settings_known = launch.fingerprint == member.fingerprint
        watchdog_s = launch.watchdog_s if are_settings_known else 0.0
        now = self._agent.env.clock()
        listener = self._listeners[tag] = _Listener(
            name=notify_socket.build_socket_name(tag),
            member_id=member.member_id,
            incarnation=member.incarnation,
            process=member.process,
            is_main_only=launch.only_main_may_notify and are_settings_known,
            bound=None,
            state=notifications.restore_notified_state(member, watchdog_s=watchdog_s, now=now),
            reported=(member.health, member.check),
        )
        if (bound := self._sockets_of_starts.pop(tag, None)) is not None:
            self._watch_socket(listener, bound)
        self._connect(listener)
        return listener

    def _watch_socket(self, listener: _Listener, bound: socket.socket) -> None:
        listener.bound = bound
        self._agent.watch(bound.fileno(), partial(self._on_socket_readable, listener))

    def _close_listener(self, listener: _Listener) -> None:
        for each in (listener.bound, listener.standby):
            if each is not None:
                self._agent.unwatch(each.fileno())
                each.close()
        listener.bound = listener.standby = None

    # The standby

    def _connect(self, listener: _Listener) -> None:
        listener.connected_at = self._agent.env.clock()
        if listener.bound is None:
            # This works only if the standby has died together with the previous supervisor.
            with suppress(OSError):
                self._watch_socket(listener, notify_socket.bind_notify_socket(listener.name))
        try:
            listener.standby = standby_connection.connect_to_standby(
                str(self._agent.state_path.parent),
                listener.process,
                listener.name,
                listener.bound,
                self._reap_standby_later,
            )
        except OSError as error:
            if not self._has_logged_standby_error:
                self._agent.log.warning("cannot reach the standby for the members' notifications: %s", error)
            self._has_logged_standby_error = True
            return
        self._has_logged_standby_error = False
        self._update_standby(listener)
        self._agent.watch(listener.standby.fileno(), partial(self._on_standby_answer, listener, listener.standby))

    def _reap_standby_later(self, pid: int) -> None:
        standby = self._agent.env.processes.watch_child(pid)
        self._agent.get_shared_part(ChildReaper).reap_later(standby, "the standby for the members' notifications")

    @staticmethod
    def _update_standby(listener: _Listener) -> None:
        if listener.standby is not None:
            speaker = listener.process.pid if listener.is_main_only else None
            standby_connection.update_standby(listener.standby, is_ready=listener.state.is_ready, only_speaker=speaker)

    def _on_standby_answer(self, listener: _Listener, connection: socket.socket) -> None:
        bound, was_ready = standby_connection.receive_socket(connection)
        if bound is not None:
            self._watch_socket(listener, bound)
            if was_ready and not listener.state.is_ready:
                # Its state file was lost, and it will not say so again.
                self._apply_message(listener, "READY=1")
            return
        self._agent.unwatch(connection.fileno())
        connection.close()
        listener.standby = None
        self._schedule_wake()

    @staticmethod
    def _find_retry_time(listener: _Listener) -> float:
        return listener.connected_at + STANDBY_RETRY_INTERVAL_S

    # Messages

    def _on_socket_readable(self, listener: _Listener) -> None:
        self._handle_next_message(listener)
        self._schedule_wake()

    def _handle_next_message(self, listener: _Listener) -> bool:
        """Handle one message, and return whether there was any.

        It stays in the socket until the agent's state is saved, in case this process dies.
        """
        if listener.bound is None:
            return False
        read = partial(notify_socket.read_message, listener.bound, is_main_only=listener.is_main_only)
        if (message := read(listener.process.pid, should_remove=False)) is None:
            return False
        if not message and listener.is_main_only:
            listener.state = replace(listener.state, has_ignored_helper=True)
        self._apply_message(listener, message)
        if listener.bound is not None:
            read(listener.process.pid, should_remove=True)
        return True

    def _apply_message(self, listener: _Listener, message: str) -> None:
        before, numbers = (listener.state.is_ready, listener.process), notifications.parse_announcement(message)
        listener.state = notifications.apply_notification(listener.state, message, self._agent.env.clock())
        if numbers.main_pid and numbers.main_pid != listener.process.pid:
            named = self._agent.follow_main_process(listener.member_id, numbers.main_pid)
            listener.process = named or listener.process
        if before != (listener.state.is_ready, listener.process):
            self._update_standby(listener)
        if numbers == notifications.Announcement():
            self._report_if_changed(listener)
            return
        fact = SettingsAnnounced(
            incarnation=listener.incarnation,
            main_process=listener.process,
            needed_s=numbers.needed_s or 0.0,
            watchdog_s=numbers.watchdog_s,
        )
        # The time that it needs may be that of the stop which the same message begins.
        self._report_if_changed(listener, MemberEventReported(member_id=listener.member_id, fact=fact))

    def _judge_health(self, listener: _Listener) -> tuple[Health, str]:
        health, detail = notifications.judge_health(listener.state, self._agent.env.clock())
        line = "".join(each if each.isprintable() else " " for each in self._agent.specs.mask_secrets(detail))
        return health, line if len(line) <= MAX_STATUS_LENGTH else f"{line[: MAX_STATUS_LENGTH - 3]}..."

    def _report_if_changed(self, listener: _Listener, *following: MemberEventReported) -> None:
        now, events = self._agent.env.clock(), following
        verdict = notifications.judge_health(listener.state, now)
        is_early = verdict[0] is listener.reported[0] and now < listener.reported_at + STATUS_INTERVAL_S
        if verdict != listener.reported and not is_early:
            listener.reported, listener.reported_at = verdict, now
            health, detail = self._judge_health(listener)
            fact = HealthReported(incarnation=listener.incarnation, health=health, detail=detail)
            events = (MemberEventReported(member_id=listener.member_id, fact=fact), *following)
        if events:
            self._agent.apply_events(*events)

    def _schedule_wake(self) -> None:
        now, times = self._agent.env.clock(), []
        for each in self._listeners.values():
            if each.standby is None:
                times.append(self._find_retry_time(each))
            if (verdict := notifications.judge_health(each.state, now)) != each.reported:
                times.append(each.reported_at + STATUS_INTERVAL_S if verdict[0] is each.reported[0] else now)
            elif (deadline := each.state.watchdog_deadline) is not None and deadline > now:
                times.append(deadline)
        self._agent.call_at(self._check_deadlines, min(times, default=None))
