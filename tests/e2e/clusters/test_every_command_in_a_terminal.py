"""Every verb once in a real terminal of 100 columns, with a cluster of sample workers."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from e2e.clusters.tmux import TMUX, Tmux, tmux
from testbed.cluster import QUAESTOR, Cluster, make_cluster

from quaestor_actors.cli.dispatch import COMMANDS

COLUMNS = 100
WITH_PATHS = {"check", "plan"}
"""Verbs that print a sentence with a path, which may be longer than a line here."""

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(TMUX is None, reason="tmux is not installed"),
    pytest.mark.timeout(400),
]


@pytest.fixture
def window(tmp_path: Path, cluster: Cluster) -> Iterator[Tmux]:
    with tmux(tmp_path, columns=COLUMNS, environment=cluster.environment) as opened:
        yield opened


def run(window: Tmux, *arguments: str, expected: int = 0, may_wrap: bool = False) -> str:
    """Run a verb to its end, and return its output."""
    window.start(str(QUAESTOR), *arguments)
    code, shown = window.end(), window.shown()
    assert code == expected, f"{arguments} ended with {code}: {shown}"
    assert "Traceback" not in shown
    assert may_wrap or not window.is_wrapped(), f"{arguments}: {shown}"
    return shown


def run_until(window: Tmux, key: str, *arguments: str, seen: str, expected: int) -> None:
    """Run a verb that does not end by itself, press a key when `seen` appears, and check the exit code."""
    window.start(str(QUAESTOR), *arguments)
    window.expect(lambda shown: seen in shown, f"{seen!r} of {arguments}")
    assert not window.is_wrapped(), window.shown()
    window.press(key)
    code = window.end()
    assert code == expected, f"{arguments} ended with {code}: {window.shown()}"
    assert "Traceback" not in window.shown()


def reading_verbs(cluster: Cluster) -> list[tuple[tuple[str, ...], str]]:
    """Return verbs that change nothing, and a part of their output."""
    directory, address = str(cluster.directory), f"localhost:{cluster.worker_ports[0]}"
    return [
        (("check", "-c", directory), "config.yml: ok"),
        (("plan", "-c", directory), "nothing"),
        (("wait", "--serving", "--timeout", "30"), ""),
        (("status",), "cluster test: 2/2 members serving"),
        (("status", "-o", "wide", "--color", "never"), "INCARNATION"),
        (("exec", "Worker/1", "--", "echo", "{Port}"), str(cluster.worker_ports[0])),
        (("tree",), "agent/Worker"),
        (("top", "--once"), "this machine: load"),
        (("hosts",), "on this machine alone"),
        (("explain", "Worker/1"), "Worker/1: serving for"),
        (("explain", "Worker"), "2/2 members serving"),
        (("events", "--since", "1h"), "cluster start"),
        (("calls",), "no calls"),
        (("history",), "RESULT"),
        (("registry", "list"), "Worker of test"),
        (("silence",), ""),
        (("xds",), "serves no xDS"),
        (("peers",), "none of your services on this machine has joined a group"),
        (("discover", "Worker"), address),
        (("discover", "Worker", "--top", "1"), "SERVICE"),
        (("health", address, "Worker"), "SERVING"),
        (("load", address, "Worker"), "CAPACITY"),
        (("doctor", "-c", directory), "nothing is wrong"),
        (("version",), "quaestor"),
    ]


CHANGING: list[tuple[tuple[str, ...], str]] = [
    (("stop", "Worker/2"), "stop Worker/2: stopped"),
    (("wait", "--stopped", "Worker/2"), ""),
    (("start", "Worker/2"), "start Worker/2: serving"),
    (("restart", "Worker/1"), "restart Worker/1: serving"),
    (("restart", "Worker", "--rolling"), "restart Worker/2: serving"),
    (("signal", "CONT", "Worker/1"), "signal Worker/1: SIGCONT sent to pid"),
    (("drain", "Worker/1"), "drain Worker/1: drained"),
    (("start", "Worker/*"), "start Worker/1: serving"),
    (("scale", "Worker", "1"), "stop Worker/2: gone"),
    (("apply", "--yes"), "start Worker/2: serving"),
]
"""Verbs that change the cluster and restore it, and a part of their output."""


@pytest.mark.before_release
def test__every_verb__in_a_terminal(cluster: Cluster, window: Tmux, tmp_path: Path) -> None:
    window.start(str(QUAESTOR), "cluster", "-c", str(cluster.directory))
    window.expect(lambda shown: "all 2 members serve" in shown, "all members to serve")
    (tmp_path / "second").mkdir()
    with tmux(tmp_path / "second", columns=COLUMNS, environment=cluster.environment) as other:
        done = {"cluster"}
        for command, seen in reading_verbs(cluster) + CHANGING:
            shown = run(other, *command, may_wrap=command[0] in WITH_PATHS)
            assert seen in (shown.replace("\n", "") if command[0] in WITH_PATHS else shown), f"{command}: {shown}"
            done.add(command[0])
        new_file = ("init", "-c", str(tmp_path / "new"), "--", "sleep", "9")
        for command in (("logs", "Worker", "--lines", "5"), ("schema",), ("completion", "bash"), new_file):
            # These print the text of members, a file or a path, whose lines may be long.
            run(other, *command, may_wrap=True)
            done.add(command[0])
        for command in (("backup", str(tmp_path / "backup")), ("restore", str(tmp_path / "backup"), "--yes")):
            assert "records" in run(other, *command, may_wrap=True).replace("\n", "")
            done.add(command[0])
        before = cluster.status()
        for key, expected, command, seen in (
            ("C-c", 130, ("status", "-w"), "Worker/2"),
            ("C-c", 130, ("top",), "q quit"),
            ("q", 0, ("top",), "q quit"),
            ("C-c", 130, ("events", "-f", "Worker/1"), "serving"),
            ("C-c", 130, ("logs", "-f", "Worker/1"), "serves on"),
        ):
            run_until(other, key, *command, seen=seen, expected=expected)
        after = cluster.status()
        assert [member["pid"] for member in after["members"]] == [member["pid"] for member in before["members"]]
        assert after["launcher_pid"] == before["launcher_pid"]
        assert "stopped" in run(other, "down")
        done.add("down")
    assert window.end() == 0
    # Other tests run these: they need a cluster, a file or changes of their own.
    elsewhere = {
        "join",
        "load-balancer",
        "chaos",
        "install-service",
        "rollback",
        "promote",
        "abort",
        "xds-bootstrap",
        "api",
        "notify",
        "import",
        "run-now",
    }
    assert set(COMMANDS) - done == elsewhere


def test__balancer_alone__in_a_terminal(tmp_path: Path, window: Tmux) -> None:
    alone = make_cluster(tmp_path)
    window.start(str(QUAESTOR), "load-balancer", "-c", str(alone.directory))
    window.expect(lambda shown: "withheld" in shown, "a location without a server")
    window.press("C-c")
    assert window.end() == 0
    assert "Traceback" not in window.shown()
