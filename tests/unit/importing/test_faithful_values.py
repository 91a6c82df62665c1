"""A program gets the value that the other tool gave it, or a note names the line."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest
from unit.importing.imports import refusal, translated, write

PM2 = "ecosystem.config.js"
DOTENV = "PASSWORD=hunter2\nURL=postgres://shop:hunter2@db/shop\nREGION=north\n"


def _app(settings: str) -> str:
    return f"require('dotenv').config();\nmodule.exports = {{name: 'a', script: '/bin/true',\n{settings}}}"


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("compose.yaml", "services:\n a:\n  environment: [A=$PASSWORD, B=$URL, C=$REGION]\n  command: a"),
        ("process-compose.yaml", "processes:\n a:\n  environment: [A=$PASSWORD, B=$URL, C=$REGION]\n  command: a"),
        (PM2, _app("env: {A: process.env.PASSWORD, B: process.env.URL, C: process.env.REGION}")),
    ],
)
def test_no_password_of_dotenv_is_copied(file: str, text: str) -> None:
    result = translated({file: text, ".env": DOTENV}, is_checked=False)
    assert "hunter2" not in result.text
    variables = result.agents["a"]["environmentVariables"]
    assert [variables[name] for name in "ABC"] == ["{env:PASSWORD}", "{env:URL}", "{env:REGION:-north}"]
    assert "was not copied" in result.notes[f"{file}:3 $PASSWORD"]
    assert "no longer reaches" in result.notes[f"{file}:3 $REGION"]


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("process-compose.yaml", "processes: {a: {command: a, environment: ['PASSWORD=${PASSWORD}']}}"),
        (PM2, _app("env: {PASSWORD: process.env.PASSWORD || 'none'}")),
    ],
)
def test_dotenv_stays_the_source_of_its_names(file: str, text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("REGION", "south")
    result = translated({file: text, ".env": DOTENV})
    assert "PASSWORD" not in result.text
    assert "here the file wins" in result.notes[".env:3 REGION"]


def test_the_environment_counts_as_in_compose(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("A", "one")
    monkeypatch.setenv("E", "")
    service = "{command: a, env_file: a.env, environment: [A, 'B=${E-d}', 'C=${E:-d}', 'D={${A}}', 'F=$$${A}']}"
    result = translated({"compose.yaml": f"services: {{a: {service}}}", "a.env": "A=file\n"})
    expected = {"A": "{env:A:-}", "B": "{env:E}", "C": "{env:E:-d}", "D": "{one}", "F": "$one"}
    assert result.agents["a"]["environmentVariables"] == expected
    assert "keeps the value" in result.notes["compose.yaml:1 D"]


def test_a_command_that_is_left_out_does_not_become_that_of_the_image() -> None:
    files = {"compose.yaml": "services: {a: {build: ., command: 'a ${V:+-v}'}}", "Dockerfile": 'FROM x\nCMD ["b"]\n'}
    assert translated(files, is_checked=False).keys("a", "executablePath") == [None]


def test_the_values_of_pm2(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"EMPTY": "", "ZERO": "0", "WIDTH": "12px"}.items():
        monkeypatch.setenv(name, value)
    text = _app(
        "args: '{Port}', kill_timeout: 0, env: {X: 'own', ...process.env, A: process.env.EMPTY ?? 'd', "
        "B: Number(process.env.ZERO) || 5, C: parseInt(process.env.WIDTH), D: null, E: process.env.NOT_SET, "
        "F: 1e-7, G: 1e-5, NODE_APP_INSTANCE: 7, args: 'b'}"
    )
    result = translated({PM2: text}, is_checked=False)
    assert result.keys("a", "maxShutdownTimeSeconds", "environmentVariables") == [
        1.6,
        {"X": "{env:X:-own}", "A": "{env:EMPTY}", "F": "1e-7", "G": "0.00001", "NODE_APP_INSTANCE": "7", "args": "b"},
    ]
    listed = ("env.B", "env.C", "env.D", "env.E", "env.args", "commandLineArguments")
    assert set(result.notes) == {f"{PM2}:3 {name}" for name in listed}


def test_the_values_of_supervisord(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TEMPLATE", "h:{Port}")
    write({"sleep": ""})
    text = """
        [supervisord]
        environment=URL="a%%%%20b"
        [program:a]
        command=sleep $%(process_num)d
        numprocs=2
        stopwaitsecs=0
        user=nobody
        environment=T="%(ENV_TEMPLATE)s",USER=a
        """
    result = translated({"supervisord.conf": text}, is_checked=False)
    assert result.command("a-2") == [shutil.which("sleep"), "$1"]
    assert result.agents["a-2"]["environmentVariables"]["URL"] == "a%20b"
    assert result.keys("a-2", "maxShutdownTimeSeconds") == [1]
    assert "HOME, LOGNAME," in result.notes["supervisord.conf:7 user"]
    assert result.notes["supervisord.conf:8 T"] == "quaestor replaces its {Port}"
    assert "write %%%% for" in refusal({"supervisord.conf": text.replace("%%%%", "%%")})


def test_the_values_of_systemd(monkeypatch: pytest.MonkeyPatch) -> None:
    # Only root may name another user.
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    text = """
        [Service]
        DynamicUser=yes
        WorkingDirectory=-/nonexistent
        TimeoutStopSec=1M
        Environment=PATH=/opt/bin
        ExecStart=/bin/true
        ExecStop=/bin/true
        """
    result = translated({"a.service": text})
    assert result.keys("a", "user", "workingDirectory", "maxShutdownTimeSeconds") == ["nobody", "/", 2_000_000]
    shell = Path(result.agents["a"]["stopCommand"].split()[0])
    assert shell.is_absolute()
    assert os.access(shell, os.X_OK)
    assert [note.split()[0] for note in sorted(result.notes)] == ["a.service:2", "a.service:3", "a.service:4"]
