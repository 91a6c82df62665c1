"""The keys that need a queue: `maxCallSeconds`, and those of members on demand."""

import pytest

from quaestor_actors.config import CLUSTER_FILE, load_cluster
from quaestor_actors.core.agent.rules import build_member_rules
from quaestor_actors.errors import ConfigError


def load(directory, keys, *, others="", hosts=""):
    agents = f"W: {{executablePath: sh, {keys}}}, LoadBalancer: {{}}, {others}"
    balancer = "loadBalancerConfig: {services: {Queued: {queue: true}}}"
    (directory / CLUSTER_FILE).write_text(f"clusterConfig: {{name: c, {hosts}}}\nagents: {{{agents}}}\n{balancer}\n")
    return load_cluster(directory, environ={"PATH": "/usr/bin:/bin"}).spec


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ("serviceNames: [Queued], minProcessCount: 0, idleSeconds: 9", (0, 9, None)),
        ("serviceNames: [Queued], minProcessCount: 1, processCount: 2", (1, 300, None)),
        ("serviceNames: [Queued], minProcessCount: 2, processCount: 2", (None, 300, None)),
        ("serviceNames: [Queued, Admin], maxCallSeconds: 1.5", (None, 300, 1.5)),
    ],
)
def test__keys__reach_the_rules(tmp_path, keys, expected):
    spec = load(tmp_path, keys)
    rules = build_member_rules(spec.agents[0], spec, cpu_count=1)
    assert (rules.min_members, rules.idle_s, rules.max_call_s) == expected


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ("maxCallSeconds: 5", "maxCallSeconds: only a queue measures calls; give the agent serviceNames"),
        ("serviceNames: [Plain], maxCallSeconds: 5", "maxCallSeconds: only a queue .* write Plain: {queue: true}"),
        ("serviceNames: [Queued], excludeFromServiceRegistry: true, maxCallSeconds: 5", "only a queue measures"),
        ("serviceNames: [Queued], maxCallSeconds: 0", "maxCallSeconds: "),
        ("serviceNames: [Queued, Plain], minProcessCount: 0", "minProcessCount: members start for .* write Plain"),
        ("minProcessCount: 0", "minProcessCount: members start for"),
        ("serviceNames: [Queued], minProcessCount: 2", r"minProcessCount: is above processCount \(1\)"),
        ("serviceNames: [Queued], idleSeconds: 5", "idleSeconds: needs minProcessCount"),
        ("schedule: every 5m, minProcessCount: 0", "minProcessCount: "),
        ("schedule: every 5m, maxCallSeconds: 5", "maxCallSeconds: "),
    ],
)
def test__key_that_could_not_work__is_refused(tmp_path, keys, message):
    with pytest.raises(ConfigError, match=message):
        load(tmp_path, keys)


@pytest.mark.parametrize(
    ("keys", "drain_s"),
    [("maxCallSeconds: 60", 62), ("maxCallSeconds: 1", 10), ("maxCallSeconds: 60, drainSeconds: 5", 5)],
)
def test__default_of_drain_seconds__covers_the_longest_call(tmp_path, keys, drain_s):
    assert load(tmp_path, f"serviceNames: [Queued], {keys}").agents[0].stop.drain_s == drain_s


def test__floating_agent__cannot_run_on_demand(tmp_path):
    keys, hosts = "serviceNames: [Queued], floating: {}, minProcessCount: 0", "hosts: {a: {address: 127.0.0.1}}"
    with pytest.raises(ConfigError, match="minProcessCount: floating members always run"):
        load(tmp_path, keys, others="KeyValueStore: {}", hosts=hosts)


def test__one_off_step__cannot_run_on_demand(tmp_path):
    waiting = "Web: {executablePath: sh, dependsOn: {W: completed}}"
    with pytest.raises(ConfigError, match="minProcessCount: another agent waits until all these members"):
        load(tmp_path, "serviceNames: [Queued], restart: transient, minProcessCount: 0", others=waiting)
