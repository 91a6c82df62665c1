"""A balancer seldom tries gRPC on a member that speaks something else, because the member logs each attempt."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from unittest.mock import Mock

import pytest
from support.grpc_servers import TinyServer, load_response, registration
from support.running_balancer import RunningBalancer
from support.web_members import WebMember
from testbed.ports import free_port
from testbed.waiting import PATIENCE_S, wait_until
from unit.adapters.plain_servers import CLOSE, AnswerServer, http_answer

from quaestor_actors.adapters.health import grpc_health, location_watch
from quaestor_actors.core.spec import DnsSpec, ServiceSpec


@pytest.fixture
def connect(monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Return the function that makes gRPC's connections, which remembers its calls."""
    counted = Mock(wraps=grpc_health.connect)
    monkeypatch.setattr(grpc_health, "connect", counted)
    return counted


@contextmanager
def balancer(first_pause_s: float, *, has_dns: bool = False) -> Iterator[RunningBalancer]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(grpc_health, "MIN_RECONNECT_DELAY_S", 0.005)
        patch.setattr(location_watch, "TCP_CHECK_INTERVAL_S", 0.001)
        for module in (grpc_health, location_watch):
            patch.setattr(module, "GRPC_RETRY_DELAYS_S", (first_pause_s, 600.0))
        with closing(RunningBalancer(dns=DnsSpec(port=free_port()) if has_dns else None)) as running:
            yield running


@pytest.mark.parametrize(
    ("answer", "first_pause_s", "has_dns"),
    [
        (http_answer(400), 0.001, False),
        (http_answer(400), 0.001, True),
        (b"SSH-2.0-Whatever\r\n", 0.001, False),
        (CLOSE, 60.0, False),
    ],
    ids=["http", "http with dns", "greeting", "no answer"],
)
def test__member__gets_one_attempt_while_a_static_location_gets_many(
    connect: Mock, answer: bytes, first_pause_s: float, *, has_dns: bool
) -> None:
    def attempts(server: AnswerServer) -> int:
        return sum(call.args[0][0].endswith(f":{server.port}") for call in connect.call_args_list)

    with (
        balancer(first_pause_s, has_dns=has_dns) as running,
        AnswerServer(answer, awaits_request=False, stays_open=bool(answer)) as member,
        AnswerServer(answer, awaits_request=False, stays_open=bool(answer)) as outside,
    ):
        # Another program may take the port of a static location at any time.
        running.register(registration(member.port), replace(registration(outside.port), is_static=True))
        running.expect_withheld(registration(member.port))
        wait_until(lambda: attempts(outside) > 10)
        assert attempts(member) == 1


def test__grpc_server_behind_a_proxy_that_hangs_up_at_first__is_offered() -> None:
    with balancer(0.001) as running:
        with AnswerServer(awaits_request=False) as proxy:
            one = registration(proxy.port)
            running.register(one)
            running.expect_withheld(one)
        with TinyServer(proxy.port, report_load=load_response):
            running.expect_offered(one)


def test__next_process_at_the_port__is_tried_at_once() -> None:
    with balancer(60.0) as running:
        with AnswerServer(awaits_request=False) as web:
            one = registration(web.port)
            running.register(one)
            running.expect_withheld(one)
        with TinyServer(web.port, report_load=load_response):
            successor = replace(one, incarnation=one.incarnation + 1)
            running.register(successor)
            running.expect_offered(successor)


def test__member_of_a_queue_that_is_slow_on_its_first_connection__is_not_taken_for_a_busy_grpc_server() -> None:
    class Cold(WebMember):
        def finish_request(self, *request):
            if self.connections == 1:
                self.released.wait(PATIENCE_S)
            super().finish_request(*request)

    service = ServiceSpec(name="Worker", has_queue=True)
    with closing(RunningBalancer(services=(service,), response_timeout_s=0.4)) as running, closing(Cold()) as member:
        running.register(one := registration(member.port))
        running.expect_offered(one)
