"""Copies a member's output from a pipe into its log, by a process that needs no other part of quaestor.

A program that opens `/dev/stderr` would truncate a file, and may lack the right to. A pipe survives both. Its reader
is `cat`, below a shell. If `cat` fails, as on a full disk, the shell drops lines until it can write one behind a mark,
and then starts `cat` again. Both end when the last writer has closed the pipe. Writers open it for reading too, so that
no SIGPIPE can reach them.

`cat` cannot change files, so a rotation replaces it. It must then hold nothing that it has read and not yet written.
"""

from __future__ import annotations

import errno
import fcntl
import functools
import os
import shutil
import signal
import termios
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from quaestor_actors.adapters.machine import proc_stat, spawning
from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.members.launching import PIPE_DIRECTORY, prepare_spawning
from quaestor_actors.adapters.members.membership import NO_MEMBER_TAG, pass_on_rlimit_tag, read_rlimit_tag
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.adapters.output.output_file import open_output
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util import bounded
from quaestor_actors.util.process_stat import read_stat

_SCRIPT = (
    'trap "" HUP INT QUIT TERM; exec 2>/dev/null; cd /; until "$0"; do while IFS= read -r line && '
    '! printf "\\n%s\\n%s\\n" "$MARK" "$line"; do :; done; done'
)
_VARIABLES = {"MARK": "quaestor: output may be missing here"}
"""Not in the script, where `pkill -f quaestor` would find the word."""
_PIPE_MODE = 0o666
"""Lets any user of the member open the pipe again, and tells it from other pipes. Only its holders can reach it."""
_POLL_INTERVAL_S = 0.0002
_SUSPEND_TIMEOUT_S = 0.2
_LARGE_PIPE_BYTES = 1 << 20
"""Node.js never waits for a full pipe: it keeps the rest, which `process.exit` drops. Its children's writes fail."""
_MAX_LARGE_PIPES = 32
"""These take half of a user's usual fs.pipe-user-pages-soft, beyond which the kernel makes all new pipes tiny."""

_large_pipes: set[int] = set()


class OutputRelay:
    """The pipe of one member's processes, and its reader. It outlasts a restart, so that it cannot slow one."""

    def __init__(self, log: Path, pipe: int, reader: WatchedProcess | None = None) -> None:
        """Take over a descriptor of the pipe, and one of its reader if it has any."""
        self._log = log
        self._pipe = pipe
        self.reader = reader
        with suppress(OSError):
            if len(_large_pipes) < _MAX_LARGE_PIPES or fcntl.fcntl(pipe, fcntl.F_GETPIPE_SZ) == _LARGE_PIPE_BYTES:
                fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, _LARGE_PIPE_BYTES)
                _large_pipes.add(pipe)
        self.path = PIPE_DIRECTORY / str(pipe)
        """The path by which this process opens the pipe."""

    def start_reader(self, *, has_gap: bool = False) -> WatchedProcess:
        """It appends to the file that is at the log's path now. A failure raises `OSError`."""
        with ExitStack() as stack:
            stack.callback(os.close, log := open_output(self._log))
            if has_gap:
                with suppress(OSError):
                    bounded.write_with_timeout(self._log, os.write, log, f"{_VARIABLES['MARK']}\n".encode())
            stack.enter_context(pass_on_rlimit_tag(NO_MEMBER_TAG))
            command = [_find_program("sh"), "-c", _SCRIPT, _find_program("cat")]
            signals = prepare_spawning()
            source = str(self.path)
            pid = spawning.spawn_holding_gil(command, _VARIABLES, source=source, output=log, default_signals=signals)
        self.reader = processes.watch_child(pid)
        return self.reader

    @contextmanager
    def replace_reader(self, old: WatchedProcess) -> Iterator[None]:
        """Suspend the reader for the block, and then kill it and start the next. After an `OSError` it goes on."""
        try:
            has_gap = _suspend(old)
            yield
            self.start_reader(has_gap=has_gap)
        finally:
            processes.signal_group(old, signal.SIGCONT if self.reader is old else signal.SIGKILL)

    def writes_to(self, log: os.stat_result | None) -> bool:
        """Return whether the reader runs, and appends to this file. The log may have been removed or renamed."""
        with suppress(OSError):
            if log is not None and self.reader is not None:
                link = f"/proc/{self.reader.process.pid}/fd/1"
                return os.path.samestat(log, bounded.read_with_timeout(self._log, os.stat, link))
        return False

    def wait_until_written(self, deadline: float) -> None:
        """Wait until all that is in the pipe has reached the log, but not beyond a monotonic time."""
        while self.reader is not None and self._is_copying(self.reader.process.pid) and time.monotonic() < deadline:
            time.sleep(_POLL_INTERVAL_S)

    def close(self) -> None:
        """Close this process's end of the pipe. The caller keeps `reader`."""
        _large_pipes.discard(self._pipe)
        os.close(self._pipe)

    def _is_copying(self, pid: int) -> bool:
        if any(fcntl.ioctl(self._pipe, termios.FIONREAD, bytes(4))):
            return True
        # `cat` sleeps only when it has written all that it has read.
        stat = read_stat(next(iter(proc_stat.list_children(pid)), pid))
        return stat is not None and stat.state in "RD"


def _suspend(reader: WatchedProcess) -> bool:
    """Suspend a reader at a moment at which it holds no output, and return whether it was dropping lines.

    `cat` holds none if it has read nothing since it was seen asleep, or since the beginning of its last write.
    """
    deadline = time.monotonic() + _SUSPEND_TIMEOUT_S
    while time.monotonic() < deadline:
        pid = next(iter(proc_stat.list_children(reader.process.pid)), reader.process.pid)
        (read, written), stat = _count_bytes(pid), read_stat(pid)
        processes.signal_group(reader, signal.SIGSTOP)
        if stat is None or stat.session == pid:
            # The shell has no `cat`.
            return True
        while not (is_suspended := processes.is_stopped(pid)) and time.monotonic() < deadline:
            time.sleep(_POLL_INTERVAL_S)
        now_read, now_written = _count_bytes(pid)
        if is_suspended and now_read == read and (stat.state == "S" or now_written > written):
            return False
        processes.signal_group(reader, signal.SIGCONT)
        time.sleep(_POLL_INTERVAL_S)
    raise TimeoutError(errno.ETIMEDOUT, "its output relay is busy")


def _count_bytes(pid: int) -> tuple[int, int]:
    """Return how much a process has read and written. Where the kernel does not tell, any moment counts as good."""
    try:
        words = proc_stat.read_small_file(f"/proc/{pid}/io").split()
    except OSError:
        return 0, time.monotonic_ns()
    return int(words[1]), int(words[3])


def open_relay(log: Path) -> OutputRelay | None:
    """Create a pipe and its reader, or return None if that fails. The member then has to write to the log itself."""
    try:
        ends = os.pipe()
    except OSError:
        return None
    os.close(ends[0])
    os.fchmod(ends[1], _PIPE_MODE)
    relay = OutputRelay(log, ends[1])
    try:
        relay.start_reader()
    except OSError:
        relay.close()
        return None
    return relay


def adopt_relay(log: Path, process: ProcessId, readers: Mapping[int, int]) -> OutputRelay | None:
    """Return the relay of a member that an earlier supervisor has started, if it can be seen."""
    with suppress(OSError), ExitStack() as stack:
        if (link := _find_pipe(process)) is not None:
            # The member may have put any file in its place meanwhile, which this process must not open for it.
            stack.callback(os.close, handle := os.open(link, os.O_PATH))
            if inode := _read_pipe_inode(path := f"{PIPE_DIRECTORY}/{handle}"):
                pipe = os.open(path, os.O_RDWR)
                if reader := processes.watch_pid(readers[inode]) if inode in readers else None:
                    # The last supervisor may have died during a rotation.
                    processes.signal_group(reader, signal.SIGCONT)
                return OutputRelay(log, pipe, reader)
    return None


def find_readers() -> dict[int, int]:
    """Return the pids of all readers that this user sees, by the inodes of their pipes."""
    found: dict[int, int] = {}
    for pid in proc_stat.list_pids():
        with suppress(OSError):
            if read_rlimit_tag(pid) == NO_MEMBER_TAG and (inode := _read_pipe_inode(f"/proc/{pid}/fd/0")):
                # `cat` counts only if its shell has been killed.
                found[inode] = pid if os.getsid(pid) == pid else found.get(inode, pid)
    return found


def find_log_writer(process: ProcessId, readers: Mapping[int, int]) -> ProcessId:
    """Return the process that has a member's log open: its reader, or else its own."""
    with suppress(OSError):
        if (link := _find_pipe(process)) is not None and (stat := read_stat(readers.get(_read_pipe_inode(link), 0))):
            return ProcessId(pid=stat.pid, start_ticks=stat.start_ticks)
    return process


def _find_pipe(process: ProcessId) -> str | None:
    for link in (f"/proc/{process.pid}/fd/1", f"/proc/{process.pid}/fd/2"):
        with suppress(OSError):
            if _read_pipe_inode(link) and proc_stat.read_start_ticks(process.pid) == process.start_ticks:
                return link
    return None


def _read_pipe_inode(link: str) -> int:
    """Return the inode of the relay's pipe to which a link in /proc leads, or 0 if it leads elsewhere."""
    if not os.readlink(link).startswith("pipe:"):  # noqa: PTH115 - a text
        return 0
    status = os.stat(link)  # noqa: PTH116 - likewise
    return status.st_ino if status.st_mode & _PIPE_MODE == _PIPE_MODE else 0


@functools.cache
def _find_program(name: str) -> str:
    if (path := shutil.which(name, path=os.defpath) or shutil.which(name)) is None:
        raise FileNotFoundError(errno.ENOENT, "no such program", name)
    return path
