"""`quaestor schema`: the schema accepts the same files as the reader of the configuration."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import jsonschema
import pytest
import yaml
from testbed.cluster import ROOT
from testbed.command_line import quaestor

from quaestor_actors.cli.commands.schema import ConfigFile, build_configuration_schema
from quaestor_actors.core.keys.agent import AgentKeys
from quaestor_actors.core.keys.balancer import LoadBalancerKeys
from quaestor_actors.core.keys.cluster import ClusterKeys

SAMPLES = sorted([*(ROOT / "conf").glob("*.yml"), *(ROOT / "examples").rglob("*.config.yml")])


def validator(file: ConfigFile) -> jsonschema.Draft7Validator:
    return jsonschema.Draft7Validator(build_configuration_schema(file))


def faults(agent: str, *, file: ConfigFile = ConfigFile.CLUSTER) -> list[str]:
    """Return the places of an agent's faults."""
    document = {"agents": [yaml.safe_load(agent)]}
    return [error.json_path for error in validator(file).iter_errors(document)]


@pytest.mark.parametrize("file", list(ConfigFile))
def test__schema__is_valid_and_printed(file: ConfigFile) -> None:
    answer = quaestor("schema", "--file", file.value)
    assert (answer.code, answer.err) == (0, "")
    printed: dict[str, Any] = json.loads(answer.out)
    jsonschema.Draft7Validator.check_schema(printed)
    assert printed == build_configuration_schema(file)


@pytest.mark.parametrize("sample", SAMPLES, ids=lambda path: str(path.relative_to(ROOT)))
def test__samples__are_valid(sample: Path) -> None:
    file = ConfigFile.LOAD_BALANCER if "loadbalancer" in sample.name else ConfigFile.CLUSTER
    validator(file).validate(yaml.safe_load(sample.read_text(encoding="utf-8")))


def test__every_key__has_a_description() -> None:
    for file, name, keys in (
        (ConfigFile.CLUSTER, "clusterConfig", ClusterKeys),
        (ConfigFile.LOAD_BALANCER, "loadBalancerConfig", LoadBalancerKeys),
    ):
        definitions = build_configuration_schema(file)["definitions"]
        for section, model in ((name, keys), ("agent", AgentKeys)):
            properties = definitions[section]["properties"]
            assert tuple(properties) == model.list_key_names()
            assert all(rule["description"] for rule in properties.values())


def test__description__is_a_sentence_with_the_default_and_without_links() -> None:
    rules = build_configuration_schema(ConfigFile.CLUSTER)["definitions"]["api"]["properties"]
    assert rules["port"]["description"] == "The port of the HTTP API and the web page."
    assert rules["certificate"]["description"] == (
        "The PEM files with the certificate and the private key that turn on TLS for the API."
    )
    assert rules["host"]["description"].endswith("to a network. Default: 127.0.0.1.")


@pytest.mark.parametrize(
    "agent",
    [
        "{}",
        "{agentType: Worker, usetls: true, PORTS: [1, 65535]}",
        "{processCount: }",
        "{restart: Permanent, strategy: one_for_all, clusterShutdownAction: KILL, probe: TCP}",
        "{commandLineArguments: 5161, environmentVariables: {A: 1, B: true, C: x}, stopSignal: 15, user: 1000}",
        '{umask: "022", rlimits: {nofile: 4096, CORE: Unlimited}}',
        "{dependsOn: {Store: serving}}",
        "{dependsOn: [Store, Other]}",
        "{floating: {count: 2, SPREAD: false, prefer: [a1]}}",
        "{floating: }",
        "{useTLS: 'Yes', processCount: '4', drainSeconds: '2.5', hostName: 7, serviceNames: [1, true]}",
        "{ports: 5161-5164, serviceNames: 'A, B', hosts: a1, dependsOn: Store, endpoints: 'a:1'}",
        "{ports: ['5161-5163', 5170], rlimits: {nofile: '4096'}}",
        "{endpoints: ['10.0.0.7:2379', '[::1]:2379'], hosts: [a, b], peerPort: 2380, leaseTtlSeconds: 2.5}",
    ],
)
def test__agent__valid_for_the_reader__is_valid_here(agent: str) -> None:
    assert faults(agent) == []
    assert faults(agent, file=ConfigFile.LOAD_BALANCER) == []


@pytest.mark.parametrize(
    ("agent", "place"),
    [
        ("{processCuont: 4}", "$.agents[0]"),
        ("{processCount: -1}", "$.agents[0].processCount"),
        ("{PROCESSCOUNT: x}", "$.agents[0].PROCESSCOUNT"),
        ("{restart: sometimes}", "$.agents[0].restart"),
        ("{ports: [0]}", "$.agents[0].ports[0]"),
        ("{ports: 5161 to 5164}", "$.agents[0].ports"),
        ("{useTLS: maybe}", "$.agents[0].useTLS"),
        ("{drainSeconds: 30s}", "$.agents[0].drainSeconds"),
        ("{umask: '18'}", "$.agents[0].umask"),
        ("{rlimits: {files: 1}}", "$.agents[0].rlimits"),
        ("{dependsOn: {Store: there}}", "$.agents[0].dependsOn.Store"),
        ("{endpoints: ['http://a:1']}", "$.agents[0].endpoints[0]"),
        ("{leaseTtlSeconds: 1}", "$.agents[0].leaseTtlSeconds"),
        ("{floating: 2}", "$.agents[0].floating"),
        ("{floating: {count: 0}}", "$.agents[0].floating.count"),
        ("{floating: {cuont: 1}}", "$.agents[0].floating"),
    ],
)
def test__agent__invalid_for_the_reader__is_invalid_here(agent: str, place: str) -> None:
    assert faults(agent) == [place]
    assert faults(agent, file=ConfigFile.LOAD_BALANCER) == [place]


def test__sections__unknown_and_in_any_case() -> None:
    check = validator(ConfigFile.CLUSTER)
    assert check.is_valid({"CLUSTERCONFIG": {"NAME": "x"}, "Agents": {"Worker": {"processCount": 2}, "Other": None}})
    assert not check.is_valid({"clusterConfig": {"name": "x"}, "more": 1})
    assert not check.is_valid({"clusterConfig": {"name": "x", "logLevel": "loud"}})
    assert check.is_valid({"clusterConfig": {"name": "x"}, "loadBalancerConfig": {"port": 5150}})
    assert not check.is_valid({"loadBalancerConfig": {"prot": 5150}})
    assert not check.is_valid({"agents": [None]})


@pytest.mark.parametrize(
    ("hosts", "place"),
    [
        ("{a1: {address: 10.0.0.7, ADMINPORT: 7072}}", None),
        ("{}", None),
        ("[a1]", "$.clusterConfig.hosts"),
        ("{a1: 10.0.0.7}", "$.clusterConfig.hosts.a1"),
        ("{a1: {adress: 10.0.0.7}}", "$.clusterConfig.hosts.a1"),
        ("{a1: {address: 10.0.0.7, adminPort: 0}}", "$.clusterConfig.hosts.a1.adminPort"),
    ],
)
def test__hosts__each_has_an_address_and_a_port(hosts: str, place: str | None) -> None:
    document = {"clusterConfig": {"hosts": yaml.safe_load(hosts)}}
    found = [error.json_path for error in validator(ConfigFile.CLUSTER).iter_errors(document)]
    assert found == ([] if place is None else [place])
