"""The registry actor, which knows the locations at which all services run.

The agents send it their registrations, and it writes them to the store. It sends the balancers every change in the
store, including the registrations of other clusters.

With etcd, the actor has its own process, because a process that uses gRPC must not start members. Without etcd, it
shares a process with the agents' supervisors, which saves 8 MB.
"""

from __future__ import annotations

import os
import socket
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import Any

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import ProcessActor, TreeActor
from quaestor_actors.actors.carrier import CarriedActor
from quaestor_actors.actors.messages.offers import OffersReply, OffersRequest
from quaestor_actors.actors.messages.operator import RegistryReply
from quaestor_actors.actors.messages.registry import (
    STATIC_REGISTRATIONS_OWNER,
    AnnounceRegistrations,
    DeregisterLocations,
    ListRegistrations,
    RegisterLocations,
    RegistryChanged,
    RegistryStatusReported,
    StartRegistry,
    SubscribeToRegistry,
)
from quaestor_actors.actors.messages.supervision import ActorReady, ActorStopped, StopActor
from quaestor_actors.actors.messages.view import RegistrationView, RegistryView
from quaestor_actors.actors.registry.peer_services import (
    DAEMON_POLL_WAKE_KEY,
    FORGET_SERVICES_WAKE_KEY,
    PeerGroupServiceWatcher,
)
from quaestor_actors.adapters.etcd.inline_store import InlineStoreRunner
from quaestor_actors.adapters.etcd.memory import MemoryStore
from quaestor_actors.adapters.etcd.store_thread import StoreThread
from quaestor_actors.adapters.machine.mailbox import PollableQueue
from quaestor_actors.adapters.records.lease_file import LeaseFile, SavedLease
from quaestor_actors.adapters.records.takeovers import may_reuse_lease_after_restart
from quaestor_actors.core.etcd.space import DatabaseSpace, EtcdQuotaSettings, describe_space_warning
from quaestor_actors.core.location import Location, Registration, join_address
from quaestor_actors.core.registry import local_registry, location_key, registrar, store_followers
from quaestor_actors.core.registry.local_registry import LocalRegistry
from quaestor_actors.core.registry.owner_record import LeaseOwner
from quaestor_actors.core.registry.registrar import classify_store_state
from quaestor_actors.core.registry.registrar_state import (
    AllLocalRegistrationsReceived,
    Event,
    LogWarning,
    NotifySubscribers,
    OwnRegistrationsChanged,
    RegistrarSettings,
    RegistrarState,
)
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.core.states import StoreConnectionState
from quaestor_actors.core.store import NO_LEASE
from quaestor_actors.core.store_requests import ClockAdvanced, compute_lease_renewal_interval_s

LATE_MESSAGE_TIMEOUT_S = 30.0
"""The least seconds for which the last messages of a replaced supervisor are recognised, and ignored."""

MEMORY_STORE_HISTORY_EVENTS = 500
"""The past changes that the store in memory keeps, with their removed keys. Its only watcher is a few writes behind."""
MAX_LOGGED_MISSING_AGENTS = 3
"""The maximum number of agents that the line about missing registrations names."""

SHUTDOWN_WRITE_TIMEOUT_S = 1.0
"""The seconds for which a stopping registry waits for its pending writes to the store."""

MIN_REPORT_INTERVAL_S = 0.5
"""The minimum seconds between two status reports to the root, unless the store's state changes."""

MEMORY_LEASE_REFRESH_INTERVAL_S = 3600.0
"""The seconds between two renewals of the lease in the in-memory store.

That store ends with the registry, so no lease has to expire in it.
"""

MAX_REGISTRATIONS_PER_MESSAGE = 2000
"""The maximum number of registrations in one message, which keeps it well below the largest frame."""


PEER_GROUP_REGISTRATIONS_OWNER = "groups of services"
"""The owner name under which the services of peer group members are registered."""


class _RegistryActorBase(TreeActor):
    """The base class of the registry actors, which store registrations and send them to the balancers.

    The decisions are in `core.registry.local_registry` and `core.registry.registrar`.
    """

    _peers: PeerGroupServiceWatcher
    _store: StoreThread | InlineStoreRunner
    _lease_file: LeaseFile | None

    def __init__(self) -> None:
        """Create the actor with an empty registry; StartRegistry brings the settings."""
        super().__init__()
        self._registry = LocalRegistry()
        self._connection_numbers_by_agent: dict[str, int] = {}
        self._recent_senders: set[str] = set()
        """The agents that have sent something since the timer `late messages` last fired."""
        self._registrar = RegistrarState()
        self._registrar_settings = RegistrarSettings()
        self._store_events: PollableQueue[Event | DatabaseSpace | BaseException] = self.env.create_adapter(
            PollableQueue
        )
        self._subscribers: list[ActorAddress] = []
        self._pending_list_requests: list[ListRegistrations] = []
        self._reported_view: RegistryView | None = None
        self._has_lease_save_failed = False
        """Whether the last attempt to save the lease has failed, so that the failure is logged only once."""
        self._is_report_scheduled = False
        self._store_name = ""
        self._etcd_database_usage: DatabaseSpace | None = None
        self._etcd_quota_settings = EtcdQuotaSettings()
        self._is_stopping = False
        self._has_ended = False

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Handle a message from the root, or registrations from an agent's supervisor."""
        match message:
            case StartRegistry():
                self._start(message, sender)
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
            case ListRegistrations():
                self._pending_list_requests.append(message)
                self._answer_list_requests()
            case OffersRequest():
                now = self.env.clock()
                objections = (
                    store_followers.explain_why_successor_may_be_unknown(self._registrar, each, now)
                    for each in message.questions
                )
                self.send(sender, OffersReply(request_id=message.request_id, objections=tuple(objections)))
            case StopActor():
                self._is_stopping = True
                self.wake_at("last writes", self.env.clock() + SHUTDOWN_WRITE_TIMEOUT_S)
                self._finish_stop_if_writes_done()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def on_wake(self, key: str) -> None:
        """Handle an expired timer, such as a lease renewal."""
        match key:
            case "registrar":
                self._apply_event(ClockAdvanced())
            case "report":
                self._is_report_scheduled = False
                self._report_status(force=True)
            case "late messages":
                self._forget_silent_agents()
            case "last writes":
                self._finish_stop()
            case _ if key in {DAEMON_POLL_WAKE_KEY, FORGET_SERVICES_WAKE_KEY}:
                self._peers.handle_wakeup(key)
            case _:
                raise ValueError(f"there is no deadline {key}")

    def _start(self, message: StartRegistry, sender: ActorAddress) -> None:
        self.watch(self._store_events.fd, self._handle_store_events)
        self._registrar_settings = _build_registrar_rules(message)
        self._lease_file = LeaseFile(message.directory) if message.stores else None
        self._saved_lease: SavedLease | None = None
        self._registrar = self._restore_registrar(
            message.directory, fallback=message.static_registrations if message.stores else ()
        )
        self._store_name = _describe_stores(message.stores)
        self._other_hosts = {host.address: f"host {host.name}" for host in message.other_hosts}
        self._store = self._make_store(message)
        self._store.start()
        self._etcd_quota_settings = message.etcd_space_rules
        if isinstance(self._store, StoreThread):
            self._store.spawn(partial(self._monitor_etcd_space, message.stores))
        self._peers = PeerGroupServiceWatcher(self, tls=message.tls, on_change=self._on_peer_services_changed)
        self._peers.poll_daemon()
        others = (
            {STATIC_REGISTRATIONS_OWNER, PEER_GROUP_REGISTRATIONS_OWNER}
            if self._peers.is_connected
            else {STATIC_REGISTRATIONS_OWNER}
        )
        self._registry = LocalRegistry(awaited_owners=dict.fromkeys(message.agents_to_wait_for | others))
        static = () if message.stores else message.static_registrations
        self._update_local_registry(
            local_registry.replace_registrations(self._registry, STATIC_REGISTRATIONS_OWNER, static)
        )
        self._apply_event(ClockAdvanced())
        self.send(sender, ActorReady(identity=self.identity, pid=os.getpid()))

    def _restore_registrar(self, directory: Path, fallback: tuple[Registration, ...]) -> RegistrarState:
        remembered = self._lease_file.load() if self._lease_file else None
        lease = NO_LEASE if remembered is None else remembered.lease
        can_reuse_lease = (
            remembered is not None
            and remembered.ttl_s == self._registrar_settings.ttl_s
            and may_reuse_lease_after_restart(
                directory / "registry.takeovers", now=self.env.boot_clock(), ttl_s=remembered.ttl_s
            )
        )
        return registrar.create_registrar(
            now=self.env.clock(),
            fallback=fallback,
            lease=lease if can_reuse_lease else NO_LEASE,
            previous_lease=NO_LEASE if can_reuse_lease else lease,
            kept_incarnations=None if remembered is None else remembered.kept_incarnations,
        )

    def _make_store(self, message: StartRegistry) -> StoreThread | InlineStoreRunner:
        post = self._store_events.post
        if not message.stores:
            memory = self.env.create_adapter(MemoryStore, max_history_events=MEMORY_STORE_HISTORY_EVENTS)
            return self.env.create_adapter(
                InlineStoreRunner, memory, prefix=location_key.LOCATION_KEY_PREFIX, on_event=post, on_crash=post
            )
        # Imported only where it is needed, because it takes 4 MB.
        from quaestor_actors.adapters.etcd.store import EtcdStore  # noqa: PLC0415

        # An etcd that answers later than the next request is due hangs, and the next endpoint is better.
        timeout_s = self._registrar_settings.refresh_interval_s
        stores = [
            self.env.create_adapter(EtcdStore, spec, environ=os.environ, log=self.log, keep_alive_timeout_s=timeout_s)
            for spec in message.stores
        ]
        owner = LeaseOwner(cluster=self.identity.cluster, host=socket.gethostname(), pid=os.getpid())
        return self.env.create_adapter(
            StoreThread,
            stores,
            prefix=location_key.LOCATION_KEY_PREFIX,
            owner=owner,
            on_event=post,
            on_crash=post,
        )

    async def _monitor_etcd_space(self, stores: tuple[StoreSpec, ...]) -> None:
        """Watch etcd's database size, and report each change to the actor.

        This runs on the store's thread.
        """
        from quaestor_actors.adapters.etcd.space import DatabaseSizeReader  # noqa: PLC0415 - like `EtcdStore`

        await DatabaseSizeReader(stores, self._etcd_quota_settings, environ=os.environ).report_changes(
            self._store_events.post
        )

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
            self.wake_at("late messages", self.env.clock() + LATE_MESSAGE_TIMEOUT_S)
        self._recent_senders.add(message.owner)
        return message.registry_connection_number < newest

    def _forget_silent_agents(self) -> None:
        """Forget the agents that have no registrations and have sent nothing for a while. They may be removed."""
        owners = self._registry.locations_by_owner
        recent, self._recent_senders = self._recent_senders, set()
        numbers = self._connection_numbers_by_agent.items()
        self._connection_numbers_by_agent = {name: each for name, each in numbers if name in owners or name in recent}
        if recent:
            self.wake_at("late messages", self.env.clock() + LATE_MESSAGE_TIMEOUT_S)

    def _update_local_registry(self, found: LocalRegistry) -> None:
        added, removed = local_registry.compare_registries(self._registry, found)
        self._registry = found
        if added or removed:
            self._apply_event(OwnRegistrationsChanged(added_registrations=added, removed_locations=removed))
        if found.has_all_registrations and not self._registrar.have_all_local_agents_registered:
            self._apply_event(AllLocalRegistrationsReceived())

    # From events to effects

    def _handle_store_events(self) -> None:
        for event in self._store_events.drain():
            if isinstance(event, BaseException):
                raise event
            if isinstance(event, DatabaseSpace):
                self._etcd_database_usage = event
                self._report_status(force=False)
            else:
                self._apply_event(event)

    def _apply_event(self, event: Event) -> None:
        now = self.env.clock()
        had_view = self._registrar.view is not None
        self._registrar, effects = registrar.decide(self._registrar, event, now, self._registrar_settings)
        if not had_view and self._registrar.view is not None and (late := sorted(self._registry.awaited_owners)):
            named = ", ".join(late[:MAX_LOGGED_MISSING_AGENTS])
            self.log.info("still waiting for the registrations of %s (%d in all)", named, len(late))
        for effect in effects:
            match effect:
                case NotifySubscribers():
                    self._notify_subscribers(effect, self._subscribers)
                case LogWarning():
                    self.log.warning("%s", effect.text)
                case _:
                    self._store.perform(effect)
        self._save_lease()
        self.wake_at("registrar", registrar.compute_next_deadline(self._registrar, now, self._registrar_settings))
        self._answer_list_requests()
        self._report_status(force=False)
        if self._is_stopping:
            self._finish_stop_if_writes_done()

    def _save_lease(self) -> None:
        if self._lease_file is None or self._registrar.lease == NO_LEASE:
            return
        found = SavedLease(
            lease=self._registrar.lease,
            ttl_s=self._registrar_settings.ttl_s,
            kept_incarnations=self._registrar.kept_incarnations,
        )
        saved, self._saved_lease = self._saved_lease, found
        # The directory may have been removed and created again.
        if found == saved and self._lease_file.exists():
            return
        try:
            self._lease_file.save(found)
        except OSError as error:
            # After a crash, the next registry takes a new lease, and outdated keys stay until this one ends.
            if not self._has_lease_save_failed:
                self.log.error("cannot save the lease: %s", error.strerror or error)  # noqa: TRY400 - a full disk is no bug
            self._has_lease_save_failed = True
        else:
            self._has_lease_save_failed = False

    # Followers

    def _add_subscriber(self, follower: ActorAddress) -> None:
        self._subscribers = [known for known in self._subscribers if known != follower]
        self._subscribers.append(follower)
        if self._registrar.view is not None:
            known, is_complete = tuple(self._registrar.view.values()), self._registrar.knows_all_locations
            self._notify_subscribers(NotifySubscribers(is_snapshot=is_complete, added_registrations=known), [follower])

    def _notify_subscribers(self, notification: NotifySubscribers, followers: list[ActorAddress]) -> None:
        parts = [
            notification.added_registrations[at : at + MAX_REGISTRATIONS_PER_MESSAGE]
            for at in range(0, len(notification.added_registrations), MAX_REGISTRATIONS_PER_MESSAGE)
        ] or [()]
        for number, added in enumerate(parts, start=1):
            is_first = number == 1
            change = RegistryChanged(
                is_snapshot=notification.is_snapshot and is_first,
                added_registrations=added,
                removed_locations=notification.removed_locations if is_first else (),
                has_more_parts=number < len(parts),
            )
            for follower in followers:
                self.send(follower, change)

    # Status reports

    def _report_status(self, *, force: bool) -> None:
        view, before = self._build_registry_view(), self._reported_view
        if before is not None and before.state == view.state:
            view = replace(view, since=before.since)
            if view == before:
                return
            if not force:
                if not self._is_report_scheduled:
                    self._is_report_scheduled = True
                    self.wake_at("report", self.env.clock() + MIN_REPORT_INTERVAL_S)
                return
        self._reported_view = view
        self.send(self.parent, RegistryStatusReported(view=view))

    def _build_registry_view(self) -> RegistryView:
        state = self._registrar
        store = classify_store_state(state, self.env.clock())
        reason = (
            state.last_error.reason
            if state.last_error is not None and store is not StoreConnectionState.FOLLOWING
            else ""
        )
        view = RegistryView(
            store=self._store_name,
            state=store.value,
            since=self.env.wall_clock(),
            reason=reason,
            locations=len(state.view or ()),
            registered=len(state.own_registrations),
        )
        if self._etcd_database_usage is None:
            return view
        shortage = describe_space_warning(self._etcd_database_usage, is_managed=self._etcd_quota_settings.is_managed)
        return replace(view, **asdict(self._etcd_database_usage), space_warning="; ".join(shortage or ()))

    def _answer_list_requests(self) -> None:
        view = self._registrar.view
        if view is None or not self._pending_list_requests:
            return
        views = tuple(self._build_registration_view(each) for each in sorted(view.values(), key=_get_service_sort_key))
        for request in self._pending_list_requests:
            self.send(request.reply_to, RegistryReply(request_id=request.request_id, registrations=views))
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
            unknown = "another host or cluster" if self._other_hosts else "outside this cluster"
            return self._other_hosts.get(location.host_name, unknown)
        if entry.owner == PEER_GROUP_REGISTRATIONS_OWNER:
            return self._peers.services_by_location[location].member
        return f"{entry.owner} of {self.identity.cluster}"

    # Stopping

    def _finish_stop_if_writes_done(self) -> None:
        if self._registrar.last_error is not None or not (self._registrar.keys_to_sync or self._registrar.is_writing):
            self._finish_stop()

    def _finish_stop(self) -> None:
        if self._has_ended:
            return
        self._has_ended = True
        # Members that keep running stay registered until the lease ends, or the next registry reuses the lease.
        self._store.stop()
        self.send(self.parent, ActorStopped(identity=self.identity))
        self.end()


class RegistryActor(_RegistryActorBase, ProcessActor):
    """A registry actor that runs in its own process, as it must with etcd."""

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Handle a message, taking the actor's identity from the first one."""
        if isinstance(message, StartRegistry):
            self.begin(message.identity, sender)
        super().receive(message, sender)


class CarriedRegistryActor(_RegistryActorBase, CarriedActor):
    """A registry actor that runs in the process of a carrier, when no etcd is used."""

    def on_exit(self) -> None:
        """Stop the store and close the file descriptors, because the carrier's process keeps running."""
        if hasattr(self, "_store"):
            self._store.stop()
        if hasattr(self, "_peers"):
            self._peers.close()
        self.unwatch(self._store_events.fd)
        self._store_events.close()


def _build_registrar_rules(message: StartRegistry) -> RegistrarSettings:
    if not message.stores:
        return RegistrarSettings(
            ttl_s=2 * MEMORY_LEASE_REFRESH_INTERVAL_S, refresh_interval_s=MEMORY_LEASE_REFRESH_INTERVAL_S
        )
    # The lease has to suit any store, because the first one that answers is used.
    ttl_s = min(store.lease_ttl_s for store in message.stores)
    return RegistrarSettings(ttl_s=ttl_s, refresh_interval_s=compute_lease_renewal_interval_s(ttl_s), tls=message.tls)


def _get_service_sort_key(registration: Registration) -> tuple[str, str, int]:
    location = registration.location
    return location.service_name, location.host_name, location.port


def _describe_stores(stores: tuple[StoreSpec, ...]) -> str:
    endpoints = [join_address(*endpoint) for store in stores for endpoint in store.endpoints]
    return f"etcd at {', '.join(endpoints)}" if endpoints else "memory"
