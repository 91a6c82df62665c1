"""Explains in one line why a gRPC call failed, and what to do about it."""

from __future__ import annotations

import grpc

from quaestor_actors.core.diagnosis.other_protocol import describe_other_protocol
from quaestor_actors.operations.queries.server_access import GrpcConnectionOptions
from quaestor_actors.operations.views.text import escape_unprintable

_MAX_MESSAGE_CHARS = 200

_EXPLANATIONS = {
    "Hostname Verification": "its certificate is for another name; give that name with --server-name",
    "Peer name": "its certificate is for another name; give that name with --server-name",
    "certificate has expired": "its certificate has expired, by this machine's clock",
    "certificate is not yet valid": "its certificate is not valid yet, by this machine's clock",
    "CERTIFICATE_VERIFY_FAILED": "its certificate is not trusted; name its CA certificate with --ca-certificate",
    "WRONG_VERSION_NUMBER": "it does not speak TLS; leave out --tls",
    "Connection refused": "Connection refused; nothing listens there: is the server started, and is this its port?",
    "Domain name not found": "there is no such host; is its name right?",
    "DNS resolution failed": "its name is not resolved; is it right, and does the name server answer?",
}
"""By a part of gRPC's text. The first one that matches counts."""


def explain_rpc_error(error: grpc.RpcError, *, address: str, access: GrpcConnectionOptions, service: str) -> str:
    """Return the cause of a failed call, and the remedy. `service` is the full name of the gRPC service."""
    code, details = error.code(), error.details() or ""
    match code:
        case grpc.StatusCode.DEADLINE_EXCEEDED:
            return (
                f"no answer from {address} within {access.timeout_s:g} s: the server hangs or is busy, or packets "
                "are lost; --timeout gives it more time"
            )
        case grpc.StatusCode.UNIMPLEMENTED:
            return f"the server at {address} does not implement {service}: is it the right address?"
        case grpc.StatusCode.UNAVAILABLE:
            return f"no connection to {address}: {_explain_unavailable(details, access)}"
        case _:
            return f"the server at {address} answers with {code.name}: {shorten_message(details)}"


def shorten_message(details: str) -> str:
    """Return the message of a server as one short printable line."""
    text = escape_unprintable(" ".join(details.split())) or "no reason given"
    return text if len(text) <= _MAX_MESSAGE_CHARS else f"{text[:_MAX_MESSAGE_CHARS]}..."


def _explain_unavailable(details: str, access: GrpcConnectionOptions) -> str:
    for sign, known in _EXPLANATIONS.items():
        if sign in details:
            return known
    if protocol := describe_other_protocol(details):
        return f"{protocol}; is this its port for gRPC{'' if access.use_tls else ', and does it need --tls'}?"
    # gRPC's text is a chain of causes; people can act on the last one.
    cause = shorten_message(details.rsplit(": ", maxsplit=1)[-1]).rstrip(".")
    if not access.use_tls:
        return f"{cause}; if it speaks TLS, add --tls"
    if access.client_certificate is None:
        return f"{cause}; it may demand a --client-certificate"
    return f"{cause}; it may not trust the client certificate"
