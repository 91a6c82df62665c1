"""Values that are valid, but probably not intended, give a warning with a remedy."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from quaestor_actors.config import CLUSTER_FILE, load_cluster
from quaestor_actors.errors import ConfigError

OPEN, CLOSE = "\u201c", "\u201d"


def warnings(folder: Path, keys: str) -> list[str]:
    """Return the warnings about an agent, whose keys are in line 5."""
    text = f"clusterConfig: {{name: c}}\nagents:\n  - agentType: Worker\n    executablePath: sh\n    {keys}\n"
    (folder / CLUSTER_FILE).write_text(text)
    found = load_cluster(folder, environ={"PATH": "/bin"}).warnings
    return [each.removeprefix(f"{folder}/{CLUSTER_FILE}:5:").split(": ", 2)[-1] for each in found]


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (r"--user DOMAIN\svc", r"a backslash of DOMAIN\svc is lost, as in a shell; write 'DOMAIN\svc'"),
        (r"--match ^a\.b", r"a backslash of ^a\.b is lost, as in a shell; write '^a\.b'"),
        ("\u2013port 5", "\u2013 is part of \u2013port; did you mean --?"),
        (f"--name {OPEN}a b{CLOSE}", f'{OPEN} is part of {OPEN}a; did you mean "?'),
        (
            "--port\u00a05000",
            "a no-break space is part of --port<no-break space>5000, and divides no words; type an ordinary space",
        ),
    ],
)
def test__arguments__that_change_when_split__are_warnings(tmp_path: Path, arguments: str, expected: str) -> None:
    assert warnings(tmp_path, f"commandLineArguments: {arguments}")[0] == expected
    assert warnings(tmp_path, f"probe: exec\n    probeCommand: sh {arguments}")[0].endswith(expected)


@pytest.mark.parametrize(
    "arguments",
    [
        r"'DOMAIN\svc' a\ b \$HOME \(x\) \* \"q\" x\\y",
        r'''"DOMAIN\svc" "it\"s"''',
        "${HEAP} {level} /v1/{name} '{\"a\":{Port}}' {{.Name}} {{port}} {} {post} {UserName} $PORT ${PORT} ${env:HOME}",
        "it\u2019s 9\u201317 '\u2013x' caf\u00e9",
    ],
)
def test__arguments__that_only_look_odd__have_no_warnings(tmp_path: Path, arguments: str) -> None:
    quoted = arguments.replace("'", "''")
    assert warnings(tmp_path, f"commandLineArguments: '{quoted}'") == []
    loaded = load_cluster(tmp_path, environ={"PATH": "/bin"})
    assert loaded.spec.agents[0].arguments == arguments
    assert shlex.split(arguments)


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("{port}", "{Port}"),
        ("{PORT}", "{Port}"),
        ("{Prot}", "{Port}"),
        ("{Ports}", "{Port}"),
        ("${Port}", "{Port}"),
        ("{Hostname}", "{HostName}"),
        ("{host_name}", "{HostName}"),
        ("{Host}", "{HostName}"),
    ],
)
def test__misspelt_placeholder__is_reported_with_the_right_one(tmp_path: Path, written: str, meant: str) -> None:
    with pytest.raises(ConfigError) as caught:
        warnings(tmp_path, f"commandLineArguments: '--x={written}'")
    assert caught.value.faults[0].message == f"unknown placeholder {written} (did you mean {meant}?)"
    # The program may have a format that looks like this, so it is only a warning.
    assert warnings(tmp_path, f"environmentVariables: {{A: '{written}'}}") == [
        f"{written} is not replaced (did you mean {meant}?)"
    ]


def test__references_to_variables__are_not_replaced(tmp_path: Path) -> None:
    keys = "environmentVariables: {PATH: '$PATH:/x', A: '${HOME}/a', B: '$A', C: 'pa$$word', D: '$ecret', E: $1}"
    assert warnings(tmp_path, keys) == [
        "$PATH is not replaced; write its value",
        "${HOME} is not replaced; write its value",
        "$A is not replaced; write its value",
    ]


def test__switch_that_assumes_health__must_be_true_or_false(tmp_path: Path) -> None:
    name = "QUAESTOR_ASSUME_PROCESS_ALWAYS_HEALTHY"
    assert warnings(tmp_path, f"environmentVariables: {{{name}: ture}}") == [
        f"{name} is 'ture', which has no effect; write true or false"
    ]
    found = load_cluster(tmp_path, environ={"PATH": "/bin", name: "2"}).warnings
    assert found[0] == f"{tmp_path / CLUSTER_FILE}: {name} is '2', which has no effect; write true or false"


def test__name_with_separate_accents__is_a_warning(tmp_path: Path) -> None:
    (found,) = warnings(tmp_path, "serviceNames: [Pru\u0308fer, Pr\u00fcfer2]")
    assert found.startswith("its accents are separate characters")


def test__typography__is_part_of_a_value(tmp_path: Path) -> None:
    (found,) = warnings(tmp_path, f"serviceNames: [{OPEN}Worker{CLOSE}]")
    assert found == f'{OPEN} and {CLOSE} are part of the value; type " for quotes'
    assert warnings(tmp_path, "environmentVariables: {A: b\u00a0}") == [
        "a no-break space is part of the value; remove it, or put the value in quotes"
    ]


def test__tilde__is_not_the_home_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", "/home/me")
    assert warnings(tmp_path, "workingDirectory: ~") == ["~ means no value in YAML; write the path in full"]
    with pytest.raises(ConfigError, match=r"in a shell; write /home/me/data$"):
        warnings(tmp_path, "workingDirectory: ~/data")
