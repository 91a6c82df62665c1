"""Plans the etcd writes by which a host announces itself, becomes the coordinator, and places or moves members.

A host does not decide by its own configuration, which may be outdated, but by the agreement of all hosts in etcd: see
`core.hosts.agreement`.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from quaestor_actors.core.agent.state import MovedMemberState
from quaestor_actors.core.hosts import cluster_keys
from quaestor_actors.core.hosts.agreement import (
    Agreement,
    DeclaredHostConfig,
    add_declaration,
    format_agreement,
    list_floating_agents,
    parse_agreement,
)
from quaestor_actors.core.hosts.cluster_keys import require_unchanged
from quaestor_actors.core.hosts.grants import HostRelease, MemberMove
from quaestor_actors.core.hosts.placement import place_members
from quaestor_actors.core.hosts.releases import ReleaseRecord, declare_release, parse_release_record
from quaestor_actors.core.hosts.step_claims import Write
from quaestor_actors.core.spec import Floating, Slot
from quaestor_actors.core.store import MAX_OPERATIONS, Delete, HasLease, KeyValue, Operation, Put
from quaestor_actors.util import records
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class PlacementPlanner:
    """The cluster's keys as one host knows them, and that host's configuration."""

    entries: Mapping[str, KeyValue]
    cluster: str
    host: str
    hosts: tuple[str, ...]
    floating_agents: tuple[Floating, ...]
    release: HostRelease
    is_drained: bool = False

    @property
    def releases(self) -> ReleaseRecord:
        found = self.entries.get(cluster_keys.build_release_key(self.cluster))
        return ReleaseRecord() if found is None else parse_release_record(found.value)

    @property
    def agreement(self) -> Agreement:
        found = self.entries.get(cluster_keys.build_agreement_key(self.cluster))
        return Agreement() if found is None else parse_agreement(found.value)

    @property
    def online_hosts(self) -> frozenset[str]:
        found = (cluster_keys.parse_host_key(self.cluster, key) for key in self.entries)
        return frozenset(host for host in found if host is not None)

    def is_unlisted(self, host: str) -> bool:
        """Return whether the cluster has an agreement that does not include a host."""
        listed = self.agreement.hosts
        return bool(listed) and host not in listed

    def list_withheld(self) -> list[Slot]:
        """Return the floating members that this host still configures, but other hosts' changes have removed."""
        agreement = self.agreement
        record = agreement.record_by_host.get(self.host)
        if record is None:
            return []
        return sorted(each for each in record.declared_config.floating_members if agreement.is_member_removed(each))

    def runs_as_member(self, step: Slot) -> bool:
        """Return whether another host runs one of this host's one-off steps as an ordinary floating member.

        That can happen while the configurations of the two hosts differ.
        """
        agreement, claim = self.agreement, self.entries.get(cluster_keys.build_claim_key(self.cluster, step))
        own = agreement.record_by_host.get(self.host)
        holder = agreement.record_by_host.get(claim.value) if claim else None
        if own is None or holder is None or step in own.members_removed_by_last_change:
            return False
        return agreement.has_member(step) and step in holder.declared_config.floating_members

    def plan_announcement(self, lease: int) -> Write | None:
        """Publish this host's configuration and release; and its presence, if it is listed and not drained."""
        key = cluster_keys.build_host_key(self.cluster, self.host)
        if key in self.entries and self.entries[key].lease != lease:
            # It belongs to a predecessor, or to another machine of the same name: wait for its end.
            return None
        before = self.agreement
        own = DeclaredHostConfig(hosts=frozenset(self.hosts), floating_agents=frozenset(self.floating_agents))
        record, online = self.releases, self.online_hosts
        is_known = record.wanted and before.declared_config_by_host.keys() <= record.running.keys()
        is_old = self.release.release in record.releases if is_known else None
        after = add_declaration(before, self.host, own, online, is_old=is_old)
        operations: list[Operation] = []
        unseen = after.hosts - after.record_by_host.keys()
        declared = declare_release(record, self.host, self.release, listed=after.hosts, online=online, unseen=unseen)
        if declared != record:
            operations.append(Put(key=cluster_keys.build_release_key(self.cluster), value=records.dumps(declared)))
        if key not in self.entries and self.host in after.hosts and not self.is_drained:
            operations.append(Put(key=key, value=self.host, lease=lease))
        if after is not before:
            operations.append(Put(key=cluster_keys.build_agreement_key(self.cluster), value=format_agreement(after)))
        conditions = require_unchanged(self.entries, *(each.key for each in operations))
        return (operations, conditions) if operations else None

    def plan_deploy_claim(self, lease: int) -> Write | None:
        """Record this host's deploy if no other runs, or delete it afterwards."""
        key, text = cluster_keys.build_deploy_key(self.cluster), self.release.claim
        unchanged = require_unchanged(self.entries, key)
        if (found := self.entries.get(key)) is None:
            return ([Put(key=key, value=text, lease=lease)], unchanged) if text else None
        return ([Delete(key=key)], unchanged) if found.lease == lease and found.value != text else None

    def plan_withdrawal(self, lease: int, *, keeps_members: bool = False) -> Write | None:
        """Delete this host's keys of presence and of the coordinator.

        Other hosts then take over its members and the coordination. With `keeps_members`, the presence stays as long as
        a member is placed here.
        """
        mine = [cluster_keys.build_host_key(self.cluster, self.host), cluster_keys.build_coordinator_key(self.cluster)]
        if keeps_members and self.host in self._read_places().values():
            mine = [cluster_keys.build_coordinator_key(self.cluster)]
        mine = [key for key in mine if key in self.entries and self.entries[key].lease == lease]
        if not mine:
            return None
        return [Delete(key=key) for key in mine], [HasLease(key=key, lease=lease) for key in mine]

    def plan_coordination(self, lease: int) -> Write | None:
        """Make this host the coordinator, or, if it already is, place members.

        It does not take over from a coordinator that still belongs to the cluster according to the agreement.
        """
        key = cluster_keys.build_coordinator_key(self.cluster)
        if self.is_drained:
            return None
        if self.host not in self.online_hosts or self.host not in self.agreement.declared_config_by_host:
            return None
        found = self.entries.get(key)
        # This need not wait for an unlisted coordinator to withdraw: all its changes depend on this key's lease.
        if found is None or self.is_unlisted(found.value):
            return [Put(key=key, value=self.host, lease=lease)], require_unchanged(self.entries, key)
        if found.lease != lease:
            return None
        # There are two conditions more than operations.
        operations = [*self._plan_placements(), *self._plan_cleanup()][: MAX_OPERATIONS - 2]
        if not operations:
            return None
        # An earlier change of ours that timed out may still take effect after this one was decided on.
        unchanged = require_unchanged(
            self.entries, cluster_keys.build_agreement_key(self.cluster), *(each.key for each in operations)
        )
        return operations, [HasLease(key=key, lease=lease), *unchanged]

    def _plan_placements(self) -> list[Operation]:
        agreement, places = self.agreement, self._read_places()
        hosts = self.online_hosts & agreement.hosts
        agents = list_floating_agents(agreement, self.floating_agents, places)
        declared = {
            host: each.floating_members for host, each in agreement.declared_config_by_host.items() if host in hosts
        }
        having = {
            slot: {host for host, slots in declared.items() if slot in slots} or hosts - declared.keys()
            for agent in agents
            for slot in agent.slots
        }
        kept = {slot: None if self._has_dropped(slot, host) else host for slot, host in places.items()}
        # A returning host may find members placed on it, or may have been the only one for a moment.
        behind, differing = self.releases.behind, self.releases.differing_hosts
        for slot, host in places.items():
            if host in behind and having.get(slot, set()) - differing:
                kept[slot] = None
        order = dict.fromkeys((*self.hosts, *sorted(hosts)))
        return [
            Put(key=cluster_keys.build_member_placement_key(self.cluster, slot), value=host)
            for slot, host in sorted(place_members(agents, hosts, order, kept, having, avoided_hosts=differing).items())
            if places.get(slot) != host
        ]

    def _has_dropped(self, slot: Slot, host: str) -> bool:
        record = self.agreement.record_by_host.get(host)
        # A host on which the member has become a one-off step takes the place on purpose.
        is_step = cluster_keys.build_step_key(self.cluster, slot) in self.entries
        return record is not None and slot in record.members_removed_by_last_change and not is_step

    def _plan_cleanup(self) -> list[Operation]:
        """Delete the places and job records of removed members. A record goes as soon as no listed host has the job."""
        agreement, places = self.agreement, self._read_places()
        declared = {slot for each in agreement.declared_config_by_host.values() for slot in each.floating_members}
        jobs = {
            slot for key in self.entries if (slot := cluster_keys.parse_job_record_key(self.cluster, key))
        } - declared
        # A record that no host has ever had a job for may come from a backup.
        jobs = {slot for slot in jobs if agreement.is_changed(slot.agent) or slot in places}
        is_removed = agreement.is_member_removed
        keys = [cluster_keys.build_job_record_key(self.cluster, slot) for slot in sorted(jobs) if is_removed(slot)]
        keys += [cluster_keys.build_member_placement_key(self.cluster, slot) for slot in places if is_removed(slot)]
        return [Delete(key=key) for key in keys]

    def _read_places(self) -> dict[Slot, str]:
        return {
            slot: each.value
            for key, each in self.entries.items()
            if (slot := cluster_keys.parse_placement_key(self.cluster, key))
        }

    # Moves. The host that holds the claim changes the member's place itself. A coordinator of any version leaves a
    # member on an online host, so it needs to know nothing of this.

    def plan_move(self, moves: Mapping[Slot, MemberMove], granted: Mapping[Slot, int]) -> Write | None:
        """Place one of this host's members on the requested host, with the member's state."""
        for slot, move in sorted(moves.items()):
            if granted.get(slot) != move.token or move.host not in self.online_hosts - {self.host}:
                continue
            place = cluster_keys.build_member_placement_key(self.cluster, slot)
            state = cluster_keys.build_moved_state_key(self.cluster, slot)
            operations: list[Operation] = [
                Put(key=place, value=move.host),
                Delete(key=state) if move.state is None else Put(key=state, value=records.dumps(move.state)),
            ]
            claim = cluster_keys.build_claim_key(self.cluster, slot)
            premises = (place, claim, cluster_keys.build_host_key(self.cluster, move.host))
            return operations, require_unchanged(self.entries, *premises)
        return None

    def read_moved_states(self, slots: Collection[Slot]) -> dict[Slot, MovedMemberState]:
        """Return the states that the previous hosts of these members have left. An unreadable one counts as stopped."""
        found = {}
        for slot in slots:
            if (entry := self.entries.get(cluster_keys.build_moved_state_key(self.cluster, slot))) is not None:
                try:
                    found[slot] = records.loads(MovedMemberState, entry.value)
                except records.DAMAGED:
                    found[slot] = MovedMemberState(stopped=f"{entry.key} in etcd cannot be read")
        return found

    def plan_moved_cleanup(self, applied: Collection[Slot]) -> Write | None:
        """Delete a state that this host's agents have applied, or whose member has no place."""
        for key in self.entries:
            slot = cluster_keys.parse_moved_state_key(self.cluster, key)
            if slot is not None and (
                slot in applied or cluster_keys.build_member_placement_key(self.cluster, slot) not in self.entries
            ):
                return [Delete(key=key)], require_unchanged(self.entries, key)
        return None
