"""Makes a small file as slow to load as a large one, without using the CPU or changing the program that loads it."""

import fcntl
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

DELAY_S = 2.0
PAUSE_S = 0.5
"""For a program that opens the file several times in a row."""


@contextmanager
def delay_opening(path):
    """Hold a lease on a file that no process has open, so that `open` waits. Yield an event that such a wait sets."""

    def take_lease():
        # The kernel signals the holder. By default that is SIGIO, which would end this process.
        fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)
        fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)

    def run():
        while not is_over.wait(0.02):
            if fcntl.fcntl(file, fcntl.F_GETLEASE) != fcntl.F_WRLCK:
                has_delayed.set()
                is_over.wait(DELAY_S)
                fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_UNLCK)
                while not is_over.wait(PAUSE_S):
                    with suppress(BlockingIOError):
                        take_lease()
                        break

    has_delayed, is_over = threading.Event(), threading.Event()
    with path.open("rb") as file, ThreadPoolExecutor(1) as threads:
        take_lease()
        holder = threads.submit(run)
        try:
            yield has_delayed
        finally:
            is_over.set()
        holder.result()
