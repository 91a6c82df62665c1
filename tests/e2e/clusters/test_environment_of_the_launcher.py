"""Commands in a shell with another environment than the launcher: the launcher's environment counts."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from testbed.cluster import Cluster, make_cluster

AGENTS = """
  - agentType: App
    executablePath: app-of-the-launcher
    probe: none
    clusterShutdownAction: Kill
"""


def folder_with_program(cluster: Cluster, name: str) -> Path:
    folder = cluster.directory / name
    folder.mkdir()
    program = folder / "app-of-the-launcher"
    program.write_text("#!/bin/sh\nexec sleep 100000\n")
    program.chmod(0o700)
    return folder


@pytest.fixture(scope="module")
def launched(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Yield a running cluster whose launcher has a PATH of its own, with the program."""
    cluster = make_cluster(tmp_path_factory.mktemp("launched"))
    cluster.write(AGENTS)
    cluster.prefix = ("env", f"PATH={folder_with_program(cluster, 'first')}:/usr/bin:/bin")
    try:
        cluster.launch()
        cluster.prefix = ()
        yield cluster
    finally:
        cluster.clean_up()


@pytest.mark.long
def test__program_found_only_by_the_launcher__is_no_change(launched: Cluster) -> None:
    other = replace(launched, prefix=("env", f"PATH={folder_with_program(launched, 'second')}:/usr/bin:/bin"))
    before, folder = launched.member("App/1")["pid"], str(launched.directory)
    # Without a configuration in the current folder, `plan` uses the cluster's.
    for shell, command in (
        (other, ("plan",)),
        (launched, ("apply", "--yes")),
        (launched, ("check", "-c", folder)),
        (launched, ("doctor", "-c", folder)),
    ):
        answer = shell.run(*command)
        assert answer.returncode == 0, answer.stderr
        assert "replace" not in answer.stdout
    assert launched.member("App/1")["pid"] == before


@pytest.mark.long
def test__changed_program__is_named_with_the_former_one(launched: Cluster) -> None:
    first = launched.directory / "first" / "app-of-the-launcher"
    other = launched.directory / "other"
    other.mkdir()
    file = other / "quaestor.cluster.config.yml"
    file.write_text((launched.directory / file.name).read_text().replace(first.name, "/bin/cat"))
    planned = launched.run("plan", "-c", str(other)).stdout
    assert planned.startswith(f"replace  App/1: executablePath: {first} -> /bin/cat (step 1")


@pytest.mark.long
def test__logs_in_another_folder_of_the_launcher__are_found(launched: Cluster) -> None:
    shell = replace(launched, prefix=("env", "--unset=QUAESTOR_LOG_DIR", f"HOME={launched.directory}"))
    events = shell.run("events", "App/1")
    assert (events.returncode, "cluster start" in events.stdout) == (0, True), events.stderr
    assert shell.run("explain", "App/1").stdout.endswith(
        f"output, the last lines of {launched.directory}/log/test/App-1.log\n  none\n"
    )
