"""A configuration is read again as it was, whatever its files and its release are by now."""

from __future__ import annotations

import os
import re
import shutil
from dataclasses import replace
from pathlib import Path

import pytest
from support.directories import point_at
from testbed.waiting import wait_until

from quaestor_actors.adapters.members import processes
from quaestor_actors.config import CLUSTER_FILE, LOAD_BALANCER_FILE
from quaestor_actors.config.locate import LEGACY_COMBINED_FILE
from quaestor_actors.core.agent.launch import build_launch_spec, compute_launch_fingerprints
from quaestor_actors.core.changes.plan import build_plan
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.errors import ConfigError
from quaestor_actors.operations.queries.configuration import (
    ConfigurationReadResult,
    read_cluster_config,
    read_load_balancer_config,
)

CLUSTER = """
clusterConfig: {name: c}
agents:
  - {agentType: LoadBalancer}
  - {agentType: Worker, executablePath: /bin/sleep, ports: [5161]}
"""
BALANCER = "loadBalancerConfig: {port: 5155}\n"


def again(reading: ConfigurationReadResult) -> ConfigurationReadResult:
    return read_cluster_config(None, previous=reading.configuration)


@pytest.mark.parametrize(
    "names", [(CLUSTER_FILE, "quaestor.loadbalancer.config.yaml"), ("Quaestor.Cluster.Config.yaml",)]
)
def test__changed_or_removed_files__are_read_as_they_were(tmp_path: Path, names: tuple[str, ...]) -> None:
    for name, text in zip(names, (CLUSTER, BALANCER), strict=False):
        (tmp_path / name).write_text(text)
    before = read_cluster_config(tmp_path)
    (tmp_path / names[0]).write_text("agents: {")
    (tmp_path / LOAD_BALANCER_FILE).write_text("loadBalancerConfig: {port: 5156}\n")
    assert (again(before).spec, again(before).configuration) == (before.spec, before.configuration)
    assert again(before).spec.digest == before.spec.digest
    shutil.rmtree(tmp_path)
    assert again(before).spec == before.spec


def test__balancer_that_runs_alone__is_read_as_it_was(tmp_path: Path) -> None:
    file = tmp_path / LEGACY_COMBINED_FILE
    file.write_text(BALANCER)
    before = read_load_balancer_config(tmp_path)
    file.write_text(BALANCER.replace("5155", "5156"))
    after = read_load_balancer_config(None, previous=before.configuration)
    assert (after.spec, after.spec.digest) == (before.spec, before.spec.digest)
    assert not before.configuration.is_equivalent_to(read_load_balancer_config(tmp_path).configuration)


def test__fault_in_a_former_file__has_its_place_there(tmp_path: Path) -> None:
    file = tmp_path / CLUSTER_FILE
    former = Configuration(
        files={str(file): b"clusterConfig: {name: c}\nagents:\n  - 5\n"}, folder=str(tmp_path), links={}, digest=""
    )
    with pytest.raises(ConfigError, match=rf"^{re.escape(str(file))}:3:5: agents\[0\]: "):
        read_cluster_config(None, previous=former)


# A link to a release

RELEASE = """
clusterConfig: {name: c, actors: {Clock: {class: "clock:Clock"}}}
agents:
  - {agentType: Own, executablePath: run.sh}
  - {agentType: Script, executablePath: /bin/sh, commandLineArguments: "run.sh --of=FOLDER", workingDirectory: .}
"""
CLOCK = "from quaestor_actors.actor import Actor\nclass Clock(Actor): ...\n"
RUN = '#!/bin/sh\necho "$1 $HOME $(pwd)"\nexec sleep 1000\n'


@pytest.fixture
def current(tmp_path: Path) -> Path:
    """Return a link to a release; the next one has no file of the same name."""
    link = tmp_path / "current"
    release = tmp_path / "releases" / "41"
    release.mkdir(parents=True)
    (tmp_path / "releases" / "42").mkdir()
    (release / CLUSTER_FILE).write_text(RELEASE.replace("FOLDER", str(link)))
    (release / "clock.py").write_text(CLOCK)
    (release / "run.sh").write_text(RUN)
    (release / "run.sh").chmod(0o700)
    link.symlink_to(release)
    return link


def test__configuration_of_the_release_before__changes_no_member(current: Path) -> None:
    before = read_cluster_config(current)
    point_at(current, "releases/42")
    after = again(before)
    assert build_plan(before.spec, after.spec).actions == ()
    assert after.configuration.is_equivalent_to(before.configuration)
    assert [compute_launch_fingerprints(each) for each in before.spec.agents] == [
        compute_launch_fingerprints(each) for each in after.spec.agents
    ]


def test__removed_release__is_not_looked_for(current: Path) -> None:
    before = read_cluster_config(current)
    shutil.copytree(current, current.parent / "releases" / "43")
    point_at(current, "releases/43")
    shutil.rmtree(current.parent / "releases" / "41")
    (own, _) = again(before).spec.agents
    assert own.release == str(current.parent / "releases" / "43")
    assert not again(before).configuration.is_equivalent_to(before.configuration)


def test__member_of_the_release_before__starts_there(current: Path, tmp_path: Path) -> None:
    script = read_cluster_config(current).spec.agents[1]
    launch = build_launch_spec(replace(script, environment=(("HOME", f"{current}/home:{current}s"),)), 1)
    log = tmp_path / "log"

    def written() -> str:
        log.unlink(missing_ok=True)
        started = processes.spawn(launch, member="m", port=None, environment=dict(os.environ), log_path=log)
        wait_until(log.read_text, what="its output")
        os.kill(started.process.pid, 9)
        os.waitpid(started.process.pid, 0)
        return log.read_text()

    release = current.resolve()
    assert written() == f"--of={current} {current}/home:{current}s {release}\n"
    point_at(current, "releases/42")
    assert written() == f"--of={release} {release}/home:{current}s {release}\n"
