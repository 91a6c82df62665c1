"""A member that forks: no child believes that it is a member, and each child can join by itself."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.programs import one_daemon, running
from testbed.groups import Groups
from testbed.waiting import wait_until

from quaestor_actors.cluster import Cluster


@pytest.fixture(scope="module", autouse=True)
def groups(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Groups]:
    with one_daemon(tmp_path_factory.mktemp("sdk")) as found:
        yield found


def test__no_child_of_a_leader_leads_and_the_leader_goes_on() -> None:
    text = """
        import os, warnings
        from quaestor_actors.cluster import Cluster, ClusterError, NotLeaderError

        warnings.filterwarnings("ignore", "This process .* is multi-threaded")

        def look_around():
            assert not cluster.is_leader() and not term.holds() and not term.wait()
            assert cluster.get_leader_info() is None and cluster.members() == ()
            cluster.leave()
            for call, error in (
                (lambda: cluster.update(metadata={}), ClusterError),
                (lambda: cluster.run_while_leading(print), ClusterError),
                (lambda: next(events), ClusterError),
                (lambda: term.write("key", "value"), NotLeaderError),
                (lambda: term.state("stock"), ClusterError),
                (lambda: cluster.ask("a", 1), ClusterError),
                (lambda: cluster.ask_leader(1), ClusterError),
                (lambda: cluster.tell("a", 1), ClusterError),
                (lambda: cluster.tell_all(1), ClusterError),
                (lambda: cluster.state("stock"), ClusterError),
                (lambda: stock.read("apple"), ClusterError),
                (lambda: stock.write("apple", 2), ClusterError),
                (lambda: stock.change("apple", abs), ClusterError),
                (lambda: next(changes), ClusterError),
                (lambda: next(stock.changes()), ClusterError),
                (lambda: stock["apple"], ClusterError),
            ):
                try:
                    call()
                except error as found:
                    assert "forked" in str(found), found
                else:
                    raise AssertionError("this must fail")
            assert "forked" in stock.trouble

        cluster = Cluster("forking", "a", on_message=lambda message, sender: message)
        assert cluster.ask("a", 1) == 1
        term, events, stock = cluster.term, cluster.events(), cluster.state("stock")
        changes = stock.changes()
        stock["apple"] = 1
        next(changes)
        for number in range(100):
            # Many of the children are forked while the member talks to the daemon.
            cluster.update(metadata={"child": number})
            child = os.fork()
            if child == 0:
                try:
                    look_around()
                except BaseException as error:
                    print(repr(error))
                    os._exit(1)
                os._exit(0)
            assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
            assert cluster.is_leader()
        assert cluster.term.token == term.token
        print("done")
        input()
    """
    with running(text) as program:
        assert program.line() == "done"
        with Cluster("forking", "b") as other:
            # Children that still hold the connection would delay this.
            program.say()
            assert program.end() == (0, "")
            wait_until(other.is_leader)


CHILDREN = """
import multiprocessing, sys
from concurrent.futures import ProcessPoolExecutor
from quaestor_actors.cluster import Cluster

def look(_):
    return cluster.is_leader() if "cluster" in globals() else False

def join(name):
    with Cluster("children", name) as own:
        return own.get_leader_info().identifier, own.is_leader(), len(own.members())

if __name__ == "__main__":
    with Cluster("children", "a") as cluster:
        context = multiprocessing.get_context(sys.argv[1])
        with ProcessPoolExecutor(2, mp_context=context) as pool:
            assert not any(pool.map(look, range(20)))
            print(pool.submit(join, "b").result())
        process = context.Process(target=join, args=("c",))
        process.start()
        process.join()
        print(process.exitcode, cluster.is_leader())
"""


@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test__children_of_all_kinds_can_join_by_themselves(method: str, tmp_path: Path) -> None:
    path = tmp_path / "program.py"
    path.write_text(CHILDREN)
    # A child that is spawned imports the program, so that must be a file.
    with running(path, method) as program:
        assert program.rest() == ["('a', False, 2)", "0 True"]
        assert program.end() == (0, "")
