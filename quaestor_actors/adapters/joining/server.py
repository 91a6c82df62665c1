"""Answers one connection of a new host, on the host that has admitted it."""

from __future__ import annotations

import socket
import time
from contextlib import closing
from ipaddress import ip_address, ip_network

from quaestor_actors.adapters.connections.port_probes import PortProber
from quaestor_actors.adapters.joining.admissions import AdmissionStore
from quaestor_actors.adapters.joining.channel import (
    KNOWN_TOKEN,
    UNKNOWN_TOKEN,
    JoinAnswerJson,
    JoinChannel,
    JoinRequestJson,
    receive_exactly,
)
from quaestor_actors.core.access.keyring import Keyring
from quaestor_actors.core.hosts.admission import TOKEN_ID_BYTES, Admission, derive_token_id
from quaestor_actors.core.spec import ClusterSpec


def answer_new_host(
    connection: socket.socket, store: AdmissionStore, spec: ClusterSpec, keyring: Keyring, *, obstacle: str
) -> str:
    """Answer the request on a blocking connection, and return what has happened, for the log.

    `spec` is the configuration in force. `obstacle` says why no host can join at the moment, or is empty.

    Raises:
        OSError: the connection has failed, or the other side does not have the token.
    """
    source, listed = connection.getpeername()[0], {(host.name, host.address) for host in spec.hosts}
    known = {derive_token_id(each.derive_secret(keyring.cookies[0])): each for each in store.read()}
    admission = known.get(receive_exactly(connection, TOKEN_ID_BYTES))
    if admission is None or (admission.host, admission.address) not in listed:
        connection.sendall(UNKNOWN_TOKEN)
        return "refused: the token is unknown"
    connection.sendall(KNOWN_TOKEN)
    channel = JoinChannel(connection, admission.derive_secret(keyring.cookies[0]), is_new_host=False)
    request: JoinRequestJson = channel.receive()
    is_allowed = any(ip_address(source) in ip_network(each) for each in spec.allowed_networks)
    refusal = admission.explain_refusal(source, is_allowed_network=is_allowed, now=time.time())
    if not refusal and not store.bind(admission, request["join_id"]):
        refusal = "the token was used already, for another directory or machine"
    if refusal or obstacle:
        remedy = f"`quaestor hosts admit {admission.host} {admission.address}` on {spec.host} prints a new one"
        channel.send({"refusal": f"{refusal}; {remedy}" if refusal else obstacle})
        return f"refused: {refusal or obstacle}"
    channel.send(_build_answer(admission, request, spec, keyring))
    more = ", and its ports were tried" if request["tries_ports"] else ""
    return f"{admission.host} has fetched the configuration and the cookie{more}"


def _build_answer(
    admission: Admission, request: JoinRequestJson, spec: ClusterSpec, keyring: Keyring
) -> JoinAnswerJson:
    assert spec.origin is not None  # noqa: S101 - only a cluster with files admits hosts
    paths = spec.origin.paths_by_name
    port_errors = []
    if request["tries_ports"]:
        with closing(PortProber(spec)) as prober:
            port_errors = [(each.port, each.error) for each in prober.wait() if each.host == admission.host]
    return {
        "cluster": spec.name,
        "host": admission.host,
        "admitting_host": spec.host,
        "files": {name: spec.origin.files[path].hex() for name, path in paths.items() if name != path},
        "external_files": [path for name, path in paths.items() if name == path],
        "digest": spec.digest,
        "release": spec.origin.release,
        "cookie": keyring.cookies[0].hex(),
        "retired": list(keyring.retired),
        "port_errors": port_errors,
    }
