"""Notifies the service manager above the launcher, systemd for instance, as `core.tree.readiness` decides."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import assert_never

from quaestor_actors.actors.messages.launcher import Changed
from quaestor_actors.actors.messages.view import UNKNOWN
from quaestor_actors.adapters.machine.systemd import Notifier
from quaestor_actors.core.member.state import MemberState
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.tree import readiness
from quaestor_actors.core.tree.child_actors import ActorState
from quaestor_actors.daemon.root.child_plans import BALANCER


class ServiceManager:
    """The launcher's connection to systemd. Without systemd it sends nothing."""

    def __init__(
        self,
        environ: Mapping[str, str],
        spec: ClusterSpec,
        ask_root: Callable[[], None],
        *,
        ready: Callable[[str], None] | None = None,
    ) -> None:
        """Begin with a cluster whose state is unknown.

        Args:
            environ: the launcher's environment, which has systemd's socket.
            spec: the cluster.
            ask_root: asks the root actor for a sign of life.
            ready: gets the status once, at the moment when systemd gets the message that the start is complete.
        """
        self._notifier = Notifier(environ)
        self._ask_root = ask_root
        self._ready = ready
        self._is_wanted = "NOTIFY_SOCKET" in environ or ready is not None
        self._state = readiness.create(
            spec, now=time.monotonic(), watchdog_interval_s=self._notifier.watchdog_interval_s
        )

    @property
    def wake_at(self) -> float | None:
        """When `take(Woken())` is due."""
        return readiness.wake_at(self._state) if self._is_wanted else None

    def take(self, event: readiness.Event) -> None:
        """Handle an event, and send the messages that follow from it."""
        if not self._is_wanted:
            return
        self._state, effects = readiness.decide(self._state, event, time.monotonic())
        for effect in effects:
            match effect:
                case readiness.AnnounceReady(status=status):
                    self._notifier.ready(status)
                    if self._ready is not None:
                        self._ready(status)
                        self._ready = None
                case readiness.NotifyStatus(status=status):
                    self._notifier.status(status)
                case readiness.AskRoot():
                    self._ask_root()
                case readiness.FeedWatchdog():
                    self._notifier.watchdog()
                case _:
                    assert_never(effect)

    def changed(self, change: Changed) -> None:
        """Handle a change that the root has reported."""
        self.take(readiness.RootAnswered())
        if any(actor.name == BALANCER and actor.state == ActorState.RUNNING for actor in change.actors):
            self.take(readiness.BalancerListens())
        if change.agents:
            self.take(readiness.AgentsChanged(is_waiting={each.agent: bool(each.waits_for) for each in change.agents}))
        if change.members:
            # For the manager, a member whose state is unknown does not serve yet.
            states = {
                each.member: MemberState.PENDING if each.state == UNKNOWN else MemberState(each.state)
                for each in change.members
            }
            completed = frozenset(each.member for each in change.members if each.completed)
            self.take(readiness.MembersChanged(states=states, completed=completed))

    def reloading(self) -> None:
        """Notify that the launcher reads the configuration again."""
        self._notifier.reloading()

    def reloaded(self, spec: ClusterSpec) -> None:
        """Notify that the reading is over, and that this specification holds now. It may be the former one."""
        self.take(readiness.ReloadCompleted(spec=spec))

    def stopping(self, status: str) -> None:
        """Notify that the launcher ends in order."""
        self._notifier.stopping(status)
