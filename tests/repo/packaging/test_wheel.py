"""`make release` passes its checks, and its wheel, not the checkout, runs the sample with its default configuration."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import sysconfig
import tarfile
import venv
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.discovery import discovery
from support.project_files import make_checkout
from support.sample_ports import BALANCER_PORT, WORKER_PORTS, sample_ports
from testbed.cluster import ROOT
from testbed.waiting import wait_until

from quaestor_actors.adapters.machine.package_version import VERSION

URL = "https://git.example/team/quaestor"

pytestmark = [pytest.mark.long, pytest.mark.before_release]


@pytest.fixture(scope="module")
def dist(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Run the script of `make release` in a checkout that has files of earlier runs; return the output directory."""
    pytest.importorskip("twine", reason="the tools of `make release` are missing; `make test-long` installs them")
    checkout = make_checkout(tmp_path_factory.mktemp("release"))
    for junk in ("docs/untracked.md", "examples/peers/playground.cookie"):
        (checkout / junk).touch()
    # Whoever makes a release does this first.
    changelog = checkout / "CHANGELOG.md"
    changelog.write_text(changelog.read_text().replace("## Unreleased\n", f"## {VERSION} - 2000-01-01\n"))
    command = [sys.executable, checkout / ".ci" / "release.py", "--url", URL]
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=280)
    assert done.returncode == 0, done.stderr
    return checkout / "dist"


@pytest.fixture(scope="module")
def installed(dist: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Install the wheel into an environment that borrows only the dependencies from this one; return its bin folder."""
    folder: Path = tmp_path_factory.mktemp("wheel")
    venv.create(folder / "venv", with_pip=False, symlinks=True)
    site = next((folder / "venv" / "lib").glob("python*/site-packages"))
    (site / "borrowed.pth").write_text(sysconfig.get_path("purelib") + "\n")
    wheel = next(dist.glob("*.whl"))
    python = folder / "venv" / "bin" / "python"
    pip = [sys.executable, "-m", "pip", "--python", str(python), "install", "--quiet", "--no-deps", str(wheel)]
    subprocess.run(pip, check=True, capture_output=True, timeout=200)
    return python.parent


@pytest.fixture
def launcher(installed: Path, tmp_path: Path) -> Iterator[subprocess.Popen[str]]:
    """Run `quaestor cluster` in an empty folder, without naming a configuration."""
    environment = {
        **os.environ,
        "QUAESTOR_RUNTIME_DIR": str(tmp_path / "run"),
        "QUAESTOR_LOG_DIR": str(tmp_path / "log"),
    }
    command = [installed / "quaestor", "cluster"]
    with (
        sample_ports(),
        subprocess.Popen(command, cwd=tmp_path, env=environment, stderr=subprocess.PIPE, text=True) as process,
    ):
        yield process
        if process.poll() is None:
            process.terminate()
            process.wait(30)


def test__sdist_and_wheel__have_the_same_page_with_absolute_links(dist: Path) -> None:
    name = f"quaestor_actors-{VERSION}"
    with tarfile.open(dist / f"{name}.tar.gz") as sdist, zipfile.ZipFile(next(dist.glob("*.whl"))) as wheel:
        metadata = wheel.read(f"{name}.dist-info/METADATA").decode()
        assert sdist.extractfile(f"{name}/PKG-INFO").read().decode() == metadata
        assert sdist.extractfile(f"{name}/README.md").read() == (ROOT / "README.md").read_bytes()
        assert not [each for each in wheel.namelist() if each.endswith(".cookie")]
    assert f"Project-URL: Source, {URL}\n" in metadata
    assert f"]({URL}/blob/v{VERSION}/docs/" in metadata


def test__installed_package__is_the_wheel_s(installed: Path, tmp_path: Path) -> None:
    program = "import quaestor_actors; print(quaestor_actors.__file__)"
    answer = subprocess.run(
        [installed / "python", "-c", program], cwd=tmp_path, capture_output=True, text=True, check=True
    )
    assert Path(answer.stdout.strip()).is_relative_to(installed.parent)


def test__installed_wheel__has_every_file_of_the_page(installed: Path) -> None:
    page = next(installed.parent.glob("lib/python*/site-packages/quaestor_actors/web/page"))
    assert {each.name for each in page.iterdir()} == {
        each.name for each in (ROOT / "quaestor_actors/web/page").iterdir()
    }


def test__installed_wheel__runs_the_sample(launcher: subprocess.Popen[str]) -> None:
    with discovery(BALANCER_PORT) as client:

        def four() -> bool:
            assert launcher.poll() is None, launcher.stderr.read() if launcher.stderr else ""
            return client.all_or_nothing() == list(WORKER_PORTS)

        wait_until(four, timeout_s=30, what="four locations")
    launcher.send_signal(signal.SIGTERM)
    assert launcher.wait(30) == 0
