"""Which members the real clients call: failing ones, new ones, near ones, and those of a key.

Several clients run at the same time, each with a service of its own on the same servers.
"""

from __future__ import annotations

import subprocess
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass, field, replace
from ipaddress import ip_address
from itertools import permutations
from pathlib import Path
from typing import Any

import grpc
import pytest
from e2e.xds import xds_members
from e2e.xds.xds_callers import Caller, Callers, bootstrap_of, run_go_call
from e2e.xds.xds_members import SERVICES, Member, run_sdk_member, run_stock_member
from grpc import StatusCode
from support.grpc_servers import registration
from support.running_balancer import RunningBalancer
from testbed import namespaces
from testbed.ports import free_port
from testbed.waiting import wait_until

from quaestor_actors.adapters.balancing.balancer import LocationStatus
from quaestor_actors.adapters.xds.control_plane import XdsControlPlane
from quaestor_actors.core.balancing import ejection, traffic
from quaestor_actors.core.balancing.traffic import LocationEjected
from quaestor_actors.core.spec import ServiceSpec, XdsSpec
from quaestor_actors.core.xds.clients import XdsRejected

XDS_PORT = free_port()

EJECTION_S = 4.0
"""Two reports of a client, and as much again for a busy machine."""

Bootstrap = Callable[..., str]


@pytest.fixture(scope="module")
def bootstrap(tmp_path_factory: pytest.TempPathFactory) -> Bootstrap:
    return bootstrap_of(tmp_path_factory.mktemp("bootstrap"), hostName="127.0.0.1", xds={"port": XDS_PORT})


@pytest.fixture(params=[("python",), ("node", "envoy")], ids="+".join)
def languages(request: pytest.FixtureRequest) -> tuple[str, ...]:
    return tuple(request.param)


@dataclass
class World:
    """A balancer and its clients."""

    stack: ExitStack
    bootstrap: Bootstrap
    folder: Path
    languages: tuple[str, ...]
    callers: dict[str, Caller] = field(default_factory=dict)
    balancer: RunningBalancer = field(init=False)

    def start_balancer(self, host_name: str = "127.0.0.1", **settings: Any) -> None:
        services = tuple(ServiceSpec(name=name, **settings) for name in SERVICES)
        running = RunningBalancer(host_name=host_name, xds=XdsSpec(port=XDS_PORT), services=services)
        self.balancer = self.stack.enter_context(closing(running))

    def start_members(self, count: int, run: Callable[[], Any] = run_stock_member) -> list[Member]:
        return [self.stack.enter_context(run()) for _ in range(count)]

    def register(self, members: Iterable[Member], addresses: Iterable[str] | None = None) -> None:
        ports = [member.port for member in members]
        places = list(zip(ports, addresses or ["127.0.0.1"] * len(ports), strict=True))
        self.balancer.register(
            *(
                replace(plain, location=replace(plain.location, host_name=address))
                for service in (*self.languages, "go")
                for port, address in places
                for plain in [registration(port, service=service)]
            )
        )

    def start_callers(self) -> None:
        for language in self.languages:
            calling = Callers(self.folder).calling(language, self.bootstrap, service=language)
            self.callers[language] = self.stack.enter_context(calling)

    def wait_for(self, *members: Member) -> None:
        """Wait until just these members answer each client."""
        for caller in self.callers.values():
            caller.wait_for(*(member.port for member in members))

    def forget_answers(self) -> None:
        for caller in self.callers.values():
            caller.answers.clear()

    def collect(self, count: int) -> list[list[str]]:
        """Return the next answers of each client."""
        self.forget_answers()
        wait_until(lambda: all(len(each.answers) >= count for each in self.callers.values()), what=f"{count} calls")
        return [caller.answers[:count] for caller in self.callers.values()]

    def statuses(self, member: Member) -> list[LocationStatus]:
        """Return what the balancer knows of a member in the service of each client."""
        return [
            each
            for each in self.balancer.balancer.build_status().locations
            if each.registration.location.port == member.port
            and each.registration.location.service_name in self.languages
        ]

    def wait_for_share(self, member: Member, share: float) -> None:
        wait_until(lambda: {each.share for each in self.statuses(member)} == {share}, what=f"the share {share}")

    def wait_for_reports(self, member: Member, calls: int) -> None:
        """Wait until the balancer has heard of so many further calls of a member, from each client."""
        before = [each.errors.total_calls.ended for each in self.statuses(member)]

        def have_come() -> bool:
            now = (each.errors.total_calls.ended for each in self.statuses(member))
            return all(new >= old + calls for old, new in zip(before, now, strict=True))

        wait_until(have_come, what="reports of calls")

    def heard(self, kind: type) -> list[Any]:
        return [each for each in self.balancer.heard.items if isinstance(each, kind)]

    @property
    def errors(self) -> list[str]:
        return [error for caller in self.callers.values() for error in caller.errors]


@pytest.fixture
def world(languages: tuple[str, ...], bootstrap: Bootstrap, tmp_path: Path) -> Iterator[World]:
    with ExitStack() as stack:
        world = World(stack, bootstrap, tmp_path, languages)
        yield world
        assert world.heard(XdsRejected) == []


def part_of(member: Member, answers: Sequence[str]) -> float:
    return sum(each.endswith(str(member.port)) for each in answers) / len(answers)


@pytest.mark.parametrize(
    ("languages", "run"),
    [(("python",), run_stock_member), (("python",), run_sdk_member), (("node", "envoy"), run_sdk_member)],
    ids=["python-stock", "python-sdk", "node+envoy-sdk"],
)
def test__member_that_fails_alone__is_ejected_until_it_has_recovered(
    world: World, run: Callable[[], Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ejection, "MAX_EJECTION_S", 2.0)
    bad, *good = members = world.start_members(3, run)
    world.start_balancer()
    world.register(members)
    world.start_callers()
    world.wait_for(*members)

    for status in (StatusCode.NOT_FOUND, StatusCode.INTERNAL):
        for member in members:
            member.status = status
        world.wait_for_reports(bad, 60)
        assert world.heard(LocationEjected) == []
        # Envoy and the SDK's servers can tell the errors of a caller from those of a server.
        for each in world.statuses(bad):
            can_tell = each.counts_failures or each.registration.location.service_name == "envoy"
            assert (each.errors.total_calls.failed_calls == 0) is (can_tell and status is StatusCode.NOT_FOUND)

    for member in good:
        member.status = StatusCode.OK
    began = time.monotonic()
    world.wait_for_share(bad, 0)
    assert time.monotonic() - began < EJECTION_S
    world.wait_for(*good)

    world.forget_answers()
    wait_until(lambda: all(each.errors for each in world.callers.values()), what="the probation")
    world.wait_for(*good)
    assert all(part_of(bad, each.answers) <= 0.05 for each in world.callers.values())
    bad.status = StatusCode.OK
    world.wait_for_share(bad, 1)
    world.wait_for(*members)
    # The changes of the policy have cost no call.
    assert set(world.errors) == {f"ERROR INTERNAL {bad.port}"}


@pytest.mark.before_release
def test__equal_stock_members__take_turns_until_a_new_one_starts_slowly(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    new, *old = world.start_members(3)
    world.start_balancer(slow_start_s=1e9)
    world.register(old)
    world.start_callers()
    world.wait_for(*old)
    for language, answers in zip(world.languages, world.collect(100), strict=True):
        # Envoy draws lots among the members with the fewest running calls.
        assert language == "envoy" or Counter(answers) == {str(member.port): 50 for member in old}

    world.register([new, *old])
    wait_until(lambda: all(str(new.port) in each.answers for each in world.callers.values()), what="its first calls")
    for answers in world.collect(300):
        # A tenth of its share is one call in 21. All of it would be one in three.
        assert 0 < part_of(new, answers) < 0.2

    # Its first step is now its last one.
    monkeypatch.setattr(traffic, "SLOW_START_STEPS", 1)
    world.wait_for_share(new, 1)
    world.wait_for(new, *old)
    assert world.errors == []


@pytest.mark.before_release
def test__stock_members_with_orca__get_calls_by_their_utilization(world: World) -> None:
    slow, fast = (world.stack.enter_context(run_stock_member(utilization=each)) for each in (0.8, 0.1))
    world.start_balancer()
    world.register([slow, fast])
    world.start_callers()
    wait_until(lambda: all(0.03 < part_of(slow, each) < 0.25 for each in world.collect(100)), what="unequal parts")


@pytest.mark.long
@pytest.mark.parametrize("languages", [("envoy",)], ids="+".join)
def test__envoy__avoids_a_member_with_a_running_call(world: World) -> None:
    members = world.start_members(2)
    world.start_balancer()
    world.register(members)
    world.start_callers()
    world.wait_for(*members)
    with grpc.insecure_channel(world.callers["envoy"].target) as channel:
        held = channel.unary_unary("/Worker/Call").future(b"", metadata=(("hold", "yes"), ("service", "held")))
        (free,) = wait_until(lambda: [b for a, b in permutations(members) if ("held", "") in a.keys], what="the call")
        world.wait_for(free)
        held.cancel()


def owners_of(members: Iterable[Member], service: str) -> dict[str, set[int]]:
    """Return the ports that have seen each user; the empty one stands for calls without the key."""
    owners = defaultdict[str, set[int]](set)
    for member in members:
        for caller, user in list(member.keys):
            if caller == service:
                owners[user].add(member.port)
    return owners


@pytest.mark.before_release
def test__affinity__keeps_each_key_at_one_member_whatever_the_weights(world: World, monkeypatch) -> None:
    members = world.start_members(3, run_sdk_member)
    world.start_balancer(affinity_key="user")
    world.register(members)
    world.start_callers()
    world.wait_for(*members)
    world.collect(100)
    members[0].loads["python"].request_capacity = 40
    wait_until(lambda: all((each.weight or 0) > 20 for each in world.statuses(members[0])), what="another weight")
    world.forget_answers()
    updates, update = [], XdsControlPlane._update_weights
    monkeypatch.setattr(XdsControlPlane, "_update_weights", lambda self: updates.append(update(self)))
    wait_until(lambda: updates, what="the weights to be published")
    world.collect(100)

    for language in world.languages:
        owners = owners_of(members, language)
        assert len(owners.pop("")) == len(members)
        assert {len(ports) for ports in owners.values()} == {1}
        assert len(set.union(*owners.values())) > 1


@pytest.mark.parametrize(("retries", "attempts"), [(0, 1), (2, 3)])
@pytest.mark.parametrize("languages", [("python", "node")], ids="+".join)
def test__retries__are_limited(world: World, retries: int, attempts: int) -> None:
    (member,) = world.start_members(1)
    member.status = StatusCode.UNAVAILABLE
    world.start_balancer(xds_retries=retries)
    world.register([member])
    world.start_callers()
    wait_until(lambda: any(user == "1" for _, user in member.keys), what="the fourth call")
    assert [user for _, user in member.keys].count("0") == attempts


@pytest.mark.parametrize("languages", [()], ids=["go"])
@pytest.mark.parametrize("run", [run_stock_member, run_sdk_member], ids=["stock", "sdk"])
def test__go__accepts_the_policy_and_its_retries(world: World, run: Callable[[], Any]) -> None:
    (member,) = world.start_members(1, run)
    world.start_balancer(xds_retries=1)
    world.register([member])
    with run_go_call("go", world.bootstrap()) as call:
        assert call() == str(member.port)
    member.status = StatusCode.UNAVAILABLE
    with run_go_call("go", world.bootstrap()) as call:
        assert "Unavailable" in call()
    assert len(member.keys) == 3


@pytest.mark.before_release
def test__same_host_first__spills_over_while_the_member_there_is_full_or_fails(world: World) -> None:
    if reason := namespaces.why_not():
        pytest.skip(reason)
    stack = world.stack
    elsewhere = stack.enter_context(namespaces.run_namespace(7))
    here, there = elsewhere.gateway, str(ip_address(elsewhere.gateway) + 1)
    command = [*elsewhere.prefix, sys.executable, xds_members.__file__, there]
    process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
    assert process.stdout is not None
    near, far = stack.enter_context(run_stock_member(here)), Member(port=int(process.stdout.readline()))
    world.bootstrap = bootstrap_of(world.folder, hostName=here, xds={"port": XDS_PORT})
    world.start_balancer(here, same_host_first=True, request_capacity=2)
    world.register([near, far], [here, there])
    world.start_callers()
    world.wait_for(near)
    with run_go_call(world.languages[0], world.bootstrap(), prefix=elsewhere.prefix) as call:
        assert call() == str(far.port)

    world.forget_answers()
    with ExitStack() as holding:
        # The balancer knows of these calls only by the reports of Go.
        threads = holding.enter_context(ThreadPoolExecutor(4))
        held = [
            threads.submit(holding.enter_context(run_go_call(service, world.bootstrap(), "-H", "hold: yes")))
            for service in world.languages * 2
        ]
        world.wait_for(near, far)
        near.is_free.set()
        assert {each.result() for each in held} == {str(near.port)}
    world.wait_for(near)
    assert world.errors == []

    near.status = StatusCode.INTERNAL
    world.wait_for_share(near, 0)
    world.wait_for(far)
