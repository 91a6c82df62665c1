"""The reader who follows a guide."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from e2e.guides.machines import ADDRESSES
from support.followed_page import Shell, shell
from testbed.cluster import QUAESTOR
from testbed.firewall import load_rules, why_impossible
from testbed.host_networks import HostNetworks, host_networks


@pytest.fixture
def reader(tmp_path: Path) -> Iterator[Shell]:
    """Yield a shell that has quaestor, in an empty directory."""
    environment = os.environ | {"PATH": f"{QUAESTOR.parent}{os.pathsep}{os.environ['PATH']}"}
    with shell(tmp_path, environment, state=tmp_path) as opened:
        yield opened


@pytest.fixture
def networks() -> Iterator[HostNetworks]:
    if (why := why_impossible()) is not None:
        pytest.skip(why)
    with host_networks(len(ADDRESSES)) as made:
        yield made


@pytest.fixture
def shells(tmp_path: Path, networks: HostNetworks) -> Iterator[dict[str, Shell]]:
    """Yield a shell on each machine, in the empty directory `HOST/shop`."""
    with ExitStack() as stack:
        opened = {}
        for number, host in enumerate(ADDRESSES):
            load_rules(networks, number)
            (folder := tmp_path / host / "shop").mkdir(parents=True)
            environment = os.environ | {
                "PATH": f"{QUAESTOR.parent}{os.pathsep}{os.environ['PATH']}",
                "QUAESTOR_SECRETS_DIR": str(tmp_path / host / "secrets"),
                "QUAESTOR_PEERS_DIR": str(tmp_path / host / "peers"),
            }
            opened[host] = stack.enter_context(
                shell(folder, environment, state=tmp_path / host, prefix=networks.prefix(number))
            )
        yield opened
