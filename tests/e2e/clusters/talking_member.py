"""A member that keeps sending numbered messages to all others: talking_member.py GROUP REPORT.

The report file has the tokens of its terms, with null for a time without one, and the numbers from each sender.
"""

from __future__ import annotations

import itertools
import json
import sys
import time
from pathlib import Path

from quaestor_actors.cluster import Cluster
from quaestor_actors.util.atomic_file import write_atomically


def main() -> None:
    """Talk until SIGTERM."""
    received: dict[str, list[int]] = {}
    terms: list[int | None] = []
    cluster = Cluster(
        sys.argv[1],
        timeout_s=120,
        lease_s=10,
        on_message=lambda message, _: received.setdefault(message[0], []).append(message[1]),
    )
    for number in itertools.count():
        cluster.tell_all([cluster.identifier, number])
        token = term.token if (term := cluster.term) else None
        if terms[-1:] != [token]:
            terms.append(token)
        write_atomically(Path(sys.argv[2]), json.dumps({"terms": terms, "received": received}))
        time.sleep(0.1)


if __name__ == "__main__":
    main()
