"""The output of a launcher, for people and as JSON."""

from __future__ import annotations

import io
import json
import logging
import subprocess
import sys
from typing import Any

import pytest

from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.actors.messages.view import ActorView, AgentView, LocationUpdateView, MemberView, RegistryView
from quaestor_actors.core.changes.plan import ChangePlan, PlanAction
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.daemon.launcher.console import ConsoleLine, LogFormat, create_console
from quaestor_actors.daemon.launcher.narrator import Narrator

SPEC = ClusterSpec(name="demo", agents=(AgentSpec(agent_type="Worker", executable="/bin/worker"),))
MEMBER = MemberView(
    member="Worker/1",
    state="backing_off",
    reason='exited with code 1; last output: "é\n"',
    since=0.0,
    pid=None,
    host="localhost",
    port=5161,
    restarts=4,
    incarnation=5,
)


def told(change: TreeChanged) -> list[dict[str, Any]]:
    """Return the JSON lines for a change."""
    stream = io.StringIO()
    Narrator(SPEC, create_console(LogFormat.JSON, stream)).changed(change)
    return [json.loads(line) for line in stream.getvalue().splitlines()]


def test__reason__stays_on_its_line__in_the_launchers_log_and_in_the_systems() -> None:
    forged, escaped = "x\x1b[31m\nFORGED\r", "x\\x1b[31m\\nFORGED\\r\n"
    console = create_console(LogFormat.CONSOLE, stream := io.StringIO())
    console(ConsoleLine(subject="Worker/1", state="starting", text=forged))
    console(ConsoleLine(text="first error\nsecond\x1b"))
    assert stream.getvalue().endswith(f"{escaped}first error\nsecond\\x1b\n")

    program = "import logging, quaestor_actors.actors.environment as e; e.log_to_stderr(); logging.warning('%s', {!r})"
    ended = subprocess.run([sys.executable, "-c", program.format(forged)], capture_output=True, text=True, check=True)
    assert ended.stderr.endswith(escaped)


def test__member__has_its_fields_beside_the_message() -> None:
    (line,) = told(TreeChanged(members=(MEMBER,)))
    assert line.pop("time")[-5:-4] == "."
    assert line == {
        "level": "warning",
        "logger": "quaestor",
        "message": f"Worker/1: backing off: {MEMBER.reason}",
        "cluster": "demo",
        "kind": "member",
        "member": "Worker/1",
        "agent": "Worker",
        "incarnation": 5,
        "restarts": 4,
        "address": "localhost:5161",
        "reason": MEMBER.reason,
        "state": "backing_off",
    }


def test__time__is_rfc_3339_in_utc() -> None:
    (line,) = told(TreeChanged(said=("hello",)))
    assert pytest.approx(len("2026-11-21T20:38:22.512Z")) == len(line["time"])
    assert (line["time"][10], line["time"][-1]) == ("T", "Z")


@pytest.mark.parametrize(
    ("change", "kind", "level"),
    [
        (
            TreeChanged(agents=(AgentView(agent="Worker", phase="gave_up", reason="too often", waits_for=()),)),
            "agent",
            "error",
        ),
        (
            TreeChanged(agents=(AgentView(agent="Worker", phase="waiting", reason="", waits_for=("Store",)),)),
            "agent",
            "info",
        ),
        (
            TreeChanged(locations=(LocationUpdateView(service="W", address="a:1", state="withheld", detail="gone"),)),
            "location",
            "warning",
        ),
        (
            TreeChanged(
                actors=(
                    ActorView(
                        name="registry", parent="root", state="running", reason="killed", since=0.0, pid=7, restarts=1
                    ),
                )
            ),
            "actor",
            "info",
        ),
        (
            TreeChanged(
                registry=RegistryView(
                    store="etcd at a:1", state="degraded", since=0.0, reason="away", locations=1, registered=1
                )
            ),
            "registry",
            "warning",
        ),
        (TreeChanged(said=("the port is taken",)), "cluster", "info"),
    ],
)
def test__every_kind_of_change__is_one_json_object(change: TreeChanged, kind: str, level: str) -> None:
    (line,) = told(change)
    assert (line["kind"], line["level"], line["cluster"]) == (kind, level, "demo")


def test__plan__prints_a_line_for_each_action() -> None:
    stream = io.StringIO()
    action = PlanAction(subject="Worker/1", verb="replace", detail="umask: not set -> 027")
    Narrator(SPEC, create_console(LogFormat.JSON, stream)).reloaded(SPEC, ChangePlan(actions=(action,)))
    line = json.loads(stream.getvalue())
    assert (line["kind"], line["action"], line["subject"]) == ("configuration", "replace", "Worker/1")


def test__console__prints_lines_with_the_time() -> None:
    stream = io.StringIO()
    say = create_console(LogFormat.CONSOLE, stream)
    say(ConsoleLine(text="before there is a cluster"))
    say(
        ConsoleLine(subject="Worker/1", state="backing_off", text="exited", level=logging.ERROR, json_fields={"pid": 1})
    )
    first, second = stream.getvalue().splitlines()
    assert first == "before there is a cluster"
    assert second.partition(" ")[2] == "Worker/1     backing off  exited"


class Closed(io.StringIO):
    """A stream whose reader has gone."""

    def write(self, _text: str) -> int:
        raise BrokenPipeError

    def flush(self) -> None:
        raise BrokenPipeError


@pytest.mark.parametrize("log_format", list(LogFormat))
def test__closed_stream__is_ignored(log_format: LogFormat) -> None:
    create_console(log_format, Closed())(ConsoleLine(subject="x", text="y"))


def test__logs_warnings_and_uncaught_exceptions__are_json_too() -> None:
    program = (
        "import logging, sys, warnings\n"
        "from quaestor_actors.daemon.launcher.console import log_errors_as_json\n"
        "log_errors_as_json(sys.stderr)\n"
        "logging.getLogger('x').warning('told %s', 1)\n"
        "warnings.warn('old')\n"
        "try:\n    1 / 0\n"
        "except ZeroDivisionError:\n    logging.getLogger('x').exception('failed')\n"
        "raise ValueError('no\\nway')\n"
    )
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False)
    assert (ended.returncode, ended.stdout) == (1, "")
    lines = [json.loads(line) for line in ended.stderr.splitlines()]
    assert [(line["level"], line["logger"]) for line in lines] == [
        ("warning", "x"),
        ("warning", "py.warnings"),
        ("error", "x"),
        ("critical", "quaestor"),
    ]
    assert lines[0]["message"] == "told 1"
    assert "ZeroDivisionError" in lines[2]["traceback"]
    assert lines[3]["message"] == "ValueError: no\nway"
    assert "Traceback (most recent call last)" in lines[3]["traceback"]


CRASHING_READER = """
import os, signal, sys
from quaestor_actors.operations.queries.configuration import ConfigurationReader
from quaestor_actors.daemon.launcher.console import log_errors_as_json

def read(_directory):
    {crash}

log_errors_as_json(sys.stderr)
ConfigurationReader(read, None).wait_for_result()
"""


def output_after_reader_crash(crash: str) -> list[dict[str, Any]]:
    """Return the JSON lines of a launcher after the process that reads its configuration has crashed."""
    program = CRASHING_READER.format(crash=crash)
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False)
    assert ended.returncode == 1
    return [json.loads(line) for line in ended.stderr.splitlines()]


def test__crash_of_the_configuration_reader__is_json_too() -> None:
    crash, consequence = output_after_reader_crash("raise ValueError('no way')")
    assert (crash["level"], crash["message"]) == ("critical", "ValueError: no way")
    assert consequence["message"].endswith("the configuration's reader exited with code 1 and no answer")


def test__interrupted_reader__only_its_parent_reports_it() -> None:
    (consequence,) = output_after_reader_crash("os.kill(os.getpid(), signal.SIGINT); signal.pause()")
    assert consequence["message"].endswith("exited with code -2 and no answer")
