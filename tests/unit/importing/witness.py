#!/usr/bin/env python3
"""Writes what it was started with into a new file in $RECORDS, and then which of its two processes got a signal."""

import json
import os
import resource
import signal
import sys
from pathlib import Path

SIGNALS = {signal.SIGTERM, signal.SIGINT, signal.SIGQUIT, signal.SIGUSR1}
CHILD_PATIENCE_S = 0.3


def main() -> None:
    """Start a child, record the start, and record the stop."""
    signal.pthread_sigmask(signal.SIG_BLOCK, {*SIGNALS, signal.SIGCHLD})
    if (child := os.fork()) == 0:
        os._exit(signal.sigwait(SIGNALS))
    record = {
        "arguments": sys.argv[1:],
        "variables": dict(os.environ),
        "directory": str(Path.cwd()),
        "umask": os.umask(0o022),
        "files": resource.getrlimit(resource.RLIMIT_NOFILE)[0],
    }
    file = Path(os.environ["RECORDS"], str(os.getpid()))
    file.write_text(json.dumps(record))
    record["signal"] = signal.Signals(signal.sigwait(SIGNALS)).name
    if signal.sigtimedwait({signal.SIGCHLD}, CHILD_PATIENCE_S) is None:
        os.kill(child, signal.SIGKILL)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    record["signal of the child"] = signal.Signals(code).name if code > 0 else None
    file.write_text(json.dumps(record))


if __name__ == "__main__":
    main()
