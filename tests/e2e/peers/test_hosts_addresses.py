"""Hosts that keep an etcd together, with addresses and cookies as people write them: all on this machine."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.host_ports import free_host_port
from testbed.groups import Groups, run_groups
from testbed.waiting import wait_until

NO_NAME = "a" * 64
"""No server is asked for it: a part of a name has at most 63 characters."""


@pytest.fixture
def cookie(tmp_path: Path) -> Path:
    """Give the file of a cookie."""
    return write_cookie(tmp_path / "cookie")


def write_cookie(path: Path) -> Path:
    path.touch(mode=0o600)
    path.write_bytes(os.urandom(32))
    return path


@pytest.fixture
def three(tmp_path: Path) -> Iterator[list[Groups]]:
    """Give three folders for peers daemons."""
    with ExitStack() as stack:
        yield [stack.enter_context(run_groups(tmp_path / f"host{number}")) for number in range(3)]


def trouble(host: Groups) -> str:
    """Return what a host says of its etcd."""
    return next((store["trouble"] or "" for store in (host.show() or {}).get("stores", ())), "")


def ports() -> list[int]:
    """Return three ports, whose etcds have free ones, too."""
    return [free_host_port() for _ in range(3)]


@pytest.mark.long
@pytest.mark.before_release
def test__hosts_with_ipv6_addresses__find_together(three: list[Groups], cookie: Path) -> None:
    hosts = [f"[::1]:{port}" for port in ports()]
    members = [
        each.begin("shop", f"m{number}", hosts=hosts, this_host=hosts[number], cookie_file=str(cookie), timeout_s=60)
        for number, each in enumerate(three)
    ]
    for member in members:
        member.expect(joined=...)
    assert members[0].ask("cluster.state('stock').change('apples', lambda count: 1, default=0)")["answer"] == 1


@pytest.mark.long
def test__host_with_another_cookie__is_named_as_the_reason(three: list[Groups], cookie: Path, tmp_path: Path) -> None:
    hosts = [f"localhost:{port}" for port in ports()]
    for number, file in enumerate((cookie, write_cookie(tmp_path / "other"))):
        three[number].begin("shop", f"m{number}", hosts=hosts, this_host=hosts[number], cookie_file=str(file))
    text = f"{hosts[1]} has another cookie: all hosts need the same one"
    wait_until(lambda: text in trouble(three[0]), what=text)


def test__port_that_another_program_has__is_refused(groups: Groups, cookie: Path) -> None:
    groups.start_daemon()
    with socket.create_server(("127.0.0.1", 0)) as taken:
        host = f"127.0.0.1:{taken.getsockname()[1]}"
        refused = groups.join("shop", hosts={"addresses": [host]}, cookie_file=str(cookie))
    assert refused["kind"] == "input"
    assert refused["reason"].startswith(f"cannot listen at {host} for the other hosts: another program has the port")


@pytest.mark.parametrize(
    ("hosts", "reason"),
    [
        ([NO_NAME, "192.0.2.1"], f"no host is this machine (192.0.2.1:7170, {NO_NAME}:7170)"),
        (["127.0.0.1:1", "127.0.0.1:2"], "several hosts are this machine"),
        (["127.0.0.1", "127.0.0.1:7170"], "hosts has 127.0.0.1:7170 twice"),
    ],
)
@pytest.mark.before_release
def test__hosts_without_this_machine__are_refused(
    groups: Groups, cookie: Path, hosts: list[str], reason: str
) -> None:  # fmt: skip
    groups.start_daemon()
    refused = groups.join("shop", hosts={"addresses": hosts}, cookie_file=str(cookie))
    assert refused["reason"].startswith(reason)
