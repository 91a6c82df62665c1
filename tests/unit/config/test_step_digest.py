"""A floating one-off step: which configurations may have one, and when hosts agree that it is the same."""

from __future__ import annotations

from pathlib import Path

import pytest
from unit.config.config_hosts import ETCD, agent, be, by_type, complaints, load

from quaestor_actors.core.tree.actor_settings import list_placeable_agents

STEP = "floating: {}, restart: transient, probe: none"
WEB = agent("Web", "hosts: [a2], dependsOn: {Migrate: completed}")


@pytest.fixture(autouse=True)
def _addresses(monkeypatch: pytest.MonkeyPatch) -> None:
    be(monkeypatch, "10.0.0.1", "10.0.0.2")


def find_digest(directory: Path, keys: str = "", *, host: str = "a1") -> str:
    directory.mkdir(parents=True, exist_ok=True)
    spec = load(directory, ETCD + agent("Migrate", f"{STEP}, {keys}") + WEB, host=host).spec
    return by_type(spec)["Migrate"].step_digest


def test__step__is_one_on_every_host__and_is_not_placed(tmp_path: Path) -> None:
    for host in ("a1", "a2"):
        spec = load(tmp_path, ETCD + agent("Migrate", STEP) + agent("Cron", "floating: {}") + WEB, host=host).spec
        assert (spec.one_off_steps, by_type(spec)["Migrate"].members) == ({"Migrate"}, {"Migrate/1": 1})
        assert [each.agent for each in list_placeable_agents(spec)] == ["Cron"]


def test__step_with_two_members__is_an_error(tmp_path: Path) -> None:
    assert complaints(tmp_path, ETCD + agent("Migrate", STEP.replace("{}", "{count: 2}")) + WEB, host="a1") == [
        "agents[2].dependsOn.Migrate: Migrate has 2 floating members; a one-off step needs count: 1"
    ]


def test__etcd_that_waits_for_the_step__is_an_error(tmp_path: Path) -> None:
    etcd = "- {agentType: KeyValueStore, processCount: 0, hosts: [a1], dependsOn: [Web]}\n"
    assert complaints(tmp_path, etcd + agent("Migrate", STEP) + WEB.replace("hosts: [a2], ", ""), host="a1") == [
        "agents[0].dependsOn[0]: etcd would wait for Migrate, which floats and so needs etcd; remove this"
    ]


def test__digest__is_the_one_in_etcd_for_every_host_directory_and_time_limit(tmp_path: Path) -> None:
    digests = {find_digest(tmp_path / "one"), find_digest(tmp_path / "two", "maxRunSeconds: 5", host="a2")}
    assert digests == {"be3cb7cea58b95ccc3ba7d607171b348"}


@pytest.mark.parametrize("keys", ["commandLineArguments: a", "environmentVariables: {A: b}", "envFile: app.env"])
def test__digest__follows_what_the_step_is_started_with(tmp_path: Path, keys: str) -> None:
    (tmp_path / "app.env").touch(0o600)
    (tmp_path / "app.env").write_text("A=b\n")
    assert find_digest(tmp_path, keys) != find_digest(tmp_path)


def test__digest__follows_the_release(tmp_path: Path) -> None:
    digests = []
    for host, release in (("a1", "41"), ("a1", "42"), ("a2", "42")):
        (tmp_path / host / release).mkdir(parents=True)
        (tmp_path / host / "current").unlink(missing_ok=True)
        (tmp_path / host / "current").symlink_to(release)
        digests.append(find_digest(tmp_path / host / "current", host=host))
    assert digests[0] != digests[1] == digests[2]
