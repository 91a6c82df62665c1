"""What the repository and its metadata promise."""

from __future__ import annotations

import configparser
import tomllib

from support.project_files import project_files
from testbed.cluster import ROOT

from quaestor_actors.adapters.machine.package_version import VERSION

ALLOWED = {
    ".ci",
    ".gitignore",
    "CHANGELOG.md",
    "LICENSE",
    "MANIFEST.in",
    "Makefile",
    "README.md",
    "benchmarks",
    "conf",
    "docs",
    "examples",
    "protos",
    "pyproject.toml",
    "quaestor_actors",
    "requirements",
    "setup.cfg",
    "tests",
}


def test__top_level__is_what_was_agreed() -> None:
    assert {name.partition("/")[0] for name in project_files()} <= ALLOWED


def test__metadata__each_key_in_one_place() -> None:
    pyproject = tomllib.loads((ROOT / "pyproject.toml").read_text())
    setup = configparser.ConfigParser()
    setup.read(ROOT / "setup.cfg")
    assert "setuptools" not in pyproject["tool"]
    # Setuptools adds `egg_info` in an sdist.
    assert set(setup.sections()) - {"egg_info"} == {
        "options",
        "options.packages.find",
        "options.package_data",
        "options.data_files",
    }
    assert set(setup["options"]) == {"packages"}


def test__version__is_the_same_in_the_code_and_in_the_metadata() -> None:
    pyproject = tomllib.loads((ROOT / "pyproject.toml").read_text())
    assert pyproject["project"]["version"] == VERSION


def test__console_scripts__have_the_original_s_names_too() -> None:
    pyproject = tomllib.loads((ROOT / "pyproject.toml").read_text())
    assert set(pyproject["project"]["scripts"]) == {"quaestor", "quaestor-cluster", "quaestor-loadbalancer"}
