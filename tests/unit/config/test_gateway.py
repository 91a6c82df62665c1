"""The `gateway` of a service becomes an agent."""

import json
import shlex
from contextlib import nullcontext
from importlib.metadata import PackageNotFoundError

import pytest
from support.certificates import Authority

from quaestor_actors.config import CLUSTER_FILE, LOAD_BALANCER_FILE, load_cluster, load_standalone_balancer, servers
from quaestor_actors.core.changes.interim import merge
from quaestor_actors.core.changes.planning import plan_change
from quaestor_actors.core.changes.verdict import ConfigurationChange
from quaestor_actors.core.gateway import GatewaySpec, read_gateway
from quaestor_actors.errors import ConfigError
from quaestor_actors.util import records


def load(directory, service, *, probe="http", keys="", others="", beside=""):
    agents = f"W: {{executablePath: sh, serviceNames: [Ocr], probe: {probe}, {keys}}}, LoadBalancer: {{}}, {others}"
    balancer = f"loadBalancerConfig: {{port: 5150, {beside} services: {{Ocr: {service}}}}}"
    (directory / CLUSTER_FILE).write_text(f"clusterConfig: {{name: c}}\nagents: {{{agents}}}\n{balancer}\n")
    return load_cluster(directory, environ={"PATH": "/usr/bin:/bin"})


def test__gateway__is_an_agent_on_loopback(tmp_path):
    loaded = load(tmp_path, "{queue: true, gateway: {port: 8000}}", keys="maxCallSeconds: 60")
    agent = loaded.spec.agents[-1]
    assert (agent.agent_type, agent.ports, loaded.warnings) == ("Ocr-gateway", (8000,), ())
    assert agent.stop.deadline_s > 300 + 60, "its last request may wait and run for so long"
    assert records.loads(GatewaySpec, shlex.split(agent.arguments)[-1]) == GatewaySpec(
        port=8000, host="127.0.0.1", max_call_s=60, service="Ocr", balancer="localhost:5150", probe_paths=("/",)
    )
    assert "caller_header" not in agent.arguments, "an upgrade would replace the gateway of 0.5.0"
    assert loaded.spec.balancer.find_service("Ocr").is_http


@pytest.mark.parametrize("keys", ["cancelOnDisconnect: true, gateway: {", "gateway: {cancelOnDisconnect: true, "])
def test__cancel_on_disconnect__holds_for_the_queue_and_the_gateway(tmp_path, keys):
    spec = load(tmp_path, f"{{queue: true, {keys} port: 8000}}}}").spec
    assert spec.balancer.find_service("Ocr").cancels_on_disconnect
    assert records.loads(GatewaySpec, shlex.split(spec.agents[-1].arguments)[-1]).cancels_on_disconnect


@pytest.mark.parametrize(
    ("gateway", "other_limit", "limits"),
    [("", 60, (900, 960)), ("maxWaitSeconds: 300", 60, (900, 300)), ("", None, (None, 960))],
)
def test__limits__follow_the_slowest_agent(tmp_path, gateway, other_limit, limits):
    limit = f"maxCallSeconds: {other_limit}" if other_limit else ""
    others = f"X: {{executablePath: sh, serviceNames: [Ocr], probe: tcp, {limit}}}"
    loaded = load(
        tmp_path, f"{{queue: true, gateway: {{port: 8000, {gateway}}}}}", keys="maxCallSeconds: 900", others=others
    )
    spec = records.loads(GatewaySpec, shlex.split(loaded.spec.agents[-1].arguments)[-1])
    assert (spec.max_call_s, spec.max_wait_s) == limits


@pytest.mark.parametrize(
    ("service", "others", "message"),
    [
        ("{gateway: {port: 8000}}", "", "gateway: needs the service's queue; add queue: true"),
        ("{queue: true, gateway: {}}", "", "write {port: 8000}"),
        ("{queue: true, gateway: {port: 8000, host: '{HostName}'}}", "", "takes no placeholder"),
        ("{queue: true, gateway: {port: 8000, callerHeader: 'a: b'}}", "", "cannot name an HTTP header"),
        ("{queue: true, gateway: {port: 8000, freePaths: [health]}}", "", "a path that starts with /"),
        ("{queue: true, gateway: {port: 8000, freePaths: ['/*/a']}}", "", "only at its end"),
        ("{queue: true, gateway: {port: 8000, freePaths: [POST a]}}", "", "a path that starts with /"),
        ("{queue: true, gateway: {port: 5150}}", "", "5150"),
        ("{queue: true, gateway: {port: 8000}}", "Web: {executablePath: sh, ports: [8000]}", "8000"),
        ("{queue: true, gateway: {port: 8000}}", "Ocr-gateway: {executablePath: sh}", "another has that name"),
    ],
)
def test__gateway_that_could_not_work__is_refused(tmp_path, service, others, message):
    with pytest.raises(ConfigError, match=message):
        load(tmp_path, service, others=others)


@pytest.mark.parametrize(
    ("name", "trust", "problem"),
    [
        ("localhost", "caCertificateFile: root.pem, enforceMutualTls: true,", None),
        ("localhost", "", "unable to get local issuer certificate; it must name localhost, and have its CA"),
        ("other", "caCertificateFile: root.pem,", "not valid for 'localhost'"),
    ],
)
def test__certificate_of_the_balancer__must_suit_the_gateway(tmp_path, name, trust, problem):
    Authority(tmp_path).issue(name, file_name="own")
    beside = f"certificate: own.pem, privateKeyFile: own.key, {trust}"
    with pytest.raises(ConfigError, match=problem) if problem else nullcontext():
        load(tmp_path, "{queue: true, gateway: {port: 8000}}", beside=beside)


def test__gateway_before_grpc_servers__is_warned_of(tmp_path):
    loaded = load(tmp_path, "{queue: true, gateway: {port: 8000}}", probe="grpc")
    (warning,) = loaded.warnings
    assert not loaded.spec.balancer.find_service("Ocr").is_http
    assert "forwards only HTTP/1.1, but W has probe grpc" in warning


def test__gateway_without_a_balancer_or_members__is_noticed(tmp_path):
    load(tmp_path, "{queue: true, gateway: {port: 8000}}")
    file = tmp_path / CLUSTER_FILE
    file.write_text(file.read_text().replace("serviceNames: [Ocr], ", ""))
    assert "give one serviceNames: [Ocr]" in load_cluster(tmp_path, environ={"PATH": "/bin"}).warnings[0]
    file.write_text(file.read_text().replace("LoadBalancer: {}, ", ""))
    with pytest.raises(ConfigError, match="a gateway needs the balancer; add `LoadBalancer"):
        load_cluster(tmp_path, environ={"PATH": "/bin"})


def test__balancer_without_a_cluster__refuses_a_gateway(tmp_path):
    services = "{Ocr: {queue: true, gateway: {port: 8000}}}"
    (tmp_path / LOAD_BALANCER_FILE).write_text(f"loadBalancerConfig: {{services: {services}}}\nagents: []\n")
    with pytest.raises(ConfigError, match="use `quaestor cluster`"):
        load_standalone_balancer(tmp_path, environ={})


def load_shared(directory, **gateways):
    """Each service gets an agent, and port 8000 unless it names another."""
    agents = {name: {"executablePath": "sh", "serviceNames": [name], "probe": "http"} for name in gateways}
    services = {name: {"queue": True, "gateway": {"port": 8000, **keys}} for name, keys in gateways.items()}
    file = {"clusterConfig": {"name": "c"}, "agents": {**agents, "LoadBalancer": {}}}
    (directory / CLUSTER_FILE).write_text(json.dumps({**file, "loadBalancerConfig": {"services": services}}))
    return load_cluster(directory, environ={"PATH": "/usr/bin:/bin"})


def list_gateways(loaded):
    return {each.agent_type: specs for each in loaded.spec.agents if (specs := read_gateway(each.arguments))}


def test__services_of_one_port__have_one_agent__and_their_own_limits(tmp_path):
    loaded = load_shared(
        tmp_path,
        A={"models": ["org/a:7b", "it's"], "maxWaitSeconds": 5},
        B={"pathPrefix": "/b/", "stripPrefix": True, "maxWaitSeconds": 900},
        C={},
        D={"port": 8001},
    )
    gateways = list_gateways(loaded)
    assert (list(gateways), loaded.warnings) == (["gateway-8000", "D-gateway"], ())
    assert [(each.models, each.path_prefix, each.max_wait_s) for each in gateways["gateway-8000"]] == [
        (("org/a:7b", "it's"), None, 5),
        ((), "/b", 900),
        ((), None, 300),
    ]
    assert loaded.spec.agents[-2].stop.deadline_s > 900


def test__one_port_on_different_addresses__has_a_gateway_for_each_service(tmp_path):
    assert list(list_gateways(load_shared(tmp_path, A={}, B={"host": "127.0.0.2"}))) == ["A-gateway", "B-gateway"]


@pytest.mark.parametrize(
    ("first", "second", "message"),
    [
        ({}, {}, "B.gateway.port: both A and B take the rest of port 8000; give one models"),
        ({}, {"models": "b", "pathPrefix": "/"}, "B.gateway.pathPrefix: both A and B take the rest"),
        ({"models": ["a", "b"]}, {"models": "b"}, "B.gateway.models: b leads to both A and B"),
        ({"pathPrefix": "/a"}, {"pathPrefix": "/a/"}, "B.gateway.pathPrefix: /a leads to both A and B"),
        ({"host": "127.0.0.2"}, {"models": "b"}, "B listens on 127.0.0.1, but A on 127.0.0.2, and both on port 8000"),
        ({}, {"pathPrefix": "b"}, "a path that starts with /"),
        ({}, {"pathPrefix": "/b/*"}, "such as /ocr, without"),
        ({}, {"models": "{Port}"}, "commas or braces"),
        ({}, {"models": "gpt-*"}, "one exact name"),
        ({}, {"models": [""]}, "B.gateway.models"),
    ],
)
def test__ambiguous_or_invalid_route__is_one_error(tmp_path, first, second, message):
    with pytest.raises(ConfigError, match=message) as raised:
        load_shared(tmp_path, A=first, B=second)
    assert len(raised.value.faults) == 1


def test__prefix_that_hides_the_models__is_warned_of(tmp_path):
    (warning,) = load_shared(tmp_path, A={"models": "a"}, B={"pathPrefix": "/v1"}).warnings
    assert "takes all requests of OpenAI's clients" in warning


def test__added_service__has_its_queue_during_the_trial__and_the_plan_names_its_routes(tmp_path):
    old = load_shared(tmp_path, A={"models": ["a", "b"]}, C={}).spec
    new = load_shared(tmp_path, A={"models": "a"}, B={"models": "b", "pathPrefix": "/b"}).spec
    assert merge(new, ConfigurationChange(number=2, previous_spec=old)).queued_services == ("A", "B", "C")
    (action,) = (each for each in plan_change(old, None, new, {}).plan.actions if each.subject == "gateway-8000/1")
    assert action.detail == "routes of A: a, b -> a; routes of C: the rest -> not set; routes of B: not set -> b, /b"


def test__added_service_on_a_port_of_its_own__gets_its_queue_at_the_commit(tmp_path):
    old, new = load_shared(tmp_path, A={}).spec, load_shared(tmp_path, A={}, B={"port": 8001}).spec
    assert merge(new, ConfigurationChange(number=2, previous_spec=old)).balancer == old.balancer


def test__plan__names_a_setting_that_changes_together_with_a_route(tmp_path):
    old = load_shared(tmp_path, A={"models": "a"}).spec
    new = load_shared(tmp_path, A={"models": "b", "callerHeader": "X-User"}).spec
    (action,) = plan_change(old, None, new, {}).plan.actions
    assert action.detail == "routes of A: a -> b; gateway of A.callerHeader: not set -> X-User"


def test__plan__names_the_key_of_a_gateway_without_routes(tmp_path):
    old, new = (load_shared(tmp_path, A={"maxBodyMegabytes": size}).spec for size in (5, 7))
    (action,) = plan_change(old, None, new, {}).plan.actions
    assert action.detail == "gateway of A.maxBodyMegabytes: 5 -> 7"


def test__parsers__are_needed_only_for_models(tmp_path, monkeypatch):
    def find(package):
        if package == "msgspec":
            raise PackageNotFoundError

    monkeypatch.setattr(servers, "distribution", find)
    load_shared(tmp_path, A={}, B={"pathPrefix": "/b"})
    with pytest.raises(ConfigError, match="the package msgspec is missing; add the extra `gateway`"):
        load_shared(tmp_path, A={"models": "a"})


def test__first_route_of_a_port__renames_its_gateway_without_a_gap(tmp_path):
    def has_gap(old, new):
        return any(step.released for step in plan_change(old.spec, None, new.spec, {}).steps)

    alone, shared = load_shared(tmp_path, A={}), load_shared(tmp_path, A={}, B={"models": "b"})
    assert not has_gap(alone, shared)
    assert not has_gap(shared, alone)
    assert has_gap(alone, load_shared(tmp_path, B={})), "it would give the requests of A to B"


def test__async__gives_the_gateway_the_limit_of_the_queue__and_its_other_keys_need_it(tmp_path):
    loaded = load(tmp_path, "{queue: true, maxWaitingCalls: 7, gateway: {port: 8000, async: true, keepSeconds: 60}}")
    (spec,) = read_gateway(loaded.spec.agents[-1].arguments)
    assert (spec.is_async, spec.keep_s, spec.max_waiting_calls, spec.other_balancers) == (True, 60, 7, ())
    loaded = load(tmp_path, "{queue: true, maxWaitingCalls: 7, gateway: {port: 8000, keepSeconds: 60}}")
    assert "has no effect without `async: true`" in str(loaded.warnings)
    assert "max_waiting_calls" not in loaded.spec.agents[-1].arguments


def test__async_on_several_hosts__needs_a_balancer_that_the_others_reach(tmp_path):
    (tmp_path / "key").touch(mode=0o600)
    (tmp_path / "key").write_bytes(b"k" * 32)

    def load_host(keys):
        (tmp_path / CLUSTER_FILE).write_text(
            "clusterConfig: {name: c, cookieFile: key, hosts: {a1: {address: 127.0.0.2}, a2: {address: 127.0.0.3}}}\n"
            "agents: {LoadBalancer: {}}\n"
            f"loadBalancerConfig: {{{keys} services: {{Ocr: {{queue: true, gateway: {{port: 8000, async: true}}}}}}}}\n"
        )
        return load_cluster(tmp_path, environ={}, host="a1")

    assert read_gateway(load_host("").spec.agents[-1].arguments)[0].other_balancers == ("127.0.0.3:5150",)
    with pytest.raises(ConfigError, match="that listens on localhost; remove its hostName"):
        load_host("hostName: localhost,")
