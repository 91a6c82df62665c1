"""Folders behind links keep their names, so that a link can be pointed at the next release."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from support.directories import point_at

from quaestor_actors.config import CLUSTER_FILE, load_cluster
from quaestor_actors.core.agent.launch import compute_launch_fingerprints
from quaestor_actors.core.changes.differences import diff_specs
from quaestor_actors.core.configuration import LOAD_BALANCER_FILE, Configuration
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.errors import ConfigError
from quaestor_actors.util.atomic_file import write_atomically
from quaestor_actors.util.directory_names import (
    find_current_directory,
    find_links_to_release,
    find_replaced_cwd,
    locate_directory,
    remember_cwd,
)

TEXT = """
clusterConfig: {name: c}
agents:
  - {agentType: Own, executablePath: run.py}
  - {agentType: Inside, executablePath: /bin/sleep, workingDirectory: .}
  - {agentType: Script, executablePath: /bin/sh, commandLineArguments: "-e run.py --of=1"}
  - {agentType: Option, executablePath: /bin/sh, commandLineArguments: --file=run.py}
  - {agentType: Other, executablePath: /bin/sh, commandLineArguments: "-c 'exec sleep 1' gone.py --nothing="}
"""


@pytest.fixture
def releases(tmp_path: Path) -> Path:
    """Return a folder with two equal releases, and a link `current` to the first."""
    for number in "12":
        release = tmp_path / "releases" / number
        release.mkdir(parents=True)
        (release / "run.py").touch()
        (release / CLUSTER_FILE).write_text(TEXT)
    (tmp_path / "current").symlink_to("releases/1")
    return tmp_path


def agents(folder: Path) -> dict[str, AgentSpec]:
    return {agent.agent_type: agent for agent in load_cluster(folder, environ={}).spec.agents}


def test__release_behind_a_link__is_named_by_the_link(releases: Path) -> None:
    current = releases / "current"
    assert agents(current)["Own"].executable == str(current / "run.py")
    assert agents(current)["Inside"].working_directory == str(current)


def test__next_release__changes_agents__although_the_file_is_the_same(releases: Path) -> None:
    before = agents(releases / "current")
    point_at(releases / "current", "releases/2")
    after = agents(releases / "current")
    changed = [
        name for name in before if compute_launch_fingerprints(before[name]) != compute_launch_fingerprints(after[name])
    ]
    assert changed == ["Own", "Inside", "Script", "Option"]


def test__probe_command_alone_behind_the_link__keeps_its_release_and_replaces_no_member(releases: Path) -> None:
    current = releases / "current"
    (current / CLUSTER_FILE).write_text(
        "clusterConfig: {name: shop}\nagents:\n"
        f"  Web: {{executablePath: /bin/sh, workingDirectory: /, probe: exec, probeCommand: sh {current}/run.py}}\n"
    )
    (releases / "releases" / "2" / CLUSTER_FILE).write_text((current / CLUSTER_FILE).read_text())
    before = agents(current)["Web"]
    point_at(current, "releases/2")
    after = agents(current)["Web"]
    first, second = (str(releases / "releases" / number) for number in "12")
    assert before.probe.links == ((str(current), first),)
    assert diff_specs(before, after) == (("release of probeCommand", first, second),)
    assert compute_launch_fingerprints(before) == compute_launch_fingerprints(after)


def test__one_off_step__belongs_to_the_release__although_it_names_nothing_in_it(releases: Path) -> None:
    (releases / "current" / CLUSTER_FILE).write_text(
        "clusterConfig: {name: shop}\nagents:\n"
        "  Migrate: {executablePath: /bin/sh, workingDirectory: /, probe: none, restart: temporary}\n"
        "  Web: {executablePath: /bin/sh, workingDirectory: /, dependsOn: {Migrate: completed}}\n"
    )
    found = agents(releases / "current")
    assert (found["Migrate"].release, found["Web"].release) == (str(releases / "releases" / "1"), None)


def test__folder_without_links__has_no_release(releases: Path) -> None:
    assert {agent.release for agent in agents(releases / "releases" / "1").values()} == {None}


def test__configuration_below_a_link__shares_the_release_with_files_beside_it(releases: Path) -> None:
    for number in "12":
        conf = releases / "releases" / number / "conf"
        conf.mkdir()
        (conf / CLUSTER_FILE).write_text(TEXT.replace("run.py", "../run.py"))
    own = agents(releases / "current" / "conf")["Own"]
    assert own.executable == str(releases / "current" / "run.py")
    assert own.release == str(releases / "releases" / "1")


@pytest.mark.parametrize(
    ("named", "expected"),
    [
        ("current", "current"),
        ("current/../1", "releases/1"),
        ("./current/.", "current"),
        ("releases/../current", "current"),
    ],
)
def test__standing_name__leads_to_the_same_folder_as_for_the_system(
    releases: Path, monkeypatch: pytest.MonkeyPatch, named: str, expected: str
) -> None:
    monkeypatch.chdir(releases)
    found = locate_directory(Path(named))
    assert found == releases / expected
    assert found.samefile(named)


def test__current_folder__has_the_name_of_the_shell(releases: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(releases / "current")
    monkeypatch.setenv("PWD", str(releases / "current"))
    assert find_current_directory() == releases / "current"
    # The shell's name does not count if it means another folder, or is not a plain path.
    for wrong in (str(releases), f"{releases}/current/.", "current", "", f"{releases}/gone"):
        monkeypatch.setenv("PWD", wrong)
        assert find_current_directory() == releases / "releases" / "1"


def test__removed_current_folder__has_the_name_of_the_shell(releases: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    gone = releases / "gone"
    gone.mkdir()
    monkeypatch.chdir(gone)
    monkeypatch.setenv("PWD", str(gone))
    gone.rmdir()
    assert find_current_directory() == gone
    monkeypatch.setenv("PWD", "")
    assert find_current_directory() == Path(os.sep)


def test__current_folder__behind_a_changed_link__has_a_successor(
    releases: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quaestor_actors.util.directory_names._remembered_cwd", None)
    monkeypatch.chdir(releases / "current")
    # After the program changed its folder, the name does not mean the current one.
    monkeypatch.setenv("PWD", str(releases))
    assert find_replaced_cwd() is None
    remember_cwd(releases / "current")
    assert find_replaced_cwd() is None
    point_at(releases / "current", "releases/2")
    assert find_replaced_cwd() == str(releases / "current")
    (releases / "current").unlink()
    assert find_replaced_cwd() is None


def assume_second_release(top: Path) -> Configuration:
    return Configuration(files={}, folder=f"{top}/current", links={f"{top}/current": f"{top}/releases/2"})


def test__assumed_link__gives_what_the_moved_link_gives(releases: Path) -> None:
    current, second = releases / "current", releases / "releases" / "2"
    (releases / "shared").mkdir()
    (second / CLUSTER_FILE).unlink()
    files = {
        second / "quaestor.cluster.config.yaml": f"""
clusterConfig: {{name: c, cookieFile: cookie, hosts: {{a: {{address: 127.0.0.1}}, b: {{address: 127.0.0.2}}}}}}
include: [a*.yml, {current}/b*.yml, ../c.yml, ../d.yml]
agents:
  LoadBalancer: {{}}
  New: {{executablePath: new.py, workingDirectory: ../shared, envFile: [own.env, ../all.env],
        probe: exec, probeCommand: {current}/new.py}}
""",
        second / LOAD_BALANCER_FILE: "loadBalancerConfig: {port: 22001}",
        second / "new.py": "#!/bin/sh\n",
        second / "cookie": "c" * 32,
        second / "own.env": "A=1",
        releases / "all.env": "B=2",
    }
    for name, folder in zip("abcd", (second, second, releases, second.parent), strict=True):
        files[folder / f"{name}.yml"] = f"agents: {{{name}: {{executablePath: run.py}}}}"
    for file, text in files.items():
        write_atomically(file, text, mode=0o700 if file.suffix == ".py" else 0o600)
    assumed = load_cluster(current, environ={}, host="a", previous=assume_second_release(releases))
    point_at(current, "releases/2")
    assert assumed == load_cluster(current, environ={}, host="a")
    assert len(assumed.configuration.files) == 6


def test__assumed_link__names_the_real_files_in_errors__but_not_in_the_spec(releases: Path) -> None:
    current, second = releases / "current", releases / "releases" / "2"
    (second / "run.py").unlink()
    with pytest.raises(ConfigError, match=f"{second}/{CLUSTER_FILE}:4:.* {second}/run.py") as assumed:
        load_cluster(current, environ={}, previous=assume_second_release(releases))
    point_at(current, "releases/2")
    with pytest.raises(ConfigError) as moved:
        load_cluster(current, environ={})
    assert repr(assumed.value.spec) == repr(moved.value.spec)


@pytest.mark.parametrize(
    ("own", "other", "is_release"),
    [
        ("current", "releases/2", True),
        ("current/conf", "releases/2/conf", True),
        ("current/conf", "releases/2", False),
        ("current", "shared", False),
        ("releases/1", "releases/2", False),
    ],
)
def test__release__is_a_sibling_of_the_target(releases: Path, own: str, other: str, *, is_release: bool) -> None:
    expected = assume_second_release(releases).links if is_release else {}
    assert find_links_to_release(releases / own, releases / other) == expected
