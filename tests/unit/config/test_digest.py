"""Two files with the same values have the same digest, in any spelling."""

from __future__ import annotations

import unicodedata
from pathlib import Path

import pytest

from quaestor_actors.config import CLUSTER_FILE, load_cluster

TEXT = """
clusterConfig: {name: läden}
agents:
  - agentType: Worker
    executablePath: sh
    useTLS: true
    essential: false
    environmentVariables: {GREETING: Grüße, essential: "true"}
"""


def digest(folder: Path, text: str) -> str:
    (folder / CLUSTER_FILE).write_text(text, encoding="utf-8")
    return load_cluster(folder, environ={"PATH": "/bin"}).spec.digest


def test__ordinary_file__has_the_digest_of_earlier_versions(tmp_path: Path) -> None:
    assert digest(tmp_path, TEXT) == "2d558252929a"


@pytest.mark.parametrize(
    "text",
    [
        unicodedata.normalize("NFD", TEXT),
        TEXT.replace("useTLS: true", "useTLS: TRUE"),
        TEXT.replace("useTLS: true", "useTLS: 'yes'"),
        TEXT.replace("essential: false", "essential: off  # here"),
    ],
    ids=["composition", "case", "word", "comment"],
)
def test__other_spelling__has_the_same_digest(tmp_path: Path, text: str) -> None:
    assert digest(tmp_path, text) == digest(tmp_path, TEXT)


def test__other_value_of_a_variable__has_another_digest(tmp_path: Path) -> None:
    assert digest(tmp_path, TEXT.replace('"true"', '"TRUE"')) != digest(tmp_path, TEXT)
