"""The agreement of a cluster's hosts as the JSON that the store has."""

from __future__ import annotations

import json
from dataclasses import asdict
from functools import lru_cache
from typing import Any

from quaestor_actors.core.hosts.agreement import Agreement, HostDeclaration, HostRecord
from quaestor_actors.core.spec import Floating, Slot


def format_agreement(agreement: Agreement) -> str:
    """Return an agreement as text."""
    hosts = {
        host: {
            "hosts": sorted(record.declaration.hosts),
            "floating": [
                asdict(each) for each in sorted(record.declaration.floating_agents, key=lambda each: each.agent)
            ],
            "dropped": [[slot.agent, slot.number] for slot in sorted(record.dropped_slots)],
            "earlier": record.earlier_digests,
        }
        for host, record in agreement.records.items()
    }
    document = {"counts": dict(agreement.counts), "changed": sorted(agreement.changed_items), "records": hosts}
    return json.dumps(document, separators=(",", ":"), sort_keys=True)


@lru_cache(maxsize=2)
def parse_agreement(text: str) -> Agreement:
    """Return the agreement in a text of `format_agreement`. Fields of later versions are ignored.

    Any other text is an empty agreement. The hosts then declare their configurations anew, which removes nothing that
    one of them has.
    """
    try:
        document = json.loads(text)
        return Agreement(
            counts={item: int(count) for item, count in document["counts"].items()},
            changed_items=frozenset(map(str, document["changed"])),
            records={host: _parse_record(record) for host, record in document["records"].items()},
        )
    except (AttributeError, KeyError, OverflowError, TypeError, ValueError):
        return Agreement()


def _parse_record(record: Any) -> HostRecord:
    floating = frozenset(
        Floating(
            agent=str(each["agent"]),
            count=int(each["count"]),
            spread=bool(each["spread"]),
            prefer=tuple(map(str, each["prefer"])),
        )
        for each in record["floating"]
    )
    return HostRecord(
        declaration=HostDeclaration(hosts=frozenset(map(str, record["hosts"])), floating_agents=floating),
        dropped_slots=frozenset(Slot(str(agent), int(number)) for agent, number in record["dropped"]),
        earlier_digests=tuple(map(str, record["earlier"])),
    )
