"""The messages about gRPC servers that do not answer."""

from __future__ import annotations

import grpc
import pytest

from quaestor_actors.operations.queries.grpc_failure import explain_rpc_error
from quaestor_actors.operations.queries.server_access import GrpcConnectionOptions

PLAIN = GrpcConnectionOptions(timeout_s=5.0)
TLS = GrpcConnectionOptions(timeout_s=5.0, use_tls=True)
LOGIN = GrpcConnectionOptions(timeout_s=5.0, use_tls=True, client_certificate="c.pem")


def said(code: grpc.StatusCode, details: str | None, access: GrpcConnectionOptions = PLAIN) -> str:
    """Return the message about a failed call."""
    error = grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata(), details=details)
    sentence = explain_rpc_error(error, address="a:1", access=access, service="some.Service")
    assert sentence.isprintable()
    return sentence


# These are the texts of gRPC 1.85.
@pytest.mark.parametrize(
    ("details", "access", "sentence"),
    [
        (
            (
                "failed to connect to all addresses; last error: UNKNOWN: ipv4:127.0.0.1:1: "
                "Failed to connect to remote host: Connection refused"
            ),
            PLAIN,
            "Connection refused; nothing listens there: is the server started, and is this its port?",
        ),
        (
            (
                "DNS resolution failed for a:1: C-ares status is not ARES_SUCCESS qtype=A name=a is_balancer=0: "
                "Domain name not found]"
            ),
            PLAIN,
            "there is no such host; is its name right?",
        ),
        (
            "DNS resolution failed for a:1: Timeout while contacting DNS servers",
            PLAIN,
            "its name is not resolved; is it right, and does the name server answer?",
        ),
        ("Socket closed", PLAIN, "Socket closed; if it speaks TLS, add --tls"),
        ("Socket closed", TLS, "Socket closed; it may demand a --client-certificate"),
        ("Socket closed", LOGIN, "Socket closed; it may not trust the client certificate"),
        (
            (
                "Ssl handshake failed (TSI_PROTOCOL_FAILURE): SSL_ERROR_SSL: error:1000007d:SSL routines:"
                "OPENSSL_internal:CERTIFICATE_VERIFY_FAILED: self signed certificate"
            ),
            TLS,
            "its certificate is not trusted; name its CA certificate with --ca-certificate",
        ),
        (
            "last error: UNKNOWN: ipv4:127.0.0.1:1: Hostname Verification Check failed.",
            TLS,
            "its certificate is for another name; give that name with --server-name",
        ),
        (
            "Ssl handshake failed: SSL routines:OPENSSL_internal:WRONG_VERSION_NUMBER: OK",
            TLS,
            "it does not speak TLS; leave out --tls",
        ),
    ],
)
def test__no_connection__names_cause_and_remedy(details: str, access: GrpcConnectionOptions, sentence: str) -> None:
    assert said(grpc.StatusCode.UNAVAILABLE, details, access) == f"no connection to a:1: {sentence}"


def test__too_slow__names_the_deadline() -> None:
    assert "within 5 s" in said(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded")


def test__not_implemented__names_the_service() -> None:
    assert "does not implement some.Service" in said(grpc.StatusCode.UNIMPLEMENTED, "Method not found!")


def test__other_error__is_quoted_shortened_and_escaped() -> None:
    assert (
        said(grpc.StatusCode.INTERNAL, "no\n\x1b[2J good")
        == "the server at a:1 answers with INTERNAL: no \\x1b[2J good"
    )
    assert said(grpc.StatusCode.UNKNOWN, None).endswith("UNKNOWN: no reason given")
    assert len(said(grpc.StatusCode.UNKNOWN, "x" * 10_000)) < 300
