"""A member that uses a shared state and sends messages all the time, and writes down what it asks for and sees.

`python -m support.history_client FILE IDENTIFIER JSON`: the last argument has `since`, the last change that is written
down already, `workers`, and the arguments of `Cluster`. Each line of the file is a JSON object, whose `at` is the time
since the machine's boot. A line is written at once, so the file is complete whenever the process is killed.

When the standard input ends, the member finishes its last operations, writes its name under `END`, and goes on to
follow the state.
"""

from __future__ import annotations

import json
import os
import random
import sys
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from typing import Any

from quaestor_actors.cluster import Cluster, ClusterError, JoinError, Sender, State

GROUP = "shop"
STATE = "stock"
KEYS = [f"key{number}" for number in range(6)]
COUNTER = "count"
PAIR = ("left", "right")
"""These are always written together."""
END = "end"
PAUSE_S = 0.03
"""The longest pause of a worker between two operations, and of the look into the memory."""


def boot_time() -> float:
    """Return the time since the machine's boot."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Records:
    """The file."""

    def __init__(self, path: str) -> None:
        self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)

    def add(self, **fields: Any) -> None:
        """Append a line, at once and whole."""
        os.write(self._file, f"{json.dumps({'at': boot_time(), **fields})}\n".encode())


class Client:
    """The member and its threads."""

    def __init__(self, cluster: Cluster, state: State, records: Records) -> None:
        self.cluster = cluster
        self.state = state
        self.records = records
        self._numbers = count()
        self.is_over = False
        self._life = f"{cluster.identifier}.{os.getpid()}"

    def work(self, seed: str) -> None:
        """Make one operation after the other."""
        chance = random.Random(seed)
        while not self.is_over:
            self._ask(next(self._numbers), chance.choice(KEYS), chance.randrange(11))
            time.sleep(chance.uniform(0, PAUSE_S))

    def _ask(self, number: int, key: str, kind: int) -> None:
        value, term = f"{self._life}.{number}", self.cluster.term
        match kind:
            case 0 | 1 | 2:
                self._do(number, "read", key, lambda: self.state.read(key))
            case 3 if term is not None:
                self._do(number, "write", key, lambda: term.state(STATE).write(key, value), value, term.token)
            case 3 | 4:
                self._do(number, "write", key, lambda: self.state.write(key, value), value)
            case 5:
                self._do(number, "write", key, lambda: self.state.delete(key))
            case 6:
                self._do(number, "change", key, lambda: self._change(number, key, lambda _: value))
            case 7:
                self._do(number, "change", COUNTER, lambda: self._change(number, COUNTER, lambda old: old + 1, 0))
            case 8:
                # All leases may have ended at once.
                names = [each.identifier for each in self.cluster.members()] or [self.cluster.identifier]
                name = names[KEYS.index(key) % len(names)]
                self._do(number, "ask", name, lambda: self.cluster.ask(name, value), value)
            case 9:
                self._do(number, "ask", "the leader", lambda: self.cluster.ask_leader(value), value)
            case 10:
                self._do(number, "update", "both", lambda: self.state.update(dict.fromkeys(PAIR, value)), value)

    def _do(
        self, number: int, kind: str, key: str, ask: Callable[[], Any], value: Any = None, token: int | None = None
    ) -> None:
        self.records.add(begins=number, kind=kind, key=key, value=value, token=token)
        try:
            self.records.add(ends=number, answer=ask())
        except ClusterError as error:
            self.records.add(fails=number, error=type(error).__name__, text=str(error))

    def _change(self, number: int, key: str, function: Callable[[Any], Any], default: Any = None) -> None:
        def changed(old: Any) -> Any:
            new = function(old)
            # If another member is faster, this comes again.
            self.records.add(tries=number, finds=None if old == default else old, leaves=new)
            return new

        self.state.change(key, changed, default=default)

    def look(self) -> None:
        """Read everything from memory, again and again."""
        while True:
            self.records.add(looks=boot_time(), memory=self.state.copy())
            time.sleep(PAUSE_S)

    def finish(self, workers: list[threading.Thread]) -> None:
        """Wait for the end of the input, and of all operations."""
        sys.stdin.read()
        self.is_over = True
        for each in workers:
            each.join()
        while True:
            with suppress(ClusterError):
                self.state.write(f"{END} {self.cluster.identifier}", self._life)
                return

    def follow(self, since: int) -> None:
        """Write down each change of a single key."""
        for change in self.state.changes(since):
            if change.key not in PAIR:
                self.records.add(changed=change.key, value=change.value, revision=change.revision)


def main() -> None:
    """Join, and work until the end of the process."""
    path, identifier, arguments = sys.argv[1:]
    records = Records(path)
    options = json.loads(arguments)
    since, threads = options.pop("since"), options.pop("workers")
    threading.excepthook = lambda crash: records.add(crash="".join(traceback.format_exception(crash.exc_value)))
    records.add(joins=since)
    client = Client(*joined(identifier, records, options), records)
    records.add(started=client.state.copy(), revision=client.state.revision)
    workers = [
        threading.Thread(target=client.work, args=[f"{identifier} {since} {number}"], daemon=True)
        for number in range(threads)
    ]
    for thread in (
        *workers,
        threading.Thread(target=client.look, daemon=True),
        threading.Thread(target=client.finish, args=[workers], daemon=True),
    ):
        thread.start()
    client.follow(since)


def joined(identifier: str, records: Records, options: dict[str, Any]) -> tuple[Cluster, State]:
    """Join the group, and return when this process has the state. Other hosts may have to come first."""

    def answer(message: Any, sender: Sender) -> Any:
        records.add(handled=message, is_repeat=sender.is_repeat)
        return message

    while True:
        with suppress(JoinError):
            cluster = Cluster(GROUP, identifier, on_message=answer, **options)
            break
    while True:
        with suppress(ClusterError):
            return cluster, cluster.state(STATE)


if __name__ == "__main__":
    main()
