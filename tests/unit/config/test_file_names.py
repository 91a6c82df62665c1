"""The names of configuration files: valid spellings, and similar names that are only reported."""

from __future__ import annotations

from pathlib import Path

import pytest

from quaestor_actors.config import (
    CLUSTER_FILE,
    LOAD_BALANCER_FILE,
    find_config_directory,
    find_main_config_file,
    load_cluster,
    load_standalone_balancer,
)
from quaestor_actors.errors import ConfigError

CLUSTER = "clusterConfig: {name: c}\nagents: [{agentType: LoadBalancer}]\n"
BALANCER = "loadBalancerConfig: {port: 5999}\n"


@pytest.mark.parametrize("ending", ["config.yaml", "config.YML", "Config.Yaml", "CONFIG.YAML"])
def test__other_spelling__is_read(tmp_path: Path, ending: str) -> None:
    (tmp_path / f"quaestor.cluster.{ending}").write_text(CLUSTER)
    (tmp_path / f"quaestor.loadbalancer.{ending}").write_text(BALANCER)
    for named in (tmp_path, tmp_path / f"quaestor.cluster.{ending}"):
        loaded = load_cluster(find_config_directory(named, CLUSTER_FILE, cwd=tmp_path), environ={})
        assert loaded.spec.balancer is not None
        assert loaded.spec.balancer.port == 5999
        assert loaded.warnings == ()
        assert [file.name for file in loaded.files] == [f"quaestor.cluster.{ending}", f"quaestor.loadbalancer.{ending}"]
    assert load_standalone_balancer(tmp_path, environ={}).spec.balancer == loaded.spec.balancer


def test__second_spelling_beside_the_usual__is_a_warning(tmp_path: Path) -> None:
    (tmp_path / CLUSTER_FILE).write_text(CLUSTER)
    (tmp_path / LOAD_BALANCER_FILE).write_text(BALANCER)
    (tmp_path / "quaestor.loadbalancer.config.yaml").write_text("no configuration at all")
    loaded = load_cluster(tmp_path, environ={})
    assert loaded.spec.balancer is not None
    assert loaded.spec.balancer.port == 5999
    (warning,) = loaded.warnings
    what = "quaestor.loadbalancer.config.yaml is not read, because this file takes precedence; remove one of them"
    assert warning == f"{tmp_path / LOAD_BALANCER_FILE}: {what}"
    with pytest.raises(
        ConfigError, match=r"config.yaml: is not read, because quaestor.loadbalancer.config.yml takes precedence"
    ):
        find_config_directory(tmp_path / "quaestor.loadbalancer.config.yaml", LOAD_BALANCER_FILE, cwd=tmp_path)


def test__two_unusual_spellings__are_a_fault(tmp_path: Path) -> None:
    (tmp_path / CLUSTER_FILE).write_text(CLUSTER)
    for ending in ("yaml", "YML"):
        (tmp_path / f"quaestor.loadbalancer.config.{ending}").write_text(BALANCER)
    with pytest.raises(ConfigError) as caught:
        load_cluster(tmp_path, environ={})
    assert "found quaestor.loadbalancer.config.YML and quaestor.loadbalancer.config.yaml" in str(caught.value)


def test__link_to_the_usual_name__is_not_a_second_file(tmp_path: Path) -> None:
    (tmp_path / CLUSTER_FILE).write_text(CLUSTER)
    (tmp_path / "quaestor.cluster.config.yaml").symlink_to(CLUSTER_FILE)
    assert load_cluster(tmp_path, environ={}).warnings == ()


ALIKE = (
    "quaestor.loadbalancer.config.yml.txt",
    "quaestor.loadbalancer.config (1).yml",
    "quaestor.loadbalancer.config - Copy.yaml",
    "quaestor-loadbalancer-config.yml",
    "quaestor_loadbalancer_config.YAML",
    "quaestor.load-balancer.config.yml",
    "quaestorloadbalancer.config.yml",
    "quaestor.loadbalancer.configyml",
    "quaestor.loadbalancer.yml",
    "questor.loadbalancer.config.yml",
)


@pytest.mark.parametrize("name", ALIKE)
def test__similar_name__is_reported_with_a_remedy(tmp_path: Path, name: str) -> None:
    (tmp_path / name).write_text(BALANCER)
    with pytest.raises(ConfigError) as caught:
        find_config_directory(tmp_path, LOAD_BALANCER_FILE, cwd=tmp_path)
    assert str(caught.value) == f"{LOAD_BALANCER_FILE}: not found in {tmp_path}; rename {tmp_path / name} to that"
    for place in (tmp_path, tmp_path / name):
        with pytest.raises(ConfigError, match=rf"{LOAD_BALANCER_FILE}.*rename|rename it to {LOAD_BALANCER_FILE}"):
            find_main_config_file(place, cwd=tmp_path)
    # A cluster does not need that file.
    (tmp_path / CLUSTER_FILE).write_text(CLUSTER)
    (warning,) = load_cluster(tmp_path, environ={}).warnings
    assert warning == f"{tmp_path / LOAD_BALANCER_FILE}: not found; rename {name} if that is the file"


@pytest.mark.parametrize(
    "name",
    [
        f"{LOAD_BALANCER_FILE}~",
        f".{LOAD_BALANCER_FILE}.swp",
        f".#{LOAD_BALANCER_FILE}",
        f"#{LOAD_BALANCER_FILE}#",
        *(f"{LOAD_BALANCER_FILE}.{ending}" for ending in ("bak", "orig", "rpmnew", "rpmsave", "dpkg-dist", "old", "1")),
        "quaestor.loadbalancer.config.bak",
        "quaestor.loadbalancer.config.example.yml",
        "docker-compose.yml",
    ],
)
def test__backup_file__is_ignored(tmp_path: Path, name: str) -> None:
    (tmp_path / CLUSTER_FILE).write_text(CLUSTER)
    (tmp_path / name).write_text(BALANCER)
    assert load_cluster(tmp_path, environ={}).warnings == ()
    with pytest.raises(ConfigError, match="name its directory with --config-dir"):
        find_config_directory(tmp_path, LOAD_BALANCER_FILE, cwd=tmp_path)


def test__folder_that_cannot_be_listed__has_the_usual_names(tmp_path: Path) -> None:
    (tmp_path / CLUSTER_FILE).write_text(CLUSTER)
    tmp_path.chmod(0o100)
    try:
        assert load_cluster(tmp_path, environ={}).spec.name == "c"
    finally:
        tmp_path.chmod(0o700)


def test__leading_file__is_the_cluster_s_unless_only_the_balancer_s_is_named_or_there(tmp_path: Path) -> None:
    (tmp_path / LOAD_BALANCER_FILE).write_text(BALANCER)
    assert find_main_config_file(tmp_path, cwd=tmp_path) == (tmp_path, LOAD_BALANCER_FILE)
    (tmp_path / CLUSTER_FILE).write_text(CLUSTER)
    assert find_main_config_file(tmp_path, cwd=tmp_path) == (tmp_path, CLUSTER_FILE)
    assert find_main_config_file(tmp_path / LOAD_BALANCER_FILE, cwd=tmp_path) == (tmp_path, LOAD_BALANCER_FILE)
    with pytest.raises(ConfigError, match=f"not found in {tmp_path / 'gone'}; name its directory"):
        find_main_config_file(tmp_path / "gone", cwd=tmp_path)
