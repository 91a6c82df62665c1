"""A process that joins a group and does what it is asked: `python -m testbed.group_member GROUP IDENTIFIER [JSON]`.

It prints a line of JSON for each change of `is_leader()`, which it looks at every half millisecond, and for each line
on its standard input. These are Python expressions, in which `cluster` is the membership, and `term` the first term of
this process.
"""

from __future__ import annotations

import json
import sys
import threading
import time
from typing import Any

from quaestor_actors.cluster import Cluster, Term

_printing = threading.Lock()


def say(**fields: Any) -> None:
    """Print a line."""
    with _printing:
        sys.stdout.write(json.dumps({"at": time.clock_gettime(time.CLOCK_BOOTTIME), **fields}, default=repr) + "\n")
        sys.stdout.flush()


def answer_questions(cluster: Cluster, terms: list[Term]) -> None:
    """Evaluate each line of input."""
    for line in sys.stdin:
        try:
            say(answer=eval(line, {"cluster": cluster, "term": terms[0] if terms else None}))  # noqa: S307 - of a test
        except Exception as error:  # noqa: BLE001 - the test decides
            say(error=type(error).__name__, text=str(error))


def main() -> None:
    """Join, and report until the process is ended."""
    group, identifier, *more = sys.argv[1:]
    cluster = Cluster(group, identifier, **json.loads(more[0] if more else "{}"))
    say(joined=cluster.identifier)
    terms: list[Term] = []
    threading.Thread(target=answer_questions, args=(cluster, terms), daemon=True).start()
    was_leading = False
    while True:
        leads = cluster.is_leader()
        if leads != was_leading:
            term = cluster.term
            if term is not None:
                terms.append(term)
            say(leads=leads, token=None if term is None else term.token)
            was_leading = leads
        time.sleep(0.0005)


if __name__ == "__main__":
    main()
