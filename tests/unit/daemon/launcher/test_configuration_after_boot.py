"""The configuration and the secrets with which a launcher starts when no member runs, and what its history says."""

from __future__ import annotations

import shutil
import stat
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest
from unit.daemon.launcher.test_changes import build_tracker

from quaestor_actors.adapters.records import kept_secrets
from quaestor_actors.adapters.records.history import HISTORY_DIRECTORY_NAME, ConfigurationHistoryStore
from quaestor_actors.config import CLUSTER_FILE, load_cluster
from quaestor_actors.core.changes.planning import plan_from_good
from quaestor_actors.core.changes.request import ChangeOrigin, ChangeRequest
from quaestor_actors.core.changes.verdict import ChangeVerdict
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.changes.trials import Trials
from quaestor_actors.util import mounts

FAULT = "Web/1: exited with code 1"


@dataclass
class Machine:
    """A directory with a configuration, and the decisions of its present launcher."""

    directory: Path
    env_file: Path
    environ: dict[str, str] = field(default_factory=dict)
    changes: Trials = field(init=False)
    running: ClusterSpec = field(init=False)

    def save(self, password: str, arguments: str = "1", mode: str = "automatic") -> None:
        self.env_file.touch(mode=0o600)
        self.env_file.write_text(f"PASSWORD={password}\n")
        agent = f"{{executablePath: /bin/sleep, commandLineArguments: '{arguments}', envFile: {self.env_file}}}"
        text = f"clusterConfig: {{name: demo, applyChanges: {mode}}}\nagents:\n  Web: {agent}\n"
        (self.directory / CLUSTER_FILE).write_text(text)

    def read(self, former: Configuration | None = None) -> ClusterSpec:
        loaded = load_cluster(self.directory, environ=self.environ, previous=former, is_tolerant=True)
        return replace(loaded.spec, origin=loaded.configuration)

    def boot(self) -> None:
        runtime = self.directory / "run"
        shutil.rmtree(runtime, ignore_errors=True)
        runtime.mkdir()
        self.changes = build_tracker(self.directory / "log", runtime, self.lasting)
        self.running = self.changes.choose_start(self.read(), self.read, has_members=False)

    def apply(self) -> None:
        spec = self.read()
        planned = plan_from_good(self.running, spec, {})
        self.changes.begin(
            spec,
            self.running,
            ChangeRequest(origin=ChangeOrigin.APPLY, by="ann"),
            planned,
            is_any_serving=False,
        )
        self.running = spec

    def judge(self, fault: str = "") -> None:
        assert self.changes.change is not None
        verdict = ChangeVerdict(number=self.changes.change.number, error=fault)
        self.running = self.changes.apply_verdict(verdict, self.running) or self.running

    def change_after_good(self, password: str, arguments: str = "1") -> None:
        self.save("good-tulip")
        self.boot()
        self.judge()
        self.save(password, arguments)
        self.apply()

    @property
    def lasting(self) -> Path:
        return self.directory / "lasting"

    @property
    def password(self) -> str:
        return dict(self.running.agents[0].secrets)["PASSWORD"]

    @property
    def results(self) -> list[str]:
        return [
            entry.result.value
            for entry in ConfigurationHistoryStore(self.directory / "log" / HISTORY_DIRECTORY_NAME).read().entries
        ]

    def find_on_disk(self, secret: str) -> set[str]:
        files = (file for name in ("log", "lasting") for file in (self.directory / name).rglob("*") if file.is_file())
        return {file.parent.name for file in files if secret in file.read_text()}


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    if mounts.may_be_in_memory(tmp_path.stat().st_dev):
        pytest.skip("the temporary directory is not on a disk")
    return Machine(tmp_path, tmp_path / "app.env")


@pytest.fixture
def in_memory(tmp_path: Path) -> Iterator[Machine]:
    with tempfile.TemporaryDirectory(dir="/dev/shm") as directory:
        yield Machine(tmp_path, Path(directory, "app.env"))


def test__failed_change_of_a_secret__boot_starts_with_the_good_secret(machine: Machine) -> None:
    machine.change_after_good("bad-rose")
    machine.judge(FAULT)
    for _ in range(2):
        machine.boot()
        assert (machine.password, machine.results) == ("good-tulip", ["good", "rolled_back"])
        assert machine.changes.why_unapplied == f"configuration 2 failed, and 1 is in force again: {FAULT}"
    assert kept_secrets.read_secret_values(machine.directory / "run") == {"good-tulip", "bad-rose"}
    assert machine.find_on_disk("good-tulip") == {"lasting"}
    assert {stat.S_IMODE(each.stat().st_mode) for each in (machine.lasting, *machine.lasting.iterdir())} == {
        0o700,
        0o600,
    }


def test__boot_during_the_trial_of_a_secret__goes_back_to_the_good_secret(machine: Machine) -> None:
    machine.change_after_good("bad-rose")
    machine.boot()
    machine.judge(FAULT)
    assert (machine.password, machine.results) == ("good-tulip", ["good", "rolled_back"])


def test__old_secrets__leave_the_disk(machine: Machine) -> None:
    machine.change_after_good("second")
    for password in ("third", "fourth"):
        machine.judge()
        machine.save(password)
        machine.apply()
    assert not machine.find_on_disk("good-tulip")


def test__variable_of_the_launcher__never_reaches_the_disk(machine: Machine) -> None:
    machine.environ["REGION"] = "from-the-environment"
    machine.save("good-tulip", "{env:REGION}")
    machine.boot()
    assert machine.find_on_disk("good-tulip")
    assert not machine.find_on_disk("from-the-environment")


@pytest.mark.parametrize("arguments", ["1", "2"])
def test__secret_in_memory__is_gone_after_a_boot__and_the_history_says_so(in_memory: Machine, arguments: str) -> None:
    in_memory.change_after_good("bad-rose", arguments)
    in_memory.judge(FAULT)
    assert not in_memory.find_on_disk("good-tulip")
    for _ in range(2):
        in_memory.boot()
        assert (in_memory.password, in_memory.running.agents[0].arguments) == ("bad-rose", "1")
        assert in_memory.results == ["good", "rolled_back", "on_trial"]
        assert "in force again" not in in_memory.changes.why_unapplied


def test__way_back_whose_secrets_are_gone__is_another_configuration(in_memory: Machine) -> None:
    in_memory.change_after_good("bad-rose", "2")
    in_memory.boot()
    in_memory.judge(FAULT)
    assert (in_memory.password, in_memory.running.agents[0].arguments) == ("bad-rose", "1")
    assert in_memory.results == ["good", "rolled_back", "on_trial"]
    assert in_memory.changes.why_unapplied == "the files still have configuration 2, which failed"


def test__manual__env_file_that_comes_after_the_boot__does_not_wait_for_an_operator(in_memory: Machine) -> None:
    in_memory.save("good-tulip", mode="manual")
    in_memory.boot()
    in_memory.judge()
    in_memory.env_file.unlink()
    in_memory.boot()
    in_memory.save("good-tulip", mode="manual")
    assert not in_memory.changes.awaits_apply(in_memory.read())
    in_memory.apply()
    in_memory.save("another", mode="manual")
    assert in_memory.changes.awaits_apply(in_memory.read())


@pytest.mark.parametrize("arguments", ["1", "2"])
def test__launch_that_fails__leaves_the_history_as_it_was(machine: Machine, arguments: str) -> None:
    machine.save("good-tulip")
    machine.boot()
    machine.judge()
    machine.save("good-tulip", arguments)
    machine.boot()
    machine.changes.forget_launch()
    assert machine.results == ["good"]


def test__launch_with_changed_files__that_never_prove_themselves__is_no_way_back(machine: Machine) -> None:
    machine.save("good-tulip")
    machine.boot()
    machine.judge()
    machine.save("good-tulip", "2")
    machine.boot()
    assert machine.changes.change is not None
    assert machine.changes.change.previous_spec is None
    machine.save("good-tulip", "3")
    machine.apply()
    machine.judge(FAULT)
    assert (machine.running.agents[0].arguments, machine.results) == ("1", ["good", "replaced", "rolled_back"])
