"""The configurations of a running cluster, as its launcher keeps them."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path

from quaestor_actors.adapters.records import kept_secrets
from quaestor_actors.adapters.records.history import HISTORY_DIRECTORY_NAME, ConfigurationHistoryStore
from quaestor_actors.core.changes.planning import plan_change
from quaestor_actors.core.changes.request import ChangeOrigin, ChangeRequest
from quaestor_actors.core.changes.verdict import Canary, ChangeVerdict
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.spec import AgentSpec, ApplyChanges, ClusterSpec, FailedChange
from quaestor_actors.daemon.launcher.changes.secrets import SavedSecrets
from quaestor_actors.daemon.launcher.changes.trials import Trials

ONE = Canary(count=1)
FAULT = "Worker/1: no model"


def spec(version: str) -> ClusterSpec:
    """Return the specification of a version of the files."""
    origin = Configuration(files={"/srv/c.yml": version.encode()}, folder="/srv", links={}, digest=version)
    worker = AgentSpec(agent_type="Worker", executable="/bin/sleep", arguments=version)
    return ClusterSpec(name="demo", agents=(worker,), origin=origin)


def build_tracker(logs: Path, runtime: Path | None = None, persistent: Path | None = None) -> Trials:
    """Return the tracker of a launcher that has not started yet."""
    store = ConfigurationHistoryStore(logs / HISTORY_DIRECTORY_NAME, runtime=runtime)
    return Trials(store, SavedSecrets(runtime or logs / "run", persistent, str), str)


def begun(logs: Path, files: ClusterSpec) -> tuple[Trials, ClusterSpec]:
    """Return the changes of a launcher that has just started, and the specification with which it starts."""
    changes = build_tracker(logs)
    return changes, changes.choose_start(files, lambda known: spec(known.digest), has_members=True)


def with_good(logs: Path) -> Trials:
    """Return the changes of a cluster whose first configuration was proven."""
    changes, running = begun(logs, spec("1"))
    changes.apply_verdict(ChangeVerdict(number=1), running)
    return changes


def take(changes: Trials, new: ClusterSpec, running: ClusterSpec, wish: ChangeRequest) -> None:
    """Put a specification on trial in a cluster none of whose members serves."""
    planned = plan_change(running, changes.choose_fallback(is_any_serving=False), new, {})
    changes.begin(new, running, wish, planned, is_any_serving=False)


def shown(changes: Trials) -> tuple[int, str, str]:
    """Return the number of the last configuration, its result, and the canary."""
    assert changes.view is not None
    return changes.view.number, changes.view.result, changes.view.canary


def with_password(password: str) -> ClusterSpec:
    """Return a specification that is applied by hand, and has a secret."""
    plain = spec("1")
    origin = replace(plain.origin, secrets={"/srv/a.env": password.encode()}, secrets_digest=password)
    agents = (replace(plain.agents[0], secrets=(("PASSWORD", password),)),)
    return replace(plain, agents=agents, origin=origin, apply_changes=ApplyChanges.MANUAL)


def launch_with(password: str, logs: Path, runtime: Path) -> Trials:
    """Return the changes of a launcher that finds a password in the files, and no members."""
    runtime.mkdir()
    changes = build_tracker(logs, runtime)
    running = changes.choose_start(with_password(password), lambda _: with_password(password), has_members=False)
    changes.apply_verdict(ChangeVerdict(number=1), running)
    return changes


def test__secrets__stay_masked_and_come_back_when_the_runtime_directory_is_removed(tmp_path: Path) -> None:
    changes = launch_with("tulip", tmp_path, runtime := tmp_path / "run")
    assert kept_secrets.read_secret_values(runtime) == {"tulip"}
    shutil.rmtree(runtime)
    assert kept_secrets.read_secret_values(runtime) == {"tulip"}
    runtime.mkdir()
    changes._secrets.poll_files()
    assert kept_secrets.read_secret_values(runtime.rename(tmp_path / "read-anew")) == {"tulip"}


def test__secret_from_before_a_boot__is_a_change_when_it_comes_back(tmp_path: Path) -> None:
    launch_with("tulip", tmp_path, tmp_path / "first-boot")
    changes = launch_with("rose", tmp_path, runtime := tmp_path / "second-boot")
    take(
        changes,
        with_password("tulip"),
        with_password("rose"),
        ChangeRequest(origin=ChangeOrigin.APPLY, by="ann"),
    )
    assert shown(changes) == (3, "on_trial", "")
    assert kept_secrets.read_secret_values(runtime) == {"tulip", "rose"}


def test__canary__goes_on_with_the_next_launcher__until_it_is_promoted(tmp_path: Path) -> None:
    first = with_good(tmp_path)
    take(first, spec("2"), spec("1"), ChangeRequest(origin=ChangeOrigin.APPLY, by="ann", canary=ONE))
    assert first.apply_verdict(ChangeVerdict(number=2, is_canary=True), spec("2")) is None
    second, running = begun(tmp_path, spec("2"))
    assert (running.digest, second.change) == (spec("2").digest, first.change)
    assert shown(second) == (2, "canary", "1")
    second.promote("bob")
    third, _ = begun(tmp_path, spec("2"))
    assert third.change is not None
    assert third.change.canary is None
    assert shown(third) == (2, "on_trial", "")
    assert third.view is not None
    assert (third.view.by, third.view.reason) == ("ann", "promoted by bob")


def test__abort__brings_back_the_last_good_one__and_does_nothing_without_a_trial(tmp_path: Path) -> None:
    changes = with_good(tmp_path)
    assert changes.abort("ann") is None
    assert shown(changes) == (1, "good", "")
    take(changes, spec("2"), spec("1"), ChangeRequest(origin=ChangeOrigin.APPLY, by="ann"))
    assert changes.abort("ann") == spec("1")
    assert changes.why_unapplied == "configuration 2 was aborted by ann, and 1 is in force again"
    assert changes.abort("ann") is None
    again, running = begun(tmp_path, spec("2"))
    assert (running.agents, again.why_unapplied) == (
        spec("1").agents,
        changes.why_unapplied,
    )


def test__pause__waits_until_it_is_aborted(tmp_path: Path) -> None:
    changes = with_good(tmp_path)
    paused = replace(spec("2"), failed_change=FailedChange.PAUSE)
    take(changes, paused, spec("1"), ChangeRequest(origin=ChangeOrigin.APPLY, by="ann"))
    assert changes.apply_verdict(ChangeVerdict(number=2, error=FAULT), paused) is None
    assert changes.why_unapplied == f"configuration 2 failed, and the change is paused: {FAULT}"
    assert changes.abort("ann") == spec("1")


def test__manual__files_that_change_after_a_failure__name_the_configuration_in_force(tmp_path: Path) -> None:
    changes = with_good(tmp_path)
    take(changes, spec("2"), spec("1"), ChangeRequest(origin=ChangeOrigin.APPLY, by="ann"))
    assert changes.apply_verdict(ChangeVerdict(number=2, error=FAULT), spec("2")) == spec("1")
    assert changes.why_unapplied == f"configuration 2 failed, and 1 is in force again: {FAULT}"
    assert changes.awaits_apply(replace(spec("3"), apply_changes=ApplyChanges.MANUAL))
    assert changes.why_unapplied == "the files have changed since configuration 1, which stays in force"
