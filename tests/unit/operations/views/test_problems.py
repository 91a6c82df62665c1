"""What `status` and `explain` say about members that fail: since when, why, and what to do."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from support.listings import NOW, ON_HOSTS, SHOWN, TROUBLED, member

from quaestor_actors.actors.messages.view import AgentView
from quaestor_actors.core.diagnosis.remedies import suggest_remedy, suggest_start_remedy, suggest_withheld_remedy
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.operations.views.events import format_event_reason
from quaestor_actors.operations.views.folding import count_repeated_tail
from quaestor_actors.operations.views.next_step import describe_reason, list_advice
from quaestor_actors.operations.views.problems import find_member_problems, format_problems, wrap_text
from quaestor_actors.operations.views.status import format_failures, list_problems
from quaestor_actors.operations.views.text import format_clock_time, measure_width

WORKER = AgentView(agent="Worker", phase="running", reason="", waits_for=())
AT, SINCE = format_clock_time(NOW - 9), format_clock_time(NOW - 60)


def failed(number: int, state: str = "backing_off", **changes: Any) -> Any:
    """Return a member that has failed three times."""
    fields = {
        "failures": 3,
        "failing_since": NOW - 60,
        "failed_at": NOW - 9,
        "last_failure": "KeyError: 'EUR'; exited with code 1",
    }
    return member(number, state, **{**fields, **changes})


def shown(*members: Any, agent: AgentView = WORKER, width: int | None = 80) -> list[str]:
    return list(format_problems(find_member_problems(members, [agent]), width))


def test__starting_member__is_awaited__unless_it_answers_its_check_wrongly() -> None:
    assert suggest_start_remedy("starting: Connection refused", "Shop").startswith("wait for its start")
    assert "set its `probe` to tcp" in suggest_start_remedy('starting: service "Shop" is unknown to the server', "Shop")


def test__withheld_member__may_hang__unless_its_connection_is_refused():
    assert suggest_withheld_remedy("no answer within 2 s").startswith("if its process hangs")
    assert suggest_withheld_remedy("Connection refused").startswith("let the balancers")


def test__member_that_fails__has_a_block_with_the_next_command() -> None:
    assert shown(member(1), failed(2, last_failure="ModuleNotFoundError: No module named 'shop'; exited")) == [
        "",
        f"Worker/2 failed 3 times since {SINCE}",
        "  why         ModuleNotFoundError: No module named 'shop'",
        "  what to do  install the module for the Python that runs Worker, or correct",
        "              its `executablePath` or `workingDirectory`",
        "  more        quaestor explain Worker/2",
    ]


@pytest.mark.parametrize(
    ("state", "fields", "what"),
    [
        ("starting", {"failures": 1, "failing_since": NOW - 9}, f"failed at {AT}"),
        ("serving", {}, f"serves again since {AT}, after 3 failures"),
        ("failed", {}, f"failed 3 times since {SINCE}; given up at {AT}"),
        ("degraded", {"failures": 0, "reason": "no answer within 5 s"}, f"does not serve since {AT}"),
        (
            "stopped",
            {"failures": 0, "failing_since": None, "reason": "KeyError: 'EUR'; exited with code 1; not restarted"},
            f"failed at {AT}; not restarted",
        ),
    ],
)
def test__each_state__says_what_and_since_when(state: str, fields: dict[str, Any], what: str) -> None:
    (trouble,) = find_member_problems([failed(1, state, **fields)], [WORKER])
    assert trouble.symptom == what


@pytest.mark.parametrize(
    ("state", "fields"),
    [
        ("serving", {"failures": 0}),
        ("serving", {"failures": 1}),
        ("starting", {"failures": 0}),
        ("stopped", {"reason": "stopped by hand"}),
        ("drained", {}),
    ],
)
def test__member_that_is_well_or_ended_on_purpose__is_no_trouble(state: str, fields: dict[str, Any]) -> None:
    assert find_member_problems([failed(1, state, **fields), member(2)], [WORKER]) == []


@pytest.mark.parametrize(
    ("state", "fields", "is_problem"),
    [
        ("pending", {}, True),
        ("starting", {}, True),
        ("stopping", {"will_restart": True}, True),
        ("stopping", {}, False),
    ],
)
def test__agent_without_a_serving_member__is_a_problem_unless_a_person_stops_it(state, fields, is_problem) -> None:
    found = find_member_problems([member(1, state, **fields)], [WORKER])
    assert [each.symptom for each in found] == [f"does not serve since {AT}"] * is_problem


def test__missing_folder__keeps_a_member_from_its_start() -> None:
    lacking = replace(WORKER, reason="there is no directory /srv/shop")
    pending = member(1, "pending", reason="there is no directory /srv/shop; it starts when that is fixed")
    assert shown(pending, agent=lacking, width=None) == [
        "",
        f"Worker/1 cannot start since {AT}",
        "  why         there is no directory /srv/shop",
        (
            "  what to do  create or mount that directory, or correct `workingDirectory` of Worker; "
            "it then starts by itself"
        ),
        "  more        quaestor explain Worker/1",
    ]
    assert find_member_problems([member(1, "pending", reason="it is not its turn"), member(2)], [lacking]) == []


def test__member_that_is_given_up__has_the_command_that_starts_it() -> None:
    lines = shown(failed(1, "failed"), failed(2, "failed"), failed(3))
    assert "  then        quaestor start Worker/1 Worker/2" in lines
    assert f"Worker/3 failed 3 times since {SINCE}" in lines
    many = [failed(number, "failed") for number in range(1, 9)]
    assert "  then        quaestor start Worker@a1" in format_problems(
        find_member_problems(many, [WORKER], host="a1"), 80
    )


def test__long_list__names_the_marked_members_again() -> None:
    assert format_failures(TROUBLED) == "failed recently (marked !): Worker/1 and Worker/3"
    assert format_failures(ON_HOSTS) == "failed recently (marked !): Worker/1@a2 and Worker/3@a2"
    assert format_failures(SHOWN) == ""


def test__many_members_with_one_cause__are_one_trouble() -> None:
    members = [failed(number, last_failure=f"port {5160 + number} is taken by pid 7") for number in range(1, 301)]
    (trouble,) = find_member_problems(members, [WORKER])
    assert trouble.names == "Worker/1, Worker/2, Worker/3 and 297 more"


def test__many_causes__some_are_counted() -> None:
    members = [failed(number, last_failure=f"{'x' * number}Error") for number in range(1, 6)]
    assert shown(*members)[-1] == "2 more problems: quaestor top shows them first"


def test__several_hosts__members_have_their_host_and_silent_hosts_none() -> None:
    assert [each.names for each in list_problems(ON_HOSTS)] == ["Worker/2@a1", "Worker/2@a2", "Worker/3@a2"]


def test__hostile_reason__is_escaped_and_fits() -> None:
    lines = shown(*(each for each in TROUBLED.tree.members if each.member == "Worker/2"), width=40)
    assert all(line.isprintable() and measure_width(line) < 40 for line in lines)


def test__wrapped__without_a_width_is_one_line() -> None:
    assert wrap_text("one two " * 40, None, first="- ") == ["- " + "one two " * 40]


def test__advice__after_a_failure_that_is_over__has_the_remedy_and_the_log() -> None:
    back = member(1, failures=0, failed_at=NOW - 60, last_failure="killed for memory when it had 812 MB; (SIGKILL)")
    assert list_advice(back, WORKER, NOW) == [
        f"it serves again. About its last failure: {suggest_remedy('killed for memory', 'Worker')}",
        "see everything that it has written: quaestor logs Worker/1",
    ]
    assert list_advice(back, WORKER, NOW + 3600) == []


@pytest.mark.parametrize(
    ("reason", "part"),
    [
        ("port 5161 is taken by pid 77 (python), which does not serve", "(kill 77)"),
        ("OSError: [Errno 28] No space left on device", "make room"),
        ("python: can't open file '/x.py': [Errno 2] No such file or directory", "`commandLineArguments`"),
        ("Hostname Verification Check failed (connection to localhost:1)", "`hostName`"),
        ("CERTIFICATE_VERIFY_FAILED: self signed certificate (connection to localhost:1)", "`caCertificateFile`"),
        ("there is no program /usr/bin/python9, which the first line of /srv/x names", "first line"),
        ("no such file: /var/lib/worker/model.bin", "the file that the program needs"),
        ("Connection refused (connection to localhost:5161); unhealthy; exited with code 1", "runs, but nothing"),
        ("Connection refused (connection to localhost:5161); did not serve within 8 s", "`startupWaitSeconds`"),
        ("Connection refused (connection to localhost:5161); did not serve within 8 s", "`hostName`"),
        ("no answer within 5 s; did not serve within 8 s; killed by SIGKILL", "`startupWaitSeconds`"),
        ("it has not sent READY=1; did not serve within 8 s", "`startupWaitSeconds`"),
        ("GET / is answered with status 503; did not serve within 8 s", "`startupWaitSeconds`"),
        ("the command exited with code 1: Connection refused; did not serve within 8 s", "`startupWaitSeconds`"),
        ("the command exited with code 1; did not serve within 8 s", "`probeCommand`"),
        (
            "the command exited with code 127: p.sh: 2: x: not found; did not serve within 8 s",
            "program that is missing",
        ),
        ("killed by SIGKILL after 1.0 s of CPU time, and its limit is 1 s; restarted", "`cpu` in `rlimits`"),
        ("OSError: [Errno 98] Address already in use; exited with code 1", "a Unix socket's file"),
        ("OSError: [Errno 98] Address already in use; exited with code 1", "must become {Port}"),
        ("/usr/bin/env: \u2018python3 -u\u2019: No such file or directory; exited with code 127", "`env -S`"),
        ("/usr/bin/env: 'python9': No such file or directory; exited with code 127", "install that program"),
        ("did not serve within 8 s; exited with code 143 (last output: loading certificates)", "`startupWaitSeconds`"),
        ("the command exited with code 1: Connection refused; unhealthy", "`probeCommand`"),
        ("GET / is answered with status 404; did not serve within 8 s", "`probePath`"),
        ('service "Shop" is unknown to the server; did not serve within 8 s', "`serviceNames`"),
        ("the server answers in HTTP/1, not in gRPC (connection to a:1); did not serve within 8 s", "`probe: http`"),
        ("No route to host (connection to 10.0.0.7:1); did not serve within 8 s", "correct `hostName`"),
        ("port 1 is taken by pid 7 (x), which does not serve: Socket closed (connection to a:1)", "(kill 7)"),
        ("port 40001 is taken by a connection of pid 7 (curl)", "ip_local_port_range"),
        ("killed by SIGKILL (last output: connected, with a timeout and a certificate)", "probably a person"),
        ("exited with code 3 (last output: no such file yet, so it is created)", "no error was found"),
        ("run 7 failed after 2.1 s: killed by SIGSEGV", "native code"),
        ("killed by SIGXCPU", "signal(7)"),
        ("ImportError: libpq.so.5: cannot open shared object file; exited with code 1", "LD_LIBRARY_PATH"),
        ("ImportError: cannot import name 'a' from 'b'; exited with code 1", "its output has the whole error"),
        ("TypeError: unexpected keyword argument 'timeout'; exited with code 1", "its output has the whole error"),
        ("ApiError: quota exceeded; exited with code 1", "its output has the whole error"),
        ("cannot start; address already in use; exited with code 1", "other `ports`"),
        ("java.lang.OutOfMemoryError: Java heap space; exited with code 1", "-Xmx"),
        ("./run.sh: line 2: $'\\r': command not found; exited with code 127", "CRLF"),
        ("/srv/shop is not executable", "chmod +x"),
        ("there is no user 'shop' on this machine; create it", "`user`"),
        ("its process ended while no supervisor watched it", "the events"),
        ("ConnectionRefusedError: [Errno 111] Connection refused", "start the server that Worker connects to"),
        ('connection to server on socket "/srv/.s.PGSQL.5432" failed: No such file or directory', "path of its socket"),
        ("Error: connect ENOENT /run/redis.sock", "path of its socket"),
        ("connect.yml: No such file or directory", "create the file"),
        ("TimeoutError: timed out", "a server that Worker connects to"),
        ("no answer within 5 s", "hangs"),
        ("killed by SIGSEGV", "native code"),
        ("Error: Cannot find module 'express'", "packages"),
        ("Error: Cannot find module '/srv/app.js'", "`commandLineArguments`"),
        ("KeyError: {0}; exited with code 1", "its output has the whole error"),
    ],
)
def test__remedy__fits_the_reason(reason: str, part: str) -> None:
    assert part in suggest_remedy(reason, "Worker")


@pytest.mark.parametrize("word", ["directory", "folder"])
def test__remedy__is_the_same_for_the_wording_of_an_earlier_version(word: str) -> None:
    # Event files, state files and hosts of earlier versions say "folder".
    found = suggest_remedy(f"there is no {word} /srv/shop; it starts when that is fixed", "Worker")
    assert found.startswith("create or mount that directory, or correct `workingDirectory` of Worker")


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ("", 0),
        ("abc", 0),
        ("a1 a2 a3 a4 a5 a6 a7", 0),
        ("up1 Traceback Error up2 Traceback Error", 3),
        ("start up1 Traceback Error up2 Traceback Error up33 Traceback Error", 3),
        ("Error up1 x x Error up2 x x Error", 4),
    ],
)
def test__repeated_output__is_found(lines: str, expected: int) -> None:
    assert count_repeated_tail(lines.split()) == expected


def test__order__members_that_serve_again_come_last() -> None:
    back = [failed(number, "serving") for number in (1, 2)]
    found = find_member_problems([*back, failed(3, last_failure="no answer within 5 s")], [WORKER])
    assert [each.names for each in found] == ["Worker/3", "Worker/1 and Worker/2"]
    assert "  what to do" not in "\n".join(format_problems(found[1:], 80))


def test__member_of_a_waiting_agent__names_the_other_agent() -> None:
    waiting = replace(WORKER, waits_for=("Store (serving)",))
    assert describe_reason(member(1, "pending"), waiting) == "waits for Store (serving)"
    assert list_advice(member(1, "pending"), waiting, NOW) == ["see why Store is not ready: quaestor explain Store"]


@pytest.mark.parametrize(
    ("after", "reason", "expected"),
    [
        ("serving", "KeyError: 0; exited; restarted after failure 3 in a row", "restarted after failure 3 in a row: "),
        ("starting", "killed by SIGKILL; restarted", "restarted: killed by SIGKILL"),
        ("backing_off", "KeyError: 0; next try after 2 s", "KeyError: 0; next try"),
        ("serving", "cluster start", "cluster start"),
    ],
)
def test__event_of_a_restart__begins_with_it(after: str, reason: str, expected: str) -> None:
    event = Event(at=NOW, kind=EventKind.MEMBER, subject="Worker/1", before=None, after=after, reason=reason)
    assert format_event_reason(event).startswith(expected)
