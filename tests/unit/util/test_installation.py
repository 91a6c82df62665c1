"""The command that adds an extra fits the tool that has installed quaestor. The files are those of the real tools."""

from __future__ import annotations

import json
import shlex
import sys
from importlib import metadata
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from quaestor_actors.util import installation

METADATA = 'Name: quaestor-actors\nRequires-Dist: click\nRequires-Dist: dnspython<3,>=2.7; extra == "dns"\n'
DNSPYTHON = "dnspython<3,>=2.7"
RECEIPT = """[tool]
requirements = [{ name = "quaestor-actors", extras = ["api"], directory = "/x" }, { name = "rich", specifier = ">=1" }]
"""


@pytest.fixture
def prefix(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the directory of an environment that counts as this Python's."""
    made = tmp_path / "quaestor-actors"
    (made / "own.dist-info").mkdir(parents=True)
    (made / "own.dist-info" / "METADATA").write_text(METADATA)
    monkeypatch.setattr(sys, "prefix", str(made))
    monkeypatch.setattr(metadata, "distributions", lambda **_: [metadata.Distribution.at(made / "own.dist-info")])
    return made


def advise(prefix: Path, installer: str, origin: dict[str, object] | None = None) -> list[str]:
    (prefix / "own.dist-info" / "INSTALLER").write_text(installer)
    if origin is not None:
        (prefix / "own.dist-info" / "direct_url.json").write_text(json.dumps(origin))
    return shlex.split(installation.advise_missing_extra("dns", "dnspython").partition("with: ")[2])


def test__pip_and_uv__install_the_extra_s_packages_for_this_python(prefix: Path) -> None:
    assert advise(prefix, "pip\n") == [sys.executable, "-m", "pip", "install", DNSPYTHON]
    assert advise(prefix, "uv") == ["uv", "pip", "install", "--python", sys.executable, DNSPYTHON]


def test__pipx__injects_them_whatever_its_installer(prefix: Path) -> None:
    (prefix / "pipx_metadata.json").write_text("{}")
    assert advise(prefix, "uv") == ["pipx", "inject", "quaestor-actors", DNSPYTHON]


@pytest.mark.parametrize(
    ("origin", "options", "source"),
    [
        ({"url": "file:///", "dir_info": {}}, [], "file:///"),
        ({"url": "file:///", "dir_info": {"editable": True}}, ["--editable"], "file:///"),
        ({"url": "https://a/q", "vcs_info": {"vcs": "git", "requested_revision": "v1"}}, [], "git+https://a/q@v1"),
    ],
)
def test__uv_tool__keeps_its_source_extras_and_other_packages(
    prefix: Path, origin: dict[str, object], options: list[str], source: str
) -> None:
    (prefix / "uv-receipt.toml").write_text(RECEIPT)
    wanted = f"quaestor-actors[api,dns] @ {source}"
    assert advise(prefix, "uv", origin) == ["uv", "tool", "install", "--with", "rich>=1", *options, wanted]


@pytest.mark.parametrize("origin", [None, {"url": "file:///gone/q.whl", "archive_info": {}}])
def test__uv_tool__without_its_source__never_asks_an_index_for_quaestor(
    prefix: Path, origin: dict[str, object] | None
) -> None:
    (prefix / "uv-receipt.toml").write_text(RECEIPT)
    assert advise(prefix, "uv", origin) == ["uv", "pip", "install", "--python", sys.executable, DNSPYTHON]


@pytest.mark.parametrize("machine", ["x86_64", "aarch64"])
def test__requirements_of_each_extra__are_those_that_pip_would_take(
    machine: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("platform.machine", lambda: machine)
    own = metadata.distribution("quaestor-actors")
    for extra in own.metadata.get_all("Provides-Extra") or ():
        parsed, values = map(Requirement, own.requires or ()), {"extra": extra, "platform_machine": machine}
        expected = [each.name for each in parsed if each.marker and each.marker.evaluate(values)]
        found = installation.list_extra_requirements(own.requires or (), extra)
        assert [Requirement(each).name for each in found] == expected != []
