"""A member program for chaos runs, which tests that restarting a supervisor does not end a member's children.

It starts child processes in sessions of their own, as Jupyter does. They should live as long as the member. If one
ends earlier, the member reports that in FILE.

Run it as `python -m quaestor_actors.chaos.jobs FILE`.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from quaestor_actors.adapters.machine.parent_process import die_with_parent

_CHILDREN = 2


def main(file: str) -> None:
    for _ in range(_CHILDREN):
        subprocess.Popen(
            ["/bin/sleep", "infinity"],
            start_new_session=True,
            preexec_fn=die_with_parent,  # noqa: PLW1509 - there are no threads here
        )
    pid, status = os.wait()
    with Path(file).open("a", encoding="utf-8") as ended:
        ended.write(f"job {pid} of the member with pid {os.getpid()} exited with {os.waitstatus_to_exitcode(status)}\n")


if __name__ == "__main__":
    main(sys.argv[1])
