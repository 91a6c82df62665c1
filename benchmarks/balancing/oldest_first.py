"""The command `quaestor`, whose queues see no backlog, and so serve the oldest call first. Run it by its path."""

from __future__ import annotations

import sys

from quaestor_actors.cli.main import main
from quaestor_actors.core.balancing.waiting import WaitingCalls

if __name__ == "__main__":
    rank = WaitingCalls._rank  # noqa: SLF001 - the product has no setting for it
    WaitingCalls._rank = lambda self, line, call, _length, now: rank(self, line, call, sys.maxsize, now)  # type: ignore[assignment,method-assign] # noqa: SLF001 - as above
    main()
