"""The peers daemon's etcd sessions, one for each etcd and lease duration, and what the next daemon learns of them."""

from __future__ import annotations

import json
import logging
import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.adapters.machine.boot_clock import read_boot_clock
from quaestor_actors.adapters.records.takeovers import may_keep_lease
from quaestor_actors.core.peers.join_request import UnusableMessageError, parse_join_request
from quaestor_actors.peers.group_session import DaemonContext, GroupSession
from quaestor_actors.peers.stores import ChosenEtcd, choose_etcd_for_group
from quaestor_actors.util.atomic_file import write_atomically

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import JoinFields, JoinRequestHostsFields
    from quaestor_actors.util.json_types import JsonObject

LEASES_FILE_NAME = "leases.json"
KEPT_FILE_NAME = "kept.json"
MAJORITY_TIMEOUT_S = 3600.0
"""The seconds for which a host without group members keeps running an etcd that has no quorum.

The other hosts may need this one to regain the quorum. The time is limited because they may never return.
"""


class SessionPool:
    def __init__(self, daemon: DaemonContext, *, idle_s: float) -> None:
        """`idle_s` is how long a session stays open after its last member."""
        self._daemon = daemon
        self._idle_s = idle_s
        self._sessions: dict[ChosenEtcd, GroupSession] = {}
        self._unused_since: dict[ChosenEtcd, float] = {}
        self._answered_at: dict[ChosenEtcd, float] = {}
        """The time at which each etcd was last known to answer, or at which its session began."""
        self._leases = _load_leases()
        self._kept = _KeptEtcds()
        self._resumed: set[ChosenEtcd] = set()
        """The multi-host etcds that were adopted from the previous daemon and have not answered yet.

        Until one answers, it is unknown whether members on other hosts still need it.
        """
        self._log = logging.getLogger("daemon")

    def __iter__(self) -> Iterator[GroupSession]:
        return iter(tuple(self._sessions.values()))

    def is_needed(self) -> bool:
        """Return whether any group member, connected or not, still needs a session of this daemon."""
        return any(map(self._is_needed, self))

    def _is_needed(self, session: GroupSession) -> bool:
        """Members on other hosts need it, too, if this host runs a part of their etcd."""
        state, store, now = session.state, session.store, read_boot_clock()
        if state.is_current:
            self._resumed.discard(store)
            self._answered_at[store] = now
        may_answer = now < self._answered_at.setdefault(store, now) + MAJORITY_TIMEOUT_S
        # The keys of members that have ended are deleted as soon as etcd answers.
        is_awaited = bool(state.members) or _serves_other_hosts(session) or store in self._resumed
        return _has_live_members(session) or (may_answer and is_awaited)

    def take_kept_etcds(self) -> tuple[ChosenEtcd, ...]:
        """Return the etcds that the previous daemon ran for members on other hosts, to be started again.

        From now on, their sessions count as needed until etcd answers.
        """
        self._resumed |= {*self._kept.inherited}
        return self._kept.inherited

    def last_term_end(self) -> float:
        """Return the latest time until which a local member may believe that it is the leader."""
        return max((local.leads_until for session in self for local in session.state.members.values()), default=0.0)

    def open(self, store: ChosenEtcd, group: str) -> GroupSession:
        """Return the session for a member that joins a group, which may be a new one.

        Raises:
            UnusableMessageError: the group would have two leaders, because its members here use different etcds.
        """
        for session in self:
            other = session.store
            if not store.is_same_etcd(other) and any(each.group == group for each in session.state.members.values()):
                raise UnusableMessageError(
                    f"{group} has members here that use another etcd ({other.name}, not {store.name}), so it would "
                    "have two leaders: name the same `etcd` for all of them"
                )
        self._unused_since.pop(store, None)
        if store not in self._sessions:
            self._sessions[store] = self._create(store)
        self._sessions[store].use_store(store)
        return self._sessions[store]

    def resume_lease(self, store: ChosenEtcd, group: str) -> None:
        """Call `open` early if the previous daemon saved a lease for that etcd."""
        if self._leases.get(_lease_key(store)):
            self.open(store, group)

    def _create(self, store: ChosenEtcd) -> GroupSession:
        key = _lease_key(store)
        # Version 0.2.0 named the lease in a cluster's etcd like any other.
        previous = replace(store, cluster=None)
        if key not in self._leases and all(_lease_key(each.store) != _lease_key(previous) for each in self):
            self._leases[key] = self._leases.pop(_lease_key(previous), 0)

        def save_lease(lease: int) -> None:
            self._leases = (
                {**self._leases, key: lease} if lease else {k: v for k, v in self._leases.items() if k != key}
            )
            try:
                write_atomically(Path(LEASES_FILE_NAME), json.dumps(self._leases))
            except OSError as error:
                # Only if this daemon is killed now, its members lose their places for a moment.
                self._log.error("cannot write %s: %s", LEASES_FILE_NAME, error.strerror)

        lease = self._leases.get(key, 0)
        takeovers = Path(f"takeovers-{zlib.crc32(ascii(key).encode()):08x}.json")
        if lease and not may_keep_lease(takeovers, now=read_boot_clock(), ttl_s=store.connection_spec.lease_ttl_s):
            lease = 0
        return GroupSession(store, self._daemon, lease, save_lease)

    def close_unused(self) -> None:
        now = read_boot_clock()
        for store, session in tuple(self._sessions.items()):
            if self._is_needed(session):
                self._unused_since.pop(store, None)
            elif now > self._unused_since.setdefault(store, now) + self._idle_s:
                del self._sessions[store], self._unused_since[store], self._answered_at[store]
                self._daemon.loop.spawn(session.close(is_over=True))
        self._kept.save(
            session.store
            for session in self
            if not _has_live_members(session) and (_serves_other_hosts(session) or session.store in self._resumed)
        )

    async def close(self, *, is_over: bool) -> None:
        """With `is_over`, the leases end. Otherwise the next daemon continues with them."""
        for session in self:
            await session.close(is_over=is_over)


def _lease_key(store: ChosenEtcd) -> str:
    """Return the name under which the lease of a session is saved."""
    etcd = store.cluster or f"{store.name} {store.connection_spec.user or ''}"
    return f"{etcd} {store.connection_spec.lease_ttl_s:g}"


def _has_live_members(session: GroupSession) -> bool:
    return any(not local.end_reason for local in session.state.members.values())


def _serves_other_hosts(session: GroupSession) -> bool:
    return session.store.own_address is not None and any(group.members for group in session.state.groups.values())


def _load_leases() -> dict[str, int]:
    try:
        document = json.loads(Path(LEASES_FILE_NAME).read_text(encoding="utf-8"))
        return {str(key): int(lease) for key, lease in document.items()}
    except FileNotFoundError, ValueError, TypeError, AttributeError:
        return {}


class _KeptEtcds:
    """The file that tells the next daemon which etcds to keep running for members on other hosts.

    Members on this host need no such record, because they join the next daemon themselves. Each etcd is stored in the
    format of a `join` request.
    """

    def __init__(self) -> None:
        self._log = logging.getLogger("daemon")
        try:
            saved: list[JsonObject] = json.loads(Path(KEPT_FILE_NAME).read_text(encoding="utf-8"))
        except FileNotFoundError, ValueError:
            saved = []
        self._saved: Sequence[Mapping[str, object]] = saved
        self.inherited = tuple(self._parse(saved))

    def save(self, stores: Iterable[ChosenEtcd]) -> None:
        wanted = list(map(_describe_as_join, stores))
        if wanted == self._saved:
            return
        self._saved = wanted
        try:
            write_atomically(Path(KEPT_FILE_NAME), json.dumps(wanted))
        except OSError as error:
            self._log.error("cannot write %s: %s", KEPT_FILE_NAME, error.strerror)

    def _parse(self, saved: Iterable[JsonObject]) -> Iterable[ChosenEtcd]:
        for each in saved:
            try:
                yield choose_etcd_for_group(parse_join_request(each))
            except UnusableMessageError as error:
                self._log.error("%s cannot be used: %s", KEPT_FILE_NAME, error)


def _describe_as_join(store: ChosenEtcd) -> JoinFields:
    hosts: JoinRequestHostsFields = {"addresses": sorted({store.address, *store.other_hosts}), "this": store.address}
    return {
        "group": KEPT_FILE_NAME,
        "hosts": hosts,
        "cookie_file": store.cookie_file,
        "lease_s": store.connection_spec.lease_ttl_s,
    }
