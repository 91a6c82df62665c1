"""The exit codes of all verbs: those in docs/reference/commands.md and the real ones."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.grpc_servers import NOT_SERVING, TinyServer, load_response, reserved_port
from testbed.cluster import ROOT, Cluster, make_cluster
from testbed.command_line import quaestor

from quaestor_actors.adapters.members.one_off_command import CANNOT_RUN_EXIT_CODE, NOT_FOUND_EXIT_CODE
from quaestor_actors.cli.dispatch import COMMANDS
from quaestor_actors.cli.handover import HOSTS_SUBCOMMANDS
from quaestor_actors.operations.exit_codes import ExitCode

PAGE = (ROOT / "docs" / "reference" / "commands.md").read_text(encoding="utf-8")


def documented() -> set[str]:
    """Return the verbs in the table of docs/reference/commands.md."""
    table = PAGE.partition("\n## ")[0]
    return set(re.findall(r"^\| \[?`([a-z-]+(?: [a-z][a-z-]+)?)", table, re.MULTILINE))


def test__documentation__lists_every_verb_and_code() -> None:
    below = {"registry list", "registry watch", "registry remove", "peers hand-over"}
    verbs = set(COMMANDS) - {"registry"} | below | {f"hosts {each}" for each in HOSTS_SUBCOMMANDS}
    assert documented() == verbs
    explained = re.findall(r"^\| ([0-9]+) \| ", PAGE, re.MULTILINE)
    assert [int(code) for code in explained] == sorted({*ExitCode, CANNOT_RUN_EXIT_CODE, NOT_FOUND_EXIT_CODE})


@pytest.fixture
def nowhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """Return a configured cluster that never starts; commands of this process find no other cluster."""
    monkeypatch.setenv("QUAESTOR_RUNTIME_DIR", str(tmp_path / "run"))
    return make_cluster(tmp_path)


@pytest.mark.parametrize("verb", sorted(documented()))
def test__wrong_usage__is_2(verb: str) -> None:
    answer = quaestor(*verb.split(), "--bogus")
    assert (answer.code, answer.out) == (ExitCode.USAGE, "")
    assert answer.err.startswith(f"Usage: quaestor {verb}")


@pytest.mark.parametrize(
    "command",
    [
        "status",
        "tree",
        "start Worker",
        "stop Worker",
        "restart Worker",
        "drain Worker",
        "scale Worker 2",
        "apply",
        "registry list",
        "registry watch",
        "discover W",
        "explain W/1",
        "wait --timeout 0",
        "wait --stopped",
    ],
)
@pytest.mark.usefixtures("nowhere")
def test__no_cluster__is_4(command: str) -> None:
    answer = quaestor(*command.split())
    assert (answer.code, answer.out) == (ExitCode.NOT_RUNNING, "")
    assert "no cluster is running here" in answer.err
    assert len(answer.err.splitlines()) == 1


@pytest.mark.parametrize("command", ["events", "logs W/1", "calls"])
@pytest.mark.usefixtures("nowhere")
def test__no_cluster_has_ever_run__is_4(command: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUAESTOR_LOG_DIR", str(tmp_path / "log"))
    answer = quaestor(*command.split())
    assert (answer.code, answer.out) == (ExitCode.NOT_RUNNING, "")
    assert "no cluster has left logs here" in answer.err
    assert len(answer.err.splitlines()) == 1


# Verbs that read a configuration fork; pytest's process has threads, so these verbs run outside of it.


@pytest.mark.parametrize("command", ["status", "logs", "events"])
def test__folder_of_logs_below_a_file__is_4(command: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "file"
    file.touch()
    monkeypatch.setenv("QUAESTOR_RUNTIME_DIR", str(tmp_path / "run"))
    monkeypatch.setenv("QUAESTOR_LOG_DIR", str(file / "log"))
    answer = quaestor(command)
    assert (answer.code, answer.out) == (4, "")
    assert re.match(r"quaestor: no cluster (is running|has left logs) here \(looked in ", answer.err)


@pytest.mark.parametrize("command", ["plan", "registry remove Worker localhost:5161"])
def test__no_cluster__is_4_for_verbs_that_read_a_configuration_first(nowhere: Cluster, command: str) -> None:
    answer = nowhere.run(*command.split(), "-c", str(nowhere.directory))
    assert (answer.returncode, answer.stdout) == (ExitCode.NOT_RUNNING, "")


@pytest.mark.parametrize("verb", ["cluster", "load-balancer", "plan", "check", "install-service", "registry list"])
def test__missing_configuration__is_2(nowhere: Cluster, verb: str) -> None:
    answer = nowhere.run(*verb.split(), "-c", str(nowhere.directory / "missing"))
    assert answer.returncode == ExitCode.USAGE
    assert "not found in" in answer.stderr


@pytest.fixture
def server() -> Iterator[TinyServer]:
    with TinyServer(report_load=load_response) as running:
        yield running


def test__success__is_0(nowhere: Cluster, server: TinyServer) -> None:
    address = f"127.0.0.1:{server.port}"
    for command in (
        ("check", "-c", str(nowhere.directory)),
        ("health", address, "Worker"),
        ("load", address, "Worker"),
        ("schema",),
        ("completion", "zsh"),
        ("version",),
    ):
        answer = quaestor(*command)
        assert (answer.code, answer.err) == (ExitCode.OK, ""), command
        assert answer.out


def test__not_healthy__is_3_only_for_verbs_that_check_health(server: TinyServer) -> None:
    server.set("Worker", NOT_SERVING)
    assert quaestor("health", f"127.0.0.1:{server.port}", "Worker").code == ExitCode.NOT_HEALTHY
    sources = (ROOT / "quaestor_actors").rglob("*.py")
    assert {each.stem for each in sources if "ExitCode.NOT_HEALTHY" in each.read_text("utf-8")} == {"health", "doctor"}
    assert "| 3 | Something is not healthy. Only `health` and `doctor` use this code |" in PAGE


def test__no_answer__is_1() -> None:
    with reserved_port() as port:
        address = f"127.0.0.1:{port}"
        for command in (("health", address), ("load", address, "W"), ("discover", "W", "--address", address)):
            assert quaestor(*command).code == ExitCode.FAILED


def test__missing_target__is_5(server: TinyServer) -> None:
    assert quaestor("load", f"127.0.0.1:{server.port}", "Nobody").code == ExitCode.CONFLICT
