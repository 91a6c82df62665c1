"""Thespian's convention without a leader: every host registers with every other host, and no host is special.

A stock convention has one leader, and its members know each other only through the leader. With several possible
leaders the members change sides as leaders come and go. Here each administrator treats the others as its members. It
registers with each of them again and again, and drops hosts that are silent for a while. It notifies its handlers (see
`Actor.notifyOnSystemRegistrationChanges`) when a host comes, goes, or changes its capabilities. Each registration has
the capabilities of its sender, so `createActor` with requirements works, too.
"""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from thespian.actors import ActorAddress, ActorSystemConventionUpdate
from thespian.system.admin import convention as stock
from thespian.system.messages.convention import ConventionDeRegister, ConventionRegister
from thespian.system.timing import ExpirationTimer, currentTime
from thespian.system.transport import SendStatus, TransmitIntent
from thespian.system.transport.TCPTransport import TCPTransport

from quaestor_actors.core import crossing
from quaestor_actors.core.hosts.membership import FAREWELL, HOST, REFUSAL

PEERS = "Quaestor Peers"
"""The capability with the administrators of the other hosts, each as `host:port`."""

START = "Quaestor Start"
"""The capability that differs between two starts of the same host."""

GREETING_PERIOD = timedelta(seconds=0.5)
"""The interval at which each host greets every other host."""

SILENCE = timedelta(seconds=1.6)
"""A host that is silent for so long is lost: three missing greetings, and a tenth of a second.

All hosts must know of a loss within two seconds. This leaves 0.4 s for a busy machine.
"""

STALL_S = 0.25
"""An administrator whose check is so much too late stood still, and has not read the greetings that came meanwhile."""

PARDON = 2 * GREETING_PERIOD
"""The time of two greetings. They may be late, too: the cause that stopped this host may have stopped the others."""

REFUSALS = 3
"""A host refuses this one if it turns away so many greetings in a row. One that ends may turn away a single one."""


class Convention(stock.LocalConventionState):  # type: ignore[misc]  # Thespian has no type information
    """The other hosts as one administrator knows them. This class replaces Thespian's own.

    Its methods return the messages to send.
    """

    def __init__(self, address: ActorAddress, capabilities: dict[str, Any], *arguments: Any) -> None:
        """Begin alone. The arguments are Thespian's."""
        super().__init__(address, capabilities, *arguments)
        self._conventionAddress = [None]
        self._peers = _peers(capabilities, address)
        # The administrator sleeps until this timer expires, and reads it again only then.
        self._conventionRegistration = ExpirationTimer(GREETING_PERIOD)
        self._checked_at = currentTime()
        self._turned_away: dict[str, int] = {}
        """For each other host, how many greetings in a row it has turned away."""
        self._refusals: list[ActorSystemConventionUpdate] = []
        """What the handlers have yet to get about them."""

    def isConventionLeader(self) -> bool:  # noqa: N802 - Thespian's name
        """Return True: no other host leads this administrator."""
        return True

    def setup_convention(self, activation: bool = False) -> list[TransmitIntent]:  # noqa: FBT001, FBT002 - Thespian's signature
        """Greet every other host. Thespian also calls this when our capabilities have changed."""
        self._has_been_activated |= activation
        self._conventionRegistration = ExpirationTimer(GREETING_PERIOD)
        return [self._greeting(peer, first=self._conventionMembers.find(peer) is None) for peer in self._peers]

    def got_convention_register(self, message: ConventionRegister) -> list[Any]:
        """Handle a greeting; answer at once if its sender does not know us yet."""
        peer, answers = message.adminAddress, []
        if peer not in self._peers:
            # The other host's configuration has this host, but ours does not have the other one.
            return []
        known = self._conventionMembers.find(peer)
        # A restarted host may have received our greeting before it sent its own. Then `firstTime` is not set, although
        # the host has started again.
        if known is not None and _start_of(known.remoteCapabilities) != _start_of(message.capabilities):
            answers += self._remote_system_cleanup(peer)
            known = None
        has_changed = known is None or known.remoteCapabilities != message.capabilities
        if known is None:
            known = stock.ConventionMemberData(peer, message.capabilities)
            self._conventionMembers.add(peer, known)
        known.remoteCapabilities = message.capabilities
        known.registryValid = ExpirationTimer(SILENCE)
        known.is_pardoned = False
        if message.firstTime:
            answers.append(self._greeting(peer, first=False))
        if has_changed:
            answers += self._notifications_of(ActorSystemConventionUpdate(peer, message.capabilities, True))  # noqa: FBT003 - Thespian's signature
        return answers

    def got_convention_deregister(self, message: ConventionDeRegister) -> list[Any]:
        """Handle a farewell, and mark it as one for the handlers."""
        known = self._conventionMembers.find(message.adminAddress)
        if known is not None:
            known.remoteCapabilities = {**known.remoteCapabilities, FAREWELL: True}
        return list(super().got_convention_deregister(message))

    def check_convention(self) -> list[Any]:
        """Drop silent hosts, and greet the others when it is time to."""
        now = currentTime()
        if now - self._checked_at > GREETING_PERIOD.total_seconds() + STALL_S:
            self._pardon(now)
        self._checked_at = now
        sends = self._convention_leader_checks(now)
        if self._conventionRegistration.view(now).expired():
            sends = [*sends, *self.setup_convention()]
        refusals, self._refusals = self._refusals, []
        unknown = (each for each in refusals if self._conventionMembers.find(each.remoteAdminAddress) is None)
        return [*sends, *(intent for each in unknown for intent in self._notifications_of(each))]

    def _pardon(self, now: float) -> None:
        """Give hosts that seem silent some more time, because this host stood still."""
        for member in self._conventionMembers.values():
            if member.registryValid.view(now).expired() and not member.is_pardoned:
                member.is_pardoned = True
                member.registryValid = ExpirationTimer(PARDON)

    def convention_inattention_delay(self, now: float) -> Any:
        """Return how long the administrator may sleep."""
        ends = [member.registryValid.view(now) for member in self._conventionMembers.values()]
        return min([self._conventionRegistration.view(now), *ends])

    def exit_convention(self) -> list[TransmitIntent]:
        """Send a farewell to all known hosts."""
        farewell = ConventionDeRegister(self.myAddress)
        known = [member.remoteAddress for member in self._conventionMembers.values()]
        return [TransmitIntent(peer, farewell, maxPeriod=GREETING_PERIOD) for peer in known]

    def _greeting(self, peer: ActorAddress, *, first: bool) -> TransmitIntent:
        # A greeting that cannot be delivered is useless when the next one is due, so it expires.
        message = ConventionRegister(self.myAddress, dict(self.capabilities), first)
        return TransmitIntent(peer, message, self._count_refusal, self._count_refusal, maxPeriod=GREETING_PERIOD)

    def _count_refusal(self, result: Any, greeting: TransmitIntent) -> None:
        """Report each greeting that a host refuses, as a handler may be new, and the first one after them."""
        peer = greeting.targetAddr
        before = self._turned_away.get(str(peer), 0)
        is_turned_away = result != SendStatus.Sent and getattr(greeting, "is_turned_away", False)
        count = self._turned_away[str(peer)] = before + 1 if is_turned_away else 0
        if max(before, count) >= REFUSALS:
            self._refusals.append(ActorSystemConventionUpdate(peer, {REFUSAL: is_turned_away}, False))  # noqa: FBT003 - Thespian's signature


def capabilities_of(*, peers: tuple[str, ...], start: str, host: str) -> dict[str, Any]:
    """Return the capabilities that an administrator needs for a convention.

    Args:
        peers: The administrators of the other hosts, each as `host:port`.
        start: A value that differs between two starts of the same host.
        host: The name of this host.
    """
    return {PEERS: list(peers), START: start, HOST: host, crossing.CAPABILITY: crossing.SPOKEN}


def install() -> None:
    """Make all actor systems that are started from now on use this convention."""
    stock.LocalConventionState = Convention


def _peers(capabilities: dict[str, Any], own: ActorAddress) -> list[ActorAddress]:
    addresses = [TCPTransport.getAddressFromString(text) for text in capabilities.get(PEERS, ())]
    return [address for address in addresses if address != own]


def _start_of(capabilities: dict[str, Any]) -> Any:
    return capabilities.get(START)
