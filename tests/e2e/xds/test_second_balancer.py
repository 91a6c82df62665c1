"""Running clients lose their balancer for good, and follow another one that knows another member."""

from __future__ import annotations

import socket
import subprocess
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any

import grpc
import pytest
from e2e.xds.xds_callers import Callers, bootstrap_of, run_go_call
from e2e.xds.xds_members import SERVICES, run_stock_member
from support.certificates import Authority
from support.grpc_servers import registration
from support.running_balancer import RunningBalancer
from testbed.ports import free_port
from testbed.waiting import wait_until

from quaestor_actors.core.location import join_address
from quaestor_actors.core.spec import XdsSpec


def resolving(names: dict[str, str], folder: Path) -> list[str]:
    """Return a prefix for commands that find these addresses under their names."""
    if subprocess.run(["unshare", "--mount", "true"], capture_output=True, check=False).returncode:
        pytest.skip("no mount namespaces here")
    hosts = folder / "hosts"
    hosts.write_text("".join(f"{address} {name}\n" for address, name in names.items()))
    return ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', str(hosts)]


def has_ipv6() -> bool:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


@pytest.mark.parametrize(
    ("form", "languages"),
    [
        ("ipv4", "python"),
        ("ipv6", "python node envoy"),
        ("one name", "python node envoy go"),
        ("one name, tls", "python envoy go"),
        ("two names, tls", "envoy"),
    ],
)
@pytest.mark.before_release
def test__running_client__follows_the_second_balancer(form: str, languages: str, tmp_path: Path) -> None:
    if form == "ipv6" and not has_ipv6():
        pytest.skip("no IPv6 here")
    addresses, port = ("127.0.0.1", "::1" if form == "ipv6" else "127.0.0.2"), free_port()
    names = dict(zip(addresses, ("a.test", "a.test" if "one name" in form else "b.test"), strict=True))
    keys: dict[str, Any] = {"xds": {"port": port}}
    settings: dict[str, dict[str, Any]] = {address: {"xds": XdsSpec(port=port)} for address in addresses}
    if "tls" in form:
        authority = Authority(tmp_path)
        for address, name in names.items():
            certificate, key = authority.issue(name)
            keys |= {"certificate": certificate, "privateKeyFile": key, "caCertificateFile": authority.root_file}
            settings[address] |= {"certificate": certificate, "private_key_file": key}
    prefix = resolving(names, tmp_path) if "name" in form else []
    named = sorted(set(names.values())) if prefix else [join_address(each, port) for each in addresses]
    bootstrap = partial(bootstrap_of(tmp_path, **keys), *(f"--address={each}" for each in named))

    with ExitStack() as stack:
        old, new = (stack.enter_context(run_stock_member()) for _ in range(2))

        def start_balancer(address: str, member_port: int) -> RunningBalancer:
            balancer = stack.enter_context(closing(RunningBalancer(host_name=address, **settings[address])))
            balancer.register(*(registration(member_port, service=each) for each in SERVICES))
            return balancer

        def is_followed_by_go(balancer: RunningBalancer) -> bool:
            return any("go" in each.services and each.is_current for each in balancer.balancer.list_xds_clients())

        first = start_balancer(addresses[0], old.port)
        callers = [
            stack.enter_context(Callers(tmp_path).calling(each, bootstrap, service=each, prefix=prefix))
            for each in languages.split()
            if each != "go"
        ]
        for caller in callers:
            caller.wait_for(old.port)
            caller.answers.clear()
        # Go knows no list of addresses, and stays with the first balancer then.
        go = stack.enter_context(run_go_call("go", bootstrap(), prefix=prefix))
        wait_until(partial(is_followed_by_go, first), what="Go at the first balancer")
        if "go" not in languages:
            assert go() == str(old.port)
        second = start_balancer(addresses[1], new.port)
        first.close()
        for caller in callers:
            caller.wait_for(new.port)
            assert caller.errors == []
        if "go" in languages:
            wait_until(partial(is_followed_by_go, second), what="Go at the second balancer")
            # Go may accept the new member a moment before it uses it, and repeats the call then.
            old.status = grpc.StatusCode.UNAVAILABLE
            assert go() == str(new.port)
