"""A peers daemon with a folder of its own, and processes that join groups through it."""

from __future__ import annotations

import json
import os
import selectors
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

from quaestor_actors.cluster import control_socket
from testbed.waiting import PATIENCE_S, wait_until

BENCHMARKS = Path(__file__).parents[1]


class MemberProcess:
    """A process that runs `testbed.group_member`."""

    def __init__(
        self, folder: Path, group: str, identifier: str, *, inside: Sequence[str] = (), **arguments: Any
    ) -> None:
        """Start it; `expect(joined=...)` waits until it has joined.

        Args:
            folder: that of the peers daemon.
            group: the group to join.
            identifier: the name of the member.
            inside: the words before its command, for a namespace.
            arguments: of `Cluster`.
        """
        self.identifier = identifier
        self.lines: list[dict[str, Any]] = []
        """Everything that it has said so far."""
        self.process = subprocess.Popen(
            [*inside, sys.executable, "-m", "testbed.group_member", group, identifier, json.dumps(arguments)],
            env={**os.environ, "QUAESTOR_PEERS_DIR": str(folder), "PYTHONPATH": str(BENCHMARKS)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert self.process.stdout is not None
        os.set_blocking(self.process.stdout.fileno(), False)
        self._rest = b""

    def read(self) -> None:
        """Read what it has said meanwhile."""
        assert self.process.stdout is not None
        while data := self.process.stdout.read():
            *lines, self._rest = (self._rest + data).split(b"\n")
            self.lines += map(json.loads, lines)

    def expect(self, *, timeout_s: float = PATIENCE_S, **fields: Any) -> dict[str, Any]:
        """Wait for a line with these fields, and return it; `...` is any value. Lines before it are dropped."""
        end = time.monotonic() + timeout_s
        with selectors.DefaultSelector() as selector:
            selector.register(self.process.stdout, selectors.EVENT_READ)  # type: ignore[arg-type]
            while True:
                self.read()
                while self.lines:
                    line = self.lines.pop(0)
                    if all(name in line and value in (..., line[name]) for name, value in fields.items()):
                        return line
                left_s = end - time.monotonic()
                if left_s <= 0 or (not selector.select(left_s) and self.process.poll() is None):
                    raise TimeoutError(f"{self.identifier} did not say {fields} within {timeout_s:g} s")
                if self.process.poll() is not None and not self._has_more():
                    raise ChildProcessError(f"{self.identifier} has ended with code {self.process.returncode}")

    def ask(self, expression: str) -> dict[str, Any]:
        """Have it evaluate an expression, and return the line with its answer or error."""
        assert self.process.stdin is not None
        self.process.stdin.write(f"{expression}\n".encode())
        self.process.stdin.flush()
        end = time.monotonic() + PATIENCE_S
        while time.monotonic() < end:
            self.read()
            for line in self.lines:
                if "answer" in line or "error" in line:
                    self.lines.remove(line)
                    return line
            time.sleep(0.001)
        raise TimeoutError(f"{self.identifier} does not answer {expression}")

    def changes(self) -> list[dict[str, Any]]:
        """Return the changes of `is_leader()` that it has seen since the last `expect`."""
        self.read()
        return [line for line in self.lines if "leads" in line]

    def signal(self, number: signal.Signals) -> None:
        """Send it a signal."""
        self.process.send_signal(number)

    def kill(self) -> None:
        """End it by force."""
        self.process.kill()
        self.process.wait()

    def _has_more(self) -> bool:
        before = len(self.lines)
        self.read()
        return len(self.lines) > before


class Groups:
    """A folder for a peers daemon, and the members that were started with it."""

    def __init__(self, folder: Path, *, inside: Sequence[str] = ()) -> None:
        """Start nothing: the first member starts the daemon.

        Args:
            folder: that of the daemon.
            inside: the words before the commands of members, for a namespace.
        """
        self.folder = folder
        self._inside = inside
        self.members: list[MemberProcess] = []

    def start(self, group: str, identifier: str, **arguments: Any) -> MemberProcess:
        """Start a member, and wait until it has joined."""
        member = self.begin(group, identifier, **arguments)
        member.expect(joined=...)
        return member

    def begin(self, group: str, identifier: str, **arguments: Any) -> MemberProcess:
        """Start a member, and do not wait for it."""
        member = MemberProcess(self.folder, group, identifier, inside=self._inside, **arguments)
        self.members.append(member)
        return member

    def start_daemon(self, *arguments: str, inside: Sequence[str] = ()) -> subprocess.CompletedProcess[str]:
        """Start the daemon, and return when it can be reached, or has said why not.

        Args:
            arguments: those of the daemon.
            inside: the words before its command, for a namespace.
        """
        command = [*inside, sys.executable, "-m", "quaestor_actors.peers", *arguments]
        environment = {**os.environ, "QUAESTOR_PEERS_DIR": str(self.folder)}
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=False, timeout=PATIENCE_S)

    def show(self) -> dict[str, Any] | None:
        """Return what the daemon shows; None: there is none."""
        found = self.ask({"show": {}})
        return None if found is None else dict(found["shown"])

    def ask(self, question: dict[str, Any]) -> dict[str, Any] | None:
        """Ask the daemon a question over a connection of its own; None: there is no daemon."""
        return control_socket.ask_daemon(str(self.folder), question, timeout_s=PATIENCE_S)

    def join(self, group: str, **fields: Any) -> dict[str, Any]:
        """Join over a connection that ends at once, and return the fields of `joined` or `refused`."""
        with closing(control_socket.connect(str(self.folder))) as connection:
            connection.send({"join": {"group": group, **fields}})
            while True:
                answer = connection.receive(PATIENCE_S)
                assert answer is not None
                if (found := answer.get("joined") or answer.get("refused")) is not None:
                    return dict(found)

    def group(self, name: str = "shop") -> dict[str, Any]:
        """Return what the daemon shows of a group; empty: it knows no such group."""
        stores = (self.show() or {}).get("stores", [])
        return next((group for store in stores for group in store["groups"] if group["group"] == name), {})

    def daemon(self) -> int:
        """Return the pid of the daemon."""
        shown = wait_until(self.show, what="the peers daemon")
        return int(shown["pid"])

    def etcd(self) -> int:
        """Return the pid of the daemon's own etcd."""
        return wait_until(lambda: next(iter(processes_in(self.folder, "etcd")), 0), what="the daemon's etcd")

    def end(self) -> None:
        """End all members, the daemon and its etcd."""
        for member in self.members:
            if member.process.poll() is None:
                member.kill()
            assert member.process.stdin is not None
            assert member.process.stdout is not None
            member.process.stdin.close()
            member.process.stdout.close()
        wait_until(self._has_ended, what="the end of the peers daemon, and of all that it has started")

    def _has_ended(self) -> bool:
        """End the daemon, and the next one, if a member has just started that."""
        with suppress(ProcessLookupError):
            if (shown := self.show()) is not None:
                os.kill(shown["pid"], signal.SIGTERM)
        return not processes_in(self.folder)


def processes_in(folder: Path, name: str = "") -> list[int]:
    """Return the pids of all processes in a folder, or of those with a name."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        # The process may end meanwhile.
        with suppress(OSError):
            is_named = not name or (process / "comm").read_text() == f"{name}\n"
            if is_named and (process / "cwd").readlink() == folder:
                found.append(int(process.name))
    return found


@contextmanager
def run_groups(folder: Path) -> Iterator[Groups]:
    """Give a folder for a peers daemon, and end everything in it at the end of the block."""
    groups = Groups(folder)
    try:
        yield groups
    finally:
        groups.end()
