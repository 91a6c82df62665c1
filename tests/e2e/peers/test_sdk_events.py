"""The events and the hooks of `quaestor_actors.cluster`: they begin with the present state, and miss nothing."""

from __future__ import annotations

import gc
import queue
import sys
import threading
from collections.abc import Iterator

import pytest
from support.programs import one_daemon, running
from testbed.groups import Groups
from testbed.waiting import PATIENCE_S, wait_until

from quaestor_actors.cluster import Changed, Cluster, Event, Joined, LeaderChanged, Left


@pytest.fixture(scope="module", autouse=True)
def groups(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Groups]:
    with one_daemon(tmp_path_factory.mktemp("sdk")) as found:
        yield found


def in_short(event: Event) -> str:
    match event:
        case LeaderChanged(old, new, _):
            return f"{old and old.identifier} -> {new and new.identifier}"
        case Joined(peer) | Changed(peer) | Left(peer, _):
            return f"{type(event).__name__} {peer.identifier}"


def until(events: Iterator[Event], last: str) -> list[str]:
    """Return the events in short, until a certain one."""
    found = []
    while not found or found[-1] != last:
        found.append(in_short(next(events)))
    return found


def test__events_begin_with_the_present_state_and_go_on_with_each_change() -> None:
    with Cluster("told", "a") as first:
        second = Cluster("told", "b")
        events = second.events()
        assert until(events, "None -> a") == ["Joined a", "Joined b", "None -> a"]
        first.update(metadata={"x": 1})
        event = next(events)
        assert isinstance(event, Changed)
        assert (event.peer.metadata, event.peer.is_leader) == ({"x": 1}, True)
        first.leave()
        assert set(until(events, "a -> b")) == {"Left a", "a -> b"}
        # The event must not come before the knowledge.
        assert second.is_leader()
        second.leave()
        assert in_short(next(events)) == "b -> None"
        # They end.
        assert len(list(events)) <= 1


def test__the_reasons_are_said() -> None:
    with Cluster("reasons", "a") as survivor:
        with running("import quaestor_actors.cluster as c; x = c.Cluster('reasons', 'b'); print(); input()") as other:
            other.line()
            survivor.hand_over("b")
            events = survivor.events()
            until(events, "None -> b")
        found = {type(event): event for event in (next(events), next(events))}
    left, changed = found[Left], found[LeaderChanged]
    assert isinstance(left, Left)
    assert isinstance(changed, LeaderChanged)
    assert left.why == f"its process has ended (pid {other.process.pid})"
    assert changed.why == f"b: {left.why}"


def test__each_change_of_leader_is_seen_by_all_and_agrees_with_the_calls() -> None:
    with Cluster("moving", "a") as first, Cluster("moving", "b") as second:
        seen = second.events()
        until(seen, "None -> a")
        for _ in range(3):
            first.hand_over("b")
            until(seen, "a -> b")
            assert second.is_leader()
            first.hand_over("a")
            # A leader that is to hand over does not lead any more, before the next one does.
            until(seen, "b -> None")
            assert not second.is_leader()
            until(seen, "None -> a")
        assert second.stats().leader_changes == 9


def test__events_that_are_not_consumed_disturb_nobody_and_dropped_ones_are_forgotten() -> None:
    with Cluster("ignoring", "a") as cluster:
        kept = cluster.events()
        for _ in range(10):
            cluster.events()
        gc.collect()
        assert len(cluster._membership._listeners) == 1
        for number in range(20):
            cluster.update(metadata={"number": number})
        wait_until(lambda: cluster.members()[0].metadata == {"number": 19})
        assert cluster.is_leader()
        assert until(kept, "None -> a")


def test__hooks_are_called_at_the_start_at_each_change_of_leader_and_at_the_end(
    caplog: pytest.LogCaptureFixture,
) -> None:
    calls: queue.SimpleQueue[str] = queue.SimpleQueue()

    def start(cluster: Cluster) -> None:
        calls.put(f"start {cluster.identifier} {cluster.is_leader()}")
        raise ValueError("of a hook")

    cluster = Cluster(
        "hooked",
        "a",
        on_start=start,
        on_leader_changed=lambda event: calls.put(in_short(event)),
        on_stop=lambda: calls.put("stop"),
    )
    assert calls.get(timeout=PATIENCE_S) == "start a True"
    assert calls.get(timeout=PATIENCE_S) == "None -> a"
    with Cluster("hooked", "b"):
        cluster.hand_over()
        assert calls.get(timeout=PATIENCE_S) == "a -> None"
        assert calls.get(timeout=PATIENCE_S) == "None -> b"
        cluster.leave()
        # `leave` waits for the last hook.
        assert calls.get_nowait() == "stop"
    assert "ValueError: of a hook" in caplog.text


def test__a_hook_that_exits__is_logged_and_the_next_one_runs(caplog):
    stopped = threading.Event()
    Cluster("exiting", on_start=lambda _: sys.exit(3), on_stop=stopped.set).leave()
    assert stopped.is_set()
    assert "SystemExit: 3" in caplog.text


def test__a_hook_may_call_everything() -> None:
    done = threading.Event()

    def changed(event: LeaderChanged) -> None:
        if event.new is not None and cluster.term is not None:
            cluster.term.write("key", "1")
            cluster.update(metadata={"key": cluster.read("key")})
            wait_until(lambda: cluster.members()[0].metadata)
            cluster.leave()

    ready = threading.Event()
    cluster = Cluster("calling", "a", on_start=lambda _: ready.wait(), on_leader_changed=changed, on_stop=done.set)
    ready.set()
    assert done.wait(PATIENCE_S)
    assert cluster.members() == ()
