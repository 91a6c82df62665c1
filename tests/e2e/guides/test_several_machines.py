"""Follows "Several machines" with a pool that has every option of the guides before it."""

import sys

import pytest
from e2e.clusters.http_load import require_programs
from e2e.guides.machines import run_machines
from e2e.guides.speech import REQUEST, list_processes, write_app
from support.followed_page import GUIDES, read_status, repeating, type_in
from testbed.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]


@pytest.fixture
def machines(tmp_path):
    require_programs("curl", "rsync", "openssl")
    with run_machines(tmp_path, project="speech", port=5150) as machines:
        write_app(machines.folders["a1"])
        type_in(machines.shells["a1"], f"cd speech && mkdir releases shared && ln -s {sys.prefix} shared/venv")
        yield machines


def list_members(reader):
    members = read_status(reader)["members"]
    return {"{member}@{cluster_host}".format(**each): each for each in members if each["member"].startswith("Speech/")}


def call_from(reader, calls):
    """Return the processes that have answered, which must be all calls."""
    processes = list_processes(type_in(reader, f"python current/client.py {calls} 120"))
    assert len(processes) == calls
    return set(processes)


def test__pool__serves_on_two_and_three_unequal_machines__and_switches_to_tls(machines):
    a1, a2, a3 = machines.shells.values()
    guide = (GUIDES / "several-machines.md").read_text()
    two, _, guide = guide.partition("## Add the third machine")
    three, _, guide = guide.partition("## Deploy to all machines")
    operation, _, tls = guide.partition("## Turn on TLS")
    type_in(a1, "cp -r app releases/1 && ln -s releases/1 current && quaestor cluster -c current --detach")

    machines.follow(two)
    assert sorted(name[-2:] for name in list_members(a1)) == ["a1", "a1", "a2", "a2", "a2"]
    # a1 has the queue, and half of etcd.
    type_in(a2, f"export BALANCERS={','.join(f'{each}:5150' for each in machines.networks.addresses)}")
    machines.networks.pull(0)
    before = call_from(a2, 2)
    # The exit code is 1 because of the members that rest.
    assert "SIGKILL sent" in a2.run("quaestor signal KILL Speech@a2")[1]
    assert not call_from(a2, 2) & before
    machines.networks.plug(0)
    wait_until(lambda: a1.run("quaestor wait && quaestor registry list")[0] == 0, 120, "both hosts and their etcd")

    assert "hello world" in machines.follow(three)["python app/client.py 20 120 | sort | uniq -c"]

    def pull_or_plug(step):
        if "Pull the network cable of a3" in step:
            machines.networks.pull(2)
        if "Plug the cable in again" in step:
            wait_until(lambda: not list_members(a1)["Speech/1@a3"]["is_current"], what="a3 to be lost")
            call_from(a1, 2)
            machines.networks.plug(2)

    deploy, _, loss = operation.partition("## Lose a machine")
    with repeating(a2, REQUEST.replace("app/", "current/")):
        machines.follow(deploy)
    machines.follow(loss, before=pull_or_plug)

    machines.follow(tls)
    assert "hello world" in type_in(a3, REQUEST.replace("app/", "current/"))
    assert type_in(a1, "python releases/next/client.py 1 3").strip() in {"UNAVAILABLE", "DEADLINE_EXCEEDED"}
    for each in (a1, a2, a3):
        type_in(each, "quaestor doctor")
