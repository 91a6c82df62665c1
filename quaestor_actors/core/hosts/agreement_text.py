"""Converts the agreement of a cluster's hosts to and from the JSON that is stored in etcd."""

from __future__ import annotations

import json
from functools import lru_cache

from quaestor_actors.core.hosts.agreement import Agreement
from quaestor_actors.util import records


def format_agreement(agreement: Agreement) -> str:
    document = records.encode(agreement)
    for record in document["records"].values():
        record["dropped"] = sorted((slot["agent"], slot["number"]) for slot in record["dropped"])
    return json.dumps(document, separators=(",", ":"), sort_keys=True)


@lru_cache(maxsize=2)
def parse_agreement(text: str) -> Agreement:
    """Parse an agreement from the JSON of `format_agreement`, ignoring the fields of later versions.

    Invalid text gives an empty agreement. That is safe: the hosts then declare their configurations again, which
    removes nothing that any of them has.
    """
    try:
        document = json.loads(text)
        for record in document["records"].values():
            record["dropped"] = [{"agent": agent, "number": number} for agent, number in record["dropped"]]
        return records.decode(Agreement, document)
    except records.DAMAGED:
        return Agreement()
