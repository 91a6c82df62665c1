"""Answers requests for selected lines of members' output on threads, so that the hosts actor never waits for one."""

from __future__ import annotations

import threading
from pathlib import Path

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import Mailbox, TreeActor
from quaestor_actors.actors.hosts.record_replies import answer_selection_request
from quaestor_actors.actors.messages.records import OutputReply, OutputRequest
from quaestor_actors.adapters.records import kept_secrets
from quaestor_actors.core.member.log_search import MAX_CONCURRENT_SEARCHES
from quaestor_actors.errors import QuaestorError


class OutputSearches:
    """The searches that other hosts have asked this one for."""

    def __init__(self, actor: TreeActor, runtime_directory: Path, log_directory: Path) -> None:
        """Prepare to send replies as an actor."""
        self._actor, self._runtime_directory, self._log_directory = actor, runtime_directory, log_directory
        self._running_count = 0
        self._replies = Mailbox(actor, self._send_reply)

    def start(self, request: OutputRequest, reply_to: ActorAddress) -> None:
        """Begin to answer a request, or refuse it if too many are being answered."""
        if self._running_count >= MAX_CONCURRENT_SEARCHES:
            busy = f"{MAX_CONCURRENT_SEARCHES} searches are running there; try again when one has ended"
            self._actor.send(reply_to, _build_refusal(request, busy))
            return
        secrets = kept_secrets.read_secret_values(self._runtime_directory)
        try:
            threading.Thread(
                target=lambda: self._replies.post((reply_to, self._answer(request, secrets))), daemon=True
            ).start()
        except RuntimeError as error:
            self._actor.send(reply_to, _build_refusal(request, str(error)))
        else:
            self._running_count += 1

    def _answer(self, request: OutputRequest, secrets: frozenset[str]) -> OutputReply:
        try:
            return answer_selection_request(self._log_directory, request, secrets)
        except (QuaestorError, OSError) as error:
            return _build_refusal(request, str(error))
        except Exception as error:
            self._actor.log.exception("a search has failed")
            return _build_refusal(request, f"this is a bug in quaestor: {type(error).__name__}")

    def _send_reply(self, addressed: tuple[ActorAddress, OutputReply]) -> None:
        self._running_count -= 1
        self._actor.send(*addressed)


def _build_refusal(request: OutputRequest, reason: str) -> OutputReply:
    return OutputReply(request_id=request.request_id, outputs=(), unknown=(), is_selected=True, refusal=reason)
