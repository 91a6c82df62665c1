"""Delivers each alert in a process of its own, so that one slow delivery cannot hold up the others.

A name service, a server or a program may be what is slow.

The process is forked: it runs the code that was loaded, also after an upgrade of the package. It reads the secrets
itself, so they are in no other process, in no argument and in no variable.
"""

from __future__ import annotations

import os
import select
import signal
from collections.abc import Mapping
from dataclasses import replace
from typing import NoReturn, TextIO

from quaestor_actors.adapters.alerts.mail import send_mail
from quaestor_actors.adapters.alerts.program import run_program
from quaestor_actors.adapters.alerts.webhook import list_secrets, post_to_webhook
from quaestor_actors.core.alerts.delivery import DeliveryOutcome, NotSentError
from quaestor_actors.core.alerts.message import AlertMessage
from quaestor_actors.core.alerts.placeholders import parse_secrets
from quaestor_actors.core.secrets.masking import SecretMasker
from quaestor_actors.core.secrets.secret_values import select_credentials
from quaestor_actors.core.spec import ReceiverSpec
from quaestor_actors.util import bounded, records, system_calls
from quaestor_actors.util.secret_file import RELOADED_SECRET_FILE_RULES, describe_read_error, read_secret_file

DELIVERY_ATTEMPT_TIMEOUT_S = 30.0
"""After this time, the sending process and all that it has started are killed."""
_MAX_PROBLEM_LENGTH = 300


class DeliveryAttempt:
    def __init__(self, receiver: ReceiverSpec, message: AlertMessage) -> None:
        """Fork, or raise `OSError`. The caller waits until `pidfd` is readable, or until the deadline."""
        # A pipe can be full or broken, and a full disk is a reason for a message.
        self._result_file = os.fdopen(system_calls.memfd_create("answer"), "w+")
        self._pid = os.fork()
        if self._pid == 0:
            _deliver_and_exit(receiver, message, self._result_file)
        self.pidfd = system_calls.pidfd_open(self._pid)

    def finish(self) -> DeliveryOutcome:
        """Return the outcome of the delivery, after killing the process and its children if it still runs."""
        is_late = not select.select([self.pidfd], [], [], 0)[0]
        if is_late:
            os.killpg(self._pid, signal.SIGKILL)
        # Even a killed process may wait for a file system.
        reaping = bounded.BackgroundCall(os.waitpid, self._pid, 0)
        status = (
            reaping.get_result()[1]
            if reaping.wait(bounded.CALL_TIMEOUT_S if is_late else DELIVERY_ATTEMPT_TIMEOUT_S)
            else 0
        )
        os.close(self.pidfd)
        with self._result_file as answer:
            answer.seek(0)
            try:
                return records.loads(DeliveryOutcome, answer.read())
            except ValueError:
                code = os.waitstatus_to_exitcode(status)
                how = (
                    f"not done within {DELIVERY_ATTEMPT_TIMEOUT_S:g} s"
                    if is_late
                    else f"its process exited with code {code}"
                )
                return DeliveryOutcome(problem=how)


def _deliver_and_exit(receiver: ReceiverSpec, message: AlertMessage, answer: TextIO) -> NoReturn:
    code = 1
    try:
        os.setsid()
        # Nobody else ends it if its parent is killed.
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        signal.alarm(round(DELIVERY_ATTEMPT_TIMEOUT_S))
        # The descriptors of an actor are its own: a listening socket would keep its port.
        os.closerange(3, answer.fileno())
        os.closerange(answer.fileno() + 1, os.sysconf("SC_OPEN_MAX"))
        answer.write(records.dumps(_deliver(receiver, message)))
        answer.flush()
        code = 0
    finally:
        os._exit(code)


def _deliver(receiver: ReceiverSpec, message: AlertMessage) -> DeliveryOutcome:
    path, secrets, warnings = receiver.secrets_file, dict[str, str](), list[str]()
    if path is not None:
        try:
            file = read_secret_file(path, RELOADED_SECRET_FILE_RULES)
            secrets, warnings = parse_secrets(file.content), list(file.warnings)
        except OSError as error:
            return DeliveryOutcome(problem=describe_read_error(path, error))
        except ValueError as error:
            return DeliveryOutcome(problem=f"{path}: {error}")
    try:
        remark = _sanitize(_send(receiver, message, secrets), receiver, secrets)
        return DeliveryOutcome(remark="; ".join(filter(None, (remark, *warnings))))
    except KeyError as error:
        return DeliveryOutcome(problem=f"{path} has no secret {error.args[0]}")
    except NotSentError as error:
        return replace(error.outcome, problem=_sanitize(str(error), receiver, secrets))
    except ValueError as error:
        return DeliveryOutcome(problem=_sanitize(str(error), receiver, secrets))


def _send(receiver: ReceiverSpec, message: AlertMessage, secrets: Mapping[str, str]) -> str:
    """Return any warning about the delivery."""
    if receiver.webhook is not None:
        post_to_webhook(receiver.webhook, message, secrets)
    elif receiver.mail is not None:
        return send_mail(receiver.mail, message, secrets)
    else:
        run_program(receiver.program, message)
    return ""


def _sanitize(problem: str, receiver: ReceiverSpec, secrets: Mapping[str, str]) -> str:
    """Make it one short line, with secrets masked. A server or a program may repeat whatever it was sent."""
    if not problem:
        return ""
    # A program inherits the environment, and the address of a proxy may have a password.
    hidden = [*secrets.values(), *select_credentials(os.environ.items(), receiver.program[1:])]
    hidden += () if receiver.webhook is None else list_secrets(receiver.webhook, secrets)
    problem = SecretMasker(hidden).mask(problem)
    line = " ".join("".join(each if each.isprintable() else " " for each in problem).split())
    return line[:_MAX_PROBLEM_LENGTH]
