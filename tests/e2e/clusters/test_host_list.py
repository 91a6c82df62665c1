"""The list of hosts changes by `apply` while the cluster runs."""

from __future__ import annotations

import shutil

import pytest
from testbed.api_cluster import ApiClient, api_keys
from testbed.host_cluster import PATIENCE_S, all_joined, make_hosts, start_hosts
from testbed.ports import free_port
from testbed.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

FILE = "quaestor.cluster.config.yml"


@pytest.fixture
def make_three(tmp_path):
    made = []

    def make(listed):
        addresses = [f"127.0.0.{number}" for number in range(1, 4)]
        made.extend(make_hosts(tmp_path, addresses=addresses, cluster_extra="applyChanges: manual"))
        for host in made:
            shutil.copy(host.directory / FILE, host.directory / "all hosts")
        for host in made[:listed]:
            list_only(host, made[:listed])
        return made

    yield make
    for host in made:
        host.clean_up()


def list_only(host, listed):
    names = tuple(f"{each.host}:" for each in listed)
    lines = (host.directory / "all hosts").read_text().splitlines(keepends=True)
    kept = (line for line in lines if "adminPort" not in line or line.strip().startswith(names))
    (host.directory / FILE).write_text("".join(kept))


def apply(host, *options):
    answer = host.run("apply", "--yes", *options)
    assert answer.returncode == 0, answer.stdout + answer.stderr + host.output
    return answer.stdout


def wait_for_members(host, count):
    def count_serving():
        return sum(each["state"] == "serving" for each in host.members().values())

    wait_until(lambda: count_serving() == count, 2 * PATIENCE_S, f"{count} members to serve")


def read_pids(host):
    """Return the pids of all members, and of the actors that a new list must leave alone."""
    actors = (each for each in host.status()["actors"] if each["name"] in {"agents", "hosts"})
    return {name: each["pid"] for name, each in host.members().items()} | {
        f"{each['name']}@{each['cluster_host']}": each["pid"] for each in actors
    }


def test__host_is_added_and_removed__nothing_restarts(make_three):
    hosts = first, _, third = make_three(2)
    start_hosts(hosts[:2])
    wait_for_members(first, 4)
    before = read_pids(first)

    list_only(first, hosts)
    apply(first, "--hosts", "all", "--carry")
    third.launch()
    wait_for_members(first, 6)
    wait_until(lambda: all_joined(hosts), PATIENCE_S, "all hosts to know of each other")
    assert before.items() <= read_pids(first).items()

    third.cut_power()
    list_only(first, hosts[:2])
    apply(first, "--hosts", "a1,a2", "--carry")
    wait_until(lambda: read_pids(first) == before, PATIENCE_S, "the same processes as at first")


@pytest.mark.before_release
def test__lone_host__gets_a_second_one_and_keeps_its_members(make_three):
    first, second, *_ = make_three(1)
    first.launch()
    wait_for_members(first, 2)
    before = {name: each["pid"] for name, each in first.members().items()}
    for host in (first, second):
        list_only(host, [first, second])
    assert "the actors restart, to listen on 127.0.0.1" in apply(first)
    second.launch()
    wait_for_members(first, 2 * len(before))
    assert before.items() <= read_pids(first).items()
    assert "starting the tree again" in first.output


@pytest.mark.before_release
def test__api__deploys_a_new_list_and_follows_it(make_three, tmp_path):
    hosts, port = make_three(2), free_port()
    first, second, *_ = hosts
    for file in (first.directory / FILE, first.directory / "all hosts"):
        file.write_text(file.read_text().replace("applyChanges:", f"{api_keys(tmp_path, port)}\n  applyChanges:"))
    start_hosts(hosts[:2])
    first.wait_for_output(f"api on http://127.0.0.1:{port}")
    api = ApiClient(port)
    for count in (3, 2):
        for host in (first, second):
            list_only(host, hosts[:count])
        with api.opened("GET", "/v1/overview?follow=true") as stream:
            answer = api.post("/v1/apply", hosts="a1,a2", wait=PATIENCE_S)
            assert answer.status == 200, answer.document
            assert stream.read()
        assert len(second.hosts()) == count
        wait_until(lambda count=count: len(api.get("/v1/overview").document["hosts"]) == count, what="the new list")
    assert first.output.count("api on http") == 1

    list_only(second, hosts[:3])
    apply(second)
    assert "but a2 does; run the command there" in first.run("hosts", "remove", "a3").stderr
