"""Lists the files of the TLS certificates that a cluster presents as a server or as a client."""

from __future__ import annotations

from typing import NamedTuple

from quaestor_actors.core.spec import ClusterSpec


class CertificateFiles(NamedTuple):
    """The absolute paths of a certificate's files in PEM form."""

    chain_file: str
    key_file: str
    """The certificate's own file, if that contains the key."""


def list_certificates(spec: ClusterSpec) -> tuple[CertificateFiles, ...]:
    """Return those of the balancer, of the API, and of the cluster as a client of services and of etcd."""
    tls = [each.tls for each in spec.agents if each.tls.client_certificate] + [store.tls for store in spec.stores]
    pairs = {(each.client_certificate, each.client_private_key_file) for each in tls}
    pairs |= {(each.certificate, each.private_key_file) for each in (spec.balancer, spec.api) if each is not None}
    return tuple(sorted(CertificateFiles(chain, key or chain) for chain, key in pairs if chain is not None))
