"""What the daemon shows to commands, to the metrics, and to the registry of a cluster."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from dataclasses import asdict
from typing import Any

from quaestor_actors.adapters.machine.boot_clock import boot_clock
from quaestor_actors.adapters.machine.package_version import package_version
from quaestor_actors.core.location import Location, join_address
from quaestor_actors.core.peers.group import Group
from quaestor_actors.core.peers.peer import Peer, to_document
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.peers.group_session import GroupSession, leader_document
from quaestor_actors.peers.parts import Parts
from quaestor_actors.util import running_code


def shown(sessions: Iterable[GroupSession], parts: Parts) -> dict[str, Any]:
    """Return all groups in all etcds that the daemon uses."""
    return {
        "version": package_version(),
        "code": running_code.describe(),
        "pid": os.getpid(),
        "stores": [_store(each, parts) for each in sessions],
    }


def services(sessions: Iterable[GroupSession]) -> list[dict[str, Any]]:
    """Return the services of members that are registered in no etcd that balancers reach."""
    found = [
        _service(service, group, peer)
        for session in sessions
        if session.store.is_kept
        for group, peer in _members(session)
        for service in peer.services
    ]
    # Two sessions may be in the etcd of the same hosts.
    return list({tuple(each.values()): each for each in found}.values())


def _members(session: GroupSession) -> Iterator[tuple[str, Peer]]:
    """Yield the members whose services balancers here offer, with their groups."""
    if session.store.is_own:
        yield from (
            (each.group, each.peer) for each in session.state.locals.values() if each.has_joined and not each.over
        )
    else:
        yield from (
            (name, each.peer) for name, group in session.state.groups.items() for each in group.members.values()
        )


def _service(service: Location, group: str, peer: Peer) -> dict[str, Any]:
    return {
        "service": service.service_name,
        "host": service.host_name,
        "port": service.port,
        "tls": service.use_tls,
        "scope": service.scope,
        "member": f"{group}/{peer.identifier}",
        "pid": peer.process.pid,
    }


def _store(session: GroupSession, parts: Parts) -> dict[str, Any]:
    state, spec, now = session.state, session.store.spec, boot_clock()
    return {
        "etcd": session.store.name,
        "is_own": session.store.is_kept,
        "endpoints": [] if session.store.is_kept else [join_address(*each) for each in spec.endpoints],
        "hosts": parts.hosts_of(session.store, is_serving=not session.trouble),
        "tls": _tls(spec),
        "space": None if (space := parts.spaces.get(session.store)) is None else asdict(space),
        "user": spec.user,
        "password_file": spec.password_file,
        "offset": state.offset,
        "lease_s": session.rules.ttl_s,
        "lease_left_s": None if state.lease is None else max(0.0, round(state.lease.ends_at - now, 3)),
        "renewal_s": round(session.renewal_s, 6),
        "trouble": session.trouble or None,
        "groups": [_group(session, name, group, parts) for name, group in sorted(state.groups.items())],
        "waiting": [
            {"group": local.group, "identifier": local.peer.identifier, "pid": local.peer.process.pid}
            for local in state.locals.values()
            if not local.has_joined and not local.over
        ],
    }


def _group(session: GroupSession, name: str, group: Group, parts: Parts) -> dict[str, Any]:
    leader, term = leader_document(group, session.state.offset), session.terms.get(name)
    if leader is not None:
        leader["since"] = None if term is None else term.since
    messages, failed = parts.messages_of(name)
    here = {local.peer.identifier for local in session.state.locals.values() if local.group == name}
    return {
        "group": name,
        "leader": leader,
        "why": "" if term is None else term.why,
        "leader_changes": group.leader_changes,
        "messages": messages,
        "messages_failed": failed,
        "state_changes": session.state_changes(name),
        "peers": [
            {**to_document(member.peer), **_place(group, member.peer), "is_here": identifier in here}
            for identifier, member in sorted(group.members.items())
        ],
    }


def _tls(spec: StoreSpec) -> dict[str, str | None] | None:
    """Return the files with which the daemon connects to an etcd; None: it uses no TLS."""
    if not spec.use_tls:
        return None
    tls = spec.tls
    return {"ca": tls.ca_certificate_file, "cert": tls.client_certificate, "key": tls.client_private_key_file}


def _place(group: Group, peer: Peer) -> dict[str, str]:
    return {"role": _role(group, peer), "boot": peer.boot}


def _role(group: Group, peer: Peer) -> str:
    if not peer.votes:
        return "member"
    if peer.standby:
        return "standby"
    return "leads" if group.leader is not None and group.leader.value == peer.identifier else "follows"
