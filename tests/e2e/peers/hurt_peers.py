"""Machines whose members read and write a shared state all the time, and all the ways in which they fail."""

from __future__ import annotations

import json
import os
import random
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from pathlib import Path
from typing import Any

from support.histories import History
from support.history_client import END, GROUP
from support.python_path import build_python_path
from testbed.peer_hosts import PeerHost, PeerHosts
from testbed.waiting import wait_until

LEASE_S = 2.0
RECOVERY_S = 120.0
"""Long enough for two faults on a very busy machine: only a failure takes this time."""
SECOND_FAULT = 0.5
"""How probable it is that another host fails during a fault."""
LONGEST_S = 3.0
"""A fault lasts up to this time longer than the others need to go on."""


class Writer:
    """A process that runs `support.history_client`."""

    def __init__(
        self,
        file: Path,
        identifier: str,
        folder: Path,
        *,
        inside: Sequence[str] = (),
        since: int = 0,
        workers: int = 3,
        **arguments: Any,
    ) -> None:
        """Start it, and do not wait for it.

        Args:
            file: has what it writes down.
            identifier: the name of the member.
            folder: that of the peers daemon.
            inside: the words before the command, for another machine.
            since: the last change that other files have.
            workers: how many operations are under way together.
            arguments: of `Cluster`.
        """
        self.identifier = identifier
        self.revision = since
        """The last change that it has written down."""
        self.ends: set[str] = set()
        """The members whose last write it knows."""
        self.under_way: dict[int, tuple[str, float]] = {}
        """The kinds and begins of its operations without an answer."""
        self._written_at = 0.0
        file.touch()
        self._file = file.open("rb")
        self._rest = b""
        arguments |= {"since": since, "workers": workers}
        self.process = subprocess.Popen(
            [
                *(*inside, sys.executable, "-P", "-m", "support.history_client"),
                *(str(file), identifier, json.dumps(arguments)),
            ],
            env={
                **os.environ,
                "QUAESTOR_PEERS_DIR": str(folder),
                # A copy of the package with a planted fault may come first.
                "PYTHONPATH": build_python_path(),
            },
            stdin=subprocess.PIPE,
        )

    def expect(self) -> None:
        """Wait until a write succeeds that begins after this moment."""
        now = time.clock_gettime(time.CLOCK_BOOTTIME)

        def has_written() -> bool:
            self.read()
            return self._written_at > now

        wait_until(has_written, RECOVERY_S, f"a write of {self.identifier}")

    def read(self) -> None:
        """Read what it has written down meanwhile."""
        *lines, self._rest = (self._rest + self._file.read()).split(b"\n")
        for line in lines:
            match json.loads(line):
                case {"begins": number, "kind": kind, "at": at}:
                    self.under_way[number] = kind, at
                case {"ends": number}:
                    kind, begin = self.under_way.pop(number)
                    self._written_at = max(self._written_at, begin if kind in {"write", "change"} else 0.0)
                case {"fails": number}:
                    del self.under_way[number]
                case {"changed": key, "revision": revision}:
                    self.revision = revision
                    if key.startswith(END):
                        self.ends.add(key)

    def close(self) -> None:
        """End it by force, and close its files."""
        self.process.kill()
        self.process.wait()
        assert self.process.stdin is not None
        self.process.stdin.close()
        self.read()
        self._file.close()


def finish(writers: Collection[Writer]) -> None:
    """Have writers finish their operations, and wait until each of them knows the last ones of all."""
    for each in writers:
        assert each.process.stdin is not None
        each.process.stdin.close()

    def know_all() -> bool:
        for each in writers:
            each.read()
        return all(len(each.ends) == len(writers) for each in writers)

    wait_until(know_all, what="each member to know the last writes of all")


class HurtPeers:
    """Machines with a writer on each. Each fault ends when all writers go on."""

    def __init__(self, hosts: PeerHosts, folder: Path, seed: int) -> None:
        """Start nothing yet."""
        self._hosts = hosts
        self._folder = folder
        self._chance = random.Random(seed)
        self._writers: dict[int, Writer] = {}
        self._lives = 0
        folder.mkdir()

    def hurt(self) -> list[str]:
        """Start the writers, do all faults once, in any order, and return their names."""
        self._start(self._hosts)
        self._expect(self._hosts)
        faults: list[Callable[[PeerHost], None]] = [
            *(self.lose_power, self.lose_disk, self.cut, self.cut_in_one_direction, self.pause, self.kill_daemon),
            *(self.kill_etcd, self.kill_all_hosts, self.kill_all_hosts_and_lose_disk, self.kill_leader),
            *(self.pause_leader, self.cut_towards_one),
        ]
        self._chance.shuffle(faults)
        names = []
        for fault in faults:
            host = self._chance.choice(self._hosts)
            names.append(f"{fault.__name__} {host.number + 1}")
            began = time.monotonic()
            try:
                fault(host)
                self._expect(self._hosts)
            except TimeoutError as error:
                error.add_note(f"after {names}")
                raise
            sys.stderr.write(f"{names[-1]}: {time.monotonic() - began:.1f} s\n")
        return names

    def finish(self) -> History:
        """Have all writers finish, and return what they have written down."""
        finish(self._writers.values())
        self.close()
        return History(self._folder.iterdir())

    def close(self) -> None:
        """End all writers."""
        while self._writers:
            self._writers.popitem()[1].close()

    # Faults

    def lose_power(self, host: PeerHost) -> None:
        self._lose([host])

    def lose_disk(self, host: PeerHost) -> None:
        self._lose([host], wiped=[host])

    def kill_all_hosts(self, _host: PeerHost) -> None:
        self._lose(self._hosts)

    def kill_all_hosts_and_lose_disk(self, host: PeerHost) -> None:
        self._lose(self._hosts, wiped=[host])

    def cut(self, host: PeerHost) -> None:
        host.cut()
        self._last(host)
        host.plug()

    def cut_in_one_direction(self, host: PeerHost) -> None:
        for other in self._others(host):
            host._networks.block(host.number, other.number)
        self._last(host)
        for other in self._others(host):
            host._networks.unblock(host.number, other.number)

    def cut_towards_one(self, host: PeerHost) -> None:
        """Two hosts lose the connection in one direction, and the third one has both."""
        other = self._chance.choice(self._others(host))
        host._networks.block(host.number, other.number)
        self._last(host, other)
        host._networks.unblock(host.number, other.number)

    def pause(self, host: PeerHost) -> None:
        host.pause()
        self._last(host)
        host.resume()

    def kill_daemon(self, host: PeerHost) -> None:
        os.kill(host.groups.daemon(), signal.SIGKILL)

    def kill_etcd(self, host: PeerHost) -> None:
        os.kill(host.groups.etcd(), signal.SIGKILL)

    def kill_leader(self, _host: PeerHost) -> None:
        host = self._leading_host()
        self._writers[host.number].process.kill()
        self._last(host)
        self._start([host])

    def pause_leader(self, _host: PeerHost) -> None:
        host = self._leading_host()
        self._writers[host.number].process.send_signal(signal.SIGSTOP)
        wait_until(lambda: self._leading_host() is not host, what="another leader")
        self._last(host)
        self._writers[host.number].process.send_signal(signal.SIGCONT)

    def _lose(self, hosts: Iterable[PeerHost], *, wiped: Collection[PeerHost] = ()) -> None:
        for host in hosts:
            host.cut()
            host.pause()
        for host in hosts:
            host.kill()
            if host in wiped:
                host.wipe()
        self._last(*hosts)
        for host in hosts:
            host.boot()
        self._start(hosts)

    # Writers

    def _start(self, hosts: Iterable[PeerHost]) -> None:
        """Start a writer on each host, which goes on with the log of the one before."""
        for host in hosts:
            since = 0
            if (before := self._writers.pop(host.number, None)) is not None:
                before.close()
                since = before.revision
            self._lives += 1
            self._writers[host.number] = Writer(
                self._folder / f"{self._lives:04}-{name_of(host)}.jsonl",
                name_of(host),
                host.folder,
                inside=host.prefix,
                since=since,
                hosts=self._hosts.addresses,
                cookie_file=str(host.cookie),
                lease_s=LEASE_S,
            )

    def _others(self, *hosts: PeerHost) -> list[PeerHost]:
        return [each for each in self._hosts if each not in hosts]

    def _last(self, *hosts: PeerHost) -> None:
        """Return when all other hosts have gone on for some time without these. One of them may fail for a moment."""
        others = self._others(*hosts)
        if others and self._chance.random() < SECOND_FAULT:
            self._chance.choice([self.kill_daemon, self.kill_etcd])(self._chance.choice(others))
        self._expect(others)
        threading.Event().wait(self._chance.uniform(0, LONGEST_S))

    def _expect(self, hosts: Iterable[PeerHost]) -> None:
        """Wait until new writes of these hosts succeed."""
        for host in hosts:
            self._writers[host.number].expect()

    def _leading_host(self) -> PeerHost:
        def find() -> PeerHost | None:
            names = {(host.groups.group(GROUP).get("leader") or {}).get("identifier") for host in self._hosts}
            found = [host for host in self._hosts if name_of(host) in names]
            return found[0] if len(found) == 1 else None

        return wait_until(find, what="one leader")


def name_of(host: PeerHost) -> str:
    """Return the identifier of the member on a host."""
    return f"host{host.number + 1}"
