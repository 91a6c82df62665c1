"""Asks the other hosts about their stored requests, through their balancers."""

from __future__ import annotations

import asyncio
import math
import secrets
from http import HTTPStatus
from time import monotonic

import grpc

from quaestor_actors.adapters.connections.store_socket import HAND_OVER_S, Question, Reply, Verb, decode_reply
from quaestor_actors.client.service_watch import Watches
from quaestor_actors.client.waiting import wait_for_future, wait_on_loop
from quaestor_actors.core.gateway import GatewaySpec
from quaestor_actors.core.stored_requests import StoredRequest
from quaestor_actors.gateway.refusals import Refusal
from quaestor_actors.rpc.service_discovery_pb2 import AskGatewayRequest
from quaestor_actors.util import records

TIMEOUT_S = HAND_OVER_S + 1.0
SILENCE_S = 30.0
"""For so long after a host has let a question time out, new requests do not wait for it."""

_AWAY = "host_away"


class OtherStores:
    def __init__(self, spec: GatewaySpec, watches: Watches) -> None:
        self._spec, self._connections = spec, watches.connections
        self._silent_until = dict.fromkeys(spec.other_balancers, -math.inf)

    async def ask(self, address: str, question: Question) -> Reply:
        """`address` is that of a host's balancer. Raise a `Refusal`."""
        connection = self._connections.acquire(address)
        request = AskGatewayRequest(service=self._spec.name, question=records.dumps(question).encode())
        try:
            call = connection.channel[1].AskGateway.future(request, timeout=TIMEOUT_S)
            while not call.done():
                await wait_on_loop(wait_for_future(TIMEOUT_S, call))
            reply = decode_reply(call.result().reply)
        except grpc.RpcError as error:
            if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
                self._silent_until[address] = monotonic() + SILENCE_S
            text = "the host that has the request does not answer"
            raise Refusal(HTTPStatus.SERVICE_UNAVAILABLE, _AWAY, text, f"{address}: {error.details()}") from error
        finally:
            self._connections.release(connection, monotonic())
        self._silent_until[address] = -math.inf
        if reply.refusal is not None:
            raise Refusal.of(reply.refusal)
        return reply

    async def claim(self, request: StoredRequest, last_claim: str) -> Reply | None:
        """Return the request that another host has for the same key, or else tell all that this host will have one.

        A host that does not answer holds the request up only if it has made the `last_claim` for the key.
        """
        claim = f"{self._spec.balancer} {secrets.token_hex(4)}"
        question = Question(verb=Verb.CLAIM, key=request.key, proof=request.proof, claim=claim)
        claimant = last_claim.partition(" ")[0]

        async def ask(address: str) -> Reply | Refusal:
            try:
                return await self.ask(address, question)
            except Refusal as refusal:
                return Reply() if refusal.code == _AWAY and address != claimant else refusal

        asked = (at for at, until in self._silent_until.items() if at == claimant or monotonic() >= until)
        replies = await asyncio.gather(*map(ask, asked))
        found = next((each for each in replies if isinstance(each, Reply) and each.request is not None), None)
        if found is None and (refusal := next((each for each in replies if isinstance(each, Refusal)), None)):
            raise refusal
        return found
