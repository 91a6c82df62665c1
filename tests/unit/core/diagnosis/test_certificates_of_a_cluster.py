"""The certificates that a cluster presents, found in its specification."""

from __future__ import annotations

from quaestor_actors.core.diagnosis.certificates import list_certificates
from quaestor_actors.core.location import ClientTls
from quaestor_actors.core.spec import ApiSpec, BalancerSpec, ClusterSpec, StoreSpec


def test__certificates__of_the_servers_and_of_the_cluster_as_a_client() -> None:
    spec = ClusterSpec(
        name="demo",
        balancer=BalancerSpec(certificate="/balancer.pem", private_key_file="/balancer.key"),
        api=ApiSpec(port=1, certificate="/api.pem", private_key_file="/api.key"),
        stores=(StoreSpec(endpoints=(("a1", 2379),), tls=ClientTls(client_certificate="/both.pem")),),
    )
    assert list_certificates(spec) == (
        ("/api.pem", "/api.key"),
        ("/balancer.pem", "/balancer.key"),
        ("/both.pem", "/both.pem"),
    )


def test__cluster_without_tls__has_none() -> None:
    assert list_certificates(ClusterSpec(name="demo", balancer=BalancerSpec(), api=ApiSpec(port=1))) == ()
