"""`EtcdStore` with simulated servers: its own code runs, and the test answers each call."""

from __future__ import annotations

import logging
from collections.abc import Callable, Generator
from dataclasses import dataclass
from typing import Any

import grpc

from quaestor_actors.adapters.etcd.store import EtcdStore
from quaestor_actors.adapters.etcd.stubs import etcdrpc
from quaestor_actors.core.spec import StoreSpec

SERVERS = ("s1", "s2", "s3")

NO_ANSWER = grpc.aio.AioRpcError(grpc.StatusCode.DEADLINE_EXCEEDED, grpc.aio.Metadata(), grpc.aio.Metadata())


@dataclass(frozen=True, slots=True)
class Call:
    """A call to a server. The code that drives the coroutine sends the answer into it."""

    server: str
    request: Any
    timeout_s: float

    def __await__(self) -> Generator[Call, Any, Any]:
        return (yield self)


class SimConnection:
    """A connection to one server, with the calls that keeping a lease alive needs."""

    is_local = False

    def __init__(self, address: str, on_close: Callable[[], None]) -> None:
        self.address, self._on_close = address, on_close
        self.kv = self.lease = self.cluster = self
        self.Range = self.LeaseKeepAlive = self.MemberList = None

    async def call_unary(self, _rpc: None, request: Any, *, timeout_s: float) -> Any:
        return await Call(self.address.partition(":")[0], request, timeout_s)

    read_first_from_stream = call_unary

    async def close(self, _reason: str) -> None:
        self._on_close()


class SimEtcdStore(EtcdStore):
    """An `EtcdStore` whose endpoints are simulated servers."""

    def __init__(self, *, keep_alive_timeout_s: float, on_close: Callable[[], None], has_others: bool = True) -> None:
        spec = StoreSpec(endpoints=tuple((server, 1) for server in SERVERS))
        log = logging.getLogger("simulated")
        super().__init__(spec, environ={}, log=log, keep_alive_timeout_s=keep_alive_timeout_s)
        self._on_close = on_close
        self._has_other_members = has_others

    @property
    def server(self) -> str:
        return self.address.partition(":")[0]

    def leave(self) -> None:
        """Go to the next server, because another kind of call has failed."""
        self._connection = None
        self._failover_count += 1
        self._on_close()

    def _ensure_connection(self) -> Any:
        if self._connection is None:
            self._connection = SimConnection(self.address, self._on_close)  # type: ignore[assignment]
        return self._connection


def kept(lease: int, ttl_s: float, term: int) -> Any:
    """Return the answer to a keep-alive; time 0: there is no such lease."""
    return etcdrpc.LeaseKeepAliveResponse(ID=lease, TTL=int(ttl_s), header=etcdrpc.ResponseHeader(raft_term=term))


def members(*numbers: int, of: int, term: int) -> Any:
    """Return a member's list of members."""
    header = etcdrpc.ResponseHeader(member_id=of, raft_term=term)
    return etcdrpc.MemberListResponse(header=header, members=[etcdrpc.Member(ID=number) for number in numbers])


def read(term: int) -> Any:
    """Return the answer to a linearizable read."""
    return etcdrpc.RangeResponse(header=etcdrpc.ResponseHeader(raft_term=term))
