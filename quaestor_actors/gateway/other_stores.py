"""Asks the other hosts about their stored requests, through their balancers."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterable
from http import HTTPStatus
from time import monotonic

import grpc

from quaestor_actors.adapters.connections.store_socket import HAND_OVER_S, Question, Reply, decode_reply
from quaestor_actors.client.service_watch import Watches
from quaestor_actors.client.waiting import wait_for_future, wait_on_loop
from quaestor_actors.core.gateway import GatewaySpec
from quaestor_actors.gateway.refusals import Refusal
from quaestor_actors.rpc.service_discovery_pb2 import AskGatewayRequest
from quaestor_actors.util import records

TIMEOUT_S = HAND_OVER_S + 1.0
MAX_QUESTIONS = 50
"""At once, for each host. Its balancer needs a thread for each."""

AWAY = "host_away"


class OtherStores:
    def __init__(self, spec: GatewaySpec, watches: Watches) -> None:
        self._spec, self._connections = spec, watches.connections
        self._room = defaultdict[str, asyncio.Semaphore](lambda: asyncio.Semaphore(MAX_QUESTIONS))

    async def ask(self, address: str, question: Question) -> Reply:
        """`address` is that of a host's balancer. Raise a `Refusal`."""
        try:
            async with asyncio.timeout(2 * TIMEOUT_S), self._room[address]:
                reply = await self._send(address, question)
        except (grpc.RpcError, TimeoutError) as error:
            cause = error.details() if isinstance(error, grpc.RpcError) else "too many questions wait for it"
            text = "a host that may have the request does not answer"
            raise Refusal(HTTPStatus.SERVICE_UNAVAILABLE, AWAY, text, f"{address}: {cause}") from error
        if reply.refusal is not None:
            raise Refusal.of(reply.refusal)
        return reply

    async def ask_all(self, addresses: Iterable[str], question: Question) -> list[Reply | Refusal]:
        async def ask(address: str) -> Reply | Refusal:
            try:
                return await self.ask(address, question)
            except Refusal as refusal:
                return refusal

        return await asyncio.gather(*map(ask, addresses))

    async def _send(self, address: str, question: Question) -> Reply:
        connection = self._connections.acquire(address)
        request = AskGatewayRequest(service=self._spec.name, question=records.dumps(question).encode())
        try:
            call = connection.channel[1].AskGateway.future(request, timeout=TIMEOUT_S)
            while not call.done():
                await wait_on_loop(wait_for_future(TIMEOUT_S, call))
            return decode_reply(call.result().reply)
        finally:
            self._connections.release(connection, monotonic())
