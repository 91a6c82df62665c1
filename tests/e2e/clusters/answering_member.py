"""A member that answers messages of the others: answering_member.py GROUP.

It answers `"who"` with its identifier and pid, and `{"ask": TO}` with the answer of that member to `"who"`.
"""

from __future__ import annotations

import os
import signal
import sys
from typing import Any

from quaestor_actors.cluster import Cluster, Sender


def main() -> None:
    """Answer until SIGTERM."""

    def answer(message: Any, _: Sender) -> Any:
        if message == "who":
            return {"member": cluster.identifier, "pid": os.getpid()}
        return cluster.ask(message["ask"], "who", timeout_s=30)

    cluster = Cluster(sys.argv[1], timeout_s=60)
    cluster.on_message(answer)
    signal.sigwait({signal.SIGTERM})


if __name__ == "__main__":
    main()
