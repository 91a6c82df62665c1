"""What quaestor observes of a real etcd: its space, and the ports that are open to a network."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from support.certificates import Authority
from support.stores import on_loop
from testbed import namespaces
from testbed.etcd import run_etcd
from testbed.ports import free_port

from quaestor_actors.adapters.etcd.observation import observe_etcd
from quaestor_actors.core.etcd.agent import EtcdQuotaSettings
from quaestor_actors.core.etcd.space import describe_space_warning
from quaestor_actors.core.location import ClientTls

QUOTA = 1 << 20
VALUE_BYTES = 20_000


@pytest.fixture
def address() -> Iterator[str]:
    """Give an address of this machine that is no loopback one, in a network of the test."""
    if why := namespaces.why_not():
        pytest.skip(why)
    with namespaces.run_namespace(1) as namespace:
        yield namespace.gateway


@pytest.mark.long
@on_loop
async def test__an_etcd_fills_up__a_warning_comes_before_the_alarm(tmp_path: Path) -> None:
    with run_etcd(tmp_path, f"--quota-backend-bytes={QUOTA}", "--backend-batch-limit=1") as etcd:
        # The first server does not answer.
        store = etcd.spec(endpoints=(("127.0.0.1", free_port()), etcd.nodes[0].endpoint))
        seen = []
        # The file grows by several times the size of a value, so these are small beside the quota.
        for number in range(2 * QUOTA // VALUE_BYTES):
            with suppress(subprocess.CalledProcessError):
                etcd.ctl("put", f"key{number}", "x" * VALUE_BYTES)
            addresses, space = await observe_etcd(store, EtcdQuotaSettings())
            assert space is not None
            assert (addresses, space.quota_bytes) == ((), QUOTA)
            seen.append((describe_space_warning(space, is_managed=False) is not None, space.has_alarm))
            if space.has_alarm:
                break
        assert list(dict.fromkeys(seen)) == [(False, False), (True, False), (True, True)]
        assert space is not None
        assert space.used_bytes < space.size_bytes


@on_loop
async def test__ports_beyond_loopback__are_open_until_they_ask_for_a_login(tmp_path: Path, address: str) -> None:
    peers = f"{address}:{free_port()}"
    flags = [f"--{flag}=http://{peers}" for flag in ("listen-peer-urls", "initial-advertise-peer-urls")]
    with run_etcd(
        tmp_path, *flags, f"--initial-cluster=node0=http://{peers}", "--bcrypt-cost=4", address=address
    ) as etcd:
        assert set((await observe_etcd(etcd.spec(), None))[0]) == {etcd.nodes[0].address, peers}
        etcd.ctl("user", "add", "root:secret")
        etcd.ctl("auth", "enable")
        (tmp_path / "password").write_text("secret")
        store = etcd.spec(user="root", password_file=str(tmp_path / "password"))
        assert (await observe_etcd(store, None))[0] == (peers,)
        # Without a login, the metrics still have the sizes.
        (tmp_path / "password").write_text("wrong")
        assert (await observe_etcd(store, EtcdQuotaSettings()))[1] is not None


@pytest.mark.parametrize("needs_certificate", [True, False])
@on_loop
async def test__tls__protects_only_with_client_certificates(
    tmp_path: Path, address: str, *, needs_certificate: bool
) -> None:
    authority = Authority(tmp_path)
    certificate, key = authority.issue(address)
    peers = f"https://{address}:{free_port()}"
    files = {"cert-file": certificate, "key-file": key}
    if needs_certificate:
        files |= {"client-cert-auth": "true", "trusted-ca-file": authority.root_file}
    flags = [f"--{prefix}{flag}={value}" for prefix in ("", "peer-") for flag, value in files.items()]
    flags += [
        f"--listen-peer-urls={peers}",
        f"--initial-advertise-peer-urls={peers}",
        f"--initial-cluster=node0={peers}",
    ]
    with run_etcd(tmp_path, *flags, f"--quota-backend-bytes={QUOTA}", scheme="https", address=address) as etcd:
        tls = ClientTls(
            ca_certificate_file=authority.root_file, client_certificate=certificate, client_private_key_file=key
        )
        store = etcd.spec(use_tls=True, tls=tls)
        addresses, space = await observe_etcd(store, EtcdQuotaSettings())
        assert space is not None
        assert (len(addresses), space.quota_bytes) == (0 if needs_certificate else 2, QUOTA)
