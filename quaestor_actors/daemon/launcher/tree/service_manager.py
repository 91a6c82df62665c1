"""Notifies systemd, or another service manager, of the cluster's readiness and status.

The decisions are in `core.tree.readiness`.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import assert_never

from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.actors.messages.view import UNKNOWN_MEMBER_STATE, MemberView
from quaestor_actors.adapters.machine.systemd import SystemdNotifier
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.states import ActorState, MemberState
from quaestor_actors.core.tree import readiness
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.root.child_plans import BALANCER


class ServiceManager:
    def __init__(
        self,
        environ: Mapping[str, str],
        spec: ClusterSpec,
        callbacks: Callbacks,
        ping_root: Callable[[], None],
        on_ready: Callable[[str], None] | None = None,
    ) -> None:
        """`on_ready` gets the status once, when systemd would learn that the start is complete."""
        self._systemd = SystemdNotifier(environ)
        self._callbacks, self._ping_root, self._on_ready = callbacks, ping_root, on_ready
        self._is_enabled = "NOTIFY_SOCKET" in environ or on_ready is not None
        self.begin_startup(spec)

    def begin_startup(self, spec: ClusterSpec) -> None:
        interval_s = self._systemd.watchdog_interval_s
        self._state = readiness.create_readiness(spec, now=time.monotonic(), watchdog_interval_s=interval_s)
        self._callbacks.call_in(self._on_timer, 0)

    def _on_timer(self) -> None:
        self.handle(readiness.TimePassed())

    def handle(self, event: readiness.Event) -> None:
        if not self._is_enabled:
            return
        self._state, effects = readiness.decide_readiness(self._state, event, time.monotonic())
        self._callbacks.call_at(self._on_timer, readiness.find_next_deadline(self._state))
        for effect in effects:
            match effect:
                case readiness.AnnounceReady(status=status):
                    self._systemd.notify_ready(status)
                    if self._on_ready is not None:
                        self._on_ready(status)
                        self._on_ready = None
                case readiness.NotifyStatus(status=status):
                    self._systemd.notify_status(status)
                case readiness.PingRoot():
                    self._ping_root()
                case readiness.FeedWatchdog():
                    self._systemd.ping_watchdog()
                case _:
                    assert_never(effect)

    def on_tree_changed(self, change: TreeChanged) -> None:
        self.handle(readiness.RootMessageReceived())
        if any(actor.name == BALANCER and actor.state == ActorState.RUNNING for actor in change.actors):
            self.handle(readiness.BalancerStarted())
        if change.agents or change.removed_agents:
            self.handle(
                readiness.WaitsChanged(
                    is_waiting={each.agent: bool(each.waits_for) for each in change.agents}
                    | dict.fromkeys(change.removed_agents, False)
                )
            )
        if change.members or change.gone:
            states = {each.member: _choose_state(each) for each in change.members}
            completed = frozenset(each.member for each in change.members if each.counts_as_completed)
            resting = frozenset(each.member for each in change.members if each.is_resting)
            self.handle(
                readiness.MemberStatesChanged(states=states, completed=completed, resting=resting, gone=change.gone)
            )

    def notify_reloading(self) -> None:
        self._systemd.notify_reloading()

    def notify_reloaded(self, spec: ClusterSpec) -> None:
        """End a reload, also one after which the same specification is in force."""
        self.handle(readiness.ReloadCompleted(spec=spec))

    def notify_stopping(self, status: str) -> None:
        self._systemd.notify_stopping(status)


def _choose_state(member: MemberView) -> MemberState:
    if member.is_excused:
        return MemberState.FAILED
    is_unfinished = member.state == UNKNOWN_MEMBER_STATE or member.is_running_step
    return MemberState.STARTING if is_unfinished else MemberState(member.state)
