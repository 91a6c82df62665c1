"""gRPC's own clients, and Envoy, without anything of ours: they are balanced, and follow what the balancer finds."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from e2e.xds.xds_callers import Caller, Callers, bootstrap_of
from support.certificates import Authority
from support.grpc_servers import NOT_SERVING, SERVING, TinyServer, load_response, registration
from support.running_balancer import RunningBalancer
from support.workers import run_worker
from testbed.ports import free_port
from testbed.proxy import run_proxy
from testbed.waiting import wait_until

from quaestor_actors.adapters.connections.tls import load_server_certificate
from quaestor_actors.core.location import ClientTls, Registration
from quaestor_actors.core.spec import BalancerSpec, ServiceSpec, XdsSpec

OF_SAMPLE_WORKER = 0
"""It answers with the time at which its load has changed, which is never."""

OTHER_HOST = re.compile("SANs from certificate|alternative name|remote connection failure")
"""What C-core, Node.js and Envoy say if the certificate is for another host."""


@pytest.fixture(scope="module")
def callers(tmp_path_factory: pytest.TempPathFactory) -> Callers:
    return Callers(tmp_path_factory.mktemp("callers"))


@dataclass
class Service:
    """Three servers, each of which answers with its port, and the settings of their balancer."""

    servers: list[TinyServer]
    tls: ClientTls | None = None
    settings: dict[str, Any] = field(default_factory=dict)
    port: int = field(default_factory=free_port)
    xds_port: int = field(default_factory=free_port)

    @property
    def ports(self) -> list[int]:
        return [server.port for server in self.servers]

    @property
    def registrations(self) -> list[Registration]:
        plain = (registration(port, use_tls=self.tls is not None) for port in self.ports)
        return [replace(each, tls=self.tls or each.tls) for each in plain]

    def balancer(self) -> RunningBalancer:
        """Start the balancer, with an empty memory."""
        balancer = RunningBalancer(port=self.port, xds=XdsSpec(port=self.xds_port), **self.settings)
        balancer.register(*self.registrations)
        return balancer


@pytest.fixture
def service() -> Iterator[Service]:
    with ExitStack() as stack:
        yield Service([stack.enter_context(_server()) for _ in range(3)])


def _server(**options: Any) -> TinyServer:
    server = TinyServer(report_load=lambda: load_response(capacity=4, ticks=server.port), **options)
    return server


@pytest.fixture(params=["python", *(pytest.param(each, marks=pytest.mark.long) for each in ("node", "c++", "envoy"))])
def language(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def caller(language: str, service: Service, callers: Callers, tmp_path: Path) -> Iterator[Caller]:
    """Yield a client that begins to call as soon as the balancer runs."""
    bootstrap = bootstrap_of(tmp_path, hostName="127.0.0.1", port=service.port, xds={"port": service.xds_port})
    with callers.calling(language, bootstrap) as caller:
        yield caller


def test__withheld_server__gets_no_calls_until_it_serves_again(service: Service, caller: Caller) -> None:
    with closing(service.balancer()):
        caller.wait_for(*service.ports)
        caller.answers.clear()
        first, *others = service.servers
        first.set("Worker", NOT_SERVING)
        caller.wait_for(*(server.port for server in others))
        first.set("Worker", SERVING)
        caller.wait_for(*service.ports)
        assert caller.errors == []


@pytest.mark.long
def test__balancer_that_restarts__costs_no_call_and_is_followed_again(service: Service, caller: Caller) -> None:
    with closing(service.balancer()):
        caller.wait_for(*service.ports)
        caller.answers.clear()
    caller.wait_for(*service.ports)
    with closing(service.balancer()):
        service.servers[0].set("Worker", NOT_SERVING)
        caller.wait_for(*service.ports[1:])
        assert caller.errors == []


@pytest.mark.long
def test__killed_server__costs_no_call(service: Service, caller: Caller) -> None:
    service.settings["services"] = (ServiceSpec(name="Worker", xds_retries=4),)
    with run_worker() as worker, closing(service.balancer()) as balancer:
        balancer.register(*service.registrations, registration(worker.port))
        caller.wait_for(*service.ports, OF_SAMPLE_WORKER)
        caller.answers.clear()
        worker.process.kill()
        caller.wait_for(*service.ports)
        assert caller.errors == []


@pytest.fixture
def ours(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


@pytest.fixture
def secured(ours: Authority) -> Iterator[Service]:
    """Yield servers that ask for a certificate."""
    certificate, key = ours.issue("localhost")
    asking = BalancerSpec(certificate=certificate, private_key_file=key, enforce_mutual_tls=True)
    presented = load_server_certificate(asking, ca_certificate_file=ours.root_file)
    assert presented is not None
    tls = ClientTls(ca_certificate_file=ours.root_file, client_certificate=ours.combine(ours.issue("balancer")))
    with ExitStack() as stack:
        servers = [stack.enter_context(_server(credentials=presented.create_credentials())) for _ in range(2)]
        yield Service(servers, tls)


def _own_files(authority: Authority) -> list[str]:
    certificate, key = authority.issue("client")
    return ["--ca-certificate", authority.root_file, "--client-certificate", certificate, "--client-key", key]


@pytest.mark.long
def test__mutual_tls__connects_clients_with_a_certificate_of_the_authority(
    language: str, secured: Service, callers: Callers, ours: Authority, tmp_path: Path
) -> None:
    balancer: dict[str, Any] = {"hostName": "localhost", "port": secured.port, "xds": {"port": secured.xds_port}}
    if language in {"python", "envoy"}:  # The others know no TLS to a control plane.
        certificate, key = ours.issue("localhost")
        balancer |= {"certificate": certificate, "privateKeyFile": key, "caCertificateFile": ours.root_file}
        secured.settings |= {"certificate": certificate, "private_key_file": key, "ca_certificate_file": ours.root_file}
        balancer["enforceMutualTls"] = secured.settings["enforce_mutual_tls"] = True
    bootstrap = partial(bootstrap_of(tmp_path, **balancer), *_own_files(ours))
    with closing(secured.balancer()), callers.calling(language, bootstrap, has_tls=True) as caller:
        caller.wait_for(*secured.ports)
        assert caller.errors == []


def test__certificate_for_another_host__is_refused(
    language: str, secured: Service, callers: Callers, ours: Authority, tmp_path: Path
) -> None:
    honest = secured.servers[0]
    certificate, key = ours.issue("elsewhere")
    presented = load_server_certificate(
        BalancerSpec(certificate=certificate, private_key_file=key), ca_certificate_file=None
    )
    assert presented is not None
    bootstrap = bootstrap_of(tmp_path, hostName="127.0.0.1", port=secured.port, xds={"port": secured.xds_port})
    with (
        _server(credentials=presented.create_credentials()) as impostor,
        run_proxy(("127.0.0.1", honest.port)) as proxy,
        closing(secured.balancer()) as balancer,
    ):
        location = registration(proxy.endpoint[1], use_tls=True)
        balancer.register(at_proxy := replace(location, tls=secured.registrations[0].tls))
        balancer.expect_offered(at_proxy)
        # The balancer keeps its connection to the honest server.
        proxy.redirect(("127.0.0.1", impostor.port))
        with callers.calling(language, partial(bootstrap, *_own_files(ours)), has_tls=True) as caller:
            wait_until(lambda: any(map(OTHER_HOST.search, caller.errors)), what="an error about the host")
            assert caller.errors == caller.answers


@pytest.mark.long
def test__certificate_of_another_authority__is_refused(secured: Service, callers: Callers, tmp_path: Path) -> None:
    (tmp_path / "others").mkdir()
    others = Authority(tmp_path / "others")
    bootstrap = bootstrap_of(tmp_path, hostName="localhost", port=secured.port, xds={"port": secured.xds_port})
    its_files = partial(bootstrap, *_own_files(others))
    with closing(secured.balancer()), callers.calling("python", its_files, has_tls=True) as caller:
        wait_until(lambda: caller.errors, what="an error")
        assert "certificate" in caller.errors[0]
        assert caller.errors == caller.answers
