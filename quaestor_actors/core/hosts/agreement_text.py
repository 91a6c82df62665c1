"""Converts the agreement of a cluster's hosts to and from the JSON that is stored in etcd."""

from __future__ import annotations

import json
from functools import lru_cache
from typing import TYPE_CHECKING, TypedDict

from quaestor_actors.core.hosts.agreement import Agreement, DeclaredHostConfig, HostConfigRecord
from quaestor_actors.core.spec import Floating, Slot

if TYPE_CHECKING:
    from collections.abc import Sequence

    class _AgreementJson(TypedDict):
        counts: dict[str, int]
        changed: list[str]
        records: dict[str, _HostRecordJson]

    class _HostRecordJson(TypedDict):
        hosts: list[str]
        floating: list[_FloatingAgentJson]
        dropped: list[tuple[str, int]]
        earlier: Sequence[str]

    class _FloatingAgentJson(TypedDict):
        agent: str
        count: int
        spread: bool
        prefer: Sequence[str]


def format_agreement(agreement: Agreement) -> str:
    """Return an agreement as text."""
    document: _AgreementJson = {
        "counts": dict(agreement.count_by_host_or_agent),
        "changed": sorted(agreement.hosts_and_agents_set_by_change),
        "records": {host: _serialize_host_config_record(record) for host, record in agreement.record_by_host.items()},
    }
    return json.dumps(document, separators=(",", ":"), sort_keys=True)


def _serialize_host_config_record(record: HostConfigRecord) -> _HostRecordJson:
    return {
        "hosts": sorted(record.declared_config.hosts),
        "floating": [
            {"agent": each.agent, "count": each.count, "spread": each.spread, "prefer": each.prefer}
            for each in sorted(record.declared_config.floating_agents, key=lambda each: each.agent)
        ],
        "dropped": [(slot.agent, slot.number) for slot in sorted(record.members_removed_by_last_change)],
        "earlier": record.earlier_config_digests,
    }


@lru_cache(maxsize=2)
def parse_agreement(text: str) -> Agreement:
    """Parse an agreement from the JSON of `format_agreement`, ignoring the fields of later versions.

    Invalid text gives an empty agreement. That is safe: the hosts then declare their configurations again, which
    removes nothing that any of them has.
    """
    try:
        document: _AgreementJson = json.loads(text)
        return Agreement(
            count_by_host_or_agent={item: int(count) for item, count in document["counts"].items()},
            hosts_and_agents_set_by_change=frozenset(map(str, document["changed"])),
            record_by_host={host: _parse_host_config_record(record) for host, record in document["records"].items()},
        )
    except (AttributeError, KeyError, OverflowError, TypeError, ValueError):
        return Agreement()


def _parse_host_config_record(record: _HostRecordJson) -> HostConfigRecord:
    floating = frozenset(
        Floating(
            agent=str(each["agent"]),
            count=int(each["count"]),
            spread=bool(each["spread"]),
            prefer=tuple(map(str, each["prefer"])),
        )
        for each in record["floating"]
    )
    return HostConfigRecord(
        declared_config=DeclaredHostConfig(hosts=frozenset(map(str, record["hosts"])), floating_agents=floating),
        members_removed_by_last_change=frozenset(Slot(str(agent), int(number)) for agent, number in record["dropped"]),
        earlier_config_digests=tuple(map(str, record["earlier"])),
    )
