"""Certificates and keys in all usual file forms: gRPC, Python's TLS and `quaestor check` accept the same ones."""

from __future__ import annotations

import ssl
from collections.abc import Callable
from pathlib import Path

import grpc
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from grpc_health.v1 import health_pb2, health_pb2_grpc
from support.certificates import Authority, private_pem
from support.grpc_servers import SERVING, TinyServer
from support.pem_forms import FORMS

from quaestor_actors.adapters.connections.tls import (
    load_channel_credentials,
    load_client_context,
    load_server_certificate,
)
from quaestor_actors.core.spec import BalancerSpec
from quaestor_actors.util.pem import PemProblem, UnusablePemError, parse_ca_bundle, parse_certificate_with_key

DEADLINE_S = 10.0


@pytest.fixture
def ours(tmp_path: Path) -> Authority:
    return Authority(tmp_path, is_strict=True)


def written(folder: Path, name: str, content: bytes) -> str:
    (folder / name).write_bytes(content)
    return str(folder / name)


@pytest.mark.parametrize("form", FORMS.values(), ids=FORMS)
def test__any_form__connects_both_sides_with_mutual_tls(
    tmp_path: Path, ours: Authority, form: Callable[[bytes], bytes]
) -> None:
    certificate, key = (Path(file).read_bytes() for file in ours.issue("localhost", file_name="one"))
    # If there are two certificates, the second one is needed, too.
    both = written(tmp_path, "both.pem", form(key + certificate + ours.root_pem))
    chain = written(tmp_path, "chain.pem", form(certificate + ours.root_pem))
    secret = written(tmp_path, "secret.pem", form(key))
    stranger = Path(ours.issue("stranger")[0]).read_bytes()
    roots = written(tmp_path, "roots.pem", form(stranger + ours.root_pem))
    spec = BalancerSpec(certificate=chain, private_key_file=secret, enforce_mutual_tls=True)
    presented = load_server_certificate(spec, ca_certificate_file=roots)
    assert presented is not None
    credentials = load_channel_credentials(ca_certificate_file=roots, client_certificate=both)
    options = (("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0))
    with (
        TinyServer(credentials=presented.create_credentials()) as server,
        grpc.secure_channel(f"localhost:{server.port}", credentials, options) as channel,
    ):
        stub = health_pb2_grpc.HealthStub(channel)
        assert stub.Check(health_pb2.HealthCheckRequest(), timeout=DEADLINE_S).status == SERVING
    context = load_client_context(ca_certificate_file=roots, client_certificate=chain, client_private_key_file=secret)
    assert len(context.get_ca_certs()) == 1


@pytest.mark.parametrize("kind", [PrivateFormat.PKCS8, PrivateFormat.TraditionalOpenSSL], ids=["PKCS8", "own form"])
@pytest.mark.parametrize("is_rsa", [False, True], ids=["curve", "RSA"])
def test__keys_of_every_kind__are_found_among_other_blocks(
    ours: Authority, *, is_rsa: bool, kind: PrivateFormat
) -> None:
    key = rsa.generate_private_key(65537, 2048) if is_rsa else ec.generate_private_key(ec.SECP256R1())
    certificate = Path(ours.issue("localhost", key=key)[0]).read_bytes()
    secret = key.private_bytes(Encoding.PEM, kind, NoEncryption())
    # `openssl ecparam -genkey` writes the curve first.
    parameters = b"-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n"
    identity = parse_certificate_with_key(certificate, parameters + secret)
    assert identity.key == private_pem(key)
    assert identity.chain == certificate
    der = key.private_bytes(Encoding.DER, kind, NoEncryption())
    assert parse_certificate_with_key(ssl.PEM_cert_to_DER_cert(certificate.decode()), der) == identity
    assert b"PRIVATE" not in repr(identity).encode()


def test__chain_in_another_order__is_sorted_to_begin_with_the_server_s_certificate(
    tmp_path: Path, ours: Authority
) -> None:
    certificate, key = (Path(file).read_bytes() for file in ours.issue("localhost"))
    other = Authority(tmp_path, file_name="other.pem").root_pem
    identity = parse_certificate_with_key(other + ours.root_pem + certificate + certificate, key)
    assert x509.load_pem_x509_certificates(identity.chain)[0] == identity.certificate
    assert identity.chain == certificate + other + ours.root_pem


def test__trusted_certificate__is_used_without_its_trust_settings(ours: Authority) -> None:
    der = ssl.PEM_cert_to_DER_cert(ours.root_pem.decode())
    # The additions of `openssl x509 -trustout -addtrust serverAuth`.
    trusted = der + bytes.fromhex("300c300a06082b06010505070301")
    pem = ssl.DER_cert_to_PEM_cert(trusted).replace("CERTIFICATE", "TRUSTED CERTIFICATE").encode()
    assert parse_ca_bundle(pem).pem == ours.root_pem


def test__half_of_a_file__is_refused(ours: Authority) -> None:
    certificate, key = (Path(file).read_bytes() for file in ours.issue("localhost"))
    whole = certificate + ours.root_pem
    for end in (len(certificate) + 40, len(whole) - 10):
        with pytest.raises(UnusablePemError) as caught:
            parse_certificate_with_key(whole[:end], key)
        assert caught.value.problem is PemProblem.NO_CERTIFICATE
        with pytest.raises(ValueError, match="without an end"):
            parse_ca_bundle(whole[:end])


def test__key_with_a_password__does_not_count_as_a_key(ours: Authority) -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    certificate = Path(ours.issue("localhost", key=key)[0]).read_bytes()
    old_form = b"-----BEGIN EC PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nAAAA\n"
    for secret in (private_pem(key, password=b"open sesame"), old_form + b"-----END EC PRIVATE KEY-----\n"):
        with pytest.raises(UnusablePemError) as caught:
            parse_certificate_with_key(certificate + secret, certificate + secret)
        assert caught.value.problem is PemProblem.NO_KEY
