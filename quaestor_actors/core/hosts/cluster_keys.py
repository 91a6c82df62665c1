"""The etcd keys through which the hosts of one cluster coordinate.

    quaestor/clusters/{cluster}/hosts/{host}             the host is present; under its lease
    quaestor/clusters/{cluster}/coordinator              the host that coordinates; under its lease
    quaestor/clusters/{cluster}/agreement                the hosts and floating agents: `core.hosts.agreement`
    quaestor/clusters/{cluster}/release                  the wanted release and its predecessors: `core.hosts.releases`
    quaestor/clusters/{cluster}/deploy                   the deploy to several hosts that runs; under its host's lease
    quaestor/clusters/{cluster}/slots/{agent}/{number}   the host on which a floating member is to run
    quaestor/clusters/{cluster}/claims/{agent}/{number}  the host that runs the member; under its lease
    quaestor/clusters/{cluster}/jobs/{agent}/{number}    the record of a floating job
    quaestor/clusters/{cluster}/steps/{agent}/{number}   the record of a floating one-off step
    quaestor/clusters/{cluster}/moved/{agent}/{number}   the state that a member keeps on its next host
    quaestor/clusters/{cluster}/offset                   a number that is added to all fencing tokens; after a restore

All other values are the name of a host. Names are escaped as in the keys of locations. Keys that are spelled
differently are ignored.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from quaestor_actors.core.registry.store_keys import escape_key_part, unescape_key_part
from quaestor_actors.core.revision_offset import parse_revision_offset
from quaestor_actors.core.spec import Slot
from quaestor_actors.core.store import Condition, HasRevision, KeyValue

_NUMBER = re.compile("[1-9][0-9]{0,8}")


def build_cluster_prefix(cluster: str) -> str:
    return f"quaestor/clusters/{escape_key_part(cluster)}/"


def build_coordinator_key(cluster: str) -> str:
    return f"{build_cluster_prefix(cluster)}coordinator"


def build_agreement_key(cluster: str) -> str:
    return f"{build_cluster_prefix(cluster)}agreement"


def build_release_key(cluster: str) -> str:
    return f"{build_cluster_prefix(cluster)}release"


def build_deploy_key(cluster: str) -> str:
    return f"{build_cluster_prefix(cluster)}deploy"


def build_host_key(cluster: str, host: str) -> str:
    return f"{build_cluster_prefix(cluster)}hosts/{escape_key_part(host)}"


def build_member_placement_key(cluster: str, slot: Slot) -> str:
    return f"{build_cluster_prefix(cluster)}slots/{_format_slot(slot)}"


def build_claim_key(cluster: str, slot: Slot) -> str:
    return f"{build_cluster_prefix(cluster)}claims/{_format_slot(slot)}"


def build_job_record_key(cluster: str, slot: Slot) -> str:
    return f"{build_cluster_prefix(cluster)}jobs/{_format_slot(slot)}"


def build_step_key(cluster: str, slot: Slot) -> str:
    return f"{build_cluster_prefix(cluster)}steps/{_format_slot(slot)}"


def build_moved_state_key(cluster: str, slot: Slot) -> str:
    return f"{build_cluster_prefix(cluster)}moved/{_format_slot(slot)}"


def build_offset_key(cluster: str) -> str:
    return f"{build_cluster_prefix(cluster)}offset"


def to_fencing_token(entries: Mapping[str, KeyValue], cluster: str, revision: int) -> int:
    """Return the fencing token of a claim that was created at a revision."""
    return revision + parse_revision_offset(entries.get(build_offset_key(cluster)))


def require_unchanged(entries: Mapping[str, KeyValue], *keys: str) -> list[Condition]:
    """Return the transaction conditions that each key is still as in `entries`, or still missing."""
    return [HasRevision(key=key, mod_revision=entries[key].mod_revision if key in entries else 0) for key in keys]


def parse_host_key(cluster: str, key: str) -> str | None:
    host = unescape_key_part(key.removeprefix(f"{build_cluster_prefix(cluster)}hosts/")) if "/hosts/" in key else ""
    return host if host and key == build_host_key(cluster, host) else None


def parse_placement_key(cluster: str, key: str) -> Slot | None:
    slot = parse_slot(key) if "/slots/" in key else None
    return slot if slot is not None and key == build_member_placement_key(cluster, slot) else None


def parse_claim_key(cluster: str, key: str) -> Slot | None:
    slot = parse_slot(key) if "/claims/" in key else None
    return slot if slot is not None and key == build_claim_key(cluster, slot) else None


def parse_job_record_key(cluster: str, key: str) -> Slot | None:
    slot = parse_slot(key) if "/jobs/" in key else None
    return slot if slot is not None and key == build_job_record_key(cluster, slot) else None


def parse_moved_state_key(cluster: str, key: str) -> Slot | None:
    slot = parse_slot(key) if "/moved/" in key else None
    return slot if slot is not None and key == build_moved_state_key(cluster, slot) else None


def _format_slot(slot: Slot) -> str:
    return f"{escape_key_part(slot.agent)}/{slot.number}"


def parse_slot(key: str) -> Slot | None:
    """Return the floating member named by the last two parts of an etcd key, or None."""
    path, _, number = key.rpartition("/")
    agent = path.rpartition("/")[2]
    return Slot(unescape_key_part(agent), int(number)) if agent and _NUMBER.fullmatch(number) else None
