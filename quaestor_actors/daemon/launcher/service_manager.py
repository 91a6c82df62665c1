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
from quaestor_actors.daemon.launcher.event_source import EventSource
from quaestor_actors.daemon.root.child_plans import BALANCER


class ServiceManagerNotifier(EventSource):
    """Sends the cluster's readiness, status and watchdog pings to systemd.

    Without systemd it sends nothing.
    """

    def __init__(
        self,
        environ: Mapping[str, str],
        spec: ClusterSpec,
        ping_root: Callable[[], None],
        *,
        on_ready: Callable[[str], None] | None = None,
    ) -> None:
        """Create the notifier for a cluster that is not ready yet.

        Args:
            environ: the launcher's environment, which has systemd's socket.
            spec: the cluster.
            ping_root: asks the root actor for a sign of life.
            on_ready: gets the status once, at the moment when systemd gets the message that the start is complete.
        """
        self._notifier = SystemdNotifier(environ)
        self._send_ping_to_root_actor = ping_root
        self._on_cluster_ready = on_ready
        self._is_enabled = "NOTIFY_SOCKET" in environ or on_ready is not None
        self.begin_startup(spec)

    def begin_startup(self, spec: ClusterSpec) -> None:
        """Begin to wait for the members of the specification with which the cluster starts."""
        self._readiness_state = readiness.create_readiness(
            spec, now=time.monotonic(), watchdog_interval_s=self._notifier.watchdog_interval_s
        )

    @property
    def wake_at(self) -> float | None:
        """The monotonic time at which the next notification to systemd may be due, or None if none is."""
        return readiness.find_next_deadline(self._readiness_state) if self._is_enabled else None

    def tick(self) -> None:
        """Send the notifications to systemd that are due."""
        self.handle_event(readiness.TimePassed())

    def handle_event(self, event: readiness.Event) -> None:
        """Update the cluster's readiness with an event, and send systemd the resulting notifications."""
        if not self._is_enabled:
            return
        self._readiness_state, effects = readiness.decide_readiness(self._readiness_state, event, time.monotonic())
        for effect in effects:
            match effect:
                case readiness.AnnounceReady(status=status):
                    self._notifier.notify_ready(status)
                    if self._on_cluster_ready is not None:
                        self._on_cluster_ready(status)
                        self._on_cluster_ready = None
                case readiness.NotifyStatus(status=status):
                    self._notifier.notify_status(status)
                case readiness.PingRoot():
                    self._send_ping_to_root_actor()
                case readiness.FeedWatchdog():
                    self._notifier.ping_watchdog()
                case _:
                    assert_never(effect)

    def handle_tree_change(self, change: TreeChanged) -> None:
        """Update the cluster's readiness with a change of members, agents or actors that the root reported."""
        self.handle_event(readiness.RootMessageReceived())
        if any(actor.name == BALANCER and actor.state == ActorState.RUNNING for actor in change.actors):
            self.handle_event(readiness.BalancerStarted())
        if change.agents or change.removed_agents:
            self.handle_event(
                readiness.WaitsChanged(
                    is_waiting={each.agent: bool(each.waits_for) for each in change.agents}
                    | dict.fromkeys(change.removed_agents, False)
                )
            )
        if change.members or change.gone:
            states = {each.member: _choose_state_for_readiness(each) for each in change.members}
            completed = frozenset(each.member for each in change.members if each.counts_as_completed)
            resting = frozenset(each.member for each in change.members if each.is_resting)
            self.handle_event(
                readiness.MemberStatesChanged(states=states, completed=completed, resting=resting, gone=change.gone)
            )

    def notify_reloading(self) -> None:
        """Notify systemd that the launcher is reloading the configuration."""
        self._notifier.notify_reloading()

    def notify_reloaded(self, spec: ClusterSpec) -> None:
        """Notify systemd that the reload has finished, with the given specification in force.

        It may be the previous one.
        """
        self.handle_event(readiness.ReloadCompleted(spec=spec))

    def notify_stopping(self, status: str) -> None:
        """Notify systemd that the launcher is shutting down gracefully."""
        self._notifier.notify_stopping(status)


def _choose_state_for_readiness(member: MemberView) -> MemberState:
    if member.is_excused:
        return MemberState.FAILED
    is_unfinished = member.state == UNKNOWN_MEMBER_STATE or member.is_running_step
    return MemberState.STARTING if is_unfinished else MemberState(member.state)
