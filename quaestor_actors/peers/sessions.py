"""The peers daemon's etcd sessions, one for each combination of etcd and lease duration."""

from __future__ import annotations

import json
import logging
import zlib
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from quaestor_actors.adapters.machine.boot_clock import read_boot_clock
from quaestor_actors.adapters.records.takeovers import may_reuse_lease_after_restart
from quaestor_actors.core.peers.join_request import UnusableMessageError
from quaestor_actors.peers.group_session import DaemonContext, DaemonEtcdSession
from quaestor_actors.peers.kept_hosts import EtcdsToResumeFile
from quaestor_actors.peers.stores import ChosenEtcd
from quaestor_actors.util.atomic_file import write_atomically

SAVED_LEASES_FILE_NAME = "leases.json"
ETCD_MAJORITY_TIMEOUT_S = 3600.0
"""The seconds for which a host without group members keeps running an etcd that has no quorum.

The other hosts may need this one to regain the quorum. The time is limited because they may never return.
"""


class SessionPool:
    """Creates the peers daemon's etcd sessions on demand, and saves their lease ids for a restart."""

    def __init__(self, daemon: DaemonContext, *, idle_s: float) -> None:
        """Store the sessions' dependencies, and how long a session stays open after its last member."""
        self._daemon = daemon
        self._idle_timeout_s = idle_s
        self._sessions: dict[ChosenEtcd, DaemonEtcdSession] = {}
        self._unused_since: dict[ChosenEtcd, float] = {}
        self._last_etcd_response_at: dict[ChosenEtcd, float] = {}
        """The time at which each etcd was last known to answer, or at which its session began."""
        self._saved_lease_ids = _load_leases()
        self._etcds_to_resume_file = EtcdsToResumeFile()
        self._unconfirmed_resumed_etcds: set[ChosenEtcd] = set()
        """The multi-host etcds that were adopted from the previous daemon and have not answered yet.

        Until one answers, it is unknown whether members on other hosts still need it.
        """
        self._log = logging.getLogger("daemon")

    def __iter__(self) -> Iterator[DaemonEtcdSession]:
        """Yield all sessions."""
        return iter(tuple(self._sessions.values()))

    def has_needed_sessions(self) -> bool:
        """Return whether any group member, connected or not, still needs a session of this daemon."""
        return any(map(self._is_session_needed, self))

    def _is_session_needed(self, session: DaemonEtcdSession) -> bool:
        """Return whether a local or remote group member needs the session.

        Remote members need it if this host runs a part of their etcd.
        """
        state, store, now = session.session_state, session.store, read_boot_clock()
        if state.are_keys_up_to_date:
            self._unconfirmed_resumed_etcds.discard(store)
            self._last_etcd_response_at[store] = now
        may_answer = now < self._last_etcd_response_at.setdefault(store, now) + ETCD_MAJORITY_TIMEOUT_S
        # The keys of members that have ended are deleted as soon as etcd answers.
        return _has_live_members_on_this_host(session) or (
            may_answer
            and (
                bool(state.local_members)
                or _is_etcd_needed_by_other_hosts(session)
                or store in self._unconfirmed_resumed_etcds
            )
        )

    def take_etcds_to_resume(self) -> tuple[ChosenEtcd, ...]:
        """Return the etcds that the previous daemon ran for members on other hosts, to be started again.

        From now on, their sessions count as needed until etcd answers.
        """
        self._unconfirmed_resumed_etcds |= {*self._etcds_to_resume_file.etcds_of_previous_daemon}
        return self._etcds_to_resume_file.etcds_of_previous_daemon

    def compute_latest_term_end(self) -> float:
        """Return the latest time until which a local member may believe that it is the leader."""
        return max(
            (local.leadership_expires_at for session in self for local in session.session_state.local_members.values()),
            default=0.0,
        )

    def get_or_create_session(self, store: ChosenEtcd, group: str) -> DaemonEtcdSession:
        """Return the session with the given etcd for a member that joins a group, creating it if needed.

        Raises:
            UnusableMessageError: the group would have two leaders, because its members here use different etcds.
        """
        for session in self:
            other = session.store
            if not store.is_same_etcd_as(other) and any(
                each.group == group for each in session.session_state.local_members.values()
            ):
                raise UnusableMessageError(
                    f"{group} has members here that use another etcd ({other.name}, not {store.name}), so it would "
                    "have two leaders: name the same `etcd` for all of them"
                )
        self._unused_since.pop(store, None)
        if store not in self._sessions:
            self._sessions[store] = self._create_session(store)
        self._sessions[store].update_etcd_settings(store)
        return self._sessions[store]

    def resume_saved_lease(self, store: ChosenEtcd, group: str) -> None:
        """Open a member's session early if the previous daemon saved a lease for that etcd.

        This raises the same errors as `get_or_create_session`.
        """
        if self._saved_lease_ids.get(_build_lease_key(store)):
            self.get_or_create_session(store, group)

    def _create_session(self, store: ChosenEtcd) -> DaemonEtcdSession:
        key = _build_lease_key(store)
        # Version 0.2.0 named the lease in a cluster's etcd like any other.
        previous = replace(store, cluster=None)
        if key not in self._saved_lease_ids and all(
            _build_lease_key(each.store) != _build_lease_key(previous) for each in self
        ):
            self._saved_lease_ids[key] = self._saved_lease_ids.pop(_build_lease_key(previous), 0)

        def save_lease(lease: int) -> None:
            self._saved_lease_ids = (
                {**self._saved_lease_ids, key: lease}
                if lease
                else {k: v for k, v in self._saved_lease_ids.items() if k != key}
            )
            try:
                write_atomically(Path(SAVED_LEASES_FILE_NAME), json.dumps(self._saved_lease_ids))
            except OSError as error:
                # Only if this daemon is killed now, its members lose their places for a moment.
                self._log.error("cannot write %s: %s", SAVED_LEASES_FILE_NAME, error.strerror)

        lease = self._saved_lease_ids.get(key, 0)
        takeovers = Path(f"takeovers-{zlib.crc32(ascii(key).encode()):08x}.json")
        if lease and not may_reuse_lease_after_restart(
            takeovers, now=read_boot_clock(), ttl_s=store.connection_spec.lease_ttl_s
        ):
            lease = 0
        return DaemonEtcdSession(store, self._daemon, lease, save_lease)

    def close_unused_sessions(self) -> None:
        """Close sessions that have had no member for some time."""
        now = read_boot_clock()
        for store, session in tuple(self._sessions.items()):
            if self._is_session_needed(session):
                self._unused_since.pop(store, None)
            elif now > self._unused_since.setdefault(store, now) + self._idle_timeout_s:
                del self._sessions[store], self._unused_since[store], self._last_etcd_response_at[store]
                self._daemon.loop.spawn(session.close(is_over=True))
        self._etcds_to_resume_file.save_etcds(
            session.store
            for session in self
            if not _has_live_members_on_this_host(session)
            and (_is_etcd_needed_by_other_hosts(session) or session.store in self._unconfirmed_resumed_etcds)
        )

    async def close(self, *, is_over: bool) -> None:
        """Close all sessions.

        Args:
            is_over: whether their leases end, too; otherwise the next daemon continues with them.
        """
        for session in self:
            await session.close(is_over=is_over)


def _build_lease_key(store: ChosenEtcd) -> str:
    """Return the name under which the lease of a session is saved."""
    etcd = store.cluster or f"{store.name} {store.connection_spec.user or ''}"
    return f"{etcd} {store.connection_spec.lease_ttl_s:g}"


def _has_live_members_on_this_host(session: DaemonEtcdSession) -> bool:
    """Return whether the session has a local member that has not ended."""
    return any(not local.membership_end_reason for local in session.session_state.local_members.values())


def _is_etcd_needed_by_other_hosts(session: DaemonEtcdSession) -> bool:
    """Return whether members on other hosts need this host's part of the session's etcd."""
    return session.store.this_host_address is not None and any(
        group.members for group in session.session_state.groups.values()
    )


def _load_leases() -> dict[str, int]:
    try:
        document = json.loads(Path(SAVED_LEASES_FILE_NAME).read_text(encoding="utf-8"))
        return {str(key): int(lease) for key, lease in document.items()}
    except (FileNotFoundError, ValueError, TypeError, AttributeError):
        return {}
