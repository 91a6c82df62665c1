"""`Balancers.slot` of either kind, with a real balancer and servers that speak no gRPC."""

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext
from urllib.request import urlopen

import grpc
import pytest
from support.running_balancer import RunningBalancer
from support.web_members import WebPool, build_question
from testbed.ports import free_port
from testbed.waiting import PATIENCE_S, wait_until

from quaestor_actors.client import Balancers, DiscoveryTimeoutError, QueueError, aio
from quaestor_actors.core.spec import ServiceSpec


@pytest.fixture
def pool():
    with WebPool() as pool, Balancers([pool.address]) as pool.balancers:
        yield pool


def test__block__gets_an_address__and_holds_its_slot_beyond_the_timeout(pool):
    def call():
        with pool.balancers.slot("Worker", timeout=PATIENCE_S) as address, urlopen(f"http://{address}/") as answer:
            return json.load(answer)["port"]

    assert call() == pool.members[0].port
    with ThreadPoolExecutor() as threads:
        with pool.balancers.slot("Worker", timeout=1) as address:
            with pytest.raises(QueueError) as caught, pool.balancers.slot("Worker", timeout=1.5):
                pytest.fail("the member has one slot")
            waiting = threads.submit(call)
            pool.expect_waiting(1)
        assert address == f"localhost:{waiting.result()}"
    assert caught.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
    pool.expect_results(answered=3, expired_waiting=1)


@pytest.mark.parametrize(
    ("error", "failed", "result"),
    [
        (ValueError, None, "failed"),
        (ValueError, False, "answered"),
        (None, True, "failed"),
        (KeyboardInterrupt, None, "cancelled"),
    ],
)
def test__end_of_the_block__is_the_result_of_the_call(pool, error, failed, result):
    slot = pool.balancers.slot("Worker")
    with pytest.raises(error) if error else nullcontext(), slot:
        slot.failed = failed
        if error:
            raise error
    pool.expect_results(**{result: 1})


def test__asyncio__waits_without_blocking__and_a_cancelled_task_loses_its_place(pool):
    async def use(balancers, name, **options):
        async with balancers.slot("Worker", **options):
            served.append(name)

    async def main():
        async with aio.Balancers([pool.address]) as balancers:
            async with balancers.slot("Worker"):
                tasks = []
                for name in ("background", "cancelled", "usual"):
                    tasks.append(asyncio.create_task(use(balancers, name, background=name == "background")))
                    await asyncio.to_thread(pool.expect_waiting, len(tasks))
                tasks.pop(1).cancel()
                await asyncio.to_thread(pool.expect_waiting, 2)
            await asyncio.gather(*tasks)
            await asyncio.to_thread(pool.expect_results, answered=3, cancelled=1)

    served = []
    asyncio.run(main())
    assert served == ["usual", "background"]


def test__slot__keeps_balancers_that_nobody_else_has(pool):
    with Balancers([pool.address]).slot("Worker", timeout=PATIENCE_S) as address:
        assert address == f"localhost:{pool.members[0].port}"


def test__service_without_a_queue__is_refused_with_the_remedy(pool):
    with pytest.raises(QueueError, match="set `queue: true`") as caught, pool.balancers.slot("Other"):
        pytest.fail("there is no member")
    assert caught.value.code() is grpc.StatusCode.FAILED_PRECONDITION


def test__no_balancer_within_the_timeout__says_so():
    balancers = Balancers([f"127.0.0.1:{free_port()}"])
    with balancers, pytest.raises(DiscoveryTimeoutError), balancers.slot("Worker", timeout=0.3):
        pytest.fail("there is no member")


def test__balancer_without_the_list_of_etcd__lets_a_call_wait_for_a_member_that_rests():
    spec = ServiceSpec(name="Worker", has_queue=True)
    with closing(RunningBalancer(services=(spec,))) as running, Balancers([f"127.0.0.1:{running.port}"]) as balancers:
        running.balancer.change_registrations(added=(), removed=())
        question = build_question(is_on_demand=True, resting=1)
        running.balancer.ask_pools(question)
        with ThreadPoolExecutor() as threads:
            threads.submit(balancers.slot("Worker", timeout=PATIENCE_S).__enter__)
            try:
                wait_until(lambda: running.balancer.ask_pools(question)[0].wanted, what="the wish for a member")
            finally:
                balancers.close()


def test__request_that_times_out_in_the_block__leaves_the_slot_taken__until_the_member_has_a_new_process(pool):
    with pool.balancers.slot("Worker"):
        pass
    with pytest.raises(OSError, match="timed out"), pool.balancers.slot("Worker") as address:
        urlopen(f"http://{address}/hold", timeout=0.1)
    with pytest.raises(QueueError), pool.balancers.slot("Worker", timeout=0.3):
        pytest.fail("the member still works")
    pool.replace_blocked()
    with pool.balancers.slot("Worker", timeout=PATIENCE_S):
        pool.expect_results(answered=1, expired_running=1, expired_waiting=1)
