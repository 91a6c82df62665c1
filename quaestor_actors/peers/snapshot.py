"""Builds the snapshots that the daemon gives to commands, to the metrics, and to a cluster's registry."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from quaestor_actors.adapters.machine.boot_clock import read_boot_clock
from quaestor_actors.adapters.machine.package_version import get_package_version
from quaestor_actors.cluster.snapshot_states import PeerRole
from quaestor_actors.core.etcd.space import DatabaseSpace
from quaestor_actors.core.location import Location, join_address
from quaestor_actors.core.peers.group import GroupState
from quaestor_actors.core.peers.peer import PeerRecord, to_document
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.peers.group_session import GroupSession, describe_leader
from quaestor_actors.peers.parts import LazyParts
from quaestor_actors.util import running_code

if TYPE_CHECKING:
    from quaestor_actors.cluster.snapshot import (
        DaemonEtcdSnapshot,
        DaemonSnapshot,
        EtcdSpaceSnapshot,
        EtcdTlsSnapshot,
        GroupSnapshot,
        MemberServiceJson,
        PeerSnapshot,
    )


def build_snapshot(sessions: Iterable[GroupSession], parts: LazyParts) -> DaemonSnapshot:
    return {
        "version": get_package_version(),
        "code": running_code.get_running_installation(),
        "pid": os.getpid(),
        "stores": [_describe_store(each, parts) for each in sessions],
    }


def list_services(sessions: Iterable[GroupSession]) -> list[MemberServiceJson]:
    """Return the services of the group members whose etcd is run by the peers daemon.

    Balancers cannot find these services in an etcd themselves.
    """
    found = [
        _describe_service(service, group, peer)
        for session in sessions
        if session.store.is_run_by_daemon
        for group, peer in _offered_members(session)
        for service in peer.registered_services
    ]
    # Two sessions may be in the etcd of the same hosts.
    return list({tuple(each.values()): each for each in found}.values())


def _offered_members(session: GroupSession) -> Iterator[tuple[str, PeerRecord]]:
    if session.store.is_own:
        local = session.state.members.values()
        yield from ((each.group, each.peer) for each in local if each.has_joined and not each.end_reason)
    else:
        yield from (
            (name, each.peer) for name, group in session.state.groups.items() for each in group.members.values()
        )


def _describe_service(service: Location, group: str, peer: PeerRecord) -> MemberServiceJson:
    return {
        "service": service.service_name,
        "host": service.host_name,
        "port": service.port,
        "tls": service.use_tls,
        "scope": service.scope,
        "member": f"{group}/{peer.identifier}",
        "pid": peer.process.pid,
    }


def _describe_store(session: GroupSession, parts: LazyParts) -> DaemonEtcdSnapshot:
    state, spec, now = session.state, session.store.connection_spec, read_boot_clock()
    return {
        "etcd": session.store.name,
        "is_own": session.store.is_run_by_daemon,
        "endpoints": [] if session.store.is_run_by_daemon else [join_address(*each) for each in spec.endpoints],
        "hosts": parts.describe_hosts(session.store, is_serving=not session.etcd_error),
        "tls": _describe_tls(spec),
        "space": _describe_space(parts.spaces.by_etcd.get(session.store.name)),
        "user": spec.user,
        "password_file": spec.password_file,
        "offset": state.offset,
        "lease_s": session.rules.ttl_s,
        "lease_left_s": None if state.lease is None else max(0.0, round(state.lease.expires_at - now, 3)),
        "renewal_s": round(session.renewal_s, 6),
        "trouble": session.etcd_error or None,
        "groups": [_describe_group(session, name, group, parts) for name, group in sorted(state.groups.items())],
        "waiting": [
            {"group": local.group, "identifier": local.peer.identifier, "pid": local.peer.process.pid}
            for local in state.members.values()
            if not local.has_joined and not local.end_reason
        ],
    }


def _describe_group(session: GroupSession, name: str, group: GroupState, parts: LazyParts) -> GroupSnapshot:
    leader, term = describe_leader(group, session.state.offset), session.terms.get(name)
    messages, failed = parts.count_messages(name)
    here = {local.peer.identifier for local in session.state.members.values() if local.group == name}
    return {
        "group": name,
        "leader": None if leader is None else {**leader, "since": None if term is None else term.since},
        "why": "" if term is None else term.reason,
        "leader_changes": group.leader_change_count,
        "messages": messages,
        "messages_failed": failed,
        "state_changes": session.state_changes[name],
        "peers": [
            _describe_peer(group, member.peer, is_here=identifier in here)
            for identifier, member in sorted(group.members.items())
        ],
    }


def _describe_space(space: DatabaseSpace | None) -> EtcdSpaceSnapshot | None:
    if space is None:
        return None
    return {
        "size_bytes": space.size_bytes,
        "used_bytes": space.used_bytes,
        "quota_bytes": space.quota_bytes,
        "has_alarm": space.has_alarm,
    }


def _describe_tls(spec: StoreSpec) -> EtcdTlsSnapshot | None:
    if not spec.use_tls:
        return None
    tls = spec.tls
    return {"ca": tls.ca_certificate_file, "cert": tls.client_certificate, "key": tls.client_private_key_file}


def _describe_peer(group: GroupState, peer: PeerRecord, *, is_here: bool) -> PeerSnapshot:
    return {**to_document(peer), "role": _find_role(group, peer), "boot": peer.boot, "is_here": is_here}


def _find_role(group: GroupState, peer: PeerRecord) -> PeerRole:
    if not peer.is_in_election:
        return PeerRole.MEMBER
    if peer.standby:
        return PeerRole.STANDBY
    leads = group.leader is not None and group.leader.value == peer.identifier
    return PeerRole.LEADS if leads else PeerRole.FOLLOWS
