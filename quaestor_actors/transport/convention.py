"""Tracks which hosts of a cluster are alive, by heartbeats that each host sends to all others.

This replaces Thespian's "convention", its protocol for several hosts. There, hosts know each other only through one
leader, and with several possible leaders they switch between them as leaders come and go. Here there is no leader:
each host's admin sends the others a registration as its heartbeat, and drops hosts that are silent for a while.

Actors that have called `Actor.notifyOnSystemRegistrationChanges` are notified when a host joins, leaves, or changes
its capabilities. Each heartbeat has its sender's capabilities, so `createActor` with requirements works.
"""

from __future__ import annotations

from datetime import timedelta
from functools import lru_cache
from typing import Any

from thespian.actors import ActorAddress, ActorSystemConventionUpdate
from thespian.system.admin import convention as stock
from thespian.system.messages.convention import ConventionDeRegister, ConventionRegister
from thespian.system.timing import ExpirationTimer, currentTime
from thespian.system.transport import SendStatus, TransmitIntent
from thespian.system.transport.TCPTransport import TCPTransport

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.core import wire_message
from quaestor_actors.core.hosts.capabilities import (
    CLEAN_SHUTDOWN_CAPABILITY,
    CONNECTION_REFUSED_CAPABILITY,
    HOST_NAME_CAPABILITY,
    Capabilities,
)
from quaestor_actors.transport import settings

START_ID_CAPABILITY = "Quaestor Start"
"""Its value differs between two starts of the same host."""

HEARTBEAT_INTERVAL = timedelta(seconds=0.5)
HEARTBEAT_TIMEOUT = timedelta(seconds=1.6)
"""Three intervals and a tenth of a second. All hosts must know of a loss within two seconds, also on a busy machine."""

STALL_THRESHOLD_S = 0.25
"""This host has stalled if its check of the heartbeats is so late.

After a stall, other hosts may seem silent only because this host has not read their latest heartbeats yet.
"""

STALL_GRACE_PERIOD = 2 * HEARTBEAT_INTERVAL
"""Silent hosts get this extra time after a stall, whose cause may have delayed them, too."""

EXCUSED_WAITS = 0.8
"""The share of this process's waits for a CPU that does not count as the silence of other hosts.

It can neither read nor acknowledge their heartbeats meanwhile. With less than 1, even a starved host notices a loss.
"""

MAX_REJECTIONS = 3
"""After so many heartbeats in a row, a host counts as refusing this one. A host that is stopping may reject one."""


class Convention(stock.LocalConventionState):  # type: ignore[misc]  # Thespian has no type information
    """It takes the place of Thespian's own state. Its methods return the messages to send."""

    def __init__(self, address: ActorAddress, capabilities: Capabilities, *arguments: Any) -> None:
        super().__init__(address, capabilities, *arguments)
        self._conventionAddress = [None]
        # The administrator sleeps until this timer expires, and reads it again only then.
        self._conventionRegistration = ExpirationTimer(HEARTBEAT_INTERVAL)
        self._checked_at = currentTime()
        self._waited_s = _read_cpu_wait_s()
        self._rejections: dict[str, int] = {}
        """The number of heartbeats in a row that each other host has rejected."""
        self._notices: list[ActorSystemConventionUpdate] = []
        """For subscribed actors: a host rejects our heartbeats, or no longer does."""

    @property
    def _peers(self) -> list[ActorAddress]:
        return [each for each in _parse_addresses(settings.get_access().peer_admin_addresses) if each != self.myAddress]

    def isConventionLeader(self) -> bool:  # noqa: N802 - Thespian's name
        """Every host is its own leader."""
        return True

    def setup_convention(self, activation: bool = False) -> list[TransmitIntent]:  # noqa: FBT001, FBT002 - Thespian's signature
        """Send a heartbeat to every other host. Thespian also calls this when our capabilities have changed."""
        self._has_been_activated |= activation
        self._conventionRegistration = ExpirationTimer(HEARTBEAT_INTERVAL)
        for removed in self._rejections.keys() - map(str, self._peers):
            del self._rejections[removed]
        return [self._build_heartbeat(peer, first=self._conventionMembers.find(peer) is None) for peer in self._peers]

    def got_convention_register(self, message: ConventionRegister) -> list[Any]:
        """Handle another host's heartbeat, and answer at once if that host does not know this one yet."""
        peer, answers = message.adminAddress, []
        if peer not in self._peers:
            # The other host's configuration has this host, but ours does not have the other one.
            return []
        known = self._conventionMembers.find(peer)
        # A restarted host may have received our heartbeat before it sent its own. Then `firstTime` is not set, although
        # the host has started again.
        if known is not None and _start_id(known.remoteCapabilities) != _start_id(message.capabilities):
            answers += self._remote_system_cleanup(peer)
            known = None
        has_changed = known is None or known.remoteCapabilities != message.capabilities
        if known is None:
            known = stock.ConventionMemberData(peer, message.capabilities)
            self._conventionMembers.add(peer, known)
        known.remoteCapabilities = message.capabilities
        known.registryValid = ExpirationTimer(HEARTBEAT_TIMEOUT)
        known.is_pardoned = False
        if message.firstTime:
            answers.append(self._build_heartbeat(peer, first=False))
        if has_changed:
            answers += self._notifications_of(ActorSystemConventionUpdate(peer, message.capabilities, True))  # noqa: FBT003 - Thespian's signature
        return answers

    def got_convention_deregister(self, message: ConventionDeRegister) -> list[Any]:
        """Handle a host's deregistration, and tell the registered handlers that it left on purpose."""
        known = self._conventionMembers.find(message.adminAddress)
        if known is not None:
            known.remoteCapabilities = {**known.remoteCapabilities, CLEAN_SHUTDOWN_CAPABILITY: True}
        return list(super().got_convention_deregister(message))

    def check_convention(self) -> list[Any]:
        """Drop silent hosts, and send heartbeats to the others when they are due."""
        self._excuse_cpu_waits()
        now = currentTime()
        if now - self._checked_at > HEARTBEAT_INTERVAL.total_seconds() + STALL_THRESHOLD_S:
            self._pardon(now)
        self._checked_at = now
        sends = self._convention_leader_checks(now)
        if self._conventionRegistration.view(now).expired():
            sends = [*sends, *self.setup_convention()]
        refusals, self._notices = self._notices, []
        unknown = (each for each in refusals if self._conventionMembers.find(each.remoteAdminAddress) is None)
        return [*sends, *(intent for each in unknown for intent in self._notifications_of(each))]

    def _excuse_cpu_waits(self) -> None:
        before_s, self._waited_s = self._waited_s, _read_cpu_wait_s()
        excused_s = EXCUSED_WAITS * (self._waited_s - before_s)
        for member in self._conventionMembers.values():
            member.registryValid._time_to_quit += excused_s  # noqa: SLF001 - no public way

    def _pardon(self, now: float) -> None:
        """Give each host with an overdue heartbeat more time, once, because this host itself has stalled."""
        for member in self._conventionMembers.values():
            if member.registryValid.view(now).expired() and not member.is_pardoned:
                member.is_pardoned = True
                member.registryValid = ExpirationTimer(STALL_GRACE_PERIOD)

    def convention_inattention_delay(self, now: float) -> Any:
        """Return the time until the next heartbeat must be sent or is overdue, to limit the admin's sleep."""
        ends = [member.registryValid.view(now) for member in self._conventionMembers.values()]
        return min([self._conventionRegistration.view(now), *ends])

    def exit_convention(self) -> list[TransmitIntent]:
        farewell = ConventionDeRegister(self.myAddress)
        known = [member.remoteAddress for member in self._conventionMembers.values()]
        return [TransmitIntent(peer, farewell, maxPeriod=HEARTBEAT_INTERVAL) for peer in known]

    def _build_heartbeat(self, peer: ActorAddress, *, first: bool) -> TransmitIntent:
        # A heartbeat that cannot be delivered is useless when the next one is due, so it expires.
        message = ConventionRegister(self.myAddress, dict(self.capabilities), first)
        return TransmitIntent(peer, message, self._on_sent, self._on_sent, maxPeriod=HEARTBEAT_INTERVAL)

    def _on_sent(self, result: Any, heartbeat: TransmitIntent) -> None:
        """Count the heartbeats in a row that a host has rejected, and queue a notification from the threshold on.

        Every further rejection is notified too, because an actor may have subscribed since the last one. So is the
        first heartbeat that is not rejected.
        """
        peer = heartbeat.targetAddr
        before = self._rejections.get(str(peer), 0)
        is_turned_away = result != SendStatus.Sent and getattr(heartbeat, "is_turned_away", False)
        count = self._rejections[str(peer)] = before + 1 if is_turned_away else 0
        if max(before, count) >= MAX_REJECTIONS:
            self._notices.append(
                ActorSystemConventionUpdate(peer, {CONNECTION_REFUSED_CAPABILITY: is_turned_away}, False)  # noqa: FBT003 - Thespian's signature
            )


def build_capabilities(*, start_id: str, host: str) -> Capabilities:
    return {
        START_ID_CAPABILITY: start_id,
        HOST_NAME_CAPABILITY: host,
        wire_message.PROTOCOL_VERSIONS_CAPABILITY: wire_message.SUPPORTED_PROTOCOL_VERSIONS,
    }


def install() -> None:
    """Make all actor systems that are started from now on use this convention."""
    stock.LocalConventionState = Convention


def _read_cpu_wait_s() -> float:
    return proc_stat.read_cpu_wait_s("/proc/self")


@lru_cache(maxsize=1)
def _parse_addresses(texts: tuple[str, ...]) -> tuple[ActorAddress, ...]:
    return tuple(map(TCPTransport.getAddressFromString, texts))


def _start_id(capabilities: Capabilities) -> object:
    return capabilities.get(START_ID_CAPABILITY)
