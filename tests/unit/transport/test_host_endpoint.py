"""The endpoint of a host: alone, or as one of several."""

from __future__ import annotations

import os
from ipaddress import ip_network
from pathlib import Path

import pytest

from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.spec import ClusterSpec, HostSpec
from quaestor_actors.errors import OperationError
from quaestor_actors.transport.host_endpoint import HostEndpoint, build_host_endpoint
from quaestor_actors.transport.settings import LOOPBACK, NetworkInterface

HOSTS = (
    HostSpec(name="a1", address="10.0.0.1"),
    HostSpec(name="a2", address="10.0.0.2", admin_port=7000),
    HostSpec(name="a3", address="10.0.0.3"),
)


@pytest.fixture(autouse=True)
def _without_cookie(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(COOKIE_VARIABLE, raising=False)


def spec(host: str = "a2", **changes: object) -> ClusterSpec:
    return ClusterSpec(**{"name": "c", "hosts": HOSTS, "host": host, **changes})  # type: ignore[arg-type]  # mixed types


@pytest.mark.parametrize("hosts", [(), HOSTS[:1]])
def test__only_host__listens_on_loopback_and_creates_its_own_cookie(
    tmp_path: Path, hosts: tuple[HostSpec, ...]
) -> None:
    endpoint = build_host_endpoint(spec("a1" if hosts else "", hosts=hosts))
    assert endpoint == HostEndpoint(configured_name="a1" if hosts else "")
    assert endpoint.interface == NetworkInterface(address=LOOPBACK, allowed_networks=())
    cookie = endpoint.obtain_cookie(tmp_path)
    assert endpoint.obtain_cookie(tmp_path) == cookie
    assert endpoint.choose_thespian_admin_port() > 0


def test__one_of_several__listens_for_the_others_only() -> None:
    endpoint = build_host_endpoint(spec(allowed_networks=("10.1.0.0/16",)))
    assert endpoint.peer_admin_addresses == ("10.0.0.1:7071", "10.0.0.3:7071")
    assert (endpoint.name, endpoint.choose_thespian_admin_port(), endpoint.interface.address) == (
        "a2",
        7000,
        "10.0.0.2",
    )
    expected = ("10.0.0.1", "10.0.0.2", "10.0.0.3", "10.1.0.0/16")
    assert endpoint.interface.allowed_networks == tuple(ip_network(text) for text in expected)


def test__unknown_host_name__is_refused() -> None:
    with pytest.raises(OperationError, match="'b1' is none of the hosts of c"):
        build_host_endpoint(spec("b1"))


def test__cookie_of_several__is_never_created(tmp_path: Path) -> None:
    with pytest.raises(OperationError, match=f"name its file in cookieFile, or set {COOKIE_VARIABLE}"):
        build_host_endpoint(spec()).obtain_cookie(tmp_path)
    with pytest.raises(OperationError, match="cannot read the cluster's cookie"):
        build_host_endpoint(spec(cookie_file=str(tmp_path / "cookie"))).obtain_cookie(tmp_path)
    assert list(tmp_path.iterdir()) == []


def recorded_cookie_file(endpoint: HostEndpoint) -> str | None:
    return endpoint.build_system_record(1, "x", configuration=None, logs=Path("logs")).cookie_file


def test__cookie_of_several__is_that_of_the_file_or_of_the_environment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "secret"
    file.touch(mode=0o600)
    file.write_bytes(bytes(range(32)))
    endpoint = build_host_endpoint(spec(cookie_file=str(file)))
    assert (recorded_cookie_file(endpoint), endpoint.obtain_cookie(tmp_path)) == (str(file), bytes(range(32)))
    monkeypatch.setenv(COOKIE_VARIABLE, "ab" * 32)
    endpoint = build_host_endpoint(spec(cookie_file=str(file)))
    assert (recorded_cookie_file(endpoint), endpoint.obtain_cookie(tmp_path)) == (None, b"\xab" * 32)
    assert COOKIE_VARIABLE not in os.environ
