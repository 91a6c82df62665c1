"""Members on several hosts send each other messages. The hosts share an etcd of the user's own."""

from __future__ import annotations

import os
import signal
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from testbed.etcd import EtcdCluster, run_etcd
from testbed.groups import Groups, run_groups
from testbed.waiting import wait_until

from quaestor_actors.cluster import Cluster, MessageError


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdCluster]:
    with run_etcd(tmp_path_factory.mktemp("etcd")) as found:
        yield found


class Host:
    """A folder for a peers daemon, and a cookie."""

    def __init__(self, folder: Path, etcd: EtcdCluster, patch: pytest.MonkeyPatch, stack: ExitStack) -> None:
        folder.mkdir()
        self.groups: Groups = stack.enter_context(run_groups(folder / "peers"))
        self.cookie = folder / "cookie"
        self.cookie.touch(mode=0o600)
        self.cookie.write_bytes(b"x" * 32)
        self._etcd, self._patch, self._stack = etcd, patch, stack

    def join(self, group: str, name: str, **arguments: Any) -> Cluster:
        """Make this process a member on this host. It leaves at the end of the test."""
        self._patch.setenv("QUAESTOR_PEERS_DIR", str(self.groups.folder))
        arguments = {"cookie_file": str(self.cookie), "etcd": self._etcd.nodes[0].address, **arguments}
        return self._stack.enter_context(Cluster(group, name, **arguments))


@pytest.fixture
def hosts(tmp_path: Path, etcd: EtcdCluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[list[Host]]:
    with ExitStack() as stack:
        yield [Host(tmp_path / name, etcd, monkeypatch, stack) for name in ("here", "there")]


def pair(hosts: list[Host], group: str, answer: Callable[..., Any], **arguments: Any) -> tuple[Cluster, Cluster]:
    """Return two members on two hosts that know each other."""
    first = hosts[0].join(group, "a", **arguments)
    second = hosts[1].join(group, "b", on_message=answer, **arguments)
    wait_until(lambda: len(first.members()) == len(second.members()) == 2)
    return first, second


@pytest.mark.long
def test__messages_between_hosts_are_handled_once_although_both_daemons_end(hosts: list[Host]) -> None:
    heard: list[Any] = []
    begun, may_end = threading.Event(), threading.Event()

    def answer(message: Any, _: Any) -> Any:
        heard.append(message)
        begun.set()
        may_end.wait()
        return message

    first, _ = pair(hosts, "killed", answer, lease_s=20)
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(first.ask, "b", b"x" * 900_000, timeout_s=60)
        begun.wait()
        for host in (hosts[1], hosts[0], hosts[1]):
            daemon = host.groups.daemon()
            os.kill(daemon, signal.SIGKILL)
            wait_until(lambda host=host, daemon=daemon: host.groups.daemon() != daemon)
        may_end.set()
        assert waiting.result() == b"x" * 900_000
        assert first.ask("b", "next", timeout_s=60) == "next"
    assert heard == [b"x" * 900_000, "next"]


@pytest.mark.long
def test__a_host_that_hangs_delays_only_its_own_messages(hosts: list[Host]) -> None:
    first, _ = pair(hosts, "hanging", lambda message, _: message, lease_s=20)
    hosts[0].join("hanging", "c", on_message=lambda message, _: message)
    assert first.ask("b", 1) == 1
    daemon = hosts[1].groups.daemon()
    os.kill(daemon, signal.SIGSTOP)
    try:
        with ThreadPoolExecutor(20) as pool:
            waiting = [pool.submit(first.ask, "b", number, timeout_s=60) for number in range(20)]
            for number in range(50):
                assert first.ask("c", number) == number
            assert not any(each.done() for each in waiting)
            os.kill(daemon, signal.SIGCONT)
            assert [each.result() for each in waiting] == list(range(20))
    finally:
        os.kill(daemon, signal.SIGCONT)


def test__without_a_cookie_the_error_names_it(hosts: list[Host]) -> None:
    first, _ = pair(hosts, "open", lambda message, _: message, cookie_file=None)
    with pytest.raises(MessageError, match=r"only with a cookie that all hosts share: Cluster\('open', ..., cookie_f"):
        first.ask("b", 1)


def test__another_cookie_is_refused_with_its_reason(hosts: list[Host]) -> None:
    hosts[1].cookie.write_bytes(b"y" * 32)
    first, _ = pair(hosts, "foreign", lambda message, _: message)
    with pytest.raises(MessageError, match="has another cookie: all hosts need the same cookie_file"):
        first.ask("b", 1)
    assert "has another cookie" in (hosts[0].groups.folder / "daemon.log").read_text()


@pytest.mark.long
def test__a_new_cookie_counts_from_the_next_member_on(hosts: list[Host]) -> None:
    first, second = pair(hosts, "renewed", lambda message, _: message)
    assert first.ask("b", 1) == 1
    for host in hosts:
        host.cookie.write_bytes(b"z" * 32)
    hosts[0].join("renewed", "c", on_message=lambda message, _: message)
    with pytest.raises(MessageError, match="another cookie"):
        first.ask("b", 2)
    hosts[1].join("renewed", "d")
    assert first.ask("b", 3) == 3
    assert second.ask("c", 4) == 4


def test__a_client_without_the_cookie_gets_nothing(hosts: list[Host]) -> None:
    hosts[0].join("closed", "a")
    log = (hosts[0].groups.folder / "daemon.log").read_text()
    host, port = log.partition("other hosts reach this one at ")[2].split()[0].rsplit(":", 1)
    with socket.create_connection((host, int(port))) as plain:
        plain.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes(9))
        plain.settimeout(30)
        assert plain.recv(1) == b""
    trusting = ssl.create_default_context()
    trusting.check_hostname, trusting.verify_mode = False, ssl.CERT_NONE
    # Otherwise gRPC would refuse it for this reason alone.
    trusting.set_alpn_protocols(["h2"])
    with socket.create_connection((host, int(port))) as plain, pytest.raises((ssl.SSLError, ConnectionError)):
        ask_over_tls(trusting, plain)


def ask_over_tls(context: ssl.SSLContext, plain: socket.socket) -> None:
    """Send a greeting of HTTP/2, and wait for the answer. With TLS 1.3, a server refuses a client only then."""
    with context.wrap_socket(plain) as secure:
        secure.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes(9))
        if not secure.recv(100):
            raise ConnectionError("the server has ended the connection")
