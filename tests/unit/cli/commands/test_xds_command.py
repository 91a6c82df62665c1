"""`quaestor xds`, and what other commands say about clients that use xDS, with real actors and invented clients."""

from __future__ import annotations

import json
from dataclasses import replace

import jsonschema
from support.listings import XDS_CLIENTS
from support.simulation import agent
from support.xds_clients import BAD_POLICY, client
from testbed.cluster import ROOT
from testbed.command_line import quaestor

from quaestor_actors.cli.doctor.xds import check_xds_clients
from quaestor_actors.core.diagnosis.problems import Severity

WITH_XDS = {"xds": {"port": 18000}}
MISTYPED = client(2, node_id="cron", services=("Wroker",), unserved=("Wroker",))


def test__clients__are_listed_and_chosen_by_service(simulate) -> None:
    simulate(agent(), balancer=WITH_XDS)._machine.balancer.clients = (client(1), MISTYPED)
    document = json.loads(quaestor("xds", "-o", "json").out)
    jsonschema.validate(document, json.loads((ROOT / "docs" / "reference" / "schemas" / "xds.json").read_text()))
    assert [each["node_id"] for each in document["clients"]] == ["web", "cron"]
    (line,) = quaestor("xds", "Wroker", "-o", "tsv").out.splitlines()[1:]
    assert line.split("\t")[2] == "cron"
    assert line.endswith("\tno location of Wroker")


def test__no_client__says_what_clients_need(simulate) -> None:
    simulate(agent(), balancer=WITH_XDS)
    answer = quaestor("xds", "Worker")
    assert (answer.code, answer.out) == (0, "")
    assert "no client of Worker is connected to localhost:18000; `quaestor xds-bootstrap` prints" in answer.err


def test__cluster_without_xds__names_the_key__and_is_not_asked_for_clients(simulate) -> None:
    # An earlier version would not understand the request.
    asked = simulate(agent())._machine.requests
    assert "serves no xDS: add `xds: {port: 18000}` to loadBalancerConfig" in quaestor("xds").err
    assert set(asked) == {"StatusRequest"}


def test__rejection__is_explained_until_the_client_accepts(simulate) -> None:
    balancer = simulate(agent(), balancer=WITH_XDS)._machine.balancer
    balancer.clients = (client(1, rejections=(BAD_POLICY,)),)
    said = "127.0.0.1:1 (node web, gRPC C-core linux 54.0.0) rejects the cluster Worker: errors validating"
    assert said in quaestor("explain", "Worker").out
    assert said in quaestor("explain", "Worker/2").out
    balancer.clients = (client(1),)
    assert json.loads(quaestor("explain", "Worker", "-o", "json").out)["clients"] == []


def test__service_without_locations__is_explained_with_the_name_that_was_meant(simulate) -> None:
    simulate(agent(), balancer=WITH_XDS)._machine.balancer.clients = (MISTYPED,)
    answer = quaestor("explain", "Wroker")
    assert answer.out.startswith("service Wroker: 0 locations, 1 xDS client\n")
    assert "did the clients mean Worker?" in answer.out
    assert quaestor("explain", "Nobody").code == 5


def test__problems_of_clients__are_one_finding_each__however_many_clients_have_them() -> None:
    rejecting, _, mistyped, _ = (row.client for row in XDS_CLIENTS)
    first, second = check_xds_clients((rejecting, mistyped, replace(rejecting, address="10.0.0.9:1"), mistyped), "demo")
    assert (first.severity, second.severity) == (Severity.ERROR, Severity.WARNING)
    assert first.what.startswith("the xDS client 10.0.0.9:43212 and 1 more: each rejects the cluster Worker, and keeps")
    assert second.what.endswith("asks for Reprot, which no healthy member serves")
