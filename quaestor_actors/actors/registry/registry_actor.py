"""The registry actor, which knows the locations at which all services run.

The agents send it their registrations, and it sends the balancers every change. Without etcd that is all, and it shares
a process with the agents' supervisors, which saves 8 MB. `etcd_registry_actor` adds the store.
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
from quaestor_actors.actors.registry.peer_services import (
    PeerGroupServiceWatcher,
)
from quaestor_actors.core.location import Location, Registration
from quaestor_actors.core.registry import local_registry
from quaestor_actors.core.registry.local_registry import FIRST_SNAPSHOT_TIMEOUT_S, LocalRegistry
from quaestor_actors.core.states import StoreConnectionState

LATE_MESSAGE_TIMEOUT_S = 30.0
"""The least seconds for which the last messages of a replaced supervisor are recognised, and ignored."""

MAX_LOGGED_MISSING_AGENTS = 3
"""The maximum number of agents that the line about missing registrations names."""

MIN_REPORT_INTERVAL_S = 0.5
"""The minimum seconds between two status reports to the root, unless the store's state changes."""

MAX_REGISTRATIONS_PER_MESSAGE = 2000
"""The maximum number of registrations in one message, which keeps it well below the largest frame."""


PEER_GROUP_REGISTRATIONS_OWNER = "groups of services"
"""The owner name under which the services of peer group members are registered."""


class _RegistryActorBase(TreeActor):
    """Keeps the registrations of this host, and sends them to the balancers.

    The decisions are in `core.registry.local_registry`.
    """

    _start_message: StartRegistry
    _peers: PeerGroupServiceWatcher

    def __init__(self) -> None:
        """Create the actor with an empty registry; StartRegistry brings the settings."""
        super().__init__()
        self._registry = LocalRegistry()
        self._connection_numbers_by_agent: dict[str, int] = {}
        self._recent_senders: set[str] = set()
        """The agents that have sent something since `_forget_silent_agents` last ran."""
        self._is_publishing = False
        self._has_sent_snapshot = False
        self._subscribers: list[ActorAddress] = []
        self._pending_list_requests: list[ForwardedRequest] = []
        self._reported_view: RegistryView | None = None
        self._is_report_scheduled = False

    def receive(self, message: Any, _sender: ActorAddress) -> None:
        """Handle a message from the root, or registrations from an agent's supervisor."""
        match message:
            case StartRegistry():
                self._start(message)
            case AnnounceRegistrations() | RegisterLocations() | DeregisterLocations() if (
                self._is_from_replaced_supervisor(message)
            ):
                self.log.info("ignoring a supervisor of %s that was replaced meanwhile", message.owner)
            case AnnounceRegistrations():
                self._handle_announcement(message)
            case RegisterLocations():
                self._update_local_registry(
                    local_registry.register(self._registry, message.owner, message.registrations)
                )
            case DeregisterLocations():
                self._update_local_registry(
                    local_registry.deregister(self._registry, message.owner, message.registrations)
                )
            case SubscribeToRegistry():
                self._add_subscriber(message.follower)
            case ForwardedRequest(request=RegistryRequest()):
                self._pending_list_requests.append(message)
                self._answer_list_requests()
            case StopActor():
                self._stop()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def _start(self, message: StartRegistry) -> None:
        self._start_message = message
        self._begin_publishing()
        self._peers = PeerGroupServiceWatcher(self, tls=message.tls, on_change=self._on_peer_services_changed)
        self._peers.poll_daemon()
        others = {STATIC_REGISTRATIONS_OWNER, *([PEER_GROUP_REGISTRATIONS_OWNER] if self._peers.is_connected else [])}
        self._registry = LocalRegistry(awaited_owners=dict.fromkeys(message.agents_to_wait_for | others))
        # With etcd, these only stand in until it answers.
        static = () if message.stores else message.static_registrations
        self._update_local_registry(
            local_registry.replace_registrations(self._registry, STATIC_REGISTRATIONS_OWNER, static)
        )
        self.report_ready()

    def _stop(self) -> None:
        self.finish()

    # Registrations of this machine

    def _handle_announcement(self, message: AnnounceRegistrations) -> None:
        found = local_registry.replace_registrations(self._registry, message.owner, message.registrations)
        if PEER_GROUP_REGISTRATIONS_OWNER not in found.awaited_owners:
            # The owner may have given up a location at which a member of a group serves.
            found = self._merge_peer_group_registrations(found)
        self._update_local_registry(found)

    def _on_peer_services_changed(self) -> None:
        self._update_local_registry(self._merge_peer_group_registrations(self._registry))

    def _merge_peer_group_registrations(self, registry: LocalRegistry) -> LocalRegistry:
        found = [each.registration for each in self._peers.services_by_location.values()]
        return local_registry.replace_registrations_unless_taken(registry, PEER_GROUP_REGISTRATIONS_OWNER, found)

    def _is_from_replaced_supervisor(
        self, message: AnnounceRegistrations | RegisterLocations | DeregisterLocations
    ) -> bool:
        newest = self._connection_numbers_by_agent.get(message.owner, 0)
        self._connection_numbers_by_agent[message.owner] = max(newest, message.registry_connection_number)
        if not self._recent_senders:
            self.call_in(self._forget_silent_agents, LATE_MESSAGE_TIMEOUT_S)
        self._recent_senders.add(message.owner)
        return message.registry_connection_number < newest

    def _forget_silent_agents(self) -> None:
        """Forget the agents that have no registrations and have sent nothing for a while. They may be removed."""
        owners = self._registry.locations_by_owner
        recent, self._recent_senders = self._recent_senders, set()
        numbers = self._connection_numbers_by_agent.items()
        self._connection_numbers_by_agent = {name: each for name, each in numbers if name in owners or name in recent}
        if recent:
            self.call_in(self._forget_silent_agents, LATE_MESSAGE_TIMEOUT_S)

    def _update_local_registry(self, found: LocalRegistry) -> None:
        added, removed = local_registry.compare_registries(self._registry, found)
        self._registry = found
        self._publish(added, removed)

    # Subscribers

    @property
    def _published(self) -> Collection[Registration] | None:
        """The registrations that the subscribers have, or None before the first message to them."""
        return [each.registration for each in self._registry.entries.values()] if self._is_publishing else None

    @property
    def _is_complete(self) -> bool:
        """Whether a location that the subscribers lack is known not to be registered."""
        return self._has_sent_snapshot

    def _begin_publishing(self) -> None:
        self.call_in(self._publish_without_late_agents, FIRST_SNAPSHOT_TIMEOUT_S)

    def _publish_without_late_agents(self) -> None:
        if not self._is_publishing:
            self._is_publishing = True
            self._log_late_agents()
            self._send_all(self._subscribers)
            self._report_changes()

    def _log_late_agents(self) -> None:
        if late := sorted(self._registry.awaited_owners):
            named = ", ".join(late[:MAX_LOGGED_MISSING_AGENTS])
            self.log.info("still waiting for the registrations of %s (%d in all)", named, len(late))

    def _publish(self, added: tuple[Registration, ...], removed: tuple[Location, ...]) -> None:
        if self._registry.has_all_registrations and not self._has_sent_snapshot:
            self._is_publishing = self._has_sent_snapshot = True
            self._send_all(self._subscribers)
        elif self._is_publishing and (added or removed):
            self._notify(self._subscribers, added, removed, is_snapshot=False)
        self._report_changes()

    def _add_subscriber(self, follower: ActorAddress) -> None:
        self._subscribers = [known for known in self._subscribers if known != follower]
        self._subscribers.append(follower)
        self._send_all([follower])

    def _send_all(self, followers: list[ActorAddress]) -> None:
        if (known := self._published) is not None:
            self._notify(followers, tuple(known), (), is_snapshot=self._is_complete)

    def _notify(
        self,
        followers: list[ActorAddress],
        added: tuple[Registration, ...],
        removed: tuple[Location, ...],
        *,
        is_snapshot: bool,
    ) -> None:
        for first in range(0, max(1, len(added)), MAX_REGISTRATIONS_PER_MESSAGE):
            end = first + MAX_REGISTRATIONS_PER_MESSAGE
            change = RegistryChanged(
                is_snapshot=is_snapshot and not first,
                added_registrations=added[first:end],
                removed_locations=() if first else removed,
                has_more_parts=end < len(added),
            )
            for follower in followers:
                self.send(follower, change)

    # Status reports

    def _report_changes(self, *, is_due: bool = False) -> None:
        """Answer the waiting lists, and report a new state to the root at once, but new counts only when due."""
        self._answer_list_requests()
        view, before = self._build_view(), self._reported_view
        if before is not None and before.state == view.state:
            view = replace(view, since=before.since)
            if view == before:
                return
            if not is_due:
                if not self._is_report_scheduled:
                    self._is_report_scheduled = True
                    self.call_in(self._report_counts, MIN_REPORT_INTERVAL_S)
                return
        self._reported_view = view
        self.send(self.parent, RegistryStatusReported(view=view))

    def _report_counts(self) -> None:
        self._is_report_scheduled = False
        self._report_changes(is_due=True)

    def _build_view(self) -> RegistryView:
        return RegistryView(
            store="memory",
            state=StoreConnectionState.FOLLOWING.value,
            since=self.env.wall_clock(),
            reason="",
            locations=len(self._registry.entries) if self._is_publishing else 0,
            registered=len(self._registry.entries),
        )

    def _answer_list_requests(self) -> None:
        if not self._pending_list_requests or (known := self._published) is None:
            return
        views = tuple(self._build_registration_view(each) for each in sorted(known, key=_get_service_sort_key))
        for each in self._pending_list_requests:
            self.send(each.reply_to, RegistryReply(request_id=each.request.request_id, registrations=views))
        self._pending_list_requests.clear()

    def _build_registration_view(self, registration: Registration) -> RegistrationView:
        location = registration.location
        return RegistrationView(
            scope=location.scope,
            service=location.service_name,
            host=location.host_name,
            port=location.port,
            use_tls=location.use_tls,
            owner=self._describe_registration_owner(location),
            lease_left_s=None,
        )

    def _describe_registration_owner(self, location: Location) -> str:
        """Return a readable name of the owner of a registration."""
        entry = self._registry.entries.get(location)
        if entry is None:
            # This host knows only its own entries, and where the others are.
            others = {host.address: f"host {host.name}" for host in self._start_message.other_hosts}
            return others.get(location.host_name, "another host or cluster" if others else "outside this cluster")
        if entry.owner == PEER_GROUP_REGISTRATIONS_OWNER:
            return self._peers.services_by_location[location].member
        return f"{entry.owner} of {self.identity.cluster}"


class RegistryActor(_RegistryActorBase, ProcessActor):
    """A registry actor that runs in its own process, as it does if the cluster has no agents."""

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Handle a message, taking the actor's identity from the first one."""
        if isinstance(message, StartRegistry):
            self.begin(message.identity, sender)
        super().receive(message, sender)


class CarriedRegistryActor(_RegistryActorBase, CarriedActor):
    """A registry actor that runs in the process of a carrier, when no etcd is used."""

    def on_exit(self) -> None:
        """Close the file descriptors, because the carrier's process keeps running."""
        if hasattr(self, "_peers"):
            self._peers.close()


def _get_service_sort_key(registration: Registration) -> tuple[str, str, int]:
    location = registration.location
    return location.service_name, location.host_name, location.port
