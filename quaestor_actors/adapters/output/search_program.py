"""The program that matches log lines for `adapters.output.search_process`.

Its standard input is a socket. The first request is the pattern. Each answer is a series of pickles, and ends with None
or with an error. The kernel ends the program if the pattern takes too long for one block of lines.
"""

from __future__ import annotations

import os
import pickle
import resource
import signal
import sys
import warnings
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from quaestor_actors.adapters.output.log_search import MemberSearch, search_log
from quaestor_actors.core.member.log_search import LineMatcher
from quaestor_actors.core.member.newest_lines import OutputLines
from quaestor_actors.errors import QuaestorError

MAX_CPU_PER_BLOCK_S = 2.0
MAX_EXTRA_MEMORY_BYTES = 128 << 20
"""The memory that the program may take after its start."""
_NICENESS = 5
_BLOCK_LINES = 1000
"""The number of a request's own lines that are matched within one `MAX_CPU_PER_BLOCK_S`."""


def main() -> None:
    """Answer requests until the socket is closed, or memory runs out."""
    _limit_resources()
    # Python warns of patterns whose meaning may change in a later version.
    warnings.simplefilter("ignore", FutureWarning)
    with suppress(EOFError, ConnectionError):
        try:
            _answer_requests()
        except (QuaestorError, MemoryError) as error:
            _send(error)


def _answer_requests() -> None:
    pattern = pickle.load(sys.stdin.buffer)  # noqa: S301 - from the parent
    with _limit_cpu_time():
        matcher = LineMatcher(pattern)

    def select(lines: Sequence[bytes]) -> list[bytes]:
        with _limit_cpu_time():
            return matcher.select_matching_lines(lines)

    while True:
        _send(None)
        request: MemberSearch | list[OutputLines] = pickle.load(sys.stdin.buffer)  # noqa: S301 - likewise
        if isinstance(request, MemberSearch):
            for found in search_log(request, select):
                _send(found)
            continue
        for lines in request:
            starts = range(0, len(lines.texts), _BLOCK_LINES)
            texts = [text for start in starts for text in select(lines.texts[start : start + _BLOCK_LINES])]
            _send(OutputLines(lines.member, lines.written_at, texts))


def _send(answer: object) -> None:
    data = pickle.dumps(answer)
    unsent = memoryview(len(data).to_bytes(4) + data)
    while unsent:
        unsent = unsent[os.write(0, unsent) :]


def _limit_resources() -> None:
    os.nice(_NICENESS)
    signal.signal(signal.SIGPROF, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGPROF})
    wanted = int(Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize() + MAX_EXTRA_MEMORY_BYTES
    allowed, most = resource.getrlimit(resource.RLIMIT_AS)
    if allowed == resource.RLIM_INFINITY or allowed > wanted:
        resource.setrlimit(resource.RLIMIT_AS, (wanted, most))


@contextmanager
def _limit_cpu_time() -> Iterator[None]:
    signal.setitimer(signal.ITIMER_PROF, MAX_CPU_PER_BLOCK_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)


if __name__ == "__main__":
    main()
