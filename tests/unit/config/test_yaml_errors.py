"""Common typing errors that are not YAML, or change its meaning: the message explains them at their place."""

from __future__ import annotations

from pathlib import Path

import pytest

from quaestor_actors.config import CLUSTER_FILE, load_cluster
from quaestor_actors.errors import ConfigError

AGENT = "clusterConfig: {name: c}\nagents:\n  - agentType: Worker\n    executablePath: sh\n"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("clusterConfig:\n  name:c\n", "2:3: clusterConfig: expected a mapping, found text 'name:c' (write name: c)"),
        (
            "clusterConfig:\n  name = c\n",
            "2:3: clusterConfig: expected a mapping, found text 'name = c' (write name: c)",
        ),
        ("clusterConfig:\n  name:c\n  logLevel: info\n", "2:8: not valid YAML: a space is missing after `name:`"),
        ("agents:\n  -agentType: W\n   probe: none\n", "2:4: not valid YAML: a space is missing after `-`"),
        (
            "a: 1\n<<<<<<< HEAD\nb: 2\n=======\nb: 3\n>>>>>>> other\n",
            "2:1: not valid YAML: a mark of an unfinished merge; choose one side, and remove the marks",
        ),
        (
            f'{AGENT}    commandLineArguments: "-c" x\n',
            (
                "5:32: not valid YAML: there is text after a closing quote or bracket; "
                "put the whole value in single quotes"
            ),
        ),
        (
            "clusterConfig: {name: c}\nagents:\n  agentType: W\n  executablePath: sh\n",
            "3:3: agents: expected a list of agents, found the keys of one; write `- ` before its first key",
        ),
        (
            "clusterConfig: {name: c}\nagents:\n  - W:\n      executablePath: sh\n",
            "3:5: agents[0]: in a list write agentType: W, and the other keys below that",
        ),
    ],
)
def test__typing_error__is_located_and_explained(tmp_path: Path, text: str, expected: str) -> None:
    (tmp_path / CLUSTER_FILE).write_text(text)
    with pytest.raises(ConfigError) as caught:
        load_cluster(tmp_path, environ={"PATH": "/bin"})
    found = [str(fault).removeprefix(f"{tmp_path}/{CLUSTER_FILE}:") for fault in caught.value.faults]
    assert expected in found
    assert all("agents: missing" in other for other in found if other != expected)


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("--color #fff", "ends before the #, which begins a comment; put the value in quotes if the # belongs to it"),
        ('"--dir C:\\temp"', r"a backslash in double quotes became C:\t; use single quotes"),
        ("--color  # a remark", None),
    ],
)
def test__value__that_yaml_changes__is_a_warning(tmp_path: Path, value: str, expected: str | None) -> None:
    (tmp_path / CLUSTER_FILE).write_text(f"{AGENT}    commandLineArguments: {value}\n")
    warnings = load_cluster(tmp_path, environ={"PATH": "/bin"}).warnings
    place = f"{tmp_path}/{CLUSTER_FILE}:5:27: agents[0].commandLineArguments"
    assert warnings == (() if expected is None else (f"{place}: {expected}",))
