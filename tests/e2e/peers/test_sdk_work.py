"""Work that runs only while a process leads, with real processes."""

from __future__ import annotations

import queue
import signal
import threading
from collections.abc import Iterator

import pytest
from support.programs import one_daemon, running
from testbed.groups import Groups
from testbed.waiting import PATIENCE_S, wait_until

from quaestor_actors.cluster import Cluster, Term

WORKER = """
import sys
from quaestor_actors.cluster import Cluster

def work(term):
    print("begins", term.token)
    while term.wait(0.01):
        pass
    print("ends", term.why_over)

with Cluster(sys.argv[1], sys.argv[2]) as cluster:
    print("joined")
    cluster.run_while_leading(work)
"""


@pytest.fixture(scope="module", autouse=True)
def groups(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Groups]:
    with one_daemon(tmp_path_factory.mktemp("sdk")) as found:
        yield found


def token_of(line: str | None) -> int:
    assert line is not None
    assert line.startswith("begins ")
    return int(line.split()[1])


def test__work_runs_in_each_term_and_ends_with_it() -> None:
    with running(WORKER, "terms", "a") as first:
        assert first.line() == "joined"
        before = token_of(first.line())
        with running(WORKER, "terms", "b") as second, Cluster("terms", "c", standby=True) as third:
            assert second.line() == "joined"
            this, other = first, second
            for _ in range(3):
                third.hand_over()
                ended = this.line()
                assert ended is not None
                assert ended.startswith("ends pid")
                after = token_of(other.line())
                assert after > before
                this, other, before = other, this, after


def test__the_next_member_works_after_sigterm() -> None:
    with running(WORKER, "terminated", "a") as first:
        assert first.line() == "joined"
        before = token_of(first.line())
        with running(WORKER, "terminated", "b") as second:
            assert second.line() == "joined"
            first.signal(signal.SIGTERM)
            assert token_of(second.line()) > before


def test__a_handler_of_sigterm_may_leave_and_the_work_ends_first() -> None:
    handler = "    import signal; signal.signal(signal.SIGTERM, lambda *_: cluster.leave())\n"
    text = WORKER.replace('    print("joined")\n', f'{handler}    print("joined")\n')
    with running(text, "handled", "a") as program:
        assert program.line() == "joined"
        token_of(program.line())
        with Cluster("handled", "b") as other:
            program.signal(signal.SIGTERM)
            assert program.rest() == ["ends it leaves the group"]
            assert program.end() == (0, "")
            wait_until(other.is_leader)


def test__an_error_in_the_work_is_raised_and_another_member_leads() -> None:
    def fail(term: Term) -> None:
        raise ZeroDivisionError(term.token)

    with Cluster("failing", "a") as first, Cluster("failing", "b") as second:
        token = first.term and first.term.token
        with pytest.raises(ZeroDivisionError, match=str(token)):
            first.run_while_leading(fail)
        wait_until(second.is_leader)
        assert not first.is_leader()


def test__a_hand_over_waits_for_the_end_of_the_work() -> None:
    stopped, goes_on = threading.Event(), threading.Event()

    def work(term: Term) -> None:
        term.wait()
        stopped.set()
        goes_on.wait(PATIENCE_S)
        # The next leader still waits, so the last state can be saved.
        term.write("state", "saved")

    with Cluster("waiting", "a") as first, Cluster("waiting", "b") as second:
        working = threading.Thread(target=first.run_while_leading, args=(work,))
        working.start()
        handing = threading.Thread(target=second.hand_over)
        wait_until(lambda: first._membership._terms.has_work)
        handing.start()
        assert stopped.wait(PATIENCE_S)
        assert not first.is_leader()
        assert not second.is_leader()
        goes_on.set()
        handing.join()
        wait_until(second.is_leader)
        assert second.read("state") == "saved"
        first.leave()
        working.join()


def test__work_that_has_returned_is_not_called_again_in_its_term() -> None:
    calls: queue.SimpleQueue[int] = queue.SimpleQueue()
    with Cluster("once", "a") as first, Cluster("once", "b") as second:
        working = threading.Thread(target=first.run_while_leading, args=(lambda term: calls.put(term.token),))
        working.start()
        before = calls.get(timeout=PATIENCE_S)
        first.update(metadata={"more": "news"})
        wait_until(lambda: second.members()[0].metadata)
        assert first.is_leader()
        assert calls.empty()
        second.hand_over()
        wait_until(second.is_leader)
        second.leave()
        assert calls.get(timeout=PATIENCE_S) > before
        first.leave()
        working.join()


def test__the_work_itself_may_hand_over() -> None:
    def work(term: Term) -> None:
        first.hand_over()
        assert not term.holds()
        assert not second.is_leader()

    with Cluster("inside", "a") as first, Cluster("inside", "b") as second:
        working = threading.Thread(target=first.run_while_leading, args=(work,))
        working.start()
        wait_until(second.is_leader)
        first.leave()
        working.join()


def test__the_work_itself_may_leave() -> None:
    def work(term: Term) -> None:
        first.leave()
        assert not term.holds()
        assert not second.is_leader()

    with Cluster("outside", "a") as first, Cluster("outside", "b") as second:
        first.run_while_leading(work)
        wait_until(second.is_leader)


STUBBORN = """
import sys, threading, time
from quaestor_actors.cluster import Cluster

def work(term):
    begun.set()
    time.sleep(600)

begun = threading.Event()
cluster = Cluster("stubborn", "a", lease_s=2)
arguments = {"work": work, "exits": sys.argv[1] == "exits"}
threading.Thread(target=cluster.run_while_leading, kwargs=arguments, daemon=True).start()
begun.wait()
print("works")
sys.stdin.readline()
cluster.leave(timeout_s=0)
print("left")
sys.stdin.readline()
"""


@pytest.mark.parametrize("exits", [True, False])
def test__work_that_outlives_its_term_ends_the_process_with_one_line(exits: bool) -> None:  # noqa: FBT001 - a parameter
    with running(STUBBORN, "exits" if exits else "stays") as program:
        assert program.line() == "works"
        with Cluster("stubborn", "b", lease_s=2) as other:
            program.say()
            assert program.line() == "left"
            assert not other.is_leader()
            wait_until(other.is_leader)
            if not exits:
                program.say()
            code, errors = program.end()
    reason = "the work of the leader of stubborn did not end with its term, and another member may lead now"
    line = f"quaestor: {reason}: this process exits with code 75\n"
    assert (code, errors) == ((75, line) if exits else (0, ""))
