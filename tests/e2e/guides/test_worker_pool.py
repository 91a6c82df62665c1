"""What a new user does: installs the project in each way from an empty folder, and follows the first guide."""

from __future__ import annotations

import os
import re
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest
from e2e.clusters.http_load import require_programs
from support.followed_page import Shell, follow, read_sections, replaced, shell, type_in
from support.project_files import make_checkout
from support.sample_ports import sample_ports
from testbed.cluster import ROOT
from testbed.ports import free_port

GUIDE = ROOT / "docs" / "guides" / "worker-pool.md"
INSTALL = (ROOT / "docs" / "reference" / "install.md").read_text()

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


def test__guide__makes_a_pool_of_a_plain_server__for_http_and_for_grpc(empty, checkout, tmp_path):
    require_programs("flite", "curl")
    ports = {port: str(free_port()) for port in ("5150", "8000")}
    start, apply = "quaestor cluster --detach", "quaestor apply --yes"
    # Other clusters of this machine may have the ports that `init` writes.
    on_ports = f"sed -i 's/ 5150/ {ports['5150']}/; s/ 8000/ {ports['8000']}/; /settle/s/: 30/: 1/' *.yml"
    given = {"git+URL": f"git+file://localhost{checkout}", "sudo apt-get install": "true", **ports}
    given |= {"ocr:app": "web:app", start: f"{on_ports} && {start}", apply: f"{on_ports} && {apply}"}

    def follow_sections(*headings):
        follow(read_sections(GUIDE, *headings), empty, folder=tmp_path / "empty" / "speech" / "app", given=given)

    (install,) = re.findall(r"(?m)^pip .*", read_sections(GUIDE, "Install"))
    assert install in read_sections(GUIDE, "An example with a real model")
    follow_sections(
        "An example with a real model",
        "An HTTP server",
        "Watch it, and kill a member",
        "Load new code",
        "Add a second model",
    )
    workers = set()
    for path in "transcribe", "ocr/transcribe":
        request = f"curl -fsS -w '\\n' --data-binary @sample.wav http://localhost:{ports['8000']}/{path}"
        answers = type_in(
            empty, f"quaestor wait > /dev/null 2>&1; ({request} & {request} & wait) > answers; cat answers"
        )
        workers |= set(re.findall(r'"hello world","worker":"process (\d+)', answers))
    assert len(workers) == 4

    given |= {"init --pool grpc": "init --force --pool grpc", start: given[apply]}
    follow_sections("A gRPC server")
    # The server has one thread, and no health service.
    answers = type_in(empty, f"quaestor wait && BALANCERS=localhost:{ports['5150']} python client.py 6 60")
    assert (answers.count("hello world"), len(set(re.findall(r"process (\d+)", answers)))) == (6, 2)
    type_in(empty, "quaestor doctor")
    follow_sections("Stop it")


@pytest.mark.before_release
def test__other_sources__give_a_package_that_runs_the_sample(empty: Shell, checkout: Path) -> None:
    from_git, *others = re.findall(r"(?m)^\| [a-z ]+ \| `(pip .*)` \|$", INSTALL)
    assert (from_git, len(others)) == ("pip install git+URL", 2)
    type_in(empty, "python3 -m venv venv && . venv/bin/activate")
    for way in others:
        type_in(empty, "pip uninstall -qy quaestor-actors")
        type_in(empty, replaced(way, {"CHECKOUT": str(checkout)}))
        assert str(checkout) not in type_in(empty, "python -c 'import quaestor_actors as q; print(q.__file__)'")
    with sample_ports():
        outputs = [type_in(empty, f"quaestor {each}") for each in ("cluster --detach", "status", "down")]
    assert "cluster hello-world: 4/4 members serving" in "".join(outputs)
    # A whole minute of faults proves no more about the installation.
    (chaos,) = re.findall(r"`(quaestor chaos --minutes) 1`", INSTALL)
    type_in(empty, f"{chaos} 0.1")


def test__install__lists_every_extra() -> None:
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    assert set(re.findall(r"(?m)^\| `(\w+)` \|", INSTALL)) == set(extras)
