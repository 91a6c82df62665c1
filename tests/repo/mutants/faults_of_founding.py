"""Faults in the way in which hosts find together to an etcd."""

from __future__ import annotations

from repo.mutants.planting import Fault

_HOSTS = ("tests/unit/core/etcd/test_etcd_founding.py", "tests/unit/core/etcd/test_etcd_founding_model.py")

FAULTS_OF_FOUNDING = (
    Fault(
        name="hosts: a member that has forgotten everything takes its old place",
        file="core/etcd/membership.py",
        old="if is_expected and not own.client_urls",
        new="if not own.client_urls",
        tests=_HOSTS,
    ),
    Fault(
        name="hosts: some of them found a cluster without the others",
        file="core/etcd/founding.py",
        old="    if silent:\n",
        new="    if silent and not answers:\n",
        tests=_HOSTS,
    ),
    Fault(
        name="hosts: a founding that has failed is never given up",
        file="core/etcd/founding.py",
        old="            own.status is EtcdDataStatus.FOUNDING\n",
        new="            own.status is EtcdDataStatus.EMPTY\n",
        tests=_HOSTS,
    ),
    Fault(
        name="hosts: a new disk founds the cluster of the old one",
        file="core/etcd/founding.py",
        old="and founders.get(address) == ticket and",
        new="and address in founders and",
        tests=_HOSTS,
    ),
    Fault(
        name="hosts: a new member whose answer was lost waits for a majority that needs it",
        file="core/etcd/founding.py",
        old=(
            "if invites := tuple(each for each, report in answers.items() if ticket in report.bootstrap"
            "_ids_of_admitted_hosts):"
        ),
        new="if invites := tuple(each for each, report in answers.items() if ticket in report.hosts):",
        tests=_HOSTS,
    ),
)
