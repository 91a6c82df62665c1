"""A balancer learns the member and the release of each location of a service with a queue."""

import json

import pytest
from support.simulation import ETCD, HOSTS, agent

QUEUE = {"services": {"Worker": {"queue": True}}}


def list_registrations(cluster):
    cluster.advance(1)
    return sorted(cluster._machine.balancer.known.values(), key=lambda each: each.member)


def list_releases(cluster):
    return [each.release for each in list_registrations(cluster)]


@pytest.mark.parametrize("changed", ["arguments", "secret"])
def test__old_and_new_processes_of_a_trial__have_different_releases(simulate, tmp_path, changed):
    (secrets := tmp_path / "secrets.env").touch(0o600)
    cluster = simulate(worker := agent(port=None, envFile=str(secrets)), balancer=QUEUE)
    old = cluster.release_of_files
    assert [each.label for each in list_registrations(cluster)] == [("Worker/1", old), ("Worker/2", old)]

    if changed == "secret":
        secrets.write_text("KEY=new")
        cluster.configure()
        # The simulation loads a configuration again only if its own files differ.
        cluster.file.write_text(f"{cluster.file.read_text()}# new secrets\n")
    else:
        cluster.configure(worker | {"commandLineArguments": "2"})
    cluster.command("apply --yes --canary 1")
    new = cluster.release_of_files
    assert list_releases(cluster) == [f"{old}#2" if changed == "secret" else new, old]

    cluster.command("promote --yes")
    assert list_releases(cluster) == [new, new]


def test__successor_on_a_shared_port__changes_only_the_label(simulate):
    cluster = simulate(worker := agent(count=1, settleSeconds=0), balancer=QUEUE)
    cluster.process("Worker/1").shares_port = True
    before = list_registrations(cluster)
    cluster.apply(worker | {"commandLineArguments": "2"})
    assert list_registrations(cluster) == before
    assert list_releases(cluster) == [cluster.release_of_files] != [before[0].release]


def test__etcd__has_the_labels_beside_the_locations__whose_values_stay(simulate):
    cluster = simulate(agent(count=1), agent("Other", port=6001), ETCD, balancer=QUEUE, **HOSTS)
    cluster.advance(2)
    ((key, location),) = cluster.etcd.read("services//Worker/").items()
    labels = cluster.etcd.read("quaestor/labels/")[f"{location.lease:x}"]
    assert (location.value, labels.lease) == ("Worker", location.lease)
    assert json.loads(labels.value) == {f"services//Worker/{key}": ["Worker/1@a1", cluster.release_of_files]}
