"""`quaestor chaos` from its start to its verdict."""

from __future__ import annotations

import os
import signal
import subprocess
from pathlib import Path

import pytest
from e2e.failure.chaos_run import COMMAND_TIMEOUT_S, chaos
from testbed.cluster import QUAESTOR
from testbed.waiting import wait_until

from quaestor_actors.chaos import configuration

GIVES_UP = """
clusterConfig:
  name: hopeless
agents:
  - agentType: Job
    executablePath: /bin/false
    probe: none
    intensity: 0
    essential: true
"""


@pytest.mark.long
def test__run__prints_seed_timeline_and_verdict(tmp_path: Path) -> None:
    # The cluster takes longer than this to start, and still gets a fault.
    ended = chaos(tmp_path, "--minutes", "0.01", "--seed", "1")
    assert ended.code == 0, ended.out + ended.err
    assert ended.err.startswith("seed 1; repeat it with: quaestor chaos --minutes 0.01 --seed 1\n")
    assert "recovered after" in ended.err
    assert ended.out.rstrip().endswith("HELD")
    assert ended.verdict["held"]
    assert ended.verdict["steps"]
    assert not Path(ended.err.split(" runs in ")[1].splitlines()[0]).exists()


@pytest.mark.parametrize("has_client", [True, False])
def test__sample__has_an_etcd_only_with_an_etcd_client(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, has_client: bool
) -> None:
    monkeypatch.setattr(configuration, "is_etcd_client_installed", lambda: has_client)
    copy = configuration.copy_configuration(None, tmp_path, name="copy", environ=os.environ)
    assert ("KeyValueStore" in {each.agent_type for each in copy.cluster_spec.agents}) == has_client


@pytest.mark.long
def test__failed_check__exits_1_and_keeps_the_evidence(tmp_path: Path) -> None:
    folder = tmp_path / "conf"
    folder.mkdir()
    (folder / "quaestor.cluster.config.yml").write_text(GIVES_UP)
    ended = chaos(tmp_path, "-c", str(folder), "--seed", "1")
    assert ended.code == 1
    assert "the launcher exited with 1, though no fault should have ended it" in ended.out
    assert f"repeat it with: quaestor chaos --minutes 10 --seed 1 -c {folder}" in ended.out
    kept = Path(ended.verdict["evidence"])
    assert kept.is_dir()
    for file in sorted(kept.rglob("*"), reverse=True):
        file.rmdir() if file.is_dir() else file.unlink()
    kept.rmdir()


@pytest.mark.long
@pytest.mark.before_release
def test__ctrl_c__prints_the_verdict_so_far(tmp_path: Path) -> None:
    output = tmp_path / "err"
    with output.open("wb") as err:
        running = subprocess.Popen([QUAESTOR, "chaos", "--faults", "hang"], stdout=subprocess.PIPE, stderr=err)
        try:
            wait_until(lambda: " serves after " in output.read_text(), 30, "the cluster to serve")
            running.send_signal(signal.SIGINT)
            out, _ = running.communicate(timeout=COMMAND_TIMEOUT_S)
        finally:
            # SIGTERM lets the command stop its test cluster, if it still runs.
            running.terminate()
            running.communicate(timeout=COMMAND_TIMEOUT_S)
    assert running.returncode == 0, out.decode() + output.read_text()
    assert b"interrupted" in out


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("--faults", "kill,fire"), "'fire': choose from kill, hang"),
        (("-c", "/nowhere"), "/nowhere"),
        (("--minutes", "0"), "0.0 is not in the range"),
    ],
)
def test__wrong_usage__exits_2_and_starts_nothing(tmp_path: Path, arguments: tuple[str, ...], message: str) -> None:
    ended = chaos(tmp_path, *arguments)
    assert ended.code == 2
    assert message in ended.err


def test__configuration_with_a_foreign_etcd__is_refused(tmp_path: Path) -> None:
    (tmp_path / "quaestor.cluster.config.yml").write_text(
        "clusterConfig: {name: shared}\nagents: [{agentType: KeyValueStore, processCount: 0, ports: [2379]}]\n"
    )
    ended = chaos(tmp_path, "-c", str(tmp_path))
    assert ended.code == 1
    assert "registers in an etcd that does not belong to the cluster" in ended.err
