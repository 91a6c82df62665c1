"""Real processes elect a leader, through a real peers daemon and its own etcd."""

from __future__ import annotations

import signal

from testbed.groups import Groups


def test__the_first_member_leads_and_the_next_one_after_its_end(groups: Groups) -> None:
    first = groups.start("shop", "a", metadata={"http": "localhost:8001"})
    before = first.expect(leads=True)
    second = groups.start("shop", "b")
    assert second.ask("cluster.get_leader_info().metadata")["answer"] == {"http": "localhost:8001"}
    first.kill()
    after = second.expect(leads=True)
    assert after["token"] > before["token"]


def test__a_member_that_was_paused_does_not_lead_any_more_and_its_term_is_refused(groups: Groups) -> None:
    first, second = groups.start("shop", "a", lease_s=2), groups.start("shop", "b", lease_s=2)
    first.expect(leads=True)
    assert first.ask("term.write('bills', '1')")["answer"] is None
    first.signal(signal.SIGSTOP)
    second.expect(leads=True)
    first.signal(signal.SIGCONT)
    assert first.ask("cluster.is_leader()")["answer"] is False
    assert first.ask("term.write('bills', '2')")["error"] == "NotLeaderError"
    assert second.ask("cluster.read('bills')")["answer"] == "1"
