"""The import contract of the benchmarks. Those of the package are in pyproject.toml."""

from __future__ import annotations

import ast
import importlib

from support.project_files import project_files
from testbed.cluster import ROOT

FILES = project_files(untracked=True)


def test__scripts__load() -> None:
    scripts = [importlib.import_module(file.stem) for file in (ROOT / "benchmarks").glob("*.py")]
    assert sum(hasattr(script, "main") for script in scripts) > 15


def test__benchmarks__import_nothing_from_the_tests() -> None:
    of_tests = {name.split("/")[1].removesuffix(".py") for name in FILES if name.startswith("tests/")}
    imported = {
        (node.module if isinstance(node, ast.ImportFrom) else alias.name).partition(".")[0]
        for file in (ROOT / "benchmarks").rglob("*.py")
        for node in ast.walk(ast.parse(file.read_text(encoding="utf-8")))
        if isinstance(node, ast.Import | ast.ImportFrom)
        for alias in node.names
    }
    assert "testbed" in imported
    assert imported & {"tests", *of_tests} == set()
