"""Reads and removes the entries of the service registry in etcd for the `quaestor registry` commands."""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from typing import TypeVar

from quaestor_actors.core.environment import STORE_PASSWORD_VARIABLE, STORE_USER_VARIABLE
from quaestor_actors.core.location import Location, join_address
from quaestor_actors.core.registry import store_keys
from quaestor_actors.core.registry.store_keys import OWNER_KEY_PREFIX, LeaseOwner, decode_owner, parse_owner_key
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.core.store import (
    NO_LEASE,
    Delete,
    HasRevision,
    KeyValue,
    LeaseNotFoundError,
    LeaseState,
    Listing,
    Store,
    StoreDeniedError,
    StoreUnavailableError,
)
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.operations.views.registry import (
    UNKNOWN_OWNER,
    RegistryContents,
    RemainingLease,
    find_lease_owner,
    format_location,
    parse_stored_entry,
    sort_entries,
)
from quaestor_actors.operations.views.text import escape_unprintable
from quaestor_actors.util.data_classes import dataclass

T = TypeVar("T")

ATTEMPTS_PER_ENDPOINT = 2
"""An endpoint may be busy, or etcd may be electing a leader."""


@asynccontextmanager
async def query_store(
    specs: Sequence[StoreSpec], query: Callable[[Store], Awaitable[T]]
) -> AsyncIterator[tuple[Store, T]]:
    """Try each endpoint of each store in order, and yield the first store that answers, with its answer.

    The query must not return None.

    Raises:
        OperationError: no store answers, or a store refuses the login; the message has the place, the reason and the
            remedy.
    """
    # Commands that do not ask etcd need no gRPC.
    from quaestor_actors.adapters.etcd.store import EtcdStore

    # The adapter logs its errors, and a command raises them.
    log = logging.getLogger("quaestor.registry")
    log.addHandler(logging.NullHandler())
    failures: list[str] = []
    for spec in specs:
        store = EtcdStore(spec, environ=os.environ, log=log)
        try:
            answer = await _try_query(
                store, query, tries=ATTEMPTS_PER_ENDPOINT * len(spec.endpoints), failures=failures
            )
            if answer is not None:
                yield store, answer
                return
        except StoreDeniedError as error:
            raise OperationError(
                f"{error} (see the KeyValueStore agent in the configuration, and {STORE_USER_VARIABLE} and "
                f"{STORE_PASSWORD_VARIABLE} in the environment)"
            ) from error
        finally:
            await store.close()
    endpoints = ", ".join(join_address(*endpoint) for spec in specs for endpoint in spec.endpoints)
    raise OperationError(f"no etcd answers at {endpoints}: {'; '.join(dict.fromkeys(failures))}")


async def _try_query(
    store: Store, query: Callable[[Store], Awaitable[T]], *, tries: int, failures: list[str]
) -> T | None:
    for _ in range(tries):
        try:
            return await query(store)
        except StoreUnavailableError as error:
            failures.append(str(error))
    return None


async def read_registry(store: Store) -> RegistryContents:
    listing = await store.range(store_keys.LOCATION_KEY_PREFIX)
    owners, leases = await asyncio.gather(read_lease_owners(store), _read_leases(store, listing))
    entries = []
    for stored in listing.entries:
        state = leases.get(stored.lease)
        # The lease has ended meanwhile, and its entries with it.
        if state is None and stored.lease != NO_LEASE:
            continue
        if (entry := parse_stored_entry(stored, owners, _describe_lease(state))) is not None:
            entries.append(entry)
    return RegistryContents(
        source=f"etcd at {store.address}",
        entries=sort_entries(entries),
        unparsable_etcd_keys=_list_other_keys(listing),
        has_leases=True,
    )


async def read_lease_owners(store: Store) -> dict[int, LeaseOwner]:
    owners: dict[int, LeaseOwner] = {}
    # A user of etcd who may read only locations sees no owners.
    with suppress(StoreDeniedError):
        for stored in (await store.range(OWNER_KEY_PREFIX)).entries:
            lease, owner = parse_owner_key(stored.key), decode_owner(stored.value)
            # A record that is not under its own lease may have outlived its writer.
            if lease is not None and lease == stored.lease and owner is not None:
                owners[lease] = owner
    return owners


async def _read_leases(store: Store, listing: Listing) -> dict[int, LeaseState]:
    leases = sorted({stored.lease for stored in listing.entries} - {NO_LEASE})
    states: Iterable[LeaseState | None] = await asyncio.gather(*(_read_lease(store, lease) for lease in leases))
    return {state.lease: state for state in states if state is not None}


async def _read_lease(store: Store, lease: int) -> LeaseState | None:
    try:
        return await store.lease_state(lease)
    except LeaseNotFoundError:
        return None


def _describe_lease(state: LeaseState | None) -> RemainingLease | None:
    if state is None:
        return None
    return RemainingLease(lease=state.lease, left_s=state.remaining_s, ttl_s=state.ttl_s)


def _list_other_keys(listing: Listing) -> tuple[str, ...]:
    return tuple(stored.key for stored in listing.entries if store_keys.parse_location_key(stored.key) is None)


@dataclass(frozen=True, slots=True, kw_only=True)
class RemovalTarget:
    keys: tuple[str, ...]
    """The etcd keys under which the entry may be stored: one, or two if it may be with or without TLS.

    The first key is a prefix of the second, so one prefix query finds both.
    """
    name: str


def target_key(key: str) -> RemovalTarget:
    """It need not be a location's key."""
    return RemovalTarget(keys=(key,), name=f"the key {escape_unprintable(key)}")


def target_location(location: Location, *, use_tls: bool | None) -> RemovalTarget:
    """If `use_tls` is None, the target matches the location with or without TLS."""
    plain, secure = replace(location, use_tls=False), replace(location, use_tls=True)
    if use_tls is None:
        return RemovalTarget(
            keys=(store_keys.build_location_key(plain), store_keys.build_location_key(secure)),
            name=format_location(plain),
        )
    chosen = secure if use_tls else plain
    return RemovalTarget(keys=(store_keys.build_location_key(chosen),), name=format_location(chosen))


async def find_entries(store: Store, target: RemovalTarget) -> tuple[KeyValue, ...]:
    listing = await store.range(target.keys[0])
    return tuple(entry for entry in listing.entries if entry.key in target.keys)


async def remove_entry(store: Store, target: RemovalTarget, found: tuple[KeyValue, ...], *, is_forced: bool) -> str:
    """Delete the matching registry entry from etcd, and return its key.

    Raises:
        OperationError: there is no such entry, or etcd did not answer whether it was removed.
        ConflictError: there are two entries; or the entry has changed meanwhile; or its owner keeps it registered, and
            the removal is not forced.
    """
    if not found:
        raise OperationError(f"{target.name} is not registered; `quaestor registry list` shows what is")
    if len(found) > 1:
        raise ConflictError(f"{target.name} is registered with TLS and without: choose one with --tls or --no-tls")
    entry = found[0]
    if not is_forced:
        await _refuse_if_leased(store, entry)
    condition = HasRevision(key=entry.key, mod_revision=entry.mod_revision)
    try:
        outcome = await store.transact([Delete(key=entry.key)], conditions=[condition])
    except StoreUnavailableError as error:
        raise OperationError(
            f"{error}; {target.name} may have been removed or not: `quaestor registry list` shows it"
        ) from error
    if not outcome.succeeded:
        raise ConflictError(f"{target.name} has changed just now and was not removed; look at it again")
    return entry.key


async def _refuse_if_leased(store: Store, entry: KeyValue) -> None:
    if entry.lease == NO_LEASE:
        return
    try:
        await store.lease_state(entry.lease)
    except LeaseNotFoundError:
        return
    owner, _ = find_lease_owner(entry.lease, await read_lease_owners(store))
    keeper = "an unknown owner" if owner == UNKNOWN_OWNER else escape_unprintable(owner)
    raise ConflictError(
        f"{keeper} keeps it registered and would write it again: stop the member instead, or use --force to remove it "
        "all the same"
    )
