"""The pool of `make run` under two competing clients and faults. Its workers take one call at a time."""

import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections import Counter

import pytest
from e2e.pool.worker_logs import EXAMPLE, MEMBERS, read_runs
from testbed.cluster import Cluster
from testbed.ports import free_port
from testbed.waiting import PATIENCE_S, wait_until

PLACES = ("seahorses", "elephants")
THREADS = 4
"""Those of each client, by its default."""
TILES = 40
"""Those of a picture. A client begins the next picture when all have ended."""


class Pool:
    def __init__(self, directory):
        shutil.copytree(EXAMPLE, directory, dirs_exist_ok=True)
        self.cluster = Cluster(directory, worker_ports=(), balancer_port=free_port(), name="tiles")
        self.edit("port: 5150", f"port: {self.cluster.balancer_port}")
        self.edit("api: {port: 5180}", "")
        self.clients = {}

    def edit(self, old, new):
        file = self.cluster.directory / "quaestor.cluster.config.yml"
        assert old in file.read_text()
        file.write_text(file.read_text().replace(old, new))

    def start_client(self, place, *options):
        command = [sys.executable, "client.py", place, f"--balancer=127.0.0.1:{self.cluster.balancer_port}", *options]
        with (self.cluster.directory / f"{place}.out").open("w") as output:
            self.clients[place] = subprocess.Popen(command, cwd=self.cluster.directory, stderr=output)

    def stop_client(self, place):
        """It finishes the calls that it has made."""
        self.clients[place].send_signal(signal.SIGINT)
        assert self.clients[place].wait(2 * PATIENCE_S) == 0
        del self.clients[place]

    def read_results(self, place):
        """Return the error of each call of a client, which is empty if the call was answered."""
        output = (self.cluster.directory / f"{place}.out").read_text()
        return dict(re.findall(r"(?m)^(?:done|lost) ([^\s:]+)(.*)\n", output))

    def wait_for_calls(self, count):
        """Wait until each client has ended so many further calls."""
        goals = {place: len(self.read_results(place)) + count for place in self.clients}
        wait_until(lambda: all(len(self.read_results(each)) >= goals[each] for each in goals), what="further calls")

    def list_pids(self):
        return {self.cluster.wait_for_member(each, "serving")["pid"] for each in MEMBERS}

    def read_begun(self):
        return {run.tile for run in read_runs(self.cluster)}

    def expect_all_at_work(self):
        """Wait until each member has done a further call. One whose slot was left taken would get none."""
        pids, begun = self.list_pids(), self.read_begun()
        wait_until(
            lambda: pids <= {run.pid for run in read_runs(self.cluster) if run.has_ended and run.tile not in begun},
            what="a further call at each member",
        )

    def finish(self, *, may_miss=0):
        """Stop clients and workers, so that the logs are complete. Return the runs, and the errors by their tiles."""
        for place in list(self.clients):
            self.stop_client(place)
        (service,) = self.cluster.status()["services"]
        assert self.cluster.stop() == 0
        runs, errors = read_runs(self.cluster), {}
        for place in PLACES:
            results = self.read_results(place)
            assert results.keys() == {f"{place}/{number}" for number in range(len(results))}, "a call has no result"
            errors |= {tile: error for tile, error in results.items() if error}
            assert results.keys() - errors.keys() <= {run.tile for run in runs if run.has_ended}
        calls, made = service["calls"], sum(len(self.read_results(place)) for place in PLACES)
        assert sum(calls.values()) - calls["answered"] == len(errors)
        assert made - may_miss <= sum(calls.values()) <= made
        return runs, errors


@pytest.fixture
def pool(tmp_path):
    pool = Pool(tmp_path)
    try:
        pool.cluster.launch()
        pool.cluster.wait_for_output("offered")
        yield pool
    finally:
        for client in pool.clients.values():
            client.kill()
            client.wait()
        pool.cluster.clean_up()


@pytest.fixture
def busy(pool):
    for place in PLACES:
        pool.start_client(place)
    pool.wait_for_calls(1)
    return pool


def list_repeated(runs):
    return {tile for tile, count in Counter(run.tile for run in runs).items() if count > 1}


def test__killed_workers__lose_no_call__and_none_gets_two_at_once(busy):
    def list_cut(pids):
        return {run.tile for run in read_runs(busy.cluster) if run.pid in pids and not run.has_ended}

    killed = set()
    # A kill can fall between two calls.
    for member in MEMBERS * 3:
        killed.add(pid := busy.cluster.member(member)["pid"])
        wait_until(lambda pid=pid: list_cut({pid}), what="a call at the member")
        os.kill(pid, signal.SIGKILL)
        wait_until(lambda: not killed & busy.list_pids(), what="a replacement")
        # A call that loses a second worker is not repeated, because it may be the cause.
        wait_until(
            lambda: list_cut(killed) <= {run.tile for run in read_runs(busy.cluster) if run.has_ended},
            what="the cut call to end elsewhere",
        )
        busy.expect_all_at_work()
        if len(list_cut(killed)) >= 2:
            break
    runs, errors = busy.finish()
    assert errors == {}
    assert [run for run in runs if run.beside] == []
    assert len(list_cut(killed)) >= 2
    assert list_cut(killed) <= list_repeated(runs) <= {run.tile for run in runs if run.pid in killed}


def test__killed_balancers__lose_no_call__and_both_clients_return_to_one_queue(busy):
    def count_waiting():
        return sum(queue["waiting"] for queue in busy.cluster.status()["queues"])

    pids = busy.list_pids()
    for _ in range(2):
        pid = busy.cluster.actor_pid("balancer")
        os.kill(pid, signal.SIGKILL)
        wait_until(lambda pid=pid: busy.cluster.actor_is_replaced("balancer", pid), what="a new balancer")
        wait_until(lambda: count_waiting() > THREADS, what="more waiting calls than one client has")
        busy.wait_for_calls(THREADS)
        busy.expect_all_at_work()
    assert busy.list_pids() == pids
    # Those that end just as a balancer is killed.
    runs, errors = busy.finish(may_miss=2 * len(MEMBERS))
    assert (errors, list_repeated(runs)) == ({}, set())
    assert [run for run in runs if run.beside] == []


def test__overload__costs_only_calls_that_lack_the_time__and_the_pool_recovers(pool):
    # The first tiles of the elephants are slow ones, and those of the seahorses are quick.
    patient, hasty = "elephants", "seahorses"
    pids = pool.list_pids()
    pool.start_client(patient)
    pool.wait_for_calls(1)
    began = time.monotonic()
    pool.wait_for_calls(TILES // 10)
    # All calls of a picture come at once, and have the time of a few slow ones, however quick this machine is.
    pool.start_client(hasty, f"--threads={TILES}", f"--timeout={time.monotonic() - began}")

    def is_served_in_overload():
        errors = list(pool.read_results(hasty).values())
        return sum("no member was free" in each for each in errors) > TILES and errors[2 * TILES :].count("") > 1

    # On a busy machine the timeout is long, and each picture takes all of it.
    wait_until(is_served_in_overload, 3 * PATIENCE_S, "expired calls, and answers in the third picture or later")
    pool.stop_client(hasty)
    pool.expect_all_at_work()
    assert pool.list_pids() == pids
    runs, errors = pool.finish()
    assert [tile for tile in errors if tile.startswith(patient)] == []
    assert [run for run in runs if "no member was free" in errors.get(run.tile, "")] == []
    assert [run for run in runs if run.beside] == []


def test__deploy__loses_and_cuts_no_call__and_no_worker_gets_two_at_once(busy):
    old = busy.list_pids()
    busy.edit("orange", "teal")
    busy.cluster.run("apply", "--yes").check_returncode()
    assert not old & busy.list_pids()
    busy.expect_all_at_work()
    runs, errors = busy.finish()
    assert (errors, list_repeated(runs)) == ({}, set())
    assert [run for run in runs if run.beside or not run.has_ended] == []
