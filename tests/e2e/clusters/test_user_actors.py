"""User actors in a real cluster on one machine: requests from outside, and crashes."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from typing import Any

import jsonschema
import pytest
from support.python_path import build_python_path
from testbed.cluster import ROOT, Cluster
from testbed.waiting import wait_until

from quaestor_actors.errors import ActorFailedError, MessageError, NoAnswerError, NoSuchActorError, NotRunningError
from quaestor_actors.remote import RemoteCluster, connect

PATIENCE_S = 60.0
PATH = build_python_path()
"""The folders of the classes that the cluster runs."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Yield the running cluster of this file, whose only actor is Echo."""
    made = Cluster(tmp_path_factory.mktemp("actors"), (), 0, environment_extra={"PYTHONPATH": PATH})
    (made.directory / "quaestor.cluster.config.yml").write_text(
        "clusterConfig: {name: test, actors: {Echo: {class: 'support.user_actors:Echo'}}}\nagents: []\n"
    )
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUAESTOR_RUNTIME_DIR", made.environment["QUAESTOR_RUNTIME_DIR"])
        try:
            made.launch(wait_for=None)
            wait_until(made.status_or_none, what="the cluster to answer")
            yield made
        finally:
            made.clean_up()


def shown(cluster: Cluster) -> dict[str, Any]:
    document = cluster.status_or_none() or {"actors": []}
    return next((each for each in document["actors"] if each["name"] == "actor/Echo"), {"state": ""})


def ask(message: object) -> Any:
    with connect("test") as opened:
        return opened.ask("Echo", message, timeout_s=PATIENCE_S)


def test__request__is_answered_by_a_process_of_its_own(cluster: Cluster) -> None:
    with connect() as opened:
        name, greeting, message, pid = opened.ask("Echo", {"a": [1]}, timeout_s=PATIENCE_S)
        assert (name, greeting, message) == ("Echo", "hello", {"a": [1]})
        assert pid == cluster.actor_pid("actor/Echo")
        opened.tell("Echo", ("say", 5), timeout_s=PATIENCE_S)
        assert opened.ask("Echo", "seen", timeout_s=PATIENCE_S) == (("", 5),)
        large = b"x" * 3_000_000
        assert opened.ask("Echo", large, timeout_s=PATIENCE_S)[2] == large
        with pytest.raises(MessageError, match="over the limit of 4000000"):
            opened.ask("Echo", b"x" * 4_000_001)
        with pytest.raises(MessageError, match="a lock cannot be pickled: TypeError"):
            opened.ask("Echo", threading.Lock())
        with pytest.raises(NoSuchActorError, match=r"^Ehco: there is no actor Ehco; there are: Echo$"):
            opened.ask("Ehco", 1, timeout_s=PATIENCE_S)
        with pytest.raises(NoSuchActorError, match=r"^Echo@a3: there is no host a3; the cluster is on one machine$"):
            opened.tell("Echo@a3", 1, timeout_s=PATIENCE_S)
        with pytest.raises(NoAnswerError, match=r"^Echo: no answer within 0\.5 s$"):
            opened.ask("Echo", "silence", timeout_s=0.5)


@pytest.mark.long
def test__class_of_the_client_s_own_program__is_refused_without_a_crash(cluster: Cluster) -> None:
    before = cluster.actor_pid("actor/Echo")
    program = (
        "from quaestor_actors.remote import connect\nclass Own: ...\n"
        f"with connect('test') as opened: opened.ask('Echo', Own(), timeout_s={PATIENCE_S})"
    )
    answer = subprocess.run(
        [sys.executable, "-c", program],
        env=cluster.environment,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    last = answer.stderr.strip().splitlines()[-1]
    assert last.startswith("quaestor_actors.errors.ActorFailedError: Echo: a message cannot be read (AttributeError: ")
    assert last.endswith("its class must be importable under the same name where the message arrives")
    assert cluster.actor_pid("actor/Echo") == before


def test__crash__is_reported_recorded_explained_and_followed_by_a_restart(cluster: Cluster) -> None:
    before = cluster.actor_pid("actor/Echo")
    with connect() as opened:
        with pytest.raises(
            ActorFailedError, match=r"^Echo: Echo crashed: ValueError: too hot \(in receive, .*py:\d+\)$"
        ):
            opened.ask("Echo", "crash", timeout_s=PATIENCE_S)
        # The next incarnation answers the next request, however soon that comes.
        assert opened.ask("Echo", "hi", timeout_s=PATIENCE_S)[3] != before
    wait_until(lambda: shown(cluster)["state"] == "running", PATIENCE_S, "it to be back")
    assert "ValueError: too hot" in shown(cluster)["reason"]
    recorded = json.loads(cluster.run("events", "Echo", "-o", "json").stdout)["events"]
    assert [event["after"] for event in recorded] == ["crashed", "starting", "running"]
    explained = cluster.run("explain", "Echo")
    assert re.search(r"^actor Echo: running for .*\n  why +ValueError: too hot", explained.stdout)
    document = json.loads(cluster.run("explain", "Echo", "-o", "json").stdout)
    jsonschema.validate(document, json.loads((ROOT / "docs" / "reference" / "schemas" / "explain.json").read_text()))
    assert (document["subject"], document["agent"]) == ("actor/Echo", None)
    assert document["supervisor"]["restarts"] == 1
    assert cluster.run("explain", "Nobody").returncode == 5
    assert "└─ actor/Echo  running" in cluster.run("tree").stdout


@pytest.mark.long
def test__tree_is_lost__the_same_connection_finds_the_next_tree(cluster: Cluster) -> None:
    with connect() as opened:
        before = opened.ask("Echo", "hi", timeout_s=PATIENCE_S)[3]
        os.kill(cluster.actor_pid("root"), signal.SIGKILL)

        def is_another() -> bool:
            try:
                return bool(opened.ask("Echo", "hi", timeout_s=PATIENCE_S)[3] != before)
            except NoAnswerError:
                # The request came just as the actor ended.
                return False

        wait_until(is_another, PATIENCE_S, "the next one to answer")


@pytest.mark.long
def test__killed_launcher__actors_run_on_and_the_next_launcher_takes_over(cluster: Cluster) -> None:
    before = ask("hi")[3]
    assert cluster.launcher is not None
    cluster.launcher.kill()
    cluster.launcher.wait(PATIENCE_S)
    assert ask("hi")[3] == before
    cluster.launch(wait_for="adopting the members of a launcher that was killed")
    wait_until(lambda: shown(cluster)["state"] == "running", PATIENCE_S, "the next tree")
    assert ask("hi")[3] != before


@pytest.mark.long
def test__connection__needs_a_running_cluster_and_its_cookie(cluster: Cluster) -> None:
    with pytest.raises(NotRunningError, match="no cluster 'other' is running"):
        connect("other")
    directory = cluster.directory / "run" / "test"
    cookie = directory / "cookie"
    right = cookie.read_bytes()
    cookie.write_bytes(os.urandom(32))
    with pytest.raises(NotRunningError):
        RemoteCluster(directory)
    cookie.write_bytes(right)
    assert ask("hi")[0] == "Echo"
