"""A file that is being written is no change: neither for the watch, nor for a request, nor for a launch."""

from __future__ import annotations

import os
import shutil
import socket
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
from testbed.ports import free_port
from testbed.waiting import wait_until
from unit.daemon.launcher.test_changes import build_tracker
from unit.daemon.launcher.test_configuration_source import Watch

from quaestor_actors.adapters.machine.file_writers import FileWriteDetector
from quaestor_actors.adapters.records import history, kept_secrets, runtime_directory
from quaestor_actors.config import CLUSTER_FILE, LOAD_BALANCER_FILE
from quaestor_actors.core.changes import unfinished_files
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.changes.source import ConfigurationSource
from quaestor_actors.daemon.launcher.changes.start import LaunchCommand, StartConfiguration
from quaestor_actors.errors import ConfigError, OperationError
from quaestor_actors.operations.queries.configuration import (
    ConfigurationReader,
    read_cluster_config,
    read_with_launcher_environment,
)
from quaestor_actors.util import mounts

MAIN = """\
clusterConfig: {name: demo}
include: conf.d/*.yml
agents:
  LoadBalancer: {}
  Main: {executablePath: /bin/sleep, envFile: app.env}
"""
INCLUDED, ENV_FILE = "conf.d/web.yml", "app.env"
WEB = "agents:\n  Web: {executablePath: /bin/sleep}\n"
NOBODY = 65534


class Pending:
    """A reading by the real loader in this process, which has ended at once."""

    warnings = None

    def __init__(self, directory: Path, _former: Configuration | None) -> None:
        self._descriptor = os.eventfd(1)
        self._outcome: ClusterSpec | ConfigError
        try:
            self._outcome = read(directory)
        except ConfigError as error:
            self._outcome = error

    def fileno(self) -> int:
        return self._descriptor

    def wait_for_result(self) -> ClusterSpec:
        self.cancel()
        if isinstance(self._outcome, ConfigError):
            raise self._outcome
        return self._outcome

    def cancel(self) -> None:
        os.close(self._descriptor)


def read(directory: Path) -> ClusterSpec:
    reading = read_cluster_config(directory)
    return replace(reading.spec, origin=reading.configuration)


class Site:
    """A configuration behind a link, which is in force, and the watch of its launcher."""

    def __init__(self, base: Path) -> None:
        (base / "release" / "conf.d").mkdir(parents=True)
        self.directory = base / "current"
        self.directory.symlink_to("release")
        balancer = f"loadBalancerConfig: {{hostName: 127.0.0.1, port: {free_port()}}}\nagents: []\n"
        self.texts = {CLUSTER_FILE: MAIN, INCLUDED: WEB, ENV_FILE: "A=tulip\nB=rose\n", LOAD_BALANCER_FILE: balancer}
        for name in self.texts:
            self.write(name)
        self.running = read(self.directory)
        assert self.running.origin is not None
        self.writers = FileWriteDetector()
        self.warnings: list[str] = []
        self.source = ConfigurationSource(
            files=(self.directory / CLUSTER_FILE, self.directory / LOAD_BALANCER_FILE),
            begin_reading=partial(Pending, self.directory),
            watched_patterns=self.running.origin.watched,
            read_at_ns=2**63,
            writers=self.writers,
        )
        self.watch = Watch(self.source, self.running)

    def write(self, name: str, text: str | None = None) -> None:
        (self.directory / name).touch(mode=0o600)
        (self.directory / name).write_text(self.texts[name] if text is None else text)

    def poll(self) -> ClusterSpec | None:
        """Do what the launcher does for some seconds; return the specification that it gets."""
        for _ in range(3):
            self.watch.watcher.poll_files()
            if (spec := self.watch.finish()) is not None:
                return spec
        return None

    def ask(self) -> ClusterSpec | None:
        self.watch.signal()
        return self.watch.finish()

    def run_and_reboot(self) -> None:
        logs = runtime_directory.find_default_log_directory(os.environ, "demo")
        runtime = runtime_directory.make_private_directory(
            runtime_directory.find_runtime_base_directory(os.environ) / "demo"
        )
        changes = build_tracker(logs, runtime, kept_secrets.find_persistent_directory(os.environ, logs))
        changes.choose_start(self.running, lambda _: None, has_members=False)
        assert (logs / history.HISTORY_DIRECTORY_NAME).is_dir()
        shutil.rmtree(runtime)

    def launch(self, *, is_named: bool = True, on_warning: str = "") -> StartConfiguration:
        """Choose the start; write the file `on_warning` when the launcher says that it waits."""

        def warn(text: str) -> None:
            self.warnings.append(text)
            if on_warning:
                self.write(on_warning)

        directory = self.directory if is_named else None
        launch = LaunchCommand(
            read_configuration=read_cluster_config,
            directory=directory,
            runs_only_a_balancer=False,
            writers=self.writers,
            print_warning=warn,
        )
        return launch.choose(ConfigurationReader(partial(read_cluster_config, is_tolerant=True), directory))

    def is_in_force(self, start: StartConfiguration) -> bool:
        return self.running.origin is not None and start.reading.configuration.is_equivalent_to(self.running.origin)


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    for name in ("RUNTIME", "LOG", "SECRETS"):
        monkeypatch.setenv(f"QUAESTOR_{name}_DIR", str(tmp_path / name.lower()))
    made = Site(tmp_path)
    yield made
    made.writers.close()


def list_agents(spec: ClusterSpec | None) -> set[str]:
    assert spec is not None
    return {agent.agent_type for agent in spec.agents}


@pytest.mark.parametrize("lines", [0, 1, -1])
@pytest.mark.parametrize("name", [CLUSTER_FILE, INCLUDED, ENV_FILE])
def test__open_file__is_read_when_it_is_closed(site: Site, name: str, lines: int) -> None:
    with (site.directory / name).open("w") as file:
        file.writelines(site.texts[name].splitlines(keepends=True)[:lines])
        file.flush()
        assert site.poll() is None
        assert site.watch.refusal.startswith(f"{site.directory / name}: is being written")
        file.writelines(site.texts[name].splitlines(keepends=True)[lines:])
        file.flush()
        assert site.poll() is None
    assert site.poll() == site.running
    assert not site.watch.refusal


def test__request__waits_for_the_writer__and_is_still_a_request(site: Site) -> None:
    with (site.directory / INCLUDED).open("w"):
        assert site.ask() is None
    assert "Web" not in list_agents(site.poll())


def test__commands__warn_of_an_open_file(site: Site) -> None:
    with (site.directory / INCLUDED).open("w"):
        remarks = (
            ConfigurationReader(partial(read_with_launcher_environment, read_cluster_config), site.directory)
            .wait_for_result()
            .warnings
        )
    assert remarks[-1].startswith(f"{site.directory / INCLUDED}: is being written")


def test__file_that_changes_while_it_is_read__is_read_again(site: Site) -> None:
    site.write(INCLUDED, "agents:\n")
    site.watch.signal()
    site.write(INCLUDED)
    assert site.watch.finish() is None
    assert site.poll() == site.running


@pytest.mark.parametrize("name", [INCLUDED, ENV_FILE])
def test__emptied_file__counts_only_on_request(site: Site, name: str) -> None:
    site.write(name, "\n")
    assert site.poll() is None
    assert site.watch.refusal.startswith(f"{site.directory / name}: has become empty")
    assert site.ask() not in [None, site.running]


@pytest.mark.parametrize("name", [INCLUDED, LOAD_BALANCER_FILE])
def test__removed_file__that_comes_back__is_no_change(site: Site, name: str) -> None:
    (site.directory / name).unlink()
    assert site.poll() is None
    assert site.watch.refusal.startswith(f"{site.directory / name}: was removed")
    site.write(name)
    assert site.poll() == site.running


def test__removed_file__counts_after_a_while(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unfinished_files, "FILE_REMOVAL_GRACE_S", 0.3)
    (site.directory / INCLUDED).unlink()
    assert "Web" not in list_agents(wait_until(site.poll, what="the removal to count"))


def test__file_that_is_no_longer_included__counts_at_once(site: Site) -> None:
    site.write(CLUSTER_FILE, MAIN.replace("include", "# include"))
    assert "Web" not in list_agents(site.poll())


@pytest.mark.skipif(os.geteuid() != 0, reason="needs two users")
def test__writer_of_another_user__is_known_from_its_writes() -> None:
    writers = FileWriteDetector()

    def is_open_for_nobody(name: str) -> bool:
        os.seteuid(NOBODY)
        try:
            return writers.is_open_for_writing(name)
        finally:
            os.seteuid(0)

    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o755)
        writers.watch_files([name := f"{directory}/web.yml"])
        with Path(name).open("wb", buffering=0) as file:
            Path(name).chmod(0o644)
            file.write(b"agents:\n")
            assert is_open_for_nobody(name)
        assert not is_open_for_nobody(name)
    writers.close()


@pytest.mark.parametrize(
    ("name", "text", "refusal"),
    [
        (CLUSTER_FILE, MAIN.replace("envFile", "envFiel"), "envFiel"),
        (CLUSTER_FILE, MAIN.replace("sleep", "slep"), "/bin/slep"),
        (CLUSTER_FILE, "{{{", "not valid YAML"),
        (CLUSTER_FILE, "", CLUSTER_FILE),
        (CLUSTER_FILE, None, "not found"),
        (INCLUDED, "- 1", INCLUDED),
        (INCLUDED, "", "has become empty"),
        (LOAD_BALANCER_FILE, "{{{", LOAD_BALANCER_FILE),
        (ENV_FILE, "A='", "expected NAME=VALUE"),
        (ENV_FILE, None, "there is no file"),
        ("", None, "not found"),
    ],
)
def test__launch__with_unusable_files__starts_the_configuration_in_force(
    site: Site, name: str, text: str | None, refusal: str
) -> None:
    if name == ENV_FILE and mounts.may_be_in_memory(site.directory.stat().st_dev):
        pytest.skip("the temporary directory is not on a disk")
    site.run_and_reboot()
    if text is None:
        (site.directory / name).unlink()
    else:
        site.write(name, text)
    if not name:
        site.directory.symlink_to("missing")
    start = site.launch()
    assert site.is_in_force(start)
    assert refusal in start.refusal


def test__launch__without_its_file_in_the_current_directory__does_not_start_the_sample(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    site.run_and_reboot()
    monkeypatch.chdir(site.directory)
    for name in (CLUSTER_FILE, LOAD_BALANCER_FILE):
        (site.directory / name).unlink()
    assert site.is_in_force(site.launch(is_named=False))


def test__launch__with_a_new_port_that_is_taken__starts_the_configuration_in_force(site: Site) -> None:
    site.run_and_reboot()
    with socket.create_server(("127.0.0.1", 0)) as holder:
        port = holder.getsockname()[1]
        site.write(LOAD_BALANCER_FILE, f"loadBalancerConfig: {{hostName: 127.0.0.1, port: {port}}}\nagents: []\n")
        assert "is taken" in site.launch().refusal


def test__launch__with_errors__fails_without_a_history_of_this_directory(site: Site) -> None:
    site.run_and_reboot()
    site.directory = Path(shutil.copytree(site.directory, site.directory.with_name("other")))
    site.write(CLUSTER_FILE, MAIN.replace("envFile", "envFiel"))
    with pytest.raises(ConfigError, match="envFiel"):
        site.launch()


@pytest.mark.parametrize(
    ("name", "is_service", "may_pass"),
    [("disk", True, True), ("link/conf", False, True), ("disk", False, False), ("misspelt", True, False)],
)
def test__launch__without_files_and_history__may_pass_unless_a_name_may_be_mistyped(
    site: Site, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, name: str, is_service: bool, may_pass: bool
) -> None:
    monkeypatch.setenv("SYSTEMD_EXEC_PID", str(os.getpid() if is_service else 0))
    (tmp_path / "link").symlink_to("disk")
    (tmp_path / "misspelt").mkdir()
    (tmp_path / "misspelt" / "quaestor.cluster.yml").touch()
    site.directory = tmp_path / name
    with pytest.raises(ConfigError, match="not found in") as caught:
        site.launch()
    assert caught.value.may_pass is may_pass


def test__launch__with_changed_files__starts_them(site: Site) -> None:
    site.run_and_reboot()
    site.write(INCLUDED, WEB.replace("Web", "Shop"))
    start = site.launch()
    assert ("Shop" in list_agents(start.reading.spec), start.refusal) == (True, "")


def test__launch__while_a_file_is_written__never_starts_it(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quaestor_actors.daemon.launcher.changes.start.WRITER_TIMEOUT_S", 0.0)
    with (site.directory / INCLUDED).open("w") as file:
        with pytest.raises(OperationError, match="is still being written"):
            site.launch()
        site.run_and_reboot()
        start = site.launch()
        assert site.is_in_force(start)
        file.write(WEB.replace("Web", "Shop"))
        file.flush()
        site.watch = Watch(replace(site.source, refusal=start.refusal), site.running)
    # The readers are forks of this process, so each has the file open until it has ended.
    assert "Shop" in list_agents(wait_until(site.poll, what="the closed file to be read"))


def test__launch__waits_for_a_file_that_was_just_removed(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    site.run_and_reboot()
    (site.directory / INCLUDED).unlink()
    assert site.is_in_force(site.launch(on_warning=INCLUDED))
    (site.directory / INCLUDED).unlink()
    monkeypatch.setattr(unfinished_files, "FILE_REMOVAL_GRACE_S", 0.0)
    assert "Web" not in list_agents(site.launch().reading.spec)
