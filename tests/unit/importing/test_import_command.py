"""`quaestor import`: what it writes and says, for files as people save them."""

from __future__ import annotations

import json
import os
import shlex
import stat
import tempfile
from pathlib import Path

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st
from support.profiles import examples
from testbed.command_line import quaestor
from unit.importing.imports import refusal, translated, write

from quaestor_actors.cli.commands.importing import SOURCE_TOOLS
from quaestor_actors.config import CLUSTER_FILE, load_cluster
from quaestor_actors.importing.source import MAX_IMPORTED_FILE_BYTES

SAMPLES = {
    "supervisord": "; gr\u00fcn\n[program:web]\ncommand=sleep 9\n",
    "pm2": "module.exports = {apps: [\n// gr\u00fcn\n{name: 'web', script: 'sleep', args: '9'}]}\n",
    "procfile": "# gr\u00fcn\nweb: sleep 9\n",
    "process-compose": "processes:\n  # gr\u00fcn\n  web:\n    command: sleep 9\n",
    "systemd": "# gr\u00fcn\n[Service]\nExecStart=sleep 9\n",
    "docker-compose": "services:\n  web:  # gr\u00fcn\n    command: sleep 9\n",
}


@pytest.mark.parametrize("kind", SOURCE_TOOLS)
def test_the_content_tells_the_tool_in_any_encoding_and_the_comment_stays(kind: str) -> None:
    for encoding in ("utf-8-sig", "utf-16", "cp1252"):
        result = translated({"web.txt": SAMPLES[kind].replace("\n", "\r\n").encode(encoding)}, is_checked=False)
        assert result.command("web") == ["sleep", "9"]
        assert "  # gr\u00fcn\n  - agentType: web\n" in result.text


def test_it_writes_lists_and_checks(folder: Path) -> None:
    write({"old/a.conf": "[program:web]\n; long enough\ncommand=sleep 9\npassword=secret\n"})
    answer = quaestor("import", "old", "-c", "new")
    assert answer.code == 0, answer.err
    assert answer.out.startswith(f"wrote new/{CLUSTER_FILE}: 1 agent from 1 program of supervisord")
    assert "- supervisord has no such setting, and ignores it\n    old/a.conf:4 password\n" in answer.out
    assert answer.out.endswith(f"{CLUSTER_FILE}: ok\n")
    assert "secret" not in answer.out
    assert "    # long enough\n    executablePath: sleep\n" in Path("new", CLUSTER_FILE).read_text()
    spec = load_cluster(folder / "new", environ=os.environ).spec
    assert (spec.name, spec.agents[0].working_directory) == ("old", str(folder / "old"))


def test_a_configuration_is_replaced_only_by_force_and_only_by_a_good_one() -> None:
    write({CLUSTER_FILE: "mine", "Procfile": "web: sleep 9", "Procfile.bad": "web"})
    assert quaestor("import", "Procfile").code == 5
    assert quaestor("import", "Procfile.bad", "--force").code == 2
    assert quaestor("import", "Procfile.bad", "-c", "new").code == 2
    assert (Path(CLUSTER_FILE).read_text(), Path("new").exists()) == ("mine", False)
    assert quaestor("import", "Procfile", "--force", "--name", "shop").code == 0
    assert "name: shop" in Path(CLUSTER_FILE).read_text()


@pytest.mark.parametrize("private", [None, "link", "a/b/Procfile", "a/b", "a"])
def test_the_file_is_private_if_a_source_or_any_directory_above_it_is(private: str | None) -> None:
    # Others cannot enter pytest's directories.
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:
        top = Path(directory)
        source = top / "a" / "b" / "Procfile"
        write({str(source): "web: sleep 9"})
        for each in (top, *top.rglob("*")):
            each.chmod(0o755)
        if private == "link":
            (top / "Procfile").symlink_to(source)
            source, private = top / "Procfile", "a"
        if private:
            (top / private).chmod(0o700)
        answer = quaestor("import", str(source))
    assert ("only you may read it" in answer.out) is bool(private)
    Path("usual").touch()
    usual, written = (stat.S_IMODE(Path(each).stat().st_mode) for each in ("usual", CLUSTER_FILE))
    assert written == (0o600 if private else usual)


@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({"notes.txt": "hello"}, "notes.txt: looks like no file of"),
        ({"Procfile": ""}, "Procfile: has no programs of procfile"),
        ({"Procfile": b"# ok\nweb: gr\xfcn"}, "Procfile:2: a byte is not UTF-8 (in Windows-1252 it is \u00fc)"),
        ({"Procfile": b"web: a\n\0"}, "Procfile:2: a NUL"),
        ({"Procfile": "<<<<<<< HEAD\nweb: a"}, "Procfile:1: a mark of an unfinished merge"),
        ({"Procfile": "\x1b[32mweb: a"}, "Procfile:1: a colour code"),
        ({"a.service": ""}, "a.service: has no programs of systemd to import; a.service: not imported: the unit is"),
        ({"Procfile": b"#" * (MAX_IMPORTED_FILE_BYTES + 1)}, "Procfile: larger than 2 MiB"),
    ],
    ids=range(8),
)
def test_a_file_that_cannot_be_imported_gets_one_message(files: dict[str, str | bytes], message: str) -> None:
    assert refusal(files).startswith(message)


def test_a_folder_of_two_tools_needs_a_choice() -> None:
    write({"Procfile": SAMPLES["procfile"], "compose.yml": SAMPLES["docker-compose"]})
    assert "choose with --from" in quaestor("import", ".").err
    assert "of docker-compose" in quaestor("import", ".", "--from", "docker-compose").out


def test_names_become_unique_and_leave_the_built_in_agents_alone() -> None:
    result = translated(
        {"a.conf": "".join(f"[program:{name}]\ncommand=x\n" for name in ("a/b", "A-b", "LoadBalancer"))}
    )
    assert list(result.agents) == ["a-b", "A-b-2", "LoadBalancer-2"]


def test_a_special_space_and_a_text_like_our_placeholder_are_listed() -> None:
    assert "special space" in translated({"Procfile": "a: x\u00a0y"}, is_checked=False).notes["Procfile:1 the command"]
    assert "{Port}" in translated({"Procfile": "a: x '{Port}'"}).notes["Procfile:1 commandLineArguments"]


PIECES = st.sampled_from(
    [*" '\"\\#:-{}$,\n\t\x85\u2028\u00e4", "no", "1.10", "~", "{port}", "${Port}", "{env:X}", ": "]
)


@settings(max_examples=examples(25), suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.lists(st.lists(PIECES, max_size=4).map("".join), min_size=1, max_size=4))
@example(["{port}", "it's {port}", "{env:X}", "${env:X}", "a #b", "", "no"])
def test_users_text_reaches_the_program_as_it_is(words: list[str]) -> None:
    app = {"script": "sleep", "args": words, "env": {f"V{at}": word for at, word in enumerate(words)}}
    text = translated({"pm2.json": json.dumps(app)}, is_checked=False).text
    Path(CLUSTER_FILE).write_text(text)
    agent = load_cluster(Path.cwd(), environ=os.environ).spec.agents[0]
    assert shlex.split(agent.arguments) == words
    assert [dict(agent.environment)[name] for name in app["env"]] == words
