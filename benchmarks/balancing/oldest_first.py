"""The command `quaestor`, whose queues see no backlog, and so serve the oldest call first. Run it by its path."""

from __future__ import annotations

from quaestor_actors.cli.main import main
from quaestor_actors.core.balancing.waiting import WaitingCalls

if __name__ == "__main__":
    WaitingCalls._is_backlog = lambda *_: False  # type: ignore[method-assign] # noqa: SLF001 - the product has no setting
    main()
