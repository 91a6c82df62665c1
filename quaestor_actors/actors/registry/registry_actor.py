"""The registry: it knows at which locations all services run, and tells the balancers.

A supervisor registers a member when `actors/agent/prober.py` finds that it serves, and deregisters it when it ends.
Each such message takes the path `receive`, `_update`, `_publish`, `_notify`. `core/registry/local_registry.py` decides
what it changes. Read `adapters/balancing/balancer.py` next, which gets the changes.

A new registry knows nothing, so every supervisor announces its members again. Only when all have done so do the
balancers get a *snapshot*, which replaces what they know. So a crash of the registry takes no location from a client.

Without etcd that is all. `etcd_registry_actor.py` puts the store between `_publish` and `_notify`.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import Any

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import ProcessActor, TreeActor
from quaestor_actors.actors.carrier import CarriedActor
from quaestor_actors.actors.messages.hosts import ForwardedRequest
from quaestor_actors.actors.messages.operator import RegistryReply, RegistryRequest
from quaestor_actors.actors.messages.registry import (
    STATIC_REGISTRATIONS_OWNER,
    AnnounceRegistrations,
    DeregisterLocations,
    RegisterLocations,
    RegistryChanged,
    RegistryStatusReported,
    StartRegistry,
    SubscribeToRegistry,
)
from quaestor_actors.actors.messages.supervision import StopActor
from quaestor_actors.actors.messages.view import RegistrationView, RegistryView
from quaestor_actors.actors.registry.peer_services import PeerServices
from quaestor_actors.core.location import Location, Registration
from quaestor_actors.core.registry import local_registry
from quaestor_actors.core.registry.local_registry import FIRST_SNAPSHOT_TIMEOUT_S, LocalRegistry
from quaestor_actors.core.states import StoreConnectionState

LATE_MESSAGE_TIMEOUT_S = 30.0
"""At least so long, the last messages of a replaced supervisor are recognised and ignored."""
MAX_LOGGED_AGENTS = 3
MIN_REPORT_INTERVAL_S = 0.5
MAX_REGISTRATIONS_PER_MESSAGE = 2000
"""It keeps a message well below the largest frame."""
PEERS_OWNER = "groups of services"
"""Owns the registrations of the services that have joined a group."""


class _Registry(TreeActor):
    _plan: StartRegistry
    _peers: PeerServices

    def __init__(self) -> None:
        super().__init__()
        self._registry = LocalRegistry()
        self._subscribers: list[ActorAddress] = []
        self._is_publishing = False
        self._has_sent_snapshot = False
        self._connections: dict[str, int] = {}
        """The highest number that the supervisors of each agent have sent."""
        self._recent_senders: set[str] = set()
        self._list_requests: list[ForwardedRequest] = []
        self._reported: RegistryView | None = None
        self._is_report_scheduled = False

    def receive(self, message: Any, _sender: ActorAddress) -> None:
        match message:
            case StartRegistry():
                self._start(message)
            case AnnounceRegistrations() | RegisterLocations() | DeregisterLocations() if not self._admit(message):
                self.log.info("ignoring a supervisor of %s that was replaced meanwhile", message.owner)
            case AnnounceRegistrations():
                self._on_announcement(message)
            case RegisterLocations():
                self._update(local_registry.register(self._registry, message.owner, message.registrations))
            case DeregisterLocations():
                self._update(local_registry.deregister(self._registry, message.owner, message.registrations))
            case SubscribeToRegistry():
                self._subscribe(message.follower)
            case ForwardedRequest(request=RegistryRequest()):
                self._list_requests.append(message)
                self._answer_lists()
            case StopActor():
                self._stop()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    # From the supervisors to the subscribers

    def _update(self, registry: LocalRegistry) -> None:
        added, removed = local_registry.compare(self._registry, registry)
        self._registry = registry
        self._publish(added, removed)

    def _publish(self, added: tuple[Registration, ...], removed: tuple[Location, ...]) -> None:
        if self._registry.has_all_registrations and not self._has_sent_snapshot:
            self._is_publishing = self._has_sent_snapshot = True
            self._send_all(self._subscribers)
        elif self._is_publishing and (added or removed):
            self._notify(self._subscribers, added, removed, is_snapshot=False)
        self._report()

    def _notify(
        self,
        subscribers: list[ActorAddress],
        added: tuple[Registration, ...],
        removed: tuple[Location, ...],
        *,
        is_snapshot: bool,
    ) -> None:
        for start in range(0, max(1, len(added)), MAX_REGISTRATIONS_PER_MESSAGE):
            end = start + MAX_REGISTRATIONS_PER_MESSAGE
            part = RegistryChanged(
                is_snapshot=is_snapshot and start == 0,
                added=added[start:end],
                removed=removed if start == 0 else (),
                has_more_parts=end < len(added),
            )
            for subscriber in subscribers:
                self.send(subscriber, part)

    def _subscribe(self, subscriber: ActorAddress) -> None:
        self._subscribers = [known for known in self._subscribers if known != subscriber]
        self._subscribers.append(subscriber)
        self._send_all([subscriber])

    def _send_all(self, subscribers: list[ActorAddress]) -> None:
        if (published := self._published) is not None:
            self._notify(subscribers, tuple(published), (), is_snapshot=self._is_complete)

    @property
    def _published(self) -> Collection[Registration] | None:
        """What the subscribers have, or None before the first message to them."""
        return [each.registration for each in self._registry.entries.values()] if self._is_publishing else None

    @property
    def _is_complete(self) -> bool:
        """Whether a location that the subscribers lack is known not to be registered."""
        return self._has_sent_snapshot

    # A new registry awaits the announcements of all owners

    def _start(self, plan: StartRegistry) -> None:
        self._plan = plan
        self._begin_publishing()
        self._peers = PeerServices(self, tls=plan.tls, on_change=lambda: self._update(self._with_peers(self._registry)))
        self._peers.poll_daemon()
        others = {STATIC_REGISTRATIONS_OWNER, PEERS_OWNER} if self._peers.is_connected else {STATIC_REGISTRATIONS_OWNER}
        self._registry = LocalRegistry(awaited_owners=dict.fromkeys(plan.awaited_agents | others))
        # With etcd, these only stand in until it answers.
        static = () if plan.stores else plan.static_registrations
        self._update(local_registry.announce(self._registry, STATIC_REGISTRATIONS_OWNER, static))
        self.report_ready()

    def _on_announcement(self, message: AnnounceRegistrations) -> None:
        registry = local_registry.announce(self._registry, message.owner, message.registrations)
        if PEERS_OWNER not in registry.awaited_owners:
            # The owner may have given up a location at which a member of a group serves.
            registry = self._with_peers(registry)
        self._update(registry)

    def _with_peers(self, registry: LocalRegistry) -> LocalRegistry:
        registrations = [each.registration for each in self._peers.services.values()]
        return local_registry.announce_unless_taken(registry, PEERS_OWNER, registrations)

    def _begin_publishing(self) -> None:
        self.call_in(self._publish_without_late_agents, FIRST_SNAPSHOT_TIMEOUT_S)

    def _publish_without_late_agents(self) -> None:
        if not self._is_publishing:
            self._is_publishing = True
            self._log_late_agents()
            self._send_all(self._subscribers)
            self._report()

    def _log_late_agents(self) -> None:
        if late := sorted(self._registry.awaited_owners):
            named = ", ".join(late[:MAX_LOGGED_AGENTS])
            self.log.info("still waiting for the registrations of %s (%d in all)", named, len(late))

    # The last messages of a replaced supervisor may arrive after the first of the next one

    def _admit(self, message: AnnounceRegistrations | RegisterLocations | DeregisterLocations) -> bool:
        """Note the sender, and return whether it is the newest supervisor of its agent."""
        newest = self._connections.get(message.owner, 0)
        self._connections[message.owner] = max(newest, message.connection)
        if not self._recent_senders:
            self.call_in(self._forget_silent_agents, LATE_MESSAGE_TIMEOUT_S)
        self._recent_senders.add(message.owner)
        return message.connection >= newest

    def _forget_silent_agents(self) -> None:
        """Forget those without registrations, because they may have been removed."""
        owners = self._registry.locations_by_owner
        recent, self._recent_senders = self._recent_senders, set()
        self._connections = {name: each for name, each in self._connections.items() if name in owners or name in recent}
        if recent:
            self.call_in(self._forget_silent_agents, LATE_MESSAGE_TIMEOUT_S)

    # For the root and for operators

    def _report(self, *, is_due: bool = False) -> None:
        """Answer the waiting lists. Report a new state to the root at once, but new counts only when due."""
        self._answer_lists()
        view, before = self._build_view(), self._reported
        if before is not None and before.state == view.state:
            view = replace(view, since=before.since)
            if view == before:
                return
            if not is_due:
                if not self._is_report_scheduled:
                    self._is_report_scheduled = True
                    self.call_in(self._report_counts, MIN_REPORT_INTERVAL_S)
                return
        self._reported = view
        self.send(self.parent, RegistryStatusReported(view=view))

    def _report_counts(self) -> None:
        self._is_report_scheduled = False
        self._report(is_due=True)

    def _build_view(self) -> RegistryView:
        return RegistryView(
            store="memory",
            state=StoreConnectionState.FOLLOWING.value,
            since=self.env.wall_clock(),
            reason="",
            locations=len(self._registry.entries) if self._is_publishing else 0,
            registered=len(self._registry.entries),
        )

    def _answer_lists(self) -> None:
        if not self._list_requests or (published := self._published) is None:
            return
        locations = [each.location for each in published]
        locations.sort(key=lambda each: (each.service_name, each.host_name, each.port))
        views = tuple(map(self._describe, locations))
        for each in self._list_requests:
            self.send(each.reply_to, RegistryReply(request_id=each.request.request_id, registrations=views))
        self._list_requests.clear()

    def _describe(self, location: Location) -> RegistrationView:
        return RegistrationView(
            scope=location.scope,
            service=location.service_name,
            host=location.host_name,
            port=location.port,
            use_tls=location.use_tls,
            owner=self._name_owner(location),
            lease_left_s=None,
        )

    def _name_owner(self, location: Location) -> str:
        if (entry := self._registry.entries.get(location)) is None:
            # This host knows only its own entries, and where the others are.
            others = {host.address: f"host {host.name}" for host in self._plan.other_hosts}
            return others.get(location.host_name, "another host or cluster" if others else "outside this cluster")
        if entry.owner == PEERS_OWNER:
            return self._peers.services[location].member
        return f"{entry.owner} of {self.identity.cluster}"

    def _stop(self) -> None:
        self.finish()


class CarriedRegistryActor(_Registry, CarriedActor):
    """Shares the process of the supervisors, which saves 8 MB."""

    def on_exit(self) -> None:
        # The process keeps running, so its descriptors must be closed.
        if hasattr(self, "_peers"):
            self._peers.close()


class RegistryActor(_Registry, ProcessActor):
    """Has a process of its own: in a cluster without agents, or with etcd."""

    def receive(self, message: Any, sender: ActorAddress) -> None:
        if isinstance(message, StartRegistry):
            self.begin(message.identity, sender)
        super().receive(message, sender)
