"""Listens to the members of an agent with `probe: notify`, and turns their messages into health reports.

The supervisor and the standby both hold each socket, so the death of either loses no message.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from math import inf

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.agent.host_watch import Reaper
from quaestor_actors.adapters.members import notify_standby
from quaestor_actors.core.agent.launch import LaunchSpec, build_launch_spec
from quaestor_actors.core.agent.state import ToMember
from quaestor_actors.core.member import notifications
from quaestor_actors.core.member.state import Health, HealthReported, Member, SettingsAnnounced, to_member_id
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.probe import ProbeKind
from quaestor_actors.core.process_id import ProcessId

STATUS_INTERVAL_S = 0.5
"""The least time between two reports that differ only in the member's status. Some programs send one for each task."""
RECONNECT_INTERVAL_S = 1.0
MAX_STATUS_LENGTH = 200
_MAX_WAITING_MESSAGES = 512
"""The most that a socket holds, by the highest usual net.unix.max_dgram_qlen."""


@dataclass(slots=True, kw_only=True)
class _Listener:
    """The socket of one process, and what the process has said."""

    name: str
    member_id: str
    incarnation: int
    process: ProcessId
    is_main_only: bool
    state: notifications.NotifiedState
    reported: tuple[Health | None, str]
    reported_at: float = -inf
    bound: socket.socket | None = None
    """None until the standby has sent it."""
    standby: socket.socket | None = None
    reconnect_at: float = -inf


class Notifications:
    def __init__(self, agent: AgentContext) -> None:
        self._agent = agent
        self._listeners: dict[str, _Listener] = {}
        """By environment tag."""
        self._new_sockets: dict[str, socket.socket] = {}
        """Of the processes that were just started, and that the agent's state does not have yet."""
        self._has_warned = False

    def open_socket(self, tag: str, launch: LaunchSpec) -> Mapping[str, str]:
        """Return the variables that name it to a process that is about to start, or raise `OSError`."""
        name = notify_standby.build_socket_name(tag)
        bound = self._new_sockets[tag] = notify_standby.open_socket(name, is_abstract=launch.is_notify_socket_abstract)
        variables = {"NOTIFY_SOCKET": notify_standby.get_address(bound)}
        if launch.watchdog_s:
            variables["WATCHDOG_USEC"] = str(max(1, round(launch.watchdog_s * notifications.MICROSECONDS_PER_S)))
        return variables

    def report_health(self, member: Member) -> ToMember:
        """Also if it has not changed."""
        return ToMember(member.member_id, self._judge(self._listeners.get(self._tag(member)) or self._listen(member)))

    def sync(self) -> None:
        """Listen to exactly those processes of the agent's state that were started with `probe: notify`."""
        specs = filter(None, (self._agent.plan.spec, self._agent.plan.previous_spec))
        if not (self._listeners or self._new_sockets or any(each.probe.kind is ProbeKind.NOTIFY for each in specs)):
            return
        ended = set(self._listeners)
        for member in self._agent.state.all_processes:
            if member.process is None or member.foreign:
                continue
            ended.discard(tag := self._tag(member))
            if tag in self._listeners:
                # A successor takes the name of its member.
                self._listeners[tag].member_id = member.member_id
            elif self._agent.find_spec(member).probe.kind is ProbeKind.NOTIFY:
                self._listen(member)
        self._close(ended, notify_standby.discard_socket)
        self._schedule()

    def read_last_messages(self, process: ProcessId) -> None:
        """A main process that has exited may have named another one in its place."""
        for listener in [each for each in self._listeners.values() if each.process == process]:
            for _ in range(_MAX_WAITING_MESSAGES):
                if not self._read(listener):
                    break
            self._schedule()

    def close(self) -> None:
        """The standby then reads the sockets of the processes that still run."""
        self._close(set(self._listeners), socket.socket.close)

    def _close(self, tags: set[str], close: Callable[[socket.socket], None]) -> None:
        for listener in map(self._listeners.pop, tags):
            for each in filter(None, (listener.bound, listener.standby)):
                self._agent.unwatch(each.fileno())
                close(each)
            listener.bound = listener.standby = None
        while self._new_sockets:
            # Their starts have failed.
            notify_standby.discard_socket(self._new_sockets.popitem()[1])

    def _tag(self, member: Member) -> str:
        return self._agent.tag_process(member.member_id, member.incarnation, member.port)

    def _listen(self, member: Member) -> _Listener:
        assert member.process is not None  # noqa: S101 - only a process is checked
        tag, number = self._tag(member), MemberName.parse(to_member_id(member.member_id)).number
        launch = build_launch_spec(self._agent.find_spec(member), number)
        # Of a process whose settings are lost, nobody knows whether it was told about a watchdog.
        are_settings_known = launch.fingerprint == member.fingerprint
        watchdog_s = launch.watchdog_s if are_settings_known else 0.0
        listener = self._listeners[tag] = _Listener(
            name=notify_standby.build_socket_name(tag),
            member_id=member.member_id,
            incarnation=member.incarnation,
            process=member.process,
            is_main_only=launch.only_main_may_notify and are_settings_known,
            state=notifications.restore_notified_state(member, watchdog_s=watchdog_s, now=self._agent.env.clock()),
            reported=(member.health, member.check),
        )
        if (bound := self._new_sockets.pop(tag, None)) is not None:
            self._watch(listener, bound)
        self._connect(listener)
        return listener

    def _watch(self, listener: _Listener, bound: socket.socket) -> None:
        listener.bound = bound
        self._agent.watch(bound.fileno(), partial(self._on_readable, listener))

    # Messages

    def _on_readable(self, listener: _Listener) -> None:
        self._read(listener)
        self._schedule()

    def _read(self, listener: _Listener) -> bool:
        """Handle one message, if there is any. It stays in the socket until the state is saved, in case of a crash."""
        if listener.bound is None:
            return False
        read = partial(notify_standby.read_message, listener.bound, is_main_only=listener.is_main_only)
        if (message := read(listener.process.pid, should_remove=False)) is None:
            return False
        if not message and listener.is_main_only:
            listener.state = replace(listener.state, has_ignored_helper=True)
        self._apply(listener, message)
        if listener.bound is not None:
            read(listener.process.pid, should_remove=True)
        return True

    def _apply(self, listener: _Listener, message: str) -> None:
        before, numbers = (listener.state.is_ready, listener.process), notifications.parse_announcement(message)
        listener.state = notifications.apply_notification(listener.state, message, self._agent.env.clock())
        if numbers.main_pid and numbers.main_pid != listener.process.pid:
            listener.process = self._agent.follow_main_process(listener.member_id, numbers.main_pid) or listener.process
        if before != (listener.state.is_ready, listener.process):
            self._update_standby(listener)
        if numbers == notifications.Announcement():
            self._report_if_changed(listener)
            return
        event = SettingsAnnounced(listener.incarnation, listener.process, numbers.needed_s or 0.0, numbers.watchdog_s)
        # The time that it needs may be that of the stop which the same message begins.
        self._report_if_changed(listener, ToMember(listener.member_id, event))

    def _judge(self, listener: _Listener) -> HealthReported:
        health, detail = notifications.judge_health(listener.state, self._agent.env.clock())
        line = "".join(each if each.isprintable() else " " for each in self._agent.specs.mask_secrets(detail))
        line = line if len(line) <= MAX_STATUS_LENGTH else f"{line[: MAX_STATUS_LENGTH - 3]}..."
        return HealthReported(listener.incarnation, health, line)

    def _report_if_changed(self, listener: _Listener, *following: ToMember) -> None:
        now = self._agent.env.clock()
        verdict = notifications.judge_health(listener.state, now)
        is_early = verdict[0] is listener.reported[0] and now < listener.reported_at + STATUS_INTERVAL_S
        if verdict != listener.reported and not is_early:
            listener.reported, listener.reported_at = verdict, now
            self._agent.apply_events(ToMember(listener.member_id, self._judge(listener)), *following)
        elif following:
            self._agent.apply_events(*following)

    def _schedule(self) -> None:
        now, times = self._agent.env.clock(), []
        for each in self._listeners.values():
            if each.standby is None:
                times.append(each.reconnect_at)
            if (verdict := notifications.judge_health(each.state, now)) != each.reported:
                times.append(each.reported_at + STATUS_INTERVAL_S if verdict[0] is each.reported[0] else now)
            elif (deadline := each.state.watchdog_deadline) is not None and deadline > now:
                times.append(deadline)
        self._agent.call_at(self._check_deadlines, min(times, default=None))

    def _check_deadlines(self) -> None:
        """Report missed watchdog times and delayed statuses, and connect again to a standby that has ended."""
        now = self._agent.env.clock()
        for tag, listener in list(self._listeners.items()):
            if tag in self._listeners and listener.standby is None and now >= listener.reconnect_at:
                self._connect(listener)
            # This process may have been held up, while the member was not.
            if tag in self._listeners and not self._read(listener):
                self._report_if_changed(listener)
        self._schedule()

    # The standby

    def _connect(self, listener: _Listener) -> None:
        listener.reconnect_at = self._agent.env.clock() + RECONNECT_INTERVAL_S
        if listener.bound is None:
            # This works only if the standby has died together with the previous supervisor.
            with suppress(OSError):
                self._watch(listener, notify_standby.reopen_socket(listener.name))
        try:
            listener.standby = notify_standby.connect(
                str(self._agent.state_path.parent), listener.process, listener.name, listener.bound, self._reap_later
            )
        except OSError as error:
            if not self._has_warned:
                self._agent.log.warning("cannot reach the standby for the members' notifications: %s", error)
            self._has_warned = True
            return
        self._has_warned = False
        self._update_standby(listener)
        self._agent.watch(listener.standby.fileno(), partial(self._on_standby_answer, listener, listener.standby))

    def _reap_later(self, pid: int) -> None:
        standby = self._agent.env.processes.watch_child(pid)
        self._agent.get_shared_part(Reaper).reap_later(standby, "the standby for the members' notifications")

    def _update_standby(self, listener: _Listener) -> None:
        if listener.standby is not None:
            speaker = listener.process.pid if listener.is_main_only else None
            notify_standby.update(listener.standby, is_ready=listener.state.is_ready, only_speaker=speaker)

    def _on_standby_answer(self, listener: _Listener, connection: socket.socket) -> None:
        bound, was_ready = notify_standby.receive_socket(connection)
        if bound is not None:
            self._watch(listener, bound)
            if was_ready and not listener.state.is_ready:
                # Its state file was lost, and it will not say so again.
                self._apply(listener, "READY=1")
            return
        self._agent.unwatch(connection.fileno())
        connection.close()
        listener.standby = None
        self._schedule()
