"""Faults in what the control plane tells real clients."""

from __future__ import annotations

from repo.mutants.planting import Fault

_REAL = ("tests/e2e/xds/test_real_clients.py",)
_BALANCING = ("tests/e2e/xds/test_real_balancing.py",)

FAULTS_OF_XDS_RESOURCES = (
    Fault(
        name="xds resources: clients accept the certificate of any host",
        file="adapters/xds/resources.py",
        old="trusted.match_subject_alt_names.add(exact=host_name)",
        new="trusted.match_typed_subject_alt_names.add(san_type=_DNS_SAN_TYPE).matcher.exact = host_name",
        tests=_REAL,
    ),
    Fault(
        name="xds resources: localities have no weight, so that clients drop them",
        file="adapters/xds/resources.py",
        old="        group.load_balancing_weight.value = locality.load_balancing_weight\n",
        new="",
        tests=_REAL,
    ),
    Fault(
        name="xds resources: clients report no calls",
        file="adapters/xds/resources.py",
        old="        found.lrs_server.self.SetInParent()\n",
        new="        pass\n",
        tests=_BALANCING,
    ),
    Fault(
        name="xds resources: weights move the keys of affinity",
        file="core/xds/localities.py",
        old="    if service.spec.affinity_key is not None:\n        # Each change",
        new="    if False:\n        # Each change",
        tests=_BALANCING,
    ),
    Fault(
        name="xds resources: a failing member on the client's host keeps all calls",
        file="adapters/xds/control_plane.py",
        old="overloaded = find_failing_members(members, calls).union(filter(self._traffic_tracker.is_full, calls))",
        new="overloaded = set().union(filter(self._traffic_tracker.is_full, calls))",
        tests=_BALANCING,
    ),
)
