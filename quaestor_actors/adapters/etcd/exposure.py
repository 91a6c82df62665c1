"""Finds the network addresses at which a running etcd answers without a certificate or password.

Loopback addresses do not count.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections.abc import Mapping
from dataclasses import replace
from ipaddress import ip_address
from typing import Any

import grpc

from quaestor_actors.adapters.etcd.connection import open_connection
from quaestor_actors.adapters.etcd.pages import fetch_page
from quaestor_actors.adapters.etcd.stubs import etcdrpc
from quaestor_actors.adapters.machine.tcp_sockets import list_listening_sockets
from quaestor_actors.core.etcd.exposure import EtcdUrl, parse_url
from quaestor_actors.core.location import ClientTls, is_loopback, join_address
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.core.store import StoreError
from quaestor_actors.util.ports import resolve_addresses

PROBE_TIMEOUT_S = 2.0


async def probe_unprotected_addresses(spec: StoreSpec, environ: Mapping[str, str]) -> tuple[str, ...]:
    """Return the addresses of an etcd that anybody can use without credentials.

    The endpoints and the advertised addresses of its members are probed.

    Args:
        spec: the etcd.
        environ: has the user and the password of a store that names none.
    """
    clients = {EtcdUrl(host, port, spec.use_tls) for host, port in spec.endpoints}
    peers: set[EtcdUrl] = set()
    asked = tuple(clients)
    lists = await asyncio.gather(*(_list_members(spec, each.address, environ) for each in asked))
    for endpoint, answer in zip(asked, lists, strict=True):
        for member in () if answer is None else answer.members:
            # A server may listen on all addresses, and advertise only loopback.
            host = endpoint.host if answer.header.member_id == member.ID else None
            clients.update(_parse_urls(member.clientURLs, host))
            peers.update(_parse_urls(member.peerURLs, host))
    found = await asyncio.gather(*(_probe_client_port(spec, url) for url in clients), *map(_probe_peer_port, peers))
    return tuple(sorted(set(filter(None, found))))


async def _list_members(spec: StoreSpec, address: str, environ: Mapping[str, str]) -> Any:
    return await _call_once(spec, address, environ, lambda each: each.cluster.MemberList, etcdrpc.MemberListRequest())


def _parse_urls(texts: list[str], host: str | None) -> list[EtcdUrl]:
    """Parse an etcd member's URLs, with `host` in place of loopback and wildcard addresses.

    Without a `host`, such URLs are left out.
    """
    urls = [url for url in map(parse_url, texts) if url is not None]
    own = [url for url in urls if is_loopback(url.host) or url.host in {"0.0.0.0", "::"}]  # noqa: S104 - only compared
    return [*(url for url in urls if url not in own), *(url._replace(host=host) for url in own if host is not None)]


async def _probe_client_port(spec: StoreSpec, url: EtcdUrl) -> str | None:
    if (address := _find_external_address(url)) is None:
        return None
    ca_only_tls = ClientTls(ca_certificate_file=spec.tls.ca_certificate_file)
    anonymous = replace(spec, use_tls=url.use_tls, tls=ca_only_tls, user=None, password_file=None)
    request = etcdrpc.RangeRequest(key=b"quaestor/", count_only=True, serializable=True)
    answer = await _call_once(anonymous, url.address, {}, lambda each: each.kv.Range, request)
    return None if answer is None else address


async def _probe_peer_port(url: EtcdUrl) -> str | None:
    if (address := _find_external_address(url)) is None:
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


def _find_external_address(url: EtcdUrl) -> str | None:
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
    except (TimeoutError, grpc.aio.AioRpcError, StoreError):
        return None
