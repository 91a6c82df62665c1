"""Follows the guide "Several machines" on three hosts. Each is a network namespace behind the manual's firewall."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from e2e.guides.machines import ADDRESSES, JOIN, PLACE, split_into_steps
from support.followed_page import BLOCK, Shell, follow, replaced, type_in
from testbed.cluster import ROOT
from testbed.host_networks import HostNetworks
from testbed.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

GUIDE = ROOT / "docs" / "guides" / "several-machines.md"


def list_offers(on_host: Shell) -> list[str]:
    """Return the addresses at which a host's balancer offers the service."""
    return re.findall(r"([\d.]+):\d+", type_in(on_host, "quaestor discover Greeter"))


def test__several_machines__can_be_followed(tmp_path: Path, networks: HostNetworks, shells: dict[str, Shell]) -> None:
    text = replaced(GUIDE.read_text(), dict(zip(ADDRESSES.values(), networks.addresses, strict=True)))
    # The namespaces share one file system, so their etcd cannot use its default directory.
    assert text.count("etcd: true") == 1
    text = text.replace("etcd: true", "etcd: {dataDirectory: data}")
    # Shorter waits than the defaults keep this test within a minute.
    text = text.replace("\nagents:\n", "\nagentDefaults: {settleSeconds: 0.2, drainSeconds: 1}\nagents:\n", 1)
    hosts, given = list[str](), dict[str, str]()
    for step in split_into_steps(text):
        for place in PLACE.findall(step):
            hosts = [place] if place in shells else list(shells)
        if "append this agent" in step:
            with (tmp_path / hosts[0] / "shop" / "quaestor.cluster.config.yml").open("a") as file:
                file.write(BLOCK.findall(step)[0][1].removeprefix("agents:\n"))
        if "Pull the network cable of a3" in step:
            networks.pull(2)
        if "Plug the cable in again" in step:
            wait_until(lambda: list_offers(shells["a2"]) == networks.addresses[:2], what="a3 to leave discovery")
            networks.plug(2)
        # The token in the output of `admit` differs from run to run.
        comparable = step.replace(f":\n{JOIN}\n", ":\n")
        for host in hosts:
            for command, output in follow(comparable, shells[host], folder=tmp_path / host / "shop", given=given):
                if command.startswith("quaestor hosts admit"):
                    given = {JOIN: re.findall(r"(?m)^quaestor join qj1-\S+$", output)[0]}
    for each in shells.values():
        type_in(each, "quaestor doctor")
