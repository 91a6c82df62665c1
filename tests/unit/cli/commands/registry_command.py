"""Running `quaestor registry` with a real etcd: configurations, entries with an owner, a watch."""

from __future__ import annotations

import json
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest
from testbed.cluster import QUAESTOR, Cluster
from testbed.etcd import EtcdCluster
from testbed.waiting import wait_until

DEADLINE_S = 20.0


def configure(quaestor: Cluster, *ports: int) -> None:
    """Write a configuration with an etcd outside the cluster."""
    quaestor.write(
        f"""
        - agentType: KeyValueStore
          hostName: 127.0.0.1
          ports: {list(ports)}
          processCount: 0
        """
    )


def configure_for(quaestor: Cluster, etcd: EtcdCluster) -> None:
    """Write a configuration with this etcd."""
    configure(quaestor, *(node.endpoint[1] for node in etcd.nodes))


def registry(quaestor: Cluster, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run a command with the configuration."""
    return quaestor.run("registry", *arguments, "-c", str(quaestor.directory))


def keep(etcd: EtcdCluster, key: str, *, cluster: str = "hello", ttl_s: int = 60) -> str:
    """Register a key under a new lease, with its owner; return the lease."""
    lease = etcd.ctl("lease", "grant", str(ttl_s)).split()[1]
    owner = json.dumps({"cluster": cluster, "host": "a1", "pid": 4121})
    etcd.ctl("put", "--lease", lease, f"quaestor/owners/{lease}", owner)
    etcd.ctl("put", "--lease", lease, key, "Worker")
    return lease


class Watch:
    """A running `registry watch`, its output and its messages."""

    def __init__(self, quaestor: Cluster, *arguments: str) -> None:
        self._output, self._talk = quaestor.directory / "watch.out", quaestor.directory / "watch.err"
        with self._output.open("wb") as output, self._talk.open("wb") as talk:
            self.process = subprocess.Popen(
                [QUAESTOR, "registry", "watch", *arguments], env=quaestor.environment, stdout=output, stderr=talk
            )

    @property
    def lines(self) -> list[str]:
        """The printed lines, without the times."""
        return [line.partition(" ")[2] for line in self._output.read_text().splitlines()]

    @property
    def talk(self) -> str:
        """The messages on standard error."""
        return self._talk.read_text()

    def expect(self, *lines: str) -> None:
        """Wait until exactly these lines were printed."""
        self._expect(lambda: self.lines == list(lines), f"{lines}")

    def expect_talk(self, text: str, times: int = 1) -> None:
        """Wait until a message was printed `times` times."""
        self._expect(lambda: self.talk.count(text) == times, text)

    def interrupt(self) -> int:
        """Press Ctrl+C and return the exit code."""
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(DEADLINE_S)

    def _expect(self, condition: Callable[[], bool], what: str) -> None:
        def is_so() -> bool:
            assert self.process.poll() is None, self.talk
            return condition()

        try:
            wait_until(is_so, DEADLINE_S, what)
        except TimeoutError as error:
            pytest.fail(f"{error}; printed {self.lines}; messages {self.talk}")


@contextmanager
def watching(quaestor: Cluster, *arguments: str) -> Iterator[Watch]:
    """Run `registry watch` until the block ends."""
    watch = Watch(quaestor, *arguments)
    try:
        yield watch
    finally:
        watch.process.kill()
        watch.process.wait()
