"""A failed connection counts as a blocked port only if its host, or its program, is known to run."""

from __future__ import annotations

import pytest

from quaestor_actors.core.diagnosis.blocked_ports import (
    ACTORS,
    ETCD_CLIENTS,
    GROUPS,
    REFUSED,
    PortProbe,
    find_blocked_ports,
)

SILENT = "no answer"
PORTS = {7071: ACTORS, 7171: GROUPS, 2379: ETCD_CLIENTS}


@pytest.mark.parametrize(
    ("errors", "joined", "blocked"),
    [
        pytest.param({"a1": (SILENT, SILENT, SILENT)}, (), [], id="switched off"),
        pytest.param({"a1": (REFUSED, REFUSED, REFUSED)}, (), [], id="stopped"),
        pytest.param({"a1": (SILENT, REFUSED, REFUSED)}, (), [7071], id="stopped, and drops"),
        pytest.param({"a1": (SILENT, SILENT, SILENT)}, ("a2",), [7071, 2379], id="only sends"),
        pytest.param({"a1": (REFUSED, REFUSED, "")}, ("a2",), [7071], id="sends, and rejects"),
        pytest.param({"a1": ("", SILENT, ""), "a2": ("", REFUSED, "")}, ("a2",), [], id="no daemon"),
        pytest.param({"a1": ("", REFUSED, ""), "a3": ("", "", "")}, (), [7171], id="rejects one host"),
    ],
)
def test__ports_of_a2(errors: dict[str, tuple[str, ...]], joined: tuple[str, ...], blocked: list[int]) -> None:
    probes = {
        source: [
            PortProbe(host="a2", address="10.0.0.2", port=port, purpose=PORTS[port], error=error)
            for port, error in zip(PORTS, each, strict=True)
        ]
        for source, each in errors.items()
    }
    assert [each.where for each in find_blocked_ports(probes, joined=joined)] == [f"10.0.0.2:{at}" for at in blocked]
