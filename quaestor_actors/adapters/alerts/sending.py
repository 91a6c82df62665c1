"""Sends each message in a process of its own, so that no name service, server or program can hold up others.

The process is forked: it runs the code that was loaded, also after an upgrade of the package. It reads the secrets
itself, so they are in no other process, in no argument and in no variable.
"""

from __future__ import annotations

import json
import os
import select
import signal
from collections.abc import Mapping
from dataclasses import asdict
from typing import NoReturn, TextIO

from quaestor_actors.adapters.alerts.mail import send
from quaestor_actors.adapters.alerts.outcome import NotSentError, Outcome
from quaestor_actors.adapters.alerts.program import run
from quaestor_actors.adapters.alerts.webhook import list_secrets, post
from quaestor_actors.core.alerts.message import Message
from quaestor_actors.core.alerts.placeholders import secrets_in
from quaestor_actors.core.secrets.masking import Masker
from quaestor_actors.core.secrets.secret_values import select_credentials
from quaestor_actors.core.spec import ReceiverSpec
from quaestor_actors.util import bounded, system_calls
from quaestor_actors.util.secret_file import REPLACED, describe_failure, read_secret_file

DEADLINE_S = 30.0
"""For one attempt. The process and all that it has started are killed then."""
_LONGEST_PROBLEM = 300


class Sending:
    """An attempt to send a message."""

    def __init__(self, receiver: ReceiverSpec, message: Message) -> None:
        """Start the process. The caller waits until `pidfd` is readable, or until the deadline.

        Raises:
            OSError: it cannot be started.
        """
        # A pipe can be full or broken, and a full disk is a reason for a message.
        self._answer = os.fdopen(system_calls.memfd_create("answer"), "w+")
        self._pid = os.fork()
        if self._pid == 0:
            _run(receiver, message, self._answer)
        self.pidfd = system_calls.pidfd_open(self._pid)

    def end(self) -> Outcome:
        """Return what became of it. If it still runs, it is killed, with all that it has started."""
        is_late = not select.select([self.pidfd], [], [], 0)[0]
        if is_late:
            os.killpg(self._pid, signal.SIGKILL)
        # Even a killed process may wait for a file system.
        reaping = bounded.Call(os.waitpid, self._pid, 0)
        status = reaping.result()[1] if reaping.wait(bounded.PATIENCE_S if is_late else DEADLINE_S) else 0
        os.close(self.pidfd)
        with self._answer as answer:
            answer.seek(0)
            try:
                return Outcome(**json.load(answer))
            except ValueError:
                code = os.waitstatus_to_exitcode(status)
                how = f"not done within {DEADLINE_S:g} s" if is_late else f"its process exited with code {code}"
                return Outcome(problem=how)


def _run(receiver: ReceiverSpec, message: Message, answer: TextIO) -> NoReturn:
    """Send a message, write down what became of it, and end the process."""
    code = 1
    try:
        os.setsid()
        # Nobody else ends it if its parent is killed.
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        signal.alarm(round(DEADLINE_S))
        # The descriptors of an actor are its own: a listening socket would keep its port.
        os.closerange(3, answer.fileno())
        os.closerange(answer.fileno() + 1, os.sysconf("SC_OPEN_MAX"))
        json.dump(asdict(_send(receiver, message)), answer)
        answer.flush()
        code = 0
    finally:
        os._exit(code)


def _send(receiver: ReceiverSpec, message: Message) -> Outcome:
    path, secrets, warnings = receiver.secrets_file, dict[str, str](), list[str]()
    if path is not None:
        try:
            file = read_secret_file(path, REPLACED)
            secrets, warnings = secrets_in(file.content), list(file.warnings)
        except OSError as error:
            return Outcome(problem=describe_failure(path, error))
        except ValueError as error:
            return Outcome(problem=f"{path}: {error}")
    try:
        remark = _clean(_send_with(receiver, message, secrets), receiver, secrets)
        return Outcome(remark="; ".join(filter(None, (remark, *warnings))))
    except KeyError as error:
        return Outcome(problem=f"{path} has no secret {error.args[0]}")
    except (NotSentError, ValueError) as error:
        return Outcome(problem=_clean(str(error), receiver, secrets), wait_s=getattr(error, "wait_s", 0.0))


def _send_with(receiver: ReceiverSpec, message: Message, secrets: Mapping[str, str]) -> str:
    """Send a message; return what was wrong although it has arrived."""
    if receiver.webhook is not None:
        post(receiver.webhook, message, secrets)
    elif receiver.mail is not None:
        return send(receiver.mail, message, secrets)
    else:
        run(receiver.program, message)
    return ""


def _clean(problem: str, receiver: ReceiverSpec, secrets: Mapping[str, str]) -> str:
    """Return a problem as one short line without secrets. A server or a program may repeat whatever it has got."""
    if not problem:
        return ""
    # A program inherits the environment, and the address of a proxy may have a password.
    hidden = [*secrets.values(), *select_credentials(os.environ.items(), receiver.program[1:])]
    hidden += () if receiver.webhook is None else list_secrets(receiver.webhook, secrets)
    problem = Masker(hidden).mask(problem)
    line = " ".join("".join(each if each.isprintable() else " " for each in problem).split())
    return line[:_LONGEST_PROBLEM]
