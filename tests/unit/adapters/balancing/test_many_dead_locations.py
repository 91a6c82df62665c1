"""A registry with thousands of dead locations: the balancer still answers."""

from __future__ import annotations

import socket
import time
from contextlib import closing

from support.running_balancer import RunningBalancer
from testbed.waiting import wait_until

from quaestor_actors.core.location import Location, Registration


def test__thousands_of_dead_locations__clients_still_get_answers() -> None:
    with socket.socket() as silent, closing(RunningBalancer()) as balancer:
        # No process listens on this port, on any address of this machine.
        silent.bind(("127.0.0.1", 0))
        port = silent.getsockname()[1]
        balancer.register()
        wait_until(lambda: balancer.all() == [], what="the first view")
        hosts = [f"127.1.{number // 250}.{number % 250 + 1}" for number in range(2000)]
        dead = [Location(service_name="Dead", host_name=host, port=port) for host in hosts]
        balancer.register(*(Registration(location=each) for each in dead))
        slowest_s, until = 0.0, time.monotonic() + 2.0
        while (began := time.monotonic()) < until:
            balancer.all()
            slowest_s = max(slowest_s, time.monotonic() - began)
        assert slowest_s < 5.0
