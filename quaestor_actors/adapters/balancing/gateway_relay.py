"""Serves `AskGateway`, which carries a question about a stored request from another host's gateway to this host's.

The gateway's own port may listen on loopback only, and has no TLS.
"""

from __future__ import annotations

import sys
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import grpc

from quaestor_actors.adapters.balancing.methods import UNDECODABLE_REQUEST_DETAILS, refuse_undecodable
from quaestor_actors.adapters.connections.store_socket import (
    HAND_OVER_S,
    MAX_QUESTION_BYTES,
    OF_OTHER_HOSTS,
    Question,
    StoreSocket,
)
from quaestor_actors.rpc.service_discovery_pb2 import AskGatewayResponse
from quaestor_actors.util import records

MAX_QUESTIONS = 200
"""At once. Each takes a thread."""
RECHECK_S = 0.1


class GatewayRelay:
    def __init__(self, directory: Path | None) -> None:
        self._directory, self._room = directory, threading.Semaphore(MAX_QUESTIONS)

    def ask(self, request: Any, context: grpc.ServicerContext) -> AskGatewayResponse:
        refuse_undecodable(request, context)
        if (question := _parse(request.question)) is None:
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, UNDECODABLE_REQUEST_DETAILS)
        if not self._room.acquire(blocking=False):
            context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, f"{MAX_QUESTIONS} questions wait for a gateway already")
        try:
            reply = self._pass_on(request.service, question)
        finally:
            self._room.release()
        if reply is None:
            context.abort(grpc.StatusCode.UNAVAILABLE, "no gateway of this host has the service's stored requests")
        return AskGatewayResponse(reply=reply)

    def _pass_on(self, service: str, question: Question) -> bytes | None:
        owner, until = self._directory and StoreSocket(self._directory, service), time.monotonic() + HAND_OVER_S
        while owner and owner.path.exists() and time.monotonic() < until:
            with suppress(OSError):
                return owner.ask(question)
            time.sleep(RECHECK_S)
        return None


def _parse(text: bytes) -> Question | None:
    """Return None for what no gateway of another host would ask."""
    with suppress(*records.DAMAGED):
        question = records.loads(Question, text)
        if question.verb in OF_OTHER_HOSTS and len(text) <= MAX_QUESTION_BYTES and 0 <= question.offset < sys.maxsize:
            return question
    return None
