"""Commands in messages can be copied and run, also with spaces in names."""

from __future__ import annotations

import re
import shlex
from dataclasses import replace
from pathlib import Path

import pytest
from testbed.cluster import Cluster

AGENTS = """
  - agentType: My Agent
    executablePath: /bin/sleep
    commandLineArguments: "100000"
    probe: none
    clusterShutdownAction: Kill
"""

KEPT = """
  - {agentType: Kept, executablePath: /bin/sleep, commandLineArguments: "100000", probe: none}
"""


def advised(text: str) -> list[str]:
    """Return the arguments of the first quaestor command in a text, in backquotes or at the end of a line."""
    found = re.search(r"`quaestor ([^`]*)`", text) or re.search(r"quaestor ([^`\n]*)", text)
    assert found is not None, text
    return shlex.split(found[1])


@pytest.mark.long
def test__advice__names_the_cluster_and_quotes_names(cluster: Cluster, tmp_path: Path) -> None:
    cluster.name = "one of two"
    (tmp_path / "with space").mkdir()
    cluster.directory = tmp_path / "with space"
    cluster.write(AGENTS + KEPT)
    cluster.launch()
    other = replace(cluster, name="other", directory=tmp_path, launcher=None)
    other.environment_extra = {name: cluster.environment[name] for name in ("QUAESTOR_RUNTIME_DIR", "QUAESTOR_LOG_DIR")}
    other.write(AGENTS)
    other.launch()
    try:
        assert advised(other.output) == ["status", "--cluster", "other"]
        named = ("--cluster", cluster.name)
        cluster.run("stop", "My Agent", *named)
        (next_step,) = (
            line for line in cluster.run("explain", "My Agent/1", *named).stdout.splitlines() if "next" in line
        )
        assert cluster.run(*advised(next_step)).stdout == "start My Agent/1: serving\n"
    finally:
        other.stop()
    assert cluster.launcher is not None
    cluster.launcher.kill()
    cluster.launcher.wait()
    # The advised command takes the cluster over.
    cluster.start_launcher(*advised(cluster.run("status").stdout))
    cluster.wait_for_output("adopting the members of a launcher that was killed")
    assert cluster.stop() == 0
    ended = cluster.run(*advised(cluster.output.partition("adopts it")[2]))
    assert (ended.returncode, ended.stdout) == (0, "down Kept/1: stopped\n")
