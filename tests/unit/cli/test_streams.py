"""Commands whose standard streams are closed, from the beginning or by their reader."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest
from testbed.cluster import QUAESTOR, Cluster, make_cluster
from testbed.waiting import wait_until


def shell(command: str, **environment: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["bash", "-c", f"set -o pipefail; {command}"],
        env={**os.environ, "Q": str(QUAESTOR), **environment},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


@pytest.mark.parametrize("command", ["--version", "schema"])
def test__output_on_a_full_disk__is_one_line_of_error(command: str) -> None:
    answer = shell(f'"$Q" {command} > /dev/full')
    assert (answer.returncode, answer.stderr.count("\n")) == (1, 1), answer.stderr
    assert "No space left on device" in answer.stderr


def test__output_that_is_not_open_for_writing__is_one_line_of_error() -> None:
    answer = shell('"$Q" --help 1< /dev/null')
    assert (answer.returncode, answer.stderr) == (1, "quaestor: cannot write the output: Bad file descriptor\n")


@pytest.mark.parametrize("closed", ["<&-", ">&-", "2>&-", "<&- >&- 2>&-"])
def test__closed_streams__change_no_exit_code(closed: str) -> None:
    answer = shell(f'"$Q" health 127.0.0.1:1 {closed}; echo "$?"; "$Q" schema {closed} | wc -c')
    code, _, size = answer.stdout.strip().rpartition("\n")
    assert (code.rpartition("\n")[2], int(size) > 1000) == ("1", ">&-" not in closed.replace("2>&-", "")), answer
    assert "Traceback" not in answer.stderr


@pytest.mark.long
def test__launcher_without_any_stream__runs(tmp_path_factory: pytest.TempPathFactory) -> None:
    cluster: Cluster = make_cluster(tmp_path_factory.mktemp("closed"))
    command = f'"$Q" cluster -c {cluster.directory} <&- >&- 2>&- & echo $!'
    pid = int(shell(command, **cluster.environment).stdout)
    try:
        assert cluster.run("wait", "--timeout", "60").returncode == 0
    finally:
        os.kill(pid, 15)
    wait_until(lambda: not os.path.exists(f"/proc/{pid}"), timeout_s=60, what="its end")  # noqa: PTH110 - no file


def test__locale_without_umlauts__finds_clusters_with_umlauts(tmp_path: Path) -> None:
    agents = "[{agentType: Über, executablePath: /bin/cat}]"
    file = tmp_path / "größe" / "quaestor.cluster.config.yml"
    file.parent.mkdir()
    file.write_text(f"clusterConfig: {{name: Größe}}\nagents: {agents}\n", encoding="utf-8")
    old = {"LC_ALL": "POSIX", "PYTHONCOERCECLOCALE": "0", "PYTHONUTF8": "0"}
    answer = shell(f'"$Q" check -c {file.parent}; "$Q" status --cluster Größe', **old)
    assert (answer.stdout, answer.returncode) == (f"{file}: ok\n", 4)
    assert "no cluster 'Größe' is running" in answer.stderr


@pytest.mark.parametrize("command", ["schema", "--help", "status --help", "version"])
def test__reader_that_has_gone__is_no_failure(command: str) -> None:
    answer = shell(f'"$Q" {command} | true')
    assert (answer.returncode, answer.stderr) == (0, "")
