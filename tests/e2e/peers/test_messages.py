"""Members on one machine send each other messages."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from opentelemetry import trace
from support.programs import one_daemon, running
from testbed.groups import Groups
from testbed.waiting import wait_until

from quaestor_actors.cluster import Cluster, ClusterError, MessageError, NoAnswerError, Sender, inbox
from quaestor_actors.cluster.view import EMPTY_VIEW

TRACED = trace.SpanContext(trace_id=1, span_id=2, is_remote=False, trace_flags=trace.TraceFlags(1))


@pytest.fixture(scope="module", autouse=True)
def groups(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Groups]:
    with one_daemon(tmp_path_factory.mktemp("messages")) as found:
        yield found


def echo(message: Any, _: Sender) -> Any:
    return message


class Counting:
    """Answers when it may, and counts the messages."""

    def __init__(self) -> None:
        self.begun, self.may_end = threading.Semaphore(0), threading.Event()
        self.messages: list[tuple[Any, str, bool]] = []

    def __call__(self, message: Any, sender: Sender) -> Any:
        self.messages.append((message, sender.message_id, sender.is_repeat))
        self.begun.release()
        self.may_end.wait()
        return len(self.messages)


@pytest.mark.parametrize("message", [None, 0, "ä\n\ud800", {"a": [1.5, None]}, b"", bytes(range(256)), "x" * 900_000])
def test__a_message_and_its_answer_arrive_as_they_were_sent(message: Any) -> None:
    with Cluster("echo", "a") as first, Cluster("echo", "b", on_message=echo):
        assert first.ask("b", message) == message


def test__deeply_nested_messages_harm_nobody() -> None:
    message: Any = 1
    for _ in range(200):
        message = [message]
    with Cluster("deep", "a", on_message=echo) as first:
        assert first.ask("a", message) == message
        for _ in range(100_000):
            message = [message]
        with pytest.raises(RecursionError, match="a message must be JSON"):
            first.ask("a", message)


def test__a_member_gets_the_sender_and_answers_each_thread() -> None:
    def answer(message: Any, sender: Sender) -> Any:
        return [message, sender.identifier, sender.metadata, sender.is_repeat]

    with Cluster("many", "a", metadata={"x": 1}) as first, Cluster("many", "b", on_message=answer):
        with ThreadPoolExecutor(40) as pool:
            answers = list(pool.map(lambda number: first.ask("b", number, timeout_s=60), range(400)))
        assert answers == [[number, "a", {"x": 1}, False] for number in range(400)]


def test__a_member_may_ask_itself_and_others_while_it_answers() -> None:
    def first_answers(message: int, _: Sender) -> int:
        return message and 1 + first.ask("b", message - 1, timeout_s=60)

    with Cluster("nested", "a") as first, Cluster("nested", "b") as second:
        first.on_message(first_answers)
        second.on_message(lambda message, _: second.ask("a", message, timeout_s=60))
        # More messages than threads, each of which waits for another one.
        with ThreadPoolExecutor(15) as pool:
            assert list(pool.map(lambda _: second.ask("a", 5, timeout_s=60), range(15))) == [5] * 15


def test__each_failure_is_one_error_that_says_why() -> None:
    def answer(message: Any, _: Sender) -> Any:
        if message == "exit":
            raise SystemExit("enough")
        return {"error": 1 / 0 if message == "error" else 0, "set": {1}, "long": "x" * 1_000_001}[message]

    reasons = {
        "error": "b has failed: ZeroDivisionError: division by zero",
        "exit": "b has failed: SystemExit: enough",
        "set": "b has failed: TypeError: a message must be JSON: .*set",
        "long": "b has failed: ValueError: the message has 1,000,003 bytes, and at most 1,000,000 are possible",
    }
    with Cluster("failing", "a") as first, Cluster("failing", "b", on_message=answer) as second:
        for message, reason in reasons.items():
            with pytest.raises(MessageError, match=reason):
                first.ask("b", message)
        with pytest.raises(MessageError, match="failing has no member c; it has a, b"):
            first.ask("c", 1)
        with pytest.raises(TypeError, match="a message must be JSON"):
            first.ask("b", {1})
        with pytest.raises(ValueError, match="send larger things in parts"):
            first.ask("b", b"x" * 1_000_001)
        second.leave()
        with pytest.raises(ClusterError, match="has left"):
            second.ask("a", 1)


def test__messages_wait_for_the_function_that_handles_them() -> None:
    with Cluster("late", "a") as first, Cluster("late", "b") as second, ThreadPoolExecutor(1) as pool:
        wait_until(lambda: len(first.members()) == 2)
        waiting = pool.submit(first.ask, "b", "early")
        first.tell("b", "told")
        with pytest.raises(NoAnswerError, match=r"b has not answered within 0.2 s"):
            first.ask("b", "too early", timeout_s=0.2)
        heard: list[Any] = []
        second.on_message(lambda message, _: heard.append(message) or message)
        assert waiting.result() == "early"
        wait_until(lambda: sorted(heard) == ["early", "told"])


def test__all_others_get_what_one_tells_all() -> None:
    heard: list[tuple[str, Any]] = []
    names = ("a", "b", "c")
    members = [Cluster("told", name, on_message=lambda m, _, name=name: heard.append((name, m))) for name in names]
    wait_until(lambda: all(len(each.members()) == len(names) for each in members))
    members[0].tell_all("all")
    members[0].tell("b", b"one")
    wait_until(lambda: sorted(heard, key=str) == [("b", "all"), ("b", b"one"), ("c", "all")])
    for each in members:
        each.leave()


def test__a_message_is_handled_once_although_the_daemon_ends_twice(groups: Groups) -> None:
    answer = Counting()
    with Cluster("killed", "a") as first, Cluster("killed", "b", on_message=answer), ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(first.ask, "b", 1, timeout_s=60)
        answer.begun.acquire()
        for _ in range(2):
            daemon = groups.daemon()
            os.kill(daemon, signal.SIGKILL)
            wait_until(lambda daemon=daemon: groups.daemon() != daemon)
        answer.may_end.set()
        assert waiting.result() == 1
        assert first.ask("b", 2) == 2
    assert [message for message, _, _ in answer.messages] == [1, 2]


MEMBER = """
    import sys, threading
    from quaestor_actors.cluster import Cluster
    def answer(message, sender):
        print(message, sender.message_id, sender.is_repeat)
        if message == "wait":
            threading.Event().wait()
    cluster = Cluster(sys.argv[1], sys.argv[2], on_message=answer, lease_s=2)
    print("joined")
    input()
"""


def test__a_later_member_of_the_same_name_does_not_get_what_the_former_may_have_handled() -> None:
    with (
        Cluster("successors", "a", lease_s=2) as first,
        ThreadPoolExecutor(1) as pool,
        running(MEMBER, "successors", "b") as former,
    ):
        assert former.line() == "joined"
        waiting = pool.submit(first.ask, "b", "wait", timeout_s=60)
        assert str(former.line()).startswith("wait")
        with running(MEMBER, "successors", "b") as later:
            # It waits for the name.
            former.process.kill()
            assert later.line() == "joined"
            with pytest.raises(NoAnswerError, match="has ended, and may have handled the message"):
                waiting.result()
            assert first.ask("b", "next") is None
            assert str(later.line()).startswith("next")


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP])
def test__the_next_leader_gets_the_question_that_the_lost_one_has_not_answered(fault: signal.Signals) -> None:
    group = f"led-{fault.name}"
    answer = Counting()
    answer.may_end.set()
    with running(MEMBER, group, "a") as leader:
        assert leader.line() == "joined"
        with Cluster(group, "b", on_message=answer, lease_s=2) as second, ThreadPoolExecutor(1) as pool:
            waiting = pool.submit(second.ask_leader, "wait", timeout_s=60)
            words = str(leader.line()).split()
            leader.signal(fault)
            assert waiting.result() == 1
            assert answer.messages == [("wait", words[1], True)]
            assert words[2] == "False"


def test__a_paused_leader_refuses_what_the_next_one_has_answered() -> None:
    answer = Counting()
    answer.may_end.set()
    with (
        running(MEMBER, "refusing", "a") as leader,
        Cluster("refusing", "b", on_message=answer, lease_s=2) as second,
    ):
        assert leader.line() == "joined"
        wait_until(lambda: second.get_leader_info() is not None)
        leader.signal(signal.SIGSTOP)
        assert second.ask_leader("asked", timeout_s=60) == 1
        leader.signal(signal.SIGCONT)
        # The question has reached it, too, and would be printed first.
        assert second.ask("a", "next", timeout_s=60) is None
        assert str(leader.line()).startswith("next")


@pytest.mark.long
def test__a_silent_member_delays_nobody_else_and_costs_little(groups: Groups) -> None:
    with running(MEMBER, "silent", "b") as silent, Cluster("silent", "a", on_message=echo) as first:
        assert silent.line() == "joined"
        silent.signal(signal.SIGSTOP)
        with ThreadPoolExecutor(30) as pool:
            waiting = [pool.submit(first.ask, "b", "x" * 900_000, timeout_s=4) for _ in range(30)]
            for number in range(50):
                assert first.ask("a", number, timeout_s=60) == number
            reasons = {type(each.exception()) for each in waiting}
        assert reasons <= {NoAnswerError, MessageError}
        status = Path(f"/proc/{groups.daemon()}/status").read_text()
        assert int(status.partition("VmHWM:")[2].split()[0]) < 400_000


def test__a_program_ends_although_messages_are_handled() -> None:
    text = """
        import threading
        from quaestor_actors.cluster import Cluster
        cluster = Cluster("ending", "b")
        begun = threading.Semaphore(0)
        @cluster.on_message
        def answer(message, sender):
            begun.release()
            threading.Event().wait()
        print("joined")
        begun.acquire()
        if input() == "leave":
            cluster.leave()
            print("left")
    """
    for way in ("leave", "end"):
        with running(text) as program, Cluster("ending", "a") as first, ThreadPoolExecutor(1) as pool:
            assert program.line() == "joined"
            waiting = pool.submit(first.ask, "b", 1, timeout_s=60)
            program.say(way)
            assert program.end() == (0, "")
            with pytest.raises(NoAnswerError, match="b has ended, and may have handled the message or not"):
                waiting.result()


def test__too_many_messages_for_a_slow_member_fail_until_it_has_handled_some(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(inbox, "MAX_QUEUED_BYTES", 1_000_000)
    begun, may_end = threading.Event(), threading.Event()

    def answer(message: Any, _: Sender) -> int:
        begun.set()
        may_end.wait()
        return len(message)

    with Cluster("flooded", "a") as first, Cluster("flooded", "b", on_message=answer):
        wait_until(lambda: len(first.members()) == 2)
        for _ in range(2):
            first.tell("b", "x" * 900_000)
        begun.wait()
        wait_until(lambda: "too many messages wait for b" in failure_of(first))
        may_end.set()
        wait_until(lambda: not failure_of(first))


def failure_of(member: Cluster) -> str:
    """Return why `b` does not answer; empty: it does."""
    try:
        member.ask("b", "x", timeout_s=0.5)
    except MessageError as error:
        return str(error)
    return ""


def test__answers_are_kept_only_as_long_as_their_questions_may_come_again(monkeypatch: pytest.MonkeyPatch) -> None:
    class Membership:
        identifier, current_term, view = "b", None, EMPTY_VIEW

        def set_handler(self, handler: Any) -> None:
            self.take = handler

        def post(self, message: Any) -> None:
            posted.append(message["answer"])

    now, posted = [100.0], []
    monkeypatch.setattr(inbox, "read_boot_clock", lambda: now[0])
    monkeypatch.setattr(inbox, "MAX_CACHED_BYTES", 25)
    membership, handled = Membership(), []
    box = inbox.Inbox(membership, handled.append)  # type: ignore[arg-type]
    box.open()

    def come(key: str, *, until: float, asked_at: float = 100.0, **fields: Any) -> Any:
        """Have a question arrive, and answer it if it is new; return what was sent, or None."""
        before = len(handled), len(posted)
        letter = {"key": key, "sender": "a", "until": until, "timeout_s": until - asked_at, "body": "1"}
        membership.take({"to_leader": False, "is_repeat": False, **letter, **fields})
        if len(handled) > before[0]:
            box.answer(handled[-1], "x" * 10)
            return "handled"
        return posted[-1].get("reason") or posted[-1]["body"] if len(posted) > before[1] else None

    assert come("long", until=1000) == "handled"
    assert come("long", until=1000, is_repeat=True) == '"xxxxxxxxxx"'
    assert come("short", until=110) == "handled"
    # There is room for two answers, and the oldest one is given up. Its message is still known.
    assert come("third", until=110) == "handled"
    assert come("long", until=1000, is_repeat=True) == "the message was handled, and its answer is not kept any more"
    now[0] = 114
    assert come("short", until=110, is_repeat=True) == '"xxxxxxxxxx"'
    now[0] = 116
    # Nobody waits any more, so a late copy is not handled, and nothing has to be remembered.
    assert come("short", until=110, is_repeat=True) is None
    assert come("fourth", until=110) is None
    assert come("older", until=200, asked_at=99, is_repeat=True).startswith("the member that was b has ended")
    assert come("older-too", until=200, asked_at=99) == "handled"


def test__a_member_continues_the_trace_of_the_sender() -> None:
    def answer(_message: Any, _sender: Sender) -> str:
        return trace.format_trace_id(trace.get_current_span().get_span_context().trace_id)

    with Cluster("traced", "a") as first, Cluster("traced", "b", on_message=answer):
        with trace.use_span(trace.NonRecordingSpan(TRACED)):
            assert first.ask("b", None) == trace.format_trace_id(TRACED.trace_id)
        assert first.ask("b", None) == trace.format_trace_id(0)
