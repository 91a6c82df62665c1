"""Members whose peers daemon, or whose process, stands still or ends."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Iterator

import pytest
from support.programs import one_daemon, running
from testbed.groups import Groups
from testbed.waiting import wait_until

from quaestor_actors.cluster import Cluster, StoreUnavailableError, Term


@pytest.fixture(scope="module", autouse=True)
def groups(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Groups]:
    with one_daemon(tmp_path_factory.mktemp("sdk")) as found:
        yield found


def test__the_end_of_the_daemon_changes_nothing_for_its_members(groups: Groups) -> None:
    with Cluster("lasting", "a", lease_s=20) as first, Cluster("lasting", "b", lease_s=20) as second:
        term = first.term
        assert term is not None
        events = second.events()
        for _ in range(3):
            next(events)
        first.update(metadata={"before": 1})
        wait_until(lambda: second.members()[0].metadata)
        next(events)
        daemon = groups.daemon()
        os.kill(daemon, signal.SIGKILL)
        # This request, and this change, wait for the next daemon.
        first.update(metadata={"after": 1})
        term.write("key", "value")
        assert groups.daemon() != daemon
        wait_until(lambda: second.members()[0].metadata == {"after": 1})
        assert second.read("key") == "value"
        assert term.holds()
        assert first.trouble == ""
        second.update(metadata={"last": 1})
        changes = [next(events), next(events)]
        assert [type(each).__name__ for each in changes] == ["Changed", "Changed"]


def test__a_daemon_that_hangs_ends_the_term_and_then_it_goes_on(groups: Groups) -> None:
    with Cluster("hanging", "a", lease_s=2) as cluster:
        term, events = cluster.term, cluster.events()
        assert term is not None
        next(events), next(events)
        daemon = groups.daemon()
        os.kill(daemon, signal.SIGSTOP)
        try:
            assert not term.wait()
            assert cluster.get_leader_info() is None
            change = next(events)
            wait_until(lambda: cluster.trouble == "the peers daemon does not answer")
        finally:
            os.kill(daemon, signal.SIGCONT)
        assert "lost its connection" in change.why  # type: ignore[union-attr]
        wait_until(cluster.is_leader)
        assert not term.holds()
        wait_until(lambda: not cluster.trouble)


def test__work_that_waits_for_etcd_ends_with_its_term(groups: Groups) -> None:
    def work(term: Term) -> None:
        begun.set()
        paused.wait()
        # This would wait longer than the term lasts, and the process would have to end.
        with pytest.raises(StoreUnavailableError, match="the term has ended before the answer"):
            term.write("key", "value")
        cluster.leave(0)

    begun, paused = threading.Event(), threading.Event()
    with Cluster("writing", "a", lease_s=2) as cluster:
        daemon = groups.daemon()
        working = threading.Thread(target=cluster.run_while_leading, args=(work,))
        working.start()
        begun.wait()
        os.kill(daemon, signal.SIGSTOP)
        paused.set()
        try:
            working.join()
        finally:
            os.kill(daemon, signal.SIGCONT)


def test__hundreds_of_changes_from_many_threads_arrive() -> None:
    with Cluster("busy", "a") as cluster, Cluster("busy", "b") as other:
        term = cluster.term
        assert term is not None
        writing = [
            threading.Thread(target=lambda key=str(number): [term.write(key, str(each)) for each in range(10)])
            for number in range(20)
        ]
        for thread in writing:
            thread.start()
        for thread in writing:
            thread.join()
        assert {other.read(str(number)) for number in range(20)} == {"9"}


def test__signal_handlers_ask_and_write_while_the_program_does(groups: Groups) -> None:
    text = """
        import signal
        from quaestor_actors.cluster import Cluster

        def interrupt(*_):
            handled.append(cluster.ask("a", len(handled)))
            cluster.tell_all("signal")
            stock.change("signals", lambda count: count + 1, default=0)

        handled = []
        cluster = Cluster("interrupted", "a", on_message=lambda message, sender: message)
        stock = cluster.state("stock")
        signal.signal(signal.SIGALRM, interrupt)
        count = 0
        while len(handled) < 20:
            signal.setitimer(signal.ITIMER_REAL, 0.003)
            assert cluster.ask("a", count) == count
            stock["count"] = count
            count += 1
        signal.setitimer(signal.ITIMER_REAL, 0)
        assert handled == list(range(len(handled))), handled
        assert stock.copy() == {"count": count - 1, "signals": len(handled)}, stock
        # The end of the interpreter finds threads, a loop over changes, and a member that has not left.
        changes, events = stock.changes(stock.revision - 1), cluster.events()
        next(changes), next(events)
        print("done")
    """
    with running(text) as program:
        assert program.line() == "done"
        assert program.end() == (0, "")
    wait_until(lambda: not groups.group("interrupted").get("peers"))
