"""What a new user does: installs the project in each way from an empty folder, and follows the first guide."""

from __future__ import annotations

import os
import re
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.followed_page import Shell, follow, read_sections, replaced, shell, type_in
from support.project_files import make_checkout
from support.sample_ports import sample_ports
from testbed.cluster import ROOT
from testbed.ports import free_port

FIRST_SERVICE = ROOT / "docs" / "guides" / "first-service.md"
INSTALL = read_sections(FIRST_SERVICE, "Install")

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]


@pytest.fixture(scope="module")
def checkout(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a clone of the project with the present files, also with those that are not committed yet."""
    return make_checkout(tmp_path_factory.mktemp("clone") / "quaestor")


@pytest.fixture
def empty(tmp_path: Path) -> Iterator[Shell]:
    """Yield a shell in an empty folder, without the environment of these tests."""
    folder = tmp_path / "empty"
    folder.mkdir()
    own = {"VIRTUAL_ENV", "PYTHONPATH", "PYTHONDONTWRITEBYTECODE"}
    environment = {name: value for name, value in os.environ.items() if name not in own}
    path = [each for each in environment["PATH"].split(os.pathsep) if each != str(ROOT / ".venv" / "bin")]
    environment |= {
        "PATH": os.pathsep.join(path),
        # Compiling every installed module takes a quarter of an installation; Python compiles those that it needs.
        "PIP_COMPILE": "false",
    }
    with shell(folder, environment, state=tmp_path) as opened:
        yield opened


def test__first_service__works_as_the_page_says(empty: Shell, checkout: Path, tmp_path: Path) -> None:
    port, start = str(free_port()), "quaestor cluster --detach"
    # Other clusters of this machine may have the usual port of the balancer.
    on_port = f"sed -i s/5150/{port}/ quaestor.cluster.config.yml && {start}"
    given = {"git+URL": f"git+file://{checkout}", "5150": port, start: on_port}
    outputs = dict(follow(FIRST_SERVICE, empty, folder=tmp_path / "empty" / "greeter", given=given))
    assert len(set(re.findall(r"process (\d+)", outputs["python client.py"]))) == 3
    install_from_the_other_sources(empty, checkout)


def install_from_the_other_sources(reader: Shell, checkout: Path) -> None:
    """Replace the package in each way, while its dependencies stay, and run the sample."""
    from_git, *others = re.findall(r"(?m)^\| [a-z ]+ \| `(pip .*)` \|$", INSTALL)
    assert (f"{from_git.replace('install', 'install -q')} grpcio-tools" in INSTALL, len(others)) == (True, 2)
    type_in(reader, "mkdir ../sample && cd ../sample")
    for way in others:
        type_in(reader, "pip uninstall -qy quaestor-actors")
        type_in(reader, replaced(way, {"CHECKOUT": str(checkout)}))
        assert str(checkout) not in type_in(reader, "python -c 'import quaestor_actors as q; print(q.__file__)'")
    with sample_ports():
        outputs = [type_in(reader, f"quaestor {each}") for each in ("cluster --detach", "status", "down")]
    assert "cluster hello-world: 4/4 members serving" in "".join(outputs)
    # A whole minute of faults proves no more about the installation.
    (chaos,) = re.findall(r"`(quaestor chaos --minutes) 1`", INSTALL)
    type_in(reader, f"{chaos} 0.1")


def test__install__lists_every_extra() -> None:
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    assert set(re.findall(r"(?m)^\| `(\w+)` \|", INSTALL)) == set(extras)
