"""A helper program that reads an etcd's disk usage and its unprotected addresses.

It is a separate program because a process that has used gRPC must not fork. It reads a pickled `StoreSpec` with its
`EtcdQuotaSettings` from its input, and writes the pickled result of `observe_etcd`.
"""

from __future__ import annotations

import asyncio
import logging
import os
import pickle
import ssl
import sys
from collections.abc import Mapping
from contextlib import aclosing
from dataclasses import replace
from ipaddress import ip_address
from typing import Any

import grpc

from quaestor_actors.adapters.etcd.connection import open_connection
from quaestor_actors.adapters.etcd.pages import fetch_page
from quaestor_actors.adapters.etcd.space import DatabaseSizeReader
from quaestor_actors.adapters.etcd.stubs import etcdrpc
from quaestor_actors.adapters.machine.tcp_sockets import list_listening_sockets
from quaestor_actors.core.etcd.agent import EtcdQuotaSettings
from quaestor_actors.core.etcd.exposure import EtcdUrl, parse_url
from quaestor_actors.core.etcd.space import DatabaseSpace
from quaestor_actors.core.location import ClientTls, is_loopback, join_address
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.core.store import StoreError
from quaestor_actors.util.ports import resolve_addresses

PROBE_TIMEOUT_S = 2.0


async def observe_etcd(
    store: StoreSpec, rules: EtcdQuotaSettings | None
) -> tuple[tuple[str, ...], DatabaseSpace | None]:
    """Return the non-loopback addresses at which an etcd answers anyone. With `rules`, also return its space."""
    if rules is None:
        return await _find_open_addresses(store, os.environ), None
    async with aclosing(DatabaseSizeReader([store], rules, environ=os.environ)) as reader:
        addresses, space = await asyncio.gather(_find_open_addresses(store, os.environ), reader.read())
    return addresses, space


async def _find_open_addresses(spec: StoreSpec, environ: Mapping[str, str]) -> tuple[str, ...]:
    """Probe the endpoints, and the advertised addresses of the members."""
    clients = {EtcdUrl(host, port, spec.use_tls) for host, port in spec.endpoints}
    peers: set[EtcdUrl] = set()
    asked = tuple(clients)
    request = etcdrpc.MemberListRequest()
    lists = await asyncio.gather(
        *(_call_once(spec, url.address, environ, lambda each: each.cluster.MemberList, request) for url in asked)
    )
    for endpoint, answer in zip(asked, lists, strict=True):
        for member in () if answer is None else answer.members:
            # A server may listen on all addresses, and advertise only loopback.
            host = endpoint.host if answer.header.member_id == member.ID else None
            clients.update(_parse_urls(member.clientURLs, host))
            peers.update(_parse_urls(member.peerURLs, host))
    found = await asyncio.gather(*(_probe_client_port(spec, url) for url in clients), *map(_probe_peer_port, peers))
    return tuple(sorted(set(filter(None, found))))


def _parse_urls(texts: list[str], host: str | None) -> list[EtcdUrl]:
    """Parse an etcd member's URLs, with `host` in place of loopback and wildcard addresses.

    Without a `host`, such URLs are left out.
    """
    urls = [url for url in map(parse_url, texts) if url is not None]
    own = [url for url in urls if is_loopback(url.host) or url.host in {"0.0.0.0", "::"}]  # noqa: S104 - only compared
    return [*(url for url in urls if url not in own), *(url._replace(host=host) for url in own if host is not None)]


async def _probe_client_port(spec: StoreSpec, url: EtcdUrl) -> str | None:
    if (address := _find_external(url)) is None:
        return None
    tls = ClientTls(ca_certificate_file=spec.tls.ca_certificate_file)
    anonymous = replace(spec, use_tls=url.use_tls, tls=tls, user=None, password_file=None)
    request = etcdrpc.RangeRequest(key=b"quaestor/", count_only=True, serializable=True)
    answer = await _call_once(anonymous, url.address, {}, lambda each: each.kv.Range, request)
    return None if answer is None else address


async def _probe_peer_port(url: EtcdUrl) -> str | None:
    if (address := _find_external(url)) is None:
        return None
    tls = None
    if url.use_tls:
        # The servers may have a CA of their own. Nothing is sent, and the content of the answer is not used.
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    try:
        # This port may keep the connection open after its answer.
        page = await fetch_page(url.address, "/members", tls=tls, timeout_s=PROBE_TIMEOUT_S, max_bytes=0)
    except OSError:
        return None
    return None if page is None else address


def _find_external(url: EtcdUrl) -> str | None:
    """Return the address at which other machines can reach a URL's socket, or None if none is known."""
    try:
        if not all(is_loopback(address) for _, address in resolve_addresses(url.host)):
            return url.address
        wide = [each.address for each in list_listening_sockets(url.port) if ip_address(each.address).is_unspecified]
    except OSError:
        return None
    return join_address(wide[0], url.port) if wide else None


async def _call_once(spec: StoreSpec, address: str, environ: Mapping[str, str], find_rpc: Any, request: Any) -> Any:
    """Make one etcd call on a new connection, and return the answer, or None if it is refused or missing."""
    try:
        connection = open_connection(spec, address, environ, timeout_s=PROBE_TIMEOUT_S, log=logging.getLogger("etcd"))
        try:
            return await connection.call_unary(find_rpc(connection), request)
        finally:
            await connection.close("it has answered")
    except TimeoutError, grpc.aio.AioRpcError, StoreError:
        return None


if __name__ == "__main__":
    pickle.dump(asyncio.run(observe_etcd(*pickle.load(sys.stdin.buffer))), sys.stdout.buffer)  # noqa: S301 - from its parent
