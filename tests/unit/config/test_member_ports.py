"""The range of members' ports, and the port of the peers daemon."""

from __future__ import annotations

from pathlib import Path

import pytest
from unit.config.config_hosts import THREE, agent, be, complaints, load

from quaestor_actors.core.port_numbers import derive_peers_port


@pytest.mark.parametrize("value", ["20000", "20999-20000", "80-90", "60000-70000", "[20000, 20999]", "a-b"])
def test__member_ports__that_are_no_range__get_an_example(tmp_path: Path, value: str) -> None:
    (complaint,) = complaints(tmp_path, config=f"memberPorts: {value}")
    assert "memberPorts: expected a range of ports within 1024-65535, such as 20000-20999" in complaint


def test__member_ports__with_a_fixed_port__are_refused(tmp_path: Path) -> None:
    assert complaints(tmp_path, agent("A", "ports: [20999]"), config="memberPorts: 20000-20999") == [
        "clusterConfig.memberPorts: contains 20999, the port of A; choose a range without fixed ports"
    ]


def test__peers_port__follows_the_admin_port__and_yields_to_a_member(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    be(monkeypatch, "10.0.0.1")
    spec = load(tmp_path, agent("A", "ports: [7100]"), config=f"hosts: {THREE}").spec
    assert [derive_peers_port(spec, name) for name in ("a1", "a3")] == [7171, 0]
