"""An imported program gets what the real tool gives it. Each test skips if its tool is missing."""

from __future__ import annotations

import ctypes
import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.profiles import examples
from testbed.cluster import Cluster
from testbed.waiting import wait_until
from unit.importing.imports import translated, write

from quaestor_actors.importing.formats.unit_file import split_variable_value

pytestmark = pytest.mark.long

Record = dict[str, Any]
LAUNCHER_VARIABLES = {"X_OPTIONS": "-a 'b c'", "X_EMPTY": "", "X_REGION": "north"}
COMPARED_VARIABLES = re.compile(r"X_\w+|PORT|NODE_APP_INSTANCE|SUPERVISOR_(?:PROCESS|GROUP)_NAME")
NOBODY = 65534


def _find_tool(name: str, remedy: str) -> str:
    return shutil.which(name) or pytest.skip(f"needs {name}: {remedy}")


class Witnesses:
    """The records of the processes of `witness.py` in one run."""

    def __init__(self, directory: Path, count: int) -> None:
        directory.mkdir()
        self.variables = {**LAUNCHER_VARIABLES, "RECORDS": str(directory)}
        self._directory, self._count = directory, count

    def wait_for_starts(self) -> None:
        """Wait until all processes run."""
        wait_until(
            lambda: sum(file.stat().st_size > 0 for file in self._directory.iterdir()) >= self._count,
            what=f"{self._count} programs to start",
            timeout_s=60,
        )

    def read(self) -> list[Record]:
        """Return the records in a fixed order, without the variables that differ from run to run."""
        records = [json.loads(file.read_text()) for file in self._directory.iterdir()]
        for record in records:
            variables = record["variables"].items()
            record["variables"] = {name: value for name, value in variables if COMPARED_VARIABLES.fullmatch(name)}
        return sorted(records, key=lambda record: json.dumps(record, sort_keys=True))


@pytest.fixture(autouse=True)
def _witness(folder: Path) -> None:
    (folder / "work").mkdir()
    shutil.copy(Path(__file__).with_name("witness.py"), folder / "witness.py")


def _run_imported(count: int, *arguments: str) -> list[Record]:
    witnesses = Witnesses(Path.cwd() / "ours", count)
    cluster = Cluster(directory=Path.cwd(), worker_ports=(), balancer_port=0)
    cluster.environment_extra = witnesses.variables
    answer = cluster.run("import", *arguments, "--name", "test")
    assert answer.returncode == 0, answer.stdout + answer.stderr
    try:
        cluster.launch(wait_for=None)
        witnesses.wait_for_starts()
        assert cluster.stop() == 0
    finally:
        cluster.clean_up()
    return witnesses.read()


def _run_in_foreground(count: int, *command: str) -> list[Record]:
    witnesses = Witnesses(Path.cwd() / "theirs", count)
    with subprocess.Popen(command, env=os.environ | witnesses.variables, stdin=subprocess.DEVNULL) as tool:
        try:
            witnesses.wait_for_starts()
        finally:
            tool.send_signal(signal.SIGTERM)
    return witnesses.read()


def test_supervisord() -> None:
    supervisord = _find_tool("supervisord", "pip install supervisor")
    write(
        {
            "conf/supervisord.conf": """
                [supervisord]
                nodaemon=true
                environment=X_ALL="a, b"
                [program:options]
                command=./witness.py %(ENV_X_OPTIONS)s %(ENV_X_EMPTY)s "%(ENV_X_OPTIONS)s" --in=%(ENV_X_REGION)s * 5%%
                [program:workers]
                command=%(here)s/../witness.py --port 80%(process_num)02d --shard=%(process_num)s/%(numprocs)s
                directory=work
                numprocs=2
                process_name=%(program_name)s_%(process_num)02d
                umask=027
                stopsignal=INT
                stopasgroup=true
                [program:counted]
                command=./witness.py %(process_num)d
                environment=X_NAME="%(group_name)s-%(process_num)d"
                numprocs=2
                numprocs_start=1
                process_name=%(process_num)d
                killasgroup=true
                [group:rest]
                programs=counted
                """
        }
    )
    theirs = _run_in_foreground(5, supervisord, "-c", "conf/supervisord.conf")
    assert _run_imported(5, "conf/supervisord.conf") == theirs


def test_pm2() -> None:
    pm2 = _find_tool("pm2", "npm install -g pm2")
    write(
        {
            "conf/ecosystem.config.js": """
                const path = require('path');
                module.exports = {
                  apps: [
                    {name: 'words', script: './witness.py', args: `${process.env.X_OPTIONS} --x="a b" "c d" *`,
                     port: 1, env: {X_A: 1, X_B: 1, X_HERE: path.resolve('x')}, env_live: {X_B: true, PORT: 2},
                     treekill: false},
                    {name: 'ports', script: '../witness.py', cwd: 'work', instances: 2, increment_var: 'PORT',
                     env: {PORT: 21998}},
                    {name: 'counted', script: 'witness.py', instances: 2, increment_var: 'X_N', args: ['', 'a b']},
                    {name: 'shell', script: './witness.py $X_REGION "a b"'},
                  ],
                  deploy: {live: {env: {X_A: 0, X_DEPLOY: 'yes'}}},
                };
                """
        }
    )
    witnesses = Witnesses(Path.cwd() / "theirs", 6)
    # The path of a socket must be short.
    with tempfile.TemporaryDirectory() as home:
        # Without this file, pm2 asks the internet for its newest version.
        Path(home, "touch").touch()
        variables = os.environ | witnesses.variables | {"PM2_HOME": home, "PM2_DISABLE_VERSION_CHECK": "true"}
        try:
            subprocess.run([pm2, "start", "conf/ecosystem.config.js", "--env", "live"], env=variables, check=True)
            witnesses.wait_for_starts()
        finally:
            subprocess.run([pm2, "kill"], env=variables, check=True)
    assert _run_imported(6, "conf/ecosystem.config.js", "--env", "live") == witnesses.read()


# systemd runs services only where it has booted the machine. So these tests ask its parser, and its library.


class SystemdLibrary:
    """The functions with which systemd reads variables, and puts them into a command."""

    def __init__(self) -> None:
        files = sorted(Path("/usr/lib").glob("*/systemd/libsystemd-shared-252.so"))
        self._library = ctypes.CDLL(str(files[0])) if files else pytest.skip("needs systemd 252, as in Debian 12")
        self._library.replace_env_argv.restype = ctypes.POINTER(ctypes.c_char_p)

    def read_variables(self, file: Path) -> list[str]:
        """Return the assignments of an EnvironmentFile."""
        found = ctypes.POINTER(ctypes.c_char_p)()
        assert self._library.load_env_file(None, bytes(file), ctypes.byref(found)) >= 0
        return list(self._read_texts(found))

    def expand(self, words: list[str], assignments: list[str]) -> list[str]:
        """Return the arguments that a command's words become."""
        arrays = ((ctypes.c_char_p * (len(each) + 1))(*map(str.encode, each)) for each in (words, assignments))
        return list(self._read_texts(self._library.replace_env_argv(*arrays)))

    @staticmethod
    def _read_texts(array: Any) -> Iterator[str]:
        at = 0
        while array and array[at] is not None:
            yield array[at].decode()
            at += 1


def _dump_unit(text: str) -> dict[str, list[str]]:
    """Return the settings of a service as systemd has parsed them."""
    systemd = _find_tool("systemd", "apt-get install systemd")
    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o755)
        Path(directory, "a.service").write_text(text)
        dump = subprocess.run(
            [systemd, "--test", "--system", "--unit=a.service", "--no-pager"],
            env={"SYSTEMD_UNIT_PATH": f"{directory}:"},
            user=NOBODY if os.geteuid() == 0 else None,
            cwd="/",
            capture_output=True,
            text=True,
            check=True,
        ).stdout
    found: dict[str, list[str]] = {}
    for line in dump.partition("-> Unit a.service:")[2].partition("-> Unit ")[0].splitlines():
        name, _, value = line.lstrip("\t").partition(": ")
        found.setdefault(name, []).append(value)
    return found


def test_systemd(folder: Path) -> None:
    library = SystemdLibrary()
    unit = rf"""
[Service]
WorkingDirectory={folder}/work
Environment="X_OWN=x 'y z'" X_LOST=1 X_ESCAPED=\x41\s%t
EnvironmentFile={folder}/*.env
ExecStartPre=-/bin/false
ExecStart={folder}/witness.py $X_FLAGS $X_OWN $X_NONE $X_WORD ${{X_ROOM}} a${{X_LOST}}${{X_NONE}} "$X_OWN"x \
    a$X_OWN $$ * 'c d' \; %n
LimitNOFILE=512
UMask=0027
KillMode=mixed
KillSignal=SIGQUIT
"""
    variables = 'X_FLAGS="--title \'two words\' *"\nX_ROOM=room #12\nX_LOST=Main\\ Shop\nX_WORD=secret\nX_N="a\\nb"\n'
    write({"a.service": unit, "a.env": variables})
    parsed = _dump_unit(unit)
    assignments = dict(each.split("=", 1) for each in parsed["Environment"] + library.read_variables(folder / "a.env"))
    # The dump quotes the words for a shell.
    script = f"printf '%s\\0' {parsed['Command Line'][-1]}"
    words = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=True).stdout.split("\0")[1:-1]
    assert _run_imported(1, "a.service") == [
        {
            "arguments": library.expand(words, [f"{name}={value}" for name, value in assignments.items()]),
            "variables": LAUNCHER_VARIABLES | assignments,
            "directory": parsed["WorkingDirectory"][0],
            "umask": int(parsed["UMask"][0], 8),
            "files": int(parsed["LimitNOFILESoft"][0]),
            "signal": parsed["KillSignal"][0],
            "signal of the child": None,
        }
    ]
    assert "secret" not in Path("quaestor.cluster.config.yml").read_text()


def test_the_units_of_limits_are_those_of_systemd() -> None:
    unit = "[Service]\nExecStart=/bin/true\nLimitCPU=1min 0.5s\nLimitRTTIME=2ms\nLimitAS=4G:16G\nLimitFSIZE=1P\n"
    parsed, limits = _dump_unit(unit), translated({"a.service": unit}).agents["a"]["rlimits"]
    assert limits == {name: int(parsed[f"Limit{name.upper()}Soft"][0]) for name in ("cpu", "rttime", "as", "fsize")}


def test_a_variable_is_split_as_by_systemd() -> None:
    library = SystemdLibrary()

    @settings(max_examples=examples(500))
    @given(st.text(" \t\n\r\v'\"\\an*$\u00a0", max_size=10))
    def compare(value: str) -> None:
        assert split_variable_value(value) == library.expand(["$A"], [f"A={value}"])

    compare()


def test_the_signal_follows_the_stop_command_of_systemd(folder: Path) -> None:
    stop = f"ExecStop=-/bin/false\nExecStop=/usr/bin/cp {folder}/ours/${{MAINPID}} {folder}/before"
    write({"a.service": f"[Service]\nExecStart={folder}/witness.py\n{stop}\n"})
    (record,) = _run_imported(1, "a.service")
    assert "signal" not in json.loads(Path("before").read_text())
    assert (record["signal"], record["signal of the child"]) == ("SIGTERM", "SIGTERM")
