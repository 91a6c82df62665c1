"""Messages between machines whose network fails while a member handles them."""

from __future__ import annotations

import pytest
from testbed.peer_hosts import PeerHosts
from testbed.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

HANDLER = (
    "setattr(cluster, 'heard', []) or setattr(cluster, 'may_end', __import__('threading').Event()) or "
    "cluster.on_message(lambda m, s: cluster.heard.append((m, s.is_repeat)) or cluster.may_end.wait() and m) and None"
)
ASK = (
    "setattr(cluster, 'found', __import__('concurrent.futures').futures.ThreadPoolExecutor(1)"
    ".submit(cluster.ask, 'host2', 1, timeout_s=60))"
)


@pytest.mark.before_release
def test__message_whose_network_fails__is_handled_once_and_answered_later(hosts: PeerHosts) -> None:
    first, second, _ = hosts.start(lease_s=20)
    assert "error" not in second.ask(HANDLER)
    assert "error" not in first.ask(ASK)
    wait_until(lambda: second.ask("cluster.heard")["answer"] == [[1, False]])
    hosts[1].cut()
    second.ask("cluster.may_end.set()")
    # Both hosts notice that their connection is lost within this time, and the answer cannot come back.
    late = first.ask("len(__import__('concurrent.futures').futures.wait({cluster.found}, 5).not_done)")
    assert late["answer"] == 1
    hosts[1].plug()
    assert first.ask("cluster.found.result()")["answer"] == 1
    assert second.ask("cluster.heard")["answer"] == [[1, False]]
