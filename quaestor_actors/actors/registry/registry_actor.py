"""The registry actor: it knows which services run where.

The agents send it their registrations. It writes them into the store, and sends its followers, the balancers, every
change of these registrations and of those that other clusters have in the store.

With etcd it has a process of its own, because a process that uses gRPC must not start members. Without etcd it runs
beside the agents' supervisors, and saves 8 MB.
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
    STATIC_OWNER,
    Announce,
    Deregister,
    Follow,
    ListRegistrations,
    Register,
    RegistryChanged,
    RegistryReported,
    StartRegistry,
)
from quaestor_actors.actors.messages.supervision import Ready, Stop, Stopped
from quaestor_actors.actors.messages.view import RegistrationView, RegistryView
from quaestor_actors.actors.registry.peer_services import FORGET, LOOK, PeerServices
from quaestor_actors.adapters.etcd.memory import MemoryStore
from quaestor_actors.adapters.etcd.store_here import StoreHere
from quaestor_actors.adapters.etcd.store_thread import StoreThread
from quaestor_actors.adapters.machine.mailbox import Mailbox
from quaestor_actors.adapters.records.lease_file import LeaseFile, RememberedLease
from quaestor_actors.adapters.records.takeovers import may_take_over
from quaestor_actors.core.etcd.space import Space, SpaceRules, describe_shortage
from quaestor_actors.core.location import Location, Registration, join_address
from quaestor_actors.core.registry import local_registry, location_key, registrar, store_followers
from quaestor_actors.core.registry.local_registry import Registry
from quaestor_actors.core.registry.owner_record import Owner
from quaestor_actors.core.registry.registrar import store_state
from quaestor_actors.core.registry.registrar_state import (
    Event,
    NotifyFollowers,
    OwnChanged,
    OwnComplete,
    Registrar,
    RegistrarRules,
    StoreState,
    Warn,
)
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.core.store import NO_LEASE
from quaestor_actors.core.store_requests import ClockAdvanced, refresh_pause_s

WAIT_FOR_OWNERS_S = 5.0
"""How long the registry waits for the next owner to announce its registrations. Then it goes on without the others."""

WAIT_FOR_EACH_OWNER_S = 0.05
"""More time for each owner that is missing: hundreds of supervisors share the processors."""

NAMED_OWNERS = 3
"""How many missing owners the log names."""

LAST_WRITES_S = 1.0
"""How long the registry waits for its last writes when it stops."""

REPORT_PAUSE_S = 0.5
"""The shortest pause between reports to the root, unless the store's state changes."""

MEMORY_REFRESH_S = 5.0
"""How often the lease in the actor's own memory is kept alive. That store cannot be lost, so it may be seldom."""

MAX_REGISTRATIONS = 2000
"""The most registrations in one message, which keeps it well below the largest frame."""


PEERS_OWNER = "groups of services"
"""The owner of services that members of groups have registered themselves."""


class _AnyRegistry(TreeActor):
    """The shell around `core.registry.local_registry` and `core.registry.registrar`."""

    _peers: PeerServices
    _store: StoreThread | StoreHere
    _lease_file: LeaseFile | None

    def __init__(self) -> None:
        """Begin empty, until StartRegistry arrives."""
        super().__init__()
        self._registry = Registry()
        self._introductions: dict[str, int] = {}
        self._own: dict[Location, Registration] = {}
        self._registrar = Registrar()
        self._rules = RegistrarRules()
        self._store_events: Mailbox[Event | Space | BaseException] = self.outside.make(Mailbox)
        self._followers: list[ActorAddress] = []
        self._list_requests: list[ListRegistrations] = []
        self._reported: RegistryView | None = None
        self._has_save_failed = False
        """Whether the lease could not be saved, which is in the log."""
        self._report_is_due = False
        self._store_name = ""
        self._space: Space | None = None
        self._space_rules = SpaceRules()
        self._stopping = False
        self._has_ended = False

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Handle messages of the root and of owners."""
        match message:
            case StartRegistry():
                self._start(message, sender)
            case Announce() | Register() | Deregister() if self._is_out_of_date(message):
                self.log.info("ignoring a supervisor of %s that was replaced meanwhile", message.owner)
            case Announce():
                self._announced(message)
            case Register():
                self._set_registry(local_registry.register(self._registry, message.owner, message.registrations))
            case Deregister():
                self._set_registry(local_registry.deregister(self._registry, message.owner, message.registrations))
            case Follow():
                self._follow(message.follower)
            case ListRegistrations():
                self._list_requests.append(message)
                self._answer_lists()
            case OffersRequest():
                now = self.outside.clock()
                objections = (store_followers.find_objection(self._registrar, each, now) for each in message.questions)
                self.send(sender, OffersReply(request_id=message.request_id, objections=tuple(objections)))
            case Stop():
                self._stopping = True
                self.wake_at("last writes", self.outside.clock() + LAST_WRITES_S)
                self._end_if_written()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def on_wake(self, key: str) -> None:
        """Handle a deadline."""
        match key:
            case "registrar":
                self._apply(ClockAdvanced())
            case "owners":
                missing = sorted(self._registry.awaited)
                others = len(missing) - NAMED_OWNERS
                self.log.warning(
                    "%s%s did not announce any registrations in time; continuing without them",
                    ", ".join(missing[:NAMED_OWNERS]),
                    f" and {others} more" if others > 0 else "",
                )
                self._set_registry(local_registry.give_up_waiting(self._registry))
            case "report":
                self._report_is_due = False
                self._report(force=True)
            case "last writes":
                self._end()
            case _ if key in {LOOK, FORGET}:
                self._peers.wake(key)
            case _:
                raise ValueError(f"there is no deadline {key}")

    def _start(self, message: StartRegistry, sender: ActorAddress) -> None:
        self.watch(self._store_events.fd, self._handle_store_events)
        self._rules = _rules(message)
        self._lease_file = LeaseFile(message.directory) if message.stores else None
        self._saved_lease: RememberedLease | None = None
        self._registrar = self._restored_registrar(message.directory, fallback=message.static if message.stores else ())
        self._store_name = _store_name(message.stores)
        self._other_hosts = {host.address: f"host {host.name}" for host in message.other_hosts}
        self._store = self._make_store(message)
        self._store.start()
        self._space_rules = message.space_rules
        if isinstance(self._store, StoreThread):
            self._store.spawn(partial(self._follow_space, message.stores))
        self._wait_for_owners(len(message.awaited))
        self._peers = PeerServices(self, tls=message.tls, changed=self._peer_services_changed)
        self._peers.look()
        others = {STATIC_OWNER, PEERS_OWNER} if self._peers.is_connected else {STATIC_OWNER}
        self._registry = Registry(awaited=message.awaited | others)
        static = () if message.stores else message.static
        self._set_registry(local_registry.announce(self._registry, STATIC_OWNER, static))
        self._apply(ClockAdvanced())
        self.send(sender, Ready(identity=self.identity, pid=os.getpid()))

    def _restored_registrar(self, directory: Path, fallback: tuple[Registration, ...]) -> Registrar:
        remembered = self._lease_file.load() if self._lease_file else None
        lease = NO_LEASE if remembered is None else remembered.lease
        goes_on = (
            remembered is not None
            and remembered.ttl_s == self._rules.ttl_s
            and may_take_over(directory / "registry.takeovers", now=self.outside.boot_clock(), ttl_s=remembered.ttl_s)
        )
        return registrar.create(
            now=self.outside.clock(),
            fallback=fallback,
            lease=lease if goes_on else NO_LEASE,
            former=NO_LEASE if goes_on else lease,
            kept_incarnations=None if remembered is None else remembered.kept_incarnations,
        )

    def _make_store(self, message: StartRegistry) -> StoreThread | StoreHere:
        post = self._store_events.post
        if not message.stores:
            memory = self.outside.make(MemoryStore)
            return self.outside.make(StoreHere, memory, prefix=location_key.PREFIX, on_event=post, on_crash=post)
        # Imported only where it is needed, because it takes 4 MB.
        from quaestor_actors.adapters.etcd.store import EtcdStore  # noqa: PLC0415

        # An etcd that answers later than the next request is due hangs, and the next endpoint is better.
        patience_s = self._rules.refresh_s
        stores = [
            self.outside.make(EtcdStore, spec, environ=os.environ, log=self.log, keep_alive_timeout_s=patience_s)
            for spec in message.stores
        ]
        owner = Owner(cluster=self.identity.cluster, host=socket.gethostname(), pid=os.getpid())
        return self.outside.make(
            StoreThread,
            stores,
            prefix=location_key.PREFIX,
            owner=owner,
            on_event=post,
            on_crash=post,
        )

    async def _follow_space(self, stores: tuple[StoreSpec, ...]) -> None:
        """Post each change of etcd's space. This runs on the store's thread."""
        from quaestor_actors.adapters.etcd.space import SpaceReader  # noqa: PLC0415 - like `EtcdStore`

        await SpaceReader(stores, self._space_rules, environ=os.environ).follow(self._store_events.post)

    # Registrations of this machine

    def _announced(self, message: Announce) -> None:
        found = local_registry.announce(self._registry, message.owner, message.registrations)
        if PEERS_OWNER not in found.awaited:
            # The owner may have given up a location at which a member of a group serves.
            found = self._with_peer_services(found)
        self._set_registry(found)
        if found.awaited:
            self._wait_for_owners(len(found.awaited))

    def _wait_for_owners(self, missing: int) -> None:
        self.wake_at("owners", self.outside.clock() + WAIT_FOR_OWNERS_S + WAIT_FOR_EACH_OWNER_S * missing)

    def _peer_services_changed(self) -> None:
        self._set_registry(self._with_peer_services(self._registry))

    def _with_peer_services(self, registry: Registry) -> Registry:
        found = [each.registration for each in self._peers.services.values()]
        return local_registry.offer(registry, PEERS_OWNER, found)

    def _is_out_of_date(self, message: Announce | Register | Deregister) -> bool:
        newest = self._introductions.get(message.owner, 0)
        self._introductions[message.owner] = max(newest, message.introduction)
        return message.introduction < newest

    def _set_registry(self, found: Registry) -> None:
        self._registry = found
        after = {location: entry.registration for location, entry in found.entries.items()}
        before, self._own = self._own, after
        added = tuple(new for location, new in after.items() if before.get(location) != new)
        removed = tuple(location for location in before if location not in after)
        if added or removed:
            self._apply(OwnChanged(added=added, removed=removed))
        if found.complete and not self._registrar.is_complete:
            self.wake_at("owners", None)
            self._apply(OwnComplete())

    # From events to effects

    def _handle_store_events(self) -> None:
        for event in self._store_events.drain():
            if isinstance(event, BaseException):
                raise event
            if isinstance(event, Space):
                self._space = event
                self._report(force=False)
            else:
                self._apply(event)

    def _apply(self, event: Event) -> None:
        now = self.outside.clock()
        self._registrar, effects = registrar.decide(self._registrar, event, now, self._rules)
        for effect in effects:
            match effect:
                case NotifyFollowers():
                    self._notify(effect, self._followers)
                case Warn():
                    self.log.warning("%s", effect.text)
                case _:
                    self._store.perform(effect)
        self._save_lease()
        self.wake_at("registrar", registrar.next_deadline(self._registrar, now, self._rules))
        self._answer_lists()
        self._report(force=False)
        if self._stopping:
            self._end_if_written()

    def _save_lease(self) -> None:
        if self._lease_file is None or self._registrar.lease == NO_LEASE:
            return
        found = RememberedLease(
            lease=self._registrar.lease, ttl_s=self._rules.ttl_s, kept_incarnations=self._registrar.kept_incarnations
        )
        # The folder may have been removed and created again.
        if found == self._saved_lease and self._lease_file.exists():
            return
        self._saved_lease = found
        try:
            self._lease_file.save(found)
        except OSError as error:
            # After a crash, the next registry takes a new lease, and outdated keys stay until this one ends.
            if not self._has_save_failed:
                self.log.error("cannot save the lease: %s", error.strerror or error)  # noqa: TRY400 - a full disk is no bug
            self._has_save_failed = True
        else:
            self._has_save_failed = False

    # Followers

    def _follow(self, follower: ActorAddress) -> None:
        self._followers = [known for known in self._followers if known != follower]
        self._followers.append(follower)
        if self._registrar.view is not None:
            self._notify(NotifyFollowers(whole=True, added=tuple(self._registrar.view.values())), [follower])

    def _notify(self, notification: NotifyFollowers, followers: list[ActorAddress]) -> None:
        parts = [
            notification.added[at : at + MAX_REGISTRATIONS]
            for at in range(0, len(notification.added), MAX_REGISTRATIONS)
        ] or [()]
        for number, added in enumerate(parts, start=1):
            is_first = number == 1
            change = RegistryChanged(
                whole=notification.whole and is_first,
                added=added,
                removed=notification.removed if is_first else (),
                more=number < len(parts),
            )
            for follower in followers:
                self.send(follower, change)

    # Reports for people

    def _report(self, *, force: bool) -> None:
        view, before = self._view(), self._reported
        if before is not None and before.state == view.state:
            view = replace(view, since=before.since)
            if view == before:
                return
            if not force:
                if not self._report_is_due:
                    self._report_is_due = True
                    self.wake_at("report", self.outside.clock() + REPORT_PAUSE_S)
                return
        self._reported = view
        self.send(self.parent, RegistryReported(view=view))

    def _view(self) -> RegistryView:
        state = self._registrar
        store = store_state(state, self.outside.clock())
        reason = state.trouble.reason if state.trouble is not None and store is not StoreState.FOLLOWING else ""
        view = RegistryView(
            store=self._store_name,
            state=store.value,
            since=self.outside.wall_clock(),
            reason=reason,
            locations=len(state.view or ()),
            registered=len(state.own),
        )
        if self._space is None:
            return view
        shortage = describe_shortage(self._space, is_kept=self._space_rules.is_kept)
        return replace(view, **asdict(self._space), space_warning="; ".join(shortage or ()))

    def _answer_lists(self) -> None:
        view = self._registrar.view
        if view is None or not self._list_requests:
            return
        views = tuple(self._registration_view(each) for each in sorted(view.values(), key=_by_service))
        for request in self._list_requests:
            self.send(request.reply_to, RegistryReply(request_id=request.request_id, registrations=views))
        self._list_requests.clear()

    def _registration_view(self, registration: Registration) -> RegistrationView:
        location = registration.location
        return RegistrationView(
            scope=location.scope,
            service=location.service_name,
            host=location.host_name,
            port=location.port,
            use_tls=location.use_tls,
            owner=self._owner_of(location),
            lease_left_s=None,
        )

    def _owner_of(self, location: Location) -> str:
        """Return the owner of a registration, for people."""
        entry = self._registry.entries.get(location)
        if entry is None:
            # This host knows only its own entries, and where the others are.
            unknown = "another host or cluster" if self._other_hosts else "outside this cluster"
            return self._other_hosts.get(location.host_name, unknown)
        if entry.owner == PEERS_OWNER:
            return self._peers.services[location].member
        return f"{entry.owner} of {self.identity.cluster}"

    # The end

    def _end_if_written(self) -> None:
        if self._registrar.trouble is not None or not (self._registrar.dirty or self._registrar.is_writing):
            self._end()

    def _end(self) -> None:
        if self._has_ended:
            return
        self._has_ended = True
        # Members that run on stay registered until the lease ends, or the next registry goes on with it.
        self._store.stop()
        self.send(self.parent, Stopped(identity=self.identity))
        self.end()


class RegistryActor(_AnyRegistry, ProcessActor):
    """A registry with a process of its own."""

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Take the identity from the first message."""
        if isinstance(message, StartRegistry):
            self.begin(message.identity, sender)
        super().receive(message, sender)


class CarriedRegistry(_AnyRegistry, CarriedActor):
    """A registry in the process of a carrier."""

    def on_exit(self) -> None:
        """Give back what the end of a process would give back."""
        if hasattr(self, "_store"):
            self._store.stop()
        if hasattr(self, "_peers"):
            self._peers.close()
        self.unwatch(self._store_events.fd)
        self._store_events.close()


def _rules(message: StartRegistry) -> RegistrarRules:
    if not message.stores:
        return RegistrarRules(refresh_s=MEMORY_REFRESH_S)
    # The lease has to suit any store, because the first one that answers is used.
    ttl_s = min(store.lease_ttl_s for store in message.stores)
    return RegistrarRules(ttl_s=ttl_s, refresh_s=refresh_pause_s(ttl_s), tls=message.tls)


def _by_service(registration: Registration) -> tuple[str, str, int]:
    location = registration.location
    return location.service_name, location.host_name, location.port


def _store_name(stores: tuple[StoreSpec, ...]) -> str:
    endpoints = [join_address(*endpoint) for store in stores for endpoint in store.endpoints]
    return f"etcd at {', '.join(endpoints)}" if endpoints else "memory"
