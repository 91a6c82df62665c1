"""The key `queueHosts` of a service."""

import pytest

from quaestor_actors.config import CLUSTER_FILE, LOAD_BALANCER_FILE, load_cluster
from quaestor_actors.core.diagnosis.blocked_ports import QUEUES, list_port_probes
from quaestor_actors.errors import ConfigError

HOSTS = "cookieFile: cookie, etcd: true, hosts: {a1: {address: 127.0.0.1}, a2: {address: 127.0.0.2}}"


def load(directory, keys, *, hosts=HOSTS, balancer="{}"):
    (directory / "cookie").touch(mode=0o600)
    (directory / "cookie").write_bytes(b"c" * 32)
    (directory / CLUSTER_FILE).write_text(
        f"clusterConfig: {{name: c, {hosts}}}\nagents: {{LoadBalancer: {balancer}}}\n"
    )
    (directory / LOAD_BALANCER_FILE).write_text(f"loadBalancerConfig: {{services: {{S: {{{keys}}}}}}}\n")
    return load_cluster(directory, environ={"PATH": "/usr/bin:/bin"}, host="a1" if hosts else None)


def test__names__are_spelled_as_in_the_list_of_hosts(tmp_path):
    assert load(tmp_path, "queue: true, queueHosts: [A2, a1]").spec.balancer.services[0].queue_hosts == ("a2", "a1")


@pytest.mark.parametrize(
    ("options", "name", "message"),
    [
        ({}, "a3", "there is no host a3"),
        ({"hosts": ""}, "a1", "clusterConfig has no hosts"),
        ({"balancer": "{hosts: [a1]}"}, "a2", "a2 runs no balancer"),
    ],
)
def test__host_that_cannot_have_a_queue__is_refused_at_its_place(tmp_path, options, name, message):
    with pytest.raises(ConfigError, match=f"{LOAD_BALANCER_FILE}:1:.*queueHosts.*{message}"):
        load(tmp_path, f"queue: true, queueHosts: [{name}]", **options)


@pytest.mark.parametrize(("keys", "hosts"), [("queue: true", ["a1", "a2"]), ("requestCapacity: 1", [])])
def test__ports_of_the_balancers__are_tested_if_they_share_a_queue(tmp_path, keys, hosts):
    assert [each.host for each in list_port_probes(load(tmp_path, keys).spec) if each.purpose == QUEUES] == hosts
