"""Faults in who leads a group, and until when."""

from __future__ import annotations

from repo.mutants.planting import Fault

_TERMS = ("tests/unit/core/peers/test_peers_terms.py", "tests/unit/core/peers/test_peers_identifiers.py")
_MANY = ("tests/unit/core/peers/test_peers_many.py",)

FAULTS_OF_PEERS = (
    Fault(
        name="peers: a member leads while its key is being deleted",
        file="core/peers/own_member.py",
        old='local = replace(local, has_stopped=True, stop_why=local.stop_why or "it did not answer")',
        new="pass",
        tests=_TERMS,
    ),
    Fault(
        name="peers: late requests of the daemon before take effect",
        file="core/peers/own_member.py",
        old="mod_revision=state.daemon_revision))\n    request =",
        new="mod_revision=state.daemon_revision))\n    conditions.pop()\n    request =",
        tests=_TERMS,
    ),
    Fault(
        name="peers: a leader goes on before the requests of the daemon before are known",
        file="core/peers/own_member.py",
        old="local.over or state.is_heir or not (",
        new="local.over or not (",
        tests=_TERMS,
    ),
    Fault(
        name="peers: a lease that etcd confirms at its end has all its keys",
        file="core/peers/session.py",
        old="return replace(state, is_sure=False), [], ()",
        new="return state, [], ()",
        tests=_TERMS,
    ),
    Fault(
        name="peers: the next daemon forgets that a member may believe that it leads",
        file="core/peers/session.py",
        old="until = now + rules.ttl_s if state.is_heir else 0.0",
        new="until = 0.0",
        tests=_TERMS,
    ),
    Fault(
        name="peers: a term lasts as long as the lease",
        file="core/peers/own_member.py",
        old=" - rules.margin_s",
        new="",
        tests=_TERMS,
    ),
    Fault(
        name="peers: a lease is counted from the answer of etcd",
        file="core/follower.py",
        old="ends_at=asked_at + min(",
        new="ends_at=now + min(",
        tests=_TERMS,
    ),
    Fault(
        name="peers: the daemon forgets until when a member may believe that it leads",
        file="core/peers/own_member.py",
        old="until=max(local.until, until) if leads else local.until",
        new="until=0.0",
        tests=_TERMS,
    ),
    Fault(
        name="peers: without etcd, the daemon is busy with a timer",
        file="core/follower.py",
        old="    if state.follow_at is not None and now >= state.follow_at:\n",
        new="    if state.follow_at is not None and now >= state.follow_at and may_list:\n",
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
        old="        local = replace(local, change_at=now, pause_s=0.0, awaited=event.revision)\n",
        new="        local = replace(local, change_at=now, pause_s=0.0, awaited=event.revision)\n"
        "        return state.with_local(number, local), [], tuple(state.locals)\n",
        tests=_MANY,
    ),
    Fault(
        name="peers: a host is lost after one late answer",
        file="core/peers/host_watch.py",
        old="0 < misses < MISSES",
        new="0 < misses < 1",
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
