"""A health watch of gRPC servers for tests."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from support.grpc_servers import Heard
from testbed.waiting import wait_until

from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.health.grpc_health import HealthReport, HealthTarget, HealthTiming, HealthWatch
from quaestor_actors.core.member.state import Health


class Watching:
    """A health watch on its own thread, which the test controls."""

    def __init__(self, timing: HealthTiming, on_report: Callable[[HealthReport[str]], None] | None = None) -> None:
        self.heard = Heard()
        self.loop = LoopThread(name="test", on_crash=self.heard.crash)
        self.loop.start()
        self.watch: HealthWatch[str] = HealthWatch(loop=self.loop, timing=timing, on_report=on_report or self.heard)

    def add(self, key: str, port: int, *services: str, **keys: Any) -> None:
        """Watch a server of this machine; `keys` are fields of HealthTarget."""
        target = HealthTarget(address=f"localhost:{port}", service_names=services, **keys)
        self.loop.post(lambda: self.watch.add(key, target))

    def remove(self, key: str) -> None:
        """Stop watching a server."""
        self.loop.post(lambda: self.watch.remove(key))

    def expect(self, health: Health, key: str = "one") -> HealthReport[str]:
        """Wait until the last report about the target has this health."""

        def last() -> HealthReport[str] | None:
            of_key = [report for report in self.heard.items if report.key == key]
            return of_key[-1] if of_key and of_key[-1].health is health else None

        report = wait_until(last, 10, f"{key} to be {health}, heard {self.heard.items}")
        assert isinstance(report, HealthReport)
        return report

    def close(self) -> None:
        """End the thread, and check that it had no errors."""
        self.loop.call(self.watch.close()).result(10)
        self.loop.stop()
        assert self.heard.crashes == []
