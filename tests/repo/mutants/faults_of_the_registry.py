"""Faults in the registration of services, and in the answers to clients."""

from __future__ import annotations

from repo.mutants.planting import Fault

_OWN = ("tests/unit/core/registry/test_local_registry.py", "tests/unit/actors/agent/test_agent_machine.py")
_REGISTRAR = (
    "tests/unit/core/registry/test_registrar.py",
    "tests/unit/core/registry/test_registrar_following.py",
    "tests/unit/core/registry/test_registrar_view.py",
    "tests/unit/core/registry/test_registrar_model.py",
)
_FOLLOWER = ("tests/unit/core/test_follower.py",)
_KEYS = ("tests/unit/core/registry/test_location_key.py",)
_VIEW = (
    "tests/unit/core/balancing/test_live_view.py",
    "tests/unit/core/balancing/test_live_view_ranked.py",
    "tests/unit/core/balancing/test_live_view_kept_order.py",
    "tests/unit/core/balancing/test_live_view_model.py",
)
_RANKING = ("tests/unit/core/balancing/test_ranking.py", "tests/unit/core/balancing/test_ranking_standing_order.py")
_STORE = ("tests/unit/adapters/etcd/test_store_contract.py", "tests/unit/adapters/etcd/test_store_contract_watches.py")

FAULTS_OF_THE_REGISTRY = (
    Fault(
        name="owners: an older incarnation replaces a newer one",
        file="core/registry/local_registry.py",
        old="if known is None or known.registration.incarnation < registration.incarnation:",
        new="if known is None or known.registration.incarnation != registration.incarnation:",
        tests=_OWN,
    ),
    Fault(
        name="owners: a late deregistration removes a later incarnation",
        file="core/registry/local_registry.py",
        old=" and known.owner == owner and known.registration.incarnation <= registration.incarnation:",
        new=" and known.owner == owner:",
        tests=_OWN,
    ),
    Fault(
        name="owners: followers are notified before all owners have announced",
        file="core/registry/local_registry.py",
        old="return not self.awaited_owners",
        new="return len(self.awaited_owners) <= 1",
        tests=_OWN,
    ),
    Fault(
        name="owners: an announcement does not remove old registrations",
        file="core/registry/local_registry.py",
        old="    return _change_entries(registry, owner, added, removed)\n",
        new="    return _change_entries(registry, owner, added, ())\n",
        tests=_OWN,
    ),
    Fault(
        name="store: a failed write is not repeated",
        file="core/registry/registrar.py",
        old="        keys_to_sync=state.keys_to_sync | frozenset(event.keys),\n",
        new="",
        tests=_REGISTRAR,
    ),
    Fault(
        name="store: keys are not written again after the lease has ended",
        file="core/follower.py",
        old='return schedule_relisting(state, "the lease has ended", now), LeaseLoss.CERTAIN',
        new="return state, LeaseLoss.CERTAIN",
        tests=_REGISTRAR,
    ),
    Fault(
        name="store: a watch begins one revision too late",
        file="core/follower.py",
        old="else state.revision + 1",
        new="else state.revision + 2",
        tests=_REGISTRAR,
    ),
    Fault(
        name="store: keys are not listed again after a compaction",
        file="core/follower.py",
        old="return schedule_relisting(state, event.reason, now + MIN_ETCD_RETRY_DELAY_S), None",
        new="return schedule_etcd_watch_restart(state, now + MIN_ETCD_RETRY_DELAY_S), None",
        tests=_REGISTRAR,
    ),
    Fault(
        name="store: an answer to an older request counts",
        file="core/follower.py",
        old="        case _ if event.number != state.list_or_watch_request_id:\n            return state, None\n",
        new="",
        tests=_REGISTRAR,
    ),
    Fault(
        name="store: no pause after a failure",
        file="core/follower.py",
        old="return min(max(MIN_ETCD_RETRY_DELAY_S, away_s / 5), MAX_ETCD_RETRY_DELAY_S)",
        new="return 0.0",
        tests=_REGISTRAR,
    ),
    Fault(
        name="store: a check finds no lost change",
        file="core/follower.py",
        old="missing = frozenset(differing.difference(check.keys_changed_during_check))",
        new="missing: frozenset[str] = frozenset()",
        tests=_FOLLOWER,
    ),
    Fault(
        name="store: a change that overtakes a check counts as lost",
        file="core/follower.py",
        old="missing = frozenset(differing.difference(check.keys_changed_during_check))",
        new="missing = frozenset(differing)",
        tests=_FOLLOWER,
    ),
    Fault(
        name="store: keys of other clusters are deleted",
        file="core/registry/registrar.py",
        old=(
            "return (\n"
            "        not _should_publish_in_etcd(state, key)\n"
            "        and stored is not None\n"
            "        and stored.lease in state.current_and_past_lease_ids\n"
            "    )"
        ),
        new="return not _should_publish_in_etcd(state, key) and stored is not None",
        tests=_REGISTRAR,
    ),
    Fault(
        name="store: an address that only this machine can reach is shared",
        file="core/registry/registrar.py",
        old="return own is not None and not own.is_local",
        new="return own is not None",
        tests=_REGISTRAR,
    ),
    Fault(
        name="store: keys under live leases of other clusters are overwritten",
        file="core/registry/registrar.py",
        old=(
            "return stored is None or (\n"
            "        stored.lease != state.lease and stored.lease in state.current_and_past_lease_ids |"
            " {NO_LEASE}\n"
            "    )"
        ),
        new="return stored is None or stored.lease != state.lease",
        tests=_REGISTRAR,
    ),
    Fault(
        name="store: keys are deleted before all owners have announced",
        file="core/registry/registrar.py",
        old="elif stored is not None and state.have_all_local_agents_registered and ",
        new="elif stored is not None and ",
        tests=_REGISTRAR,
    ),
    Fault(
        name="store: an old change from the watch undoes a later write",
        file="core/registry/registrar.py",
        old="if before is not None and event.mod_revision <= before.mod_revision:",
        new="if before is not None and event.mod_revision < 0:",
        tests=_REGISTRAR,
    ),
    Fault(
        name="store: locations vanish right after an outage",
        file="core/registry/registrar.py",
        old="return now < state.post_outage_grace_ends_at or _is_etcd_outage(state, now)",
        new="return False",
        tests=_REGISTRAR,
    ),
    Fault(
        name="store: held locations never expire",
        file="core/registry/registrar.py",
        old="expired = {location for location, each in state.vanished_locations.items() if now >= each.expires_at}",
        new="expired: set[Location] = set()",
        tests=_REGISTRAR,
    ),
    Fault(
        name="keys: names are not escaped",
        file="core/registry/location_key.py",
        old='return part.replace("%", "%25").replace("/", "%2F")',
        new='return part.replace("%", "%25")',
        tests=_KEYS,
    ),
    Fault(
        name="memory: a lease ends and its keys stay",
        file="adapters/etcd/memory.py",
        old="self._apply_operations([Delete(key=key) for key in keys])",
        new="self._apply_operations([Delete(key=key) for key in keys[1:]])",
        tests=_STORE,
    ),
    Fault(
        name="memory: conditions are ignored",
        file="adapters/etcd/memory.py",
        old="return entry is not None and entry.lease == condition.lease",
        new="return entry is not None",
        tests=_STORE,
    ),
    Fault(
        name="etcd: keeping a dead lease alive succeeds",
        file="adapters/etcd/store.py",
        old="            if kept.TTL <= 0:\n",
        new="            if kept.TTL <= -1:\n",
        tests=_STORE,
    ),
    Fault(
        name="etcd: the answer of a replaced leader keeps leases alive",
        file="adapters/etcd/store.py",
        old=(
            "            if await self._read_leader_term(confirmation_timeout_s) != kept.header.raft_te"
            "rm:\n"
            "                continue\n"
        ),
        new="",
        tests=("tests/unit/adapters/etcd/test_store_etcd_confirmation.py",),
    ),
    Fault(
        name="view: a location that does not serve is handed out",
        file="core/balancing/live_view.py",
        old=(
            "return LiveLocation(\n"
            "            registration=self.registration, health=health, health_detail=detail, fallback_"
            "candidate_while_busy=busy\n"
            "        )"
        ),
        new="return replace(self, health=health, health_detail=detail)",
        tests=_VIEW,
    ),
    Fault(
        name="view: an event of an older incarnation counts",
        file="core/balancing/live_view.py",
        old="return entry if entry is not None and entry.registration == registration else None",
        new="return entry",
        tests=_VIEW,
    ),
    Fault(
        name="view: hand-outs do not count",
        file="core/balancing/top_locations.py",
        old="        self.total += 1\n",
        new="",
        tests=_VIEW,
    ),
    Fault(
        name="view: hand-outs count for ever",
        file="core/balancing/top_locations.py",
        old="hand_outs.total and now < (expires_at :=",
        new="hand_outs.total and 0 < (expires_at :=",
        tests=_VIEW,
    ),
    Fault(
        name="view: a report never gets too old",
        file="core/balancing/top_locations.py",
        old="is_stale, count, hand_outs = now >= stale_at,",
        new="is_stale, count, hand_outs = False,",
        tests=_VIEW,
    ),
    Fault(
        name="view: capacity 0 is offered",
        file="core/balancing/live_view.py",
        old="return self.ranking_candidate is not None and self.ranking_candidate.report.request_capacity > 0",
        new="return self.ranking_candidate is not None",
        tests=_VIEW,
    ),
    Fault(
        name="ranking: full locations rank like free ones",
        file="core/balancing/ranking.py",
        old="capacity_tier = 1 if candidate.is_stale else 0 if load < 1.0 else 2",
        new="capacity_tier = 1 if candidate.is_stale else 0",
        tests=_RANKING,
    ),
    Fault(
        name="ranking: equal locations have no order",
        file="core/balancing/ranking.py",
        old="return (capacity_tier, load, host_load, used_at, tie_breaker, host, location.port)",
        new="return (capacity_tier, load, host_load, used_at, tie_breaker)",
        tests=_RANKING,
    ),
)
