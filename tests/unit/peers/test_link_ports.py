"""The peers daemons of a host's users share one fixed port and the range of the members."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from types import SimpleNamespace

import pytest
from testbed.ports import free_port

from quaestor_actors.adapters.records.store_file import ClusterHost
from quaestor_actors.core.peers.join_request import UnusableMessageError
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.peers.neighbours import Neighbours
from quaestor_actors.peers.stores import ChosenEtcd


def test__first_daemon_has_the_fixed_port__the_next_one_of_the_range__and_then_none_is_left(tmp_path: Path) -> None:
    (cookie := tmp_path / "cookie").touch(mode=0o600)
    cookie.write_bytes(os.urandom(32))
    fixed, spare = free_port(), free_port()
    host = ClusterHost("a1", "127.0.0.1", str(cookie), peers_port=fixed, member_ports=range(spare, spare + 1))
    store = ChosenEtcd(StoreSpec(endpoints=()), is_own=False, cookie_file=str(cookie), cluster_host=host)
    # Without its task, an unused link stays open.
    daemons = [Neighbours((), None, SimpleNamespace(spawn=lambda task: task.close())) for _ in range(3)]

    async def open_links() -> None:
        try:
            for number, port in ((0, fixed), (1, spare), (0, fixed)):
                assert (await daemons[number].open_link(store, host.address)).address == f"127.0.0.1:{port}"
            with pytest.raises(UnusableMessageError, match="needs one of memberPorts"):
                await daemons[2].open_link(store, host.address)
        finally:
            for daemon in daemons:
                await daemon.close()

    asyncio.run(open_links())
