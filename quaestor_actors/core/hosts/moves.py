"""Plans the etcd writes by which a host passes a floating member to another host that is online.

The host that holds the claim changes the member's place itself. A coordinator of any version leaves a member on an
online host, so it needs to know nothing of this.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from quaestor_actors.core.agent.state import MovedMemberState
from quaestor_actors.core.hosts import cluster_keys
from quaestor_actors.core.hosts.grants import MemberMove
from quaestor_actors.core.hosts.roles import PlacementPlanner
from quaestor_actors.core.hosts.step_claims import EtcdOperationsAndConditions
from quaestor_actors.core.spec import Slot
from quaestor_actors.core.store import Delete, Operation, Put
from quaestor_actors.util import records


def plan_move(
    roles: PlacementPlanner, moves: Mapping[Slot, MemberMove], granted: Mapping[Slot, int]
) -> EtcdOperationsAndConditions | None:
    """Return the write that places one of this host's members on the requested host, with the member's state."""
    for slot, move in sorted(moves.items()):
        if granted.get(slot) != move.token or move.host not in roles.online_hosts - {roles.host}:
            continue
        place = cluster_keys.build_member_placement_key(roles.cluster, slot)
        state = cluster_keys.build_moved_state_key(roles.cluster, slot)
        operations: list[Operation] = [
            Put(key=place, value=move.host),
            Delete(key=state) if move.state is None else Put(key=state, value=records.dumps(move.state)),
        ]
        claim = cluster_keys.build_claim_key(roles.cluster, slot)
        premises = (place, claim, cluster_keys.build_host_key(roles.cluster, move.host))
        return operations, cluster_keys.build_unchanged_conditions(roles.entries, *premises)
    return None


def read_moved_states(roles: PlacementPlanner, slots: Collection[Slot]) -> dict[Slot, MovedMemberState]:
    """Return the states that the previous hosts of these members have left. An unreadable one counts as stopped."""
    found = {}
    for slot in slots:
        if (entry := roles.entries.get(cluster_keys.build_moved_state_key(roles.cluster, slot))) is not None:
            try:
                found[slot] = records.loads(MovedMemberState, entry.value)
            except records.DAMAGED:
                found[slot] = MovedMemberState(stopped=f"{entry.key} in etcd cannot be read")
    return found


def plan_moved_state_cleanup(roles: PlacementPlanner, applied: Collection[Slot]) -> EtcdOperationsAndConditions | None:
    """Return the write that deletes a state that this host's agents have applied, or whose member has no place."""
    for key in roles.entries:
        slot = cluster_keys.parse_moved_state_key(roles.cluster, key)
        if slot is not None and (
            slot in applied or cluster_keys.build_member_placement_key(roles.cluster, slot) not in roles.entries
        ):
            return [Delete(key=key)], cluster_keys.build_unchanged_conditions(roles.entries, key)
    return None
