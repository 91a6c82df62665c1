"""What a member and the peers daemon say to each other when a connection breaks, or one of them is slow or old."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from testbed.waiting import wait_until
from unit.cluster.scripted_daemon import ScriptedDaemon, scripted_daemon

from quaestor_actors.cluster import ChangesLostError, Cluster, ClusterError, LeaderChanged, MessageError, State
from quaestor_actors.cluster.terms import read_boot_clock


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[ScriptedDaemon]:
    with scripted_daemon(tmp_path) as found:
        yield found


@pytest.fixture
def cluster(daemon: ScriptedDaemon) -> Iterator[Cluster]:
    found = daemon.join()
    yield found
    found.leave(0)


@pytest.fixture
def begin() -> Iterator[Callable[..., Future[Any]]]:
    """Call a function on another thread."""
    with ThreadPoolExecutor(4) as pool:
        yield pool.submit


def part(asked: dict[str, Any], *entries: dict[str, Any], **fields: Any) -> dict[str, Any]:
    """Return an answer to `follow`."""
    return {"id": asked["id"], "entries": entries, "revision": 9, "is_whole": True, "has_more": False, **fields}


def entry(key: str, value: str, revision: int = 9) -> dict[str, Any]:
    return {"key": key, "value": value, "revision": revision}


def stock(daemon: ScriptedDaemon, cluster: Cluster, begin: Callable[..., Future[Any]], *entries: Any) -> State:
    """Return a state with these entries."""
    begun = begin(cluster.state, "stock")
    daemon.send(state=part(daemon.expect("follow"), *entries))
    return begun.result()  # type: ignore[no-any-return]


def test__the_connection_breaks_within_a_state__it_arrives_whole_and_without_what_was_deleted(
    daemon: ScriptedDaemon, cluster: Cluster, begin: Callable[..., Future[Any]]
) -> None:
    begun = begin(cluster.state, "stock")
    daemon.send(state=part(daemon.expect("follow"), entry("deleted meanwhile", "1"), has_more=True))
    daemon.break_connection()
    daemon.accept()
    daemon.send(state=part(daemon.expect("follow"), entry("apple", "2")))
    assert dict(begun.result()) == {"apple": 2}


def test__the_connection_breaks_twice__a_state_is_asked_for_once_over_the_third(
    daemon: ScriptedDaemon, cluster: Cluster, begin: Callable[..., Future[Any]]
) -> None:
    state = stock(daemon, cluster, begin)
    daemon.break_connection()
    daemon.drop()
    daemon.accept()
    daemon.expect("follow")
    reading = begin(state.read, "apple")
    # What comes before this is no second `follow`.
    asked = next(each for each in iter(daemon.next, None) if each[0] != "alive")
    assert asked[0] == "get"
    daemon.send(value={"id": asked[1]["id"], "revision": 9})
    assert reading.result() is None


def test__the_connection_breaks_within_changes__each_comes_once(
    daemon: ScriptedDaemon, cluster: Cluster, begin: Callable[..., Future[Any]]
) -> None:
    changes = stock(daemon, cluster, begin).changes(since=3)
    first = begin(next, changes)
    asked = daemon.expect("follow")
    assert asked["since"] == 3
    daemon.send(state=part(asked, entry("a", "1", 4), revision=4, is_whole=False))
    assert first.result().revision == 4
    daemon.send(state=part(asked, entry("b", "2", 5), revision=6, is_whole=False, has_more=True))
    daemon.break_connection()
    daemon.accept()
    while (asked := daemon.expect("follow"))["since"] is None:
        """That is the copy."""
    assert asked["since"] == 4
    daemon.send(state=part(asked, entry("b", "2", 5), entry("c", "3", 6), revision=6, is_whole=False))
    assert [next(changes).revision, next(changes).revision] == [5, 6]


def test__changes_are_not_kept_any_more__the_loop_over_them_says_so(
    daemon: ScriptedDaemon, cluster: Cluster, begin: Callable[..., Future[Any]]
) -> None:
    changes = begin(next, stock(daemon, cluster, begin).changes(since=3))
    daemon.send(failed={"id": daemon.expect("follow")["id"], "kind": "gone", "reason": "so old"})
    with pytest.raises(ChangesLostError, match="so old"):
        changes.result()


def test__another_program_has_written_no_json__reading_it_fails_and_the_member_goes_on(
    daemon: ScriptedDaemon, cluster: Cluster, begin: Callable[..., Future[Any]]
) -> None:
    state = stock(daemon, cluster, begin, entry("apple", "no JSON"), entry("pear", "1"))
    first = begin(next, state.changes(since=3))
    daemon.send(state=part(daemon.expect("follow"), entry("apple", "no JSON"), is_whole=False))
    with pytest.raises(ClusterError, match="is no JSON"):
        first.result()
    with pytest.raises(ClusterError, match="is no JSON"):
        state["apple"]
    assert state["pear"] == 1
    assert cluster.trouble == ""


def test__a_loop_over_changes_ends__the_daemon_need_not_send_more(
    daemon: ScriptedDaemon, cluster: Cluster, begin: Callable[..., Future[Any]]
) -> None:
    changes = stock(daemon, cluster, begin).changes(since=3)
    first = begin(next, changes)
    asked = daemon.expect("follow")
    daemon.send(state=part(asked, entry("a", "1"), is_whole=False))
    first.result()
    del first, changes
    assert daemon.expect("forget") == {"id": asked["id"]}


def test__the_daemon_is_older_than_the_sdk__only_what_it_lacks_fails_at_once(
    daemon: ScriptedDaemon, cluster: Cluster, begin: Callable[..., Future[Any]]
) -> None:
    state = stock(daemon, cluster, begin, entry("apple", "1"))
    daemon.break_connection()
    daemon.accept(knows=[])
    wait_until(lambda: not cluster.trouble)
    for call in (
        lambda: cluster.ask("a", 1),
        lambda: cluster.tell("a", 1),
        lambda: cluster.tell_all(1),
        lambda: state.read("apple"),
        lambda: state.write("apple", 2),
        lambda: cluster.state("other"),
    ):
        with pytest.raises(ClusterError, match=r"is an older version.*`kill \d+`"):
            call()
    reading = begin(cluster.read, "key")
    asked = next(each for each in iter(daemon.next, None) if each[0] != "alive")
    assert asked[0] == "read"
    daemon.send(value={"id": asked[1]["id"], "value": "1", "revision": 9})
    assert reading.result() == "1"
    assert state["apple"] == 1
    assert "is an older version" in state.trouble
    daemon.break_connection()
    daemon.accept()
    daemon.send(state=part(daemon.expect("follow"), entry("apple", "2")))
    wait_until(lambda: state["apple"] == 2)
    assert state.trouble == ""


def test__an_older_daemon_takes_over__a_waiting_request_that_it_does_not_know_fails_at_once(
    daemon: ScriptedDaemon, cluster: Cluster, begin: Callable[..., Future[Any]]
) -> None:
    reading = begin(stock(daemon, cluster, begin).read, "apple")
    daemon.expect("get")
    daemon.break_connection()
    daemon.accept(knows=[])
    with pytest.raises(ClusterError, match="is an older version"):
        reading.result()


def test__a_leader_ends_and_the_next_one_begins_in_one_moment__the_reason_is_that_of_the_end(
    daemon: ScriptedDaemon, cluster: Cluster
) -> None:
    def news(leader: str, why: str) -> dict[str, Any]:
        known = {"identifier": leader, "token": 8} if leader else None
        return {"group": {"changed": [], "gone": [], "leader": known, "why": why}}

    changes = (each for each in cluster.events() if isinstance(each, LeaderChanged))
    next(changes)
    daemon.send(**news("b", "a: it hands over"))
    assert next(changes).why == "a: it hands over"
    daemon.send_together(news("", "b: its process has ended"), news("c", "it was first in line"))
    assert next(changes).why == "b: its process has ended"


def test__the_daemon_takes_no_messages__the_program_hears_it_before_they_fill_the_memory(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quaestor_actors.cluster.outbox.MAX_UNSENT_BYTES", 2_000_000)

    def send_many() -> None:
        for _ in range(100):
            cluster.tell_all(bytes(900_000))

    with pytest.raises(MessageError, match="too many messages wait"):
        send_many()


def test__there_is_always_more_to_send__signs_of_life_go_out_between(
    daemon: ScriptedDaemon, begin: Callable[..., Future[Any]]
) -> None:
    cluster = daemon.join(lease_s=2)
    telling = begin(lambda: [cluster.tell_all(bytes(700_000)) for _ in range(40)])
    daemon.expect("tell")
    # The daemon is so slow that the next sign of life becomes due.
    due_at = read_boot_clock() + 0.4
    wait_until(lambda: read_boot_clock() > due_at)
    names = [daemon.next()[0] for _ in range(39)]
    assert "alive" in names
    telling.result()
    cluster.leave(0)


def test__a_term_arrives_after_the_member_has_said_that_it_leaves__it_does_not_lead(daemon, cluster):
    cluster.leave(0)
    daemon.expect("leave")
    daemon.send(leads={"token": 8, "until": read_boot_clock() + 60})
    daemon.send(trouble={"reason": "sent after the term"})
    wait_until(lambda: cluster._membership.last_error == "sent after the term")
    assert not cluster.is_leader()
    assert cluster.term is None
