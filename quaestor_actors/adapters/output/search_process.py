"""Matches log lines in a child process, so that no pattern can take the caller's time or memory."""

from __future__ import annotations

import pickle
import signal
import socket
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Self

from quaestor_actors.adapters.output.log_search import KILL_DELAY_S, SEARCH_TIME_LIMIT_S, MemberSearch
from quaestor_actors.core.member.log_search import InvalidPatternError, LogPattern, explain_search_refusal
from quaestor_actors.core.member.newest_lines import GapCause, OutputGap, OutputLines, can_continue_from
from quaestor_actors.errors import OperationError, QuaestorError
from quaestor_actors.util import running_code

_PROGRAM = "quaestor_actors.adapters.output.search_program"

_searches_by_token: Counter[str | None] = Counter()
_places_lock = threading.Lock()


class TooManySearchesError(OperationError):
    """This process runs as many searches as it may, in all or for one token."""


class _LimitError(Exception):
    """The child has passed a limit, and was ended."""

    def __init__(self, cause: GapCause) -> None:
        self.cause = cause


class SearchProcess:
    """The child process of one search. It is replaced after it has passed a limit.

    One thread at a time may use it, and any thread may close it.
    """

    def __init__(self, pattern: LogPattern, *, token_name: str | None = None) -> None:
        """Take one of the places for searches until `close`, or raise `TooManySearchesError`.

        It counts towards the share of an API token, if one is named.
        """
        with _places_lock:
            if refusal := explain_search_refusal(_searches_by_token, token_name):
                raise TooManySearchesError(refusal)
            _searches_by_token[token_name] += 1
        self._token_name = token_name
        self.pattern = pattern
        self._lock = threading.Lock()
        self._is_closed = False
        self._child: tuple[subprocess.Popen[bytes], socket.socket] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def close(self) -> None:
        """Kill the child without waiting for it. A call that is running fails with an `OperationError`."""
        with self._lock:
            if not self._is_closed:
                self._is_closed = True
                with _places_lock:
                    _searches_by_token[self._token_name] -= 1
        self._kill()

    def check_pattern(self) -> None:
        """Start the child, which compiles the pattern.

        Raises:
            InvalidPatternError: the pattern is not valid.
            OperationError: the child does not start.
        """
        try:
            self._connect(time.monotonic() + SEARCH_TIME_LIMIT_S)
        except _LimitError as error:
            if error.cause is GapCause.PATTERN:
                raise InvalidPatternError("the pattern takes too long to compile; simplify it") from error
            raise OperationError(f"the search process has not started within {SEARCH_TIME_LIMIT_S:g} s") from error

    def search_log(self, search: MemberSearch) -> Iterator[OutputLines | OutputGap]:
        """Yield the matching lines of a log, the newest first, and where some may be missing. Read all of them.

        Raises:
            OperationError: a file cannot be read, or the child has failed.
        """
        at, newest_at = None, None
        try:
            for found in self._ask(search, search.deadline + KILL_DELAY_S):
                at = found.written_at if isinstance(found, OutputLines) else at
                newest_at = newest_at or at
                yield found
        except _LimitError as error:
            is_stuck = error.cause is GapCause.TIME and not can_continue_from(at, newest_read_at=newest_at)
            yield OutputGap(search.member, error.cause, None if is_stuck else at)

    def select_matching_lines(self, batches: Sequence[OutputLines]) -> tuple[list[OutputLines], list[OutputGap]]:
        """Return the matching ones among lines that were read already, and the gaps of those that were not searched."""
        answers: list[OutputLines] = []
        gaps: list[OutputGap] = []
        try:
            for found in self._ask(list(batches), time.monotonic() + SEARCH_TIME_LIMIT_S) if batches else ():
                if isinstance(found, OutputLines):
                    answers.append(found)  # noqa: PERF401 - those before an error count
        except _LimitError as error:
            gaps = [OutputGap(lines.member, error.cause, lines.written_at) for lines in batches[len(answers) :]]
        return [lines for lines in answers if lines.texts], gaps[::-1]

    def _ask(self, request: object, deadline: float) -> Iterator[OutputLines | OutputGap]:
        return self._exchange(self._connect(deadline), request, deadline)

    def _connect(self, deadline: float) -> socket.socket:
        with self._lock:
            if self._is_closed:
                raise OperationError("the search was cancelled")
            if self._child is not None:
                return self._child[1]
            self._child = _start_child()
            connection = self._child[1]
        list(self._exchange(connection, self.pattern, deadline))
        return connection

    def _exchange(
        self, connection: socket.socket, request: object, deadline: float
    ) -> Iterator[OutputLines | OutputGap]:
        try:
            _limit_wait(connection, deadline)
            connection.sendall(pickle.dumps(request))
            while (answer := _receive(connection, deadline)) is not None:
                yield answer
        except (TimeoutError, MemoryError) as error:
            self._kill()
            raise _LimitError(GapCause.TIME if isinstance(error, TimeoutError) else GapCause.PATTERN) from error
        except (OSError, EOFError) as error:
            code = self._await_exit()
            if code == -signal.SIGPROF:
                raise _LimitError(GapCause.PATTERN) from error
            raise OperationError(f"the search process has ended unexpectedly, with the status {code}") from error
        except QuaestorError:
            self._kill()
            raise

    def _await_exit(self) -> int | None:
        code = None
        if (child := self._child) is not None:
            with suppress(subprocess.TimeoutExpired):
                code = child[0].wait(KILL_DELAY_S)
        self._kill()
        return code

    def _kill(self) -> None:
        with self._lock:
            child, self._child = self._child, None
        if child is not None:
            process, connection = child
            process.kill()
            # This wakes a thread that waits for an answer.
            connection.shutdown(socket.SHUT_RDWR)
            connection.close()
            # A process that waits for a dead file server may never end.
            threading.Thread(target=process.wait, daemon=True).start()


def _start_child() -> tuple[subprocess.Popen[bytes], socket.socket]:
    try:
        connection, other_end = socket.socketpair()
        with other_end:
            try:
                command = running_code.build_module_command(_PROGRAM)
                # In a group of its own, it gets no Ctrl+C.
                return subprocess.Popen(
                    command, stdin=other_end.fileno(), stdout=subprocess.DEVNULL, process_group=0
                ), connection
            except OSError:
                connection.close()
                raise
    except OSError as error:
        raise OperationError(f"cannot start the search process: {error.strerror}") from error


def _limit_wait(connection: socket.socket, deadline: float) -> None:
    # After the deadline, what has arrived is still read: this process may have been suspended.
    connection.settimeout(max(0.1, deadline - time.monotonic()))


def _receive(connection: socket.socket, deadline: float) -> OutputLines | OutputGap | None:
    """Return the next part of the child's answer, or None at its end. Raise the error that the child sends."""
    length = int.from_bytes(_receive_bytes(connection, 4, deadline))
    answer: OutputLines | OutputGap | Exception | None = pickle.loads(  # noqa: S301 - from the child
        _receive_bytes(connection, length, deadline)
    )
    if isinstance(answer, Exception):
        raise answer
    return answer


def _receive_bytes(connection: socket.socket, length: int, deadline: float) -> bytearray:
    data = bytearray()
    while len(data) < length:
        _limit_wait(connection, deadline)
        if not (more := connection.recv(length - len(data))):
            raise EOFError
        data += more
    return data
