"""Opens the standard streams that were closed when this process started.

That happens with `2>&-`, and under some schedulers.
"""

from __future__ import annotations

import os
import sys


def open_missing_streams() -> None:
    """Connect each closed standard stream to /dev/null.

    Otherwise the next files and sockets of this process and its children would get their numbers, and messages for the
    user would be written into them.
    """
    for descriptor in range(3):
        try:
            os.fstat(descriptor)
        except OSError:
            null = os.open(os.devnull, os.O_RDWR)
            if null == descriptor:
                os.set_inheritable(descriptor, True)  # noqa: FBT003 - positional only
            else:
                os.dup2(null, descriptor)
                os.close(null)
    # Python has None for a stream that was closed when the interpreter started.
    if sys.stdin is None:
        sys.stdin = open(0, encoding="utf-8", closefd=False)  # noqa: SIM115 - as long as the process lives
    if sys.stdout is None:
        sys.stdout = open(1, "w", encoding="utf-8", closefd=False)  # noqa: SIM115 - likewise
    if sys.stderr is None:
        sys.stderr = open(2, "w", encoding="utf-8", errors="backslashreplace", closefd=False)  # noqa: SIM115 - likewise
