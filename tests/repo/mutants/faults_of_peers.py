"""Faults in who leads a group, and until when."""

from __future__ import annotations

from repo.mutants.planting import Fault

_TERMS = ("tests/unit/core/peers/test_peers_terms.py", "tests/unit/core/peers/test_peers_identifiers.py")
_MANY = ("tests/unit/core/peers/test_peers_many.py",)

FAULTS_OF_PEERS = (
    Fault(
        name="peers: a member leads while its key is being deleted",
        file="core/peers/own_member.py",
        old=('local = replace(local, has_stopped_leading=True, stop_reason=local.stop_reason or "it did not answer")'),
        new="pass",
        tests=_TERMS,
    ),
    Fault(
        name="peers: late requests of the daemon before take effect",
        file="core/peers/own_member.py",
        old=(
            "HasRevision(key=keys.build_daemon_key(state.lease.number), mod_revision=state.lease_takeov"
            "er_revision)\n"
            "    )"
        ),
        new=(
            "HasRevision(key=keys.build_daemon_key(state.lease.number), mod_revision=state.lease_takeov"
            "er_revision)\n"
            "    )\n"
            "    conditions.pop()"
        ),
        tests=_TERMS,
    ),
    Fault(
        name="peers: a leader goes on before the requests of the daemon before are known",
        file="core/peers/own_member.py",
        old=(
            "if (\n"
            "        not local.is_connected\n"
            "        or local.membership_end_reason\n"
            "        or state.is_taking_over_lease\n"
            "        or not (local.has_joined or is_own)\n"
            "    ):"
        ),
        new="if not local.is_connected or local.membership_end_reason or not (local.has_joined or is_own):",
        tests=_TERMS,
    ),
    Fault(
        name="peers: a lease that etcd confirms at its end has all its keys",
        file="core/peers/session.py",
        old="return replace(state, has_reread_keys_after_lease_loss=False), [], ()",
        new="return state, [], ()",
        tests=_TERMS,
    ),
    Fault(
        name="peers: the next daemon forgets that a member may believe that it leads",
        file="core/peers/session.py",
        old="until = now + rules.ttl_s if state.is_taking_over_lease else 0.0",
        new="until = 0.0",
        tests=_TERMS,
    ),
    Fault(
        name="peers: a term lasts as long as the lease",
        file="core/peers/own_member.py",
        old=(
            "return (\n"
            "        0.0\n"
            "        if state.lease is None\n"
            "        else min(state.lease.expires_at, local.last_heartbeat_at + rules.ttl_s) - rules.le"
            "ase_margin_s\n"
            "    )"
        ),
        new=(
            "return 0.0 if state.lease is None else min(state.lease.expires_at, local.last_heartbeat_at + rules.ttl_s)"
        ),
        tests=_TERMS,
    ),
    Fault(
        name="peers: a lease is counted from the answer of etcd",
        file="core/follower.py",
        old="lease = GrantedLease(number=event.lease, expires_at=asked_at + min(event.ttl_s, rules.ttl_s))",
        new="lease = GrantedLease(number=event.lease, expires_at=now + min(event.ttl_s, rules.ttl_s))",
        tests=_TERMS,
    ),
    Fault(
        name="peers: the daemon forgets until when a member may believe that it leads",
        file="core/peers/own_member.py",
        old=(
            "local = replace(\n"
            "            local,\n"
            "            is_heartbeat_answered=True,\n"
            "            token=token,\n"
            "            leadership_expires_at=max(local.leadership_expires_at, until) if leads else lo"
            "cal.leadership_expires_at,\n"
            "        )"
        ),
        new="local = replace(local, is_heartbeat_answered=True, token=token, leadership_expires_at=0.0)",
        tests=_TERMS,
    ),
    Fault(
        name="peers: without etcd, the daemon is busy with a timer",
        file="core/follower.py",
        old="if state.next_list_or_watch_at is not None and now >= state.next_list_or_watch_at:",
        new="if state.next_list_or_watch_at is not None and now >= state.next_list_or_watch_at and may_list:",
        tests=_TERMS,
    ),
    Fault(
        name="peers: a process that waits for an identifier has the key of the one before",
        file="core/peers/own_keys.py",
        old="if state.lease is None or (member is not None and not is_own):",
        new="if state.lease is None:",
        tests=_TERMS,
    ),
    Fault(
        name="peers: all members are looked at after each change",
        file="core/peers/session.py",
        old="local = replace(local, next_transaction_at=now, retry_delay_s=0.0, last_write_revision=event.revision)",
        new=(
            "local = replace(local, next_transaction_at=now, retry_delay_s=0.0, last_write_revision=eve"
            "nt.revision)\n"
            "        return state.with_local_member(number, local), [], tuple(state.local_members)"
        ),
        tests=_MANY,
    ),
    Fault(
        name="peers: a host is lost after one late answer",
        file="core/peers/host_watch.py",
        old="if answer is known.etcd_host_state or 0 < misses < MISSED_CHECKS_UNTIL_HOST_LOST:",
        new="if answer is known.etcd_host_state or 0 < misses < 1:",
        tests=("tests/unit/core/peers/test_peers_host_watch.py",),
    ),
    Fault(
        name="peers: half of the hosts count as a majority",
        file="core/etcd/majority.py",
        old="return hosts // 2 + 1",
        new="return (hosts + 1) // 2",
        tests=("tests/unit/core/peers/test_peers_host_watch.py",),
    ),
)
