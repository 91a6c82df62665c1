"""The registry of a cluster with etcd, which also knows the locations of other hosts and clusters.

`core/registry/registrar.py` decides. The actor has its own process, because one that uses gRPC must not start members.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Collection
from dataclasses import asdict, replace
from typing import Any

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import Mailbox
from quaestor_actors.actors.messages.offers import OffersReply, OffersRequest
from quaestor_actors.actors.messages.view import RegistryView
from quaestor_actors.actors.registry.registry_actor import RegistryActor
from quaestor_actors.adapters.etcd.store_thread import StoreThread
from quaestor_actors.adapters.records.lease_file import LeaseFile, SavedLease
from quaestor_actors.adapters.records.takeovers import may_keep_lease
from quaestor_actors.core.etcd.space import DatabaseSpace, describe_space_warning
from quaestor_actors.core.location import Location, Registration, join_address
from quaestor_actors.core.registry import registrar
from quaestor_actors.core.registry.store_keys import LABELS_KEY_PREFIX, LOCATION_KEY_PREFIX, LeaseOwner
from quaestor_actors.core.states import StoreConnectionState
from quaestor_actors.core.store import NO_LEASE
from quaestor_actors.core.store_requests import ClockAdvanced, renewal_interval_s

STOP_TIMEOUT_S = 1.0
"""How long a stopping registry waits for its pending writes."""


class EtcdRegistryActor(RegistryActor):
    _store: StoreThread
    _lease_file: LeaseFile

    def __init__(self) -> None:
        super().__init__()
        self._state = registrar.RegistrarState()
        self._mailbox = Mailbox(self, self._on_store_event)
        self._saved_lease: SavedLease | None = None
        self._has_save_failed = False
        self._space: DatabaseSpace | None = None
        self._is_stopping = False

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Also answer for the balancers that follow etcd, and that nobody can ask."""
        if isinstance(message, OffersRequest):
            objections = (registrar.find_objection(self._state, each, self.env.clock()) for each in message.questions)
            self.send(sender, OffersReply(request_id=message.request_id, objections=tuple(objections)))
        else:
            super().receive(message, sender)

    # From events to effects

    def _publish(self, added: tuple[Registration, ...], removed: tuple[Location, ...]) -> None:
        if added or removed:
            self._apply(registrar.OwnRegistrationsChanged(added=added, removed=removed))
        if self._registry.has_all_registrations and not self._state.has_all_own:
            self._apply(registrar.AllAnnounced())

    def _tick(self) -> None:
        self._apply(ClockAdvanced())

    def _on_store_event(self, event: registrar.Event | DatabaseSpace) -> None:
        if isinstance(event, DatabaseSpace):
            self._space = event
            self._report()
        else:
            self._apply(event)

    def _apply(self, event: registrar.Event) -> None:
        now, had_view = self.env.clock(), self._state.view is not None
        self._state, effects = registrar.decide(self._state, event, now, self._settings)
        if not had_view and self._state.view is not None:
            self._log_late_agents()
        for effect in effects:
            match effect:
                case registrar.NotifySubscribers():
                    self._notify(self._subscribers, effect.added, effect.removed, is_snapshot=effect.is_snapshot)
                case registrar.LogWarning():
                    self.log.warning("%s", effect.text)
                case _:
                    self._store.perform(effect)
        self._save_lease()
        self.call_at(self._tick, registrar.compute_next_deadline(self._state, now, self._settings))
        self._report()
        if self._is_stopping:
            self._stop_if_written()

    def _save_lease(self) -> None:
        state = self._state
        if state.lease == NO_LEASE:
            return
        lease = SavedLease(lease=state.lease, ttl_s=self._settings.ttl_s, kept_incarnations=state.kept_incarnations)
        before, self._saved_lease = self._saved_lease, lease
        # The directory may have been removed and created again.
        if lease == before and self._lease_file.exists():
            return
        try:
            self._lease_file.save(lease)
        except OSError as error:
            # After a crash, the next registry takes a new lease, and outdated keys stay until this one ends.
            if not self._has_save_failed:
                self.log.error("cannot save the lease: %s", error.strerror or error)  # noqa: TRY400 - a full disk is no bug
            self._has_save_failed = True
        else:
            self._has_save_failed = False

    @property
    def _published(self) -> Collection[Registration] | None:
        return None if self._state.view is None else self._state.view.values()

    @property
    def _is_complete(self) -> bool:
        return self._state.knows_all_locations

    def _build_view(self) -> RegistryView:
        connection, error = registrar.classify_store_state(self._state, self.env.clock()), self._state.last_error
        endpoints = [join_address(*endpoint) for store in self._plan.stores for endpoint in store.endpoints]
        space = {}
        if self._space is not None:
            warnings = describe_space_warning(self._space, is_managed=self._plan.quota.is_managed)
            space = {**asdict(self._space), "space_warning": "; ".join(warnings or ())}
        return replace(
            super()._build_view(),
            store=f"etcd at {', '.join(endpoints)}",
            state=connection.value,
            locations=len(self._state.view or ()),
            reason="" if error is None or connection is StoreConnectionState.FOLLOWING else error.reason,
            **space,
        )

    # Start and stop

    def _begin_publishing(self) -> None:
        # The lease has to suit any store, because the first one that answers is used.
        ttl_s = min(store.lease_ttl_s for store in self._plan.stores)
        interval_s = renewal_interval_s(ttl_s)
        self._settings = registrar.RegistrarSettings(ttl_s=ttl_s, refresh_interval_s=interval_s, tls=self._plan.tls)
        self._lease_file = LeaseFile(self._plan.directory)
        self._state = self._restore_state()
        self._store = self._create_store()
        self._store.start()
        self._store.spawn(self._watch_space)
        self._store.spawn(self._watch_labels)
        self._tick()

    def _restore_state(self) -> registrar.RegistrarState:
        saved, takeovers = self._lease_file.load(), self._plan.directory / "registry.takeovers"
        lease = NO_LEASE if saved is None else saved.lease
        may_reuse = (
            saved is not None
            and saved.ttl_s == self._settings.ttl_s
            and may_keep_lease(takeovers, now=self.env.boot_clock(), ttl_s=saved.ttl_s)
        )
        return registrar.create_registrar(
            now=self.env.clock(),
            fallback=self._plan.static_registrations,
            lease=lease if may_reuse else NO_LEASE,
            previous_lease=NO_LEASE if may_reuse else lease,
            kept_incarnations=None if saved is None else saved.kept_incarnations,
        )

    def _create_store(self) -> StoreThread:
        # The root imports this module, and only this process needs the client, which takes 4 MB.
        from quaestor_actors.adapters.etcd.store import EtcdStore  # noqa: PLC0415

        # An etcd that answers later than the next request is due hangs, and the next endpoint is better.
        timeout_s, post = self._settings.refresh_interval_s, self._mailbox.post
        stores = [
            self.env.create_adapter(EtcdStore, spec, environ=os.environ, log=self.log, keep_alive_timeout_s=timeout_s)
            for spec in self._plan.stores
        ]
        owner = LeaseOwner(cluster=self.identity.cluster, host=socket.gethostname(), pid=os.getpid())
        return self.env.create_adapter(
            StoreThread, stores, prefix=LOCATION_KEY_PREFIX, owner=owner, on_event=post, on_crash=post
        )

    async def _watch_labels(self) -> None:
        await self._store.report_listings(
            LABELS_KEY_PREFIX, lambda listing: self._mailbox.post(registrar.LabelsListed(listing))
        )

    async def _watch_space(self) -> None:
        """Post each change of the database's size. This runs on the store's thread."""
        from quaestor_actors.adapters.etcd.space import DatabaseSizeReader  # noqa: PLC0415 - like `EtcdStore`

        reader = DatabaseSizeReader(self._plan.stores, self._plan.quota, environ=os.environ)
        await reader.report_changes(self._mailbox.post)

    def _stop(self) -> None:
        self._is_stopping = True
        self.call_in(self._stop_now, STOP_TIMEOUT_S)
        self._stop_if_written()

    def _stop_if_written(self) -> None:
        if self._state.last_error is not None or not (self._state.dirty or self._state.is_writing):
            self._stop_now()

    def _stop_now(self) -> None:
        if self._is_ending:
            return
        # Members that keep running stay registered until the lease ends, or the next registry reuses the lease.
        self._store.stop()
        self.finish()
