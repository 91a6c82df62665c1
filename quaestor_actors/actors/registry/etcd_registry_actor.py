"""The registry of a cluster with etcd, which also knows the locations of other hosts and clusters.

It has its own process, because a process that uses gRPC must not start members.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Collection
from dataclasses import asdict, replace
from typing import Any

from thespian.actors import ActorAddress

from quaestor_actors.actors.mailbox import Mailbox
from quaestor_actors.actors.messages.offers import OffersReply, OffersRequest
from quaestor_actors.actors.messages.view import RegistryView
from quaestor_actors.actors.registry.registry_actor import RegistryActor
from quaestor_actors.adapters.etcd.store_thread import StoreThread
from quaestor_actors.adapters.records.lease_file import LeaseFile, SavedLease
from quaestor_actors.adapters.records.takeovers import may_reuse_lease_after_restart
from quaestor_actors.core.etcd.space import DatabaseSpace, describe_space_warning
from quaestor_actors.core.location import Location, Registration, join_address
from quaestor_actors.core.registry import location_key, registrar, store_followers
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
from quaestor_actors.core.states import StoreConnectionState
from quaestor_actors.core.store import NO_LEASE
from quaestor_actors.core.store_requests import ClockAdvanced, compute_lease_renewal_interval_s

SHUTDOWN_WRITE_TIMEOUT_S = 1.0
"""The seconds for which a stopping registry waits for its pending writes to the store."""


class EtcdRegistryActor(RegistryActor):
    """Writes this host's registrations to etcd, and sends the balancers what etcd holds.

    The decisions are in `core.registry.registrar`.
    """

    _store: StoreThread
    _lease_file: LeaseFile

    def __init__(self) -> None:
        """Create the actor without a store; StartRegistry brings the settings."""
        super().__init__()
        self._registrar = RegistrarState()
        self._store_events = Mailbox(self, self._handle_store_event)
        self._saved_lease: SavedLease | None = None
        self._has_lease_save_failed = False
        """Whether the last attempt to save the lease has failed, so that the failure is logged only once."""
        self._space: DatabaseSpace | None = None
        self._is_stopping = False

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Also answer for the balancers that follow etcd, and that nobody can ask."""
        if isinstance(message, OffersRequest):
            objections = (
                store_followers.explain_why_successor_may_be_unknown(self._registrar, each, self.env.clock())
                for each in message.questions
            )
            self.send(sender, OffersReply(request_id=message.request_id, objections=tuple(objections)))
        else:
            super().receive(message, sender)

    @property
    def _published(self) -> Collection[Registration] | None:
        return None if self._registrar.view is None else self._registrar.view.values()

    @property
    def _is_complete(self) -> bool:
        return self._registrar.knows_all_locations

    def _begin_publishing(self) -> None:
        start = self._start_message
        # The lease has to suit any store, because the first one that answers is used.
        ttl_s = min(store.lease_ttl_s for store in start.stores)
        self._settings = RegistrarSettings(
            ttl_s=ttl_s, refresh_interval_s=compute_lease_renewal_interval_s(ttl_s), tls=start.tls
        )
        self._lease_file = LeaseFile(start.directory)
        self._registrar = self._restore_registrar()
        self._store = self._create_store()
        self._store.start()
        self._store.spawn(self._watch_space)
        self._tick()

    def _restore_registrar(self) -> RegistrarState:
        saved = self._lease_file.load()
        lease = NO_LEASE if saved is None else saved.lease
        can_reuse_lease = (
            saved is not None
            and saved.ttl_s == self._settings.ttl_s
            and may_reuse_lease_after_restart(
                self._start_message.directory / "registry.takeovers", now=self.env.boot_clock(), ttl_s=saved.ttl_s
            )
        )
        return registrar.create_registrar(
            now=self.env.clock(),
            fallback=self._start_message.static_registrations,
            lease=lease if can_reuse_lease else NO_LEASE,
            previous_lease=NO_LEASE if can_reuse_lease else lease,
            kept_incarnations=None if saved is None else saved.kept_incarnations,
        )

    def _create_store(self) -> StoreThread:
        # The root imports this module, and only this process needs the client, which takes 4 MB.
        from quaestor_actors.adapters.etcd.store import EtcdStore  # noqa: PLC0415

        # An etcd that answers later than the next request is due hangs, and the next endpoint is better.
        timeout_s, post = self._settings.refresh_interval_s, self._store_events.post
        stores = [
            self.env.create_adapter(EtcdStore, spec, environ=os.environ, log=self.log, keep_alive_timeout_s=timeout_s)
            for spec in self._start_message.stores
        ]
        owner = LeaseOwner(cluster=self.identity.cluster, host=socket.gethostname(), pid=os.getpid())
        return self.env.create_adapter(
            StoreThread, stores, prefix=location_key.LOCATION_KEY_PREFIX, owner=owner, on_event=post, on_crash=post
        )

    async def _watch_space(self) -> None:
        """Report each change of etcd's database size to the actor. This runs on the store's thread."""
        from quaestor_actors.adapters.etcd.space import DatabaseSizeReader  # noqa: PLC0415 - like `EtcdStore`

        reader = DatabaseSizeReader(
            self._start_message.stores, self._start_message.etcd_space_rules, environ=os.environ
        )
        await reader.report_changes(self._store_events.post)

    # From events to effects

    def _publish(self, added: tuple[Registration, ...], removed: tuple[Location, ...]) -> None:
        if added or removed:
            self._apply(OwnRegistrationsChanged(added_registrations=added, removed_locations=removed))
        if self._registry.has_all_registrations and not self._registrar.have_all_local_agents_registered:
            self._apply(AllLocalRegistrationsReceived())

    def _tick(self) -> None:
        self._apply(ClockAdvanced())

    def _handle_store_event(self, event: Event | DatabaseSpace) -> None:
        if isinstance(event, DatabaseSpace):
            self._space = event
            self._report_changes()
        else:
            self._apply(event)

    def _apply(self, event: Event) -> None:
        now, had_view = self.env.clock(), self._registrar.view is not None
        self._registrar, effects = registrar.decide(self._registrar, event, now, self._settings)
        if not had_view and self._registrar.view is not None:
            self._log_late_agents()
        for effect in effects:
            match effect:
                case NotifySubscribers(added_registrations=added, removed_locations=removed):
                    self._notify(self._subscribers, added, removed, is_snapshot=effect.is_snapshot)
                case LogWarning():
                    self.log.warning("%s", effect.text)
                case _:
                    self._store.perform(effect)
        self._save_lease()
        self.call_at(self._tick, registrar.compute_next_deadline(self._registrar, now, self._settings))
        self._report_changes()
        if self._is_stopping:
            self._finish_stop_if_writes_done()

    def _save_lease(self) -> None:
        if self._registrar.lease == NO_LEASE:
            return
        found = SavedLease(
            lease=self._registrar.lease,
            ttl_s=self._settings.ttl_s,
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

    def _build_view(self) -> RegistryView:
        state, error = classify_store_state(self._registrar, self.env.clock()), self._registrar.last_error
        endpoints = [join_address(*endpoint) for store in self._start_message.stores for endpoint in store.endpoints]
        view = replace(
            super()._build_view(),
            store=f"etcd at {', '.join(endpoints)}",
            state=state.value,
            locations=len(self._registrar.view or ()),
            reason="" if error is None or state is StoreConnectionState.FOLLOWING else error.reason,
        )
        if self._space is None:
            return view
        shortage = describe_space_warning(self._space, is_managed=self._start_message.etcd_space_rules.is_managed)
        return replace(view, **asdict(self._space), space_warning="; ".join(shortage or ()))

    # Stopping

    def _stop(self) -> None:
        self._is_stopping = True
        self.call_in(self._finish_stop, SHUTDOWN_WRITE_TIMEOUT_S)
        self._finish_stop_if_writes_done()

    def _finish_stop_if_writes_done(self) -> None:
        if self._registrar.last_error is not None or not (self._registrar.keys_to_sync or self._registrar.is_writing):
            self._finish_stop()

    def _finish_stop(self) -> None:
        if self._is_ending:
            return
        # Members that keep running stay registered until the lease ends, or the next registry reuses the lease.
        self._store.stop()
        self.finish()
