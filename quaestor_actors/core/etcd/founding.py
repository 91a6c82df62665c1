"""Decides whether a host's etcd starts with its existing data, founds a cluster, or joins one.

At first, a host knows only the addresses of all hosts. An etcd that has lost its data must not continue under its old
identity: it may have confirmed writes that it no longer has, and the other members would still count on its copy.

So each host without data has a random *bootstrap id* (or *ticket*), which lasts until its etcd has data. If all hosts
answer, and none has data, they found a cluster. The ids of the cluster and of its members are derived from all
bootstrap ids. A host that loses its data gets a new bootstrap id, so it cannot take its old place. It asks a host whose
etcd serves to admit it as a learner, which gets its vote when it has caught up.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import field
from enum import StrEnum
from typing import Annotated, NamedTuple

from quaestor_actors.core.etcd.majority import compute_majority, describe_missing_majority, format_address_list
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import INLINE, NOT_STORED, Key


class EtcdMemberHost(NamedTuple):
    """One of the hosts that run an etcd together."""

    address: str
    """It is also the name of its etcd member."""
    url: str
    """The URL at which the host's etcd listens for its peers."""


class EtcdDataStatus(StrEnum):
    EMPTY = "empty"
    FOUNDING = "founding"
    """The host has data of an etcd that has never had a leader, and so has confirmed no write."""
    MEMBER = "member"


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdDiskState:
    status: Annotated[EtcdDataStatus, Key("standing")]
    random_bootstrap_id: Annotated[str, Key("ticket")] = ""
    """The random id that identifies this host until its etcd has data, or "" if it has data."""
    bootstrap_id_by_founding_host: Annotated[Mapping[str, str], Key("founders")] = field(default_factory=dict)
    """The random bootstrap id of each host with which this one founds or has founded its etcd cluster.

    It is empty if this host has joined an existing cluster.
    """
    member_id: Annotated[str, Key("member")] = ""
    cluster_id: Annotated[str, Key("cluster")] = ""
    """The id of the etcd cluster that the data belong to, or "" if it is unknown."""
    is_data_rejected: bool = False
    """Whether the host's etcd has refused to start, because its data differ from those of the others."""
    is_declared_last_host_with_data: bool = False
    """Whether an operator has declared that the other hosts have lost their etcd data for good."""
    directory: str = ""
    """The data directory, for messages. It is known only for this host."""

    @property
    def has_data_or_ticket(self) -> bool:
        return self.status is not EtcdDataStatus.EMPTY or bool(self.random_bootstrap_id)


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdHostReport:
    disk: Annotated[EtcdDiskState, INLINE]
    hosts: frozenset[str]
    """The addresses of all etcd hosts, according to the reporting host's configuration."""
    members: frozenset[str] | None = None
    """The ids of all members of the host's etcd cluster, or None if its etcd does not serve now.

    The list is the one that a majority of these members has.
    """
    bootstrap_ids_of_admitted_hosts: Annotated[frozenset[str], Key("invited")] = frozenset()
    """The hosts that etcdctl has added as voters. etcd may have no majority until they start."""
    is_requesting_host_an_etcd_member: Annotated[bool, NOT_STORED] = False
    """Whether the host that asked for this report is a member of the reporting host's etcd cluster.

    That does not depend on which hosts the configuration names.
    """


class MissingReportReason(StrEnum):
    LOST = "lost"
    FOREIGN = "foreign"
    """The host has a different cookie, so it does not belong to this cluster."""


class StartupAction(StrEnum):
    """What a host does next to start its etcd."""

    CONTINUE = "go on"
    """Start with the current data."""
    CONTINUE_ALONE = "go on alone"
    """Start with the current data, and without the other members."""
    RECORD_FOUNDERS = "agree"
    """Record which hosts found the etcd cluster, and wait until the other hosts have done so, too.

    The wait is needed because a host may stop sending reports once its etcd runs.
    """
    FOUND = "found"
    """Start as one of the founders of a cluster."""
    ASK_TO_JOIN = "ask"
    """Ask another host to add this host to its etcd cluster."""
    MOVE_ASIDE = "move aside"
    """Rename the etcd data, which are no longer usable, and decide again."""
    WAIT = "wait"


@dataclass(frozen=True, slots=True, kw_only=True)
class StartupDecision:
    action: StartupAction
    wait_reason: str = ""
    founders: Mapping[str, str] = field(default_factory=dict)
    """The random bootstrap id of each host that founds the etcd cluster, if this host is one of them."""
    hosts_to_ask: tuple[str, ...] = ()
    """The hosts to ask for admission to the etcd cluster, in order until one answers."""


def build_cluster_token(founders: Mapping[str, str]) -> str:
    """Return the token from which etcd derives a new cluster's ids, made of its founders' random ids."""
    return " ".join(f"{address}={ticket}" for address, ticket in sorted(founders.items()))


def compute_member_id(url: str, token: str) -> str:
    """Return the member id of a founder, as etcd derives it (`server/etcdserver/api/membership/member.go`)."""
    return f"{int.from_bytes(hashlib.sha1(f'{url}{token}'.encode(), usedforsecurity=False).digest()[:8]):x}"


def decide_startup(
    address: str, own: EtcdDiskState, hosts: frozenset[str], reports: Mapping[str, EtcdHostReport | MissingReportReason]
) -> StartupDecision:
    """Decide from this host's disk and the other hosts' reports. Hosts are named by their addresses."""
    # A host that is about to begin has no ticket for a moment.
    answers = {
        each: report
        for each, report in reports.items()
        if isinstance(report, EtcdHostReport) and report.disk.has_data_or_ticket
    }
    silent = {each: report for each, report in reports.items() if each not in answers}
    if own.status is EtcdDataStatus.EMPTY:
        return _decide_without_data(address, own.random_bootstrap_id, hosts, answers, silent)
    serving = {each: report for each, report in answers.items() if report.members is not None}
    if not serving:
        if own.is_declared_last_host_with_data and own.status is EtcdDataStatus.MEMBER:
            return StartupDecision(action=StartupAction.CONTINUE_ALONE)
        is_over = (
            own.status is EtcdDataStatus.FOUNDING
            and not silent
            and not _may_get_leader(own.bootstrap_id_by_founding_host, hosts, answers)
        )
        return StartupDecision(action=StartupAction.MOVE_ASIDE if is_over else StartupAction.CONTINUE)
    same = [report.members for report in serving.values() if report.disk.cluster_id == own.cluster_id]
    # A host that serves as the same member has the original of which this data is a copy.
    is_copy = any(report.disk.member_id == own.member_id for report in serving.values())
    if same and not own.is_data_rejected and not is_copy and all(own.member_id in (members or ()) for members in same):
        return StartupDecision(action=StartupAction.CONTINUE)
    if same or own.is_data_rejected or own.status is EtcdDataStatus.FOUNDING or not own.member_id:
        return StartupDecision(action=StartupAction.MOVE_ASIDE)
    return _wait(
        f"this host has other data than {format_address_list(serving)}: if nobody needs it, remove {own.directory}"
    )


def _decide_without_data(
    address: str,
    ticket: str,
    hosts: frozenset[str],
    answers: Mapping[str, EtcdHostReport],
    silent: Mapping[str, EtcdHostReport | MissingReportReason],
) -> StartupDecision:
    for report in answers.values():
        founders = report.disk.bootstrap_id_by_founding_host
        if has_etcd_data(report) and founders.get(address) == ticket and founders.keys() == hosts:
            # The others have begun without this host, which is the last one to start.
            return StartupDecision(action=StartupAction.FOUND, founders=founders)
    if invites := tuple(each for each, report in answers.items() if ticket in report.bootstrap_ids_of_admitted_hosts):
        return StartupDecision(action=StartupAction.ASK_TO_JOIN, hosts_to_ask=invites)
    serving = {each: report for each, report in answers.items() if report.members is not None}
    with_others = {
        each: report.hosts
        for each, report in (serving or answers).items()
        if report.hosts != hosts and not (serving and report.is_requesting_host_an_etcd_member)
    }
    with_data = [each for each, report in answers.items() if report.disk.status is EtcdDataStatus.MEMBER]
    founding = [each for each, report in answers.items() if report.disk.status is EtcdDataStatus.FOUNDING]
    if with_data and not serving:
        return _wait(
            f"{format_address_list(with_data)} {_have(with_data)} the data, but no majority of the hosts that keep it"
        )
    if with_others:
        first = min(with_others)
        host_list = ", ".join(sorted(with_others[first]))
        return _wait(f"{first} names other hosts ({host_list}): name the same ones everywhere")
    if serving:
        return StartupDecision(action=StartupAction.ASK_TO_JOIN, hosts_to_ask=tuple(serving))
    if foreign := [each for each, why in silent.items() if why is MissingReportReason.FOREIGN]:
        return _wait(_explain_foreign(foreign))
    if silent:
        do = "does" if len(silent) == 1 else "do"
        return _wait(f"the first start needs all hosts at once, and {format_address_list(silent)} {do} not answer")
    if founding:
        return _wait(f"{format_address_list(founding)} {_have(founding)} begun without this host, and will begin anew")
    tickets = {address: ticket} | {each: report.disk.random_bootstrap_id for each, report in answers.items()}
    have_agreed = all(report.disk.bootstrap_id_by_founding_host == tickets for report in answers.values())
    return StartupDecision(
        action=StartupAction.FOUND if have_agreed else StartupAction.RECORD_FOUNDERS, founders=tickets
    )


def has_etcd_data(report: EtcdHostReport | MissingReportReason) -> bool:
    return isinstance(report, EtcdHostReport) and report.disk.status is not EtcdDataStatus.EMPTY


def explain_no_majority(
    reports: Mapping[str, EtcdHostReport | MissingReportReason], *, configured_hosts: Collection[str], alone_file: str
) -> str:
    """Return why this host's etcd has no majority, or "" if the other hosts' reports show no reason.

    Args:
        reports: those of the hosts of all other voters, by address.
        configured_hosts: the hosts that this one names.
        alone_file: the file with which an operator has this host continue alone; empty: do not advise that.
    """
    hosts = 1 + len(reports)
    empty = [
        each for each, report in reports.items() if isinstance(report, EtcdHostReport) and not has_etcd_data(report)
    ]
    foreign = [each for each, report in reports.items() if report is MissingReportReason.FOREIGN]
    lost = [each for each, report in reports.items() if report is MissingReportReason.LOST]
    if hosts - len(empty) - len(foreign) - len(lost) >= compute_majority(hosts):
        return ""
    if foreign:
        return _explain_foreign(foreign)
    facts = [describe_missing_majority(hosts, lost, unusable=len(empty))] if lost else []
    facts += [f"{format_address_list(empty)} {_have(empty)} no data"] if empty else []
    if alone_file and hosts - len(empty) - sum(each not in configured_hosts for each in lost) < compute_majority(hosts):
        facts.append(f"if that is for good, continue on one host only, with its data: touch {alone_file}")
    return ("" if lost else "no majority: ") + "; ".join(facts)


def _explain_foreign(addresses: Sequence[str]) -> str:
    return f"{format_address_list(addresses)} {_have(addresses)} another cookie: all hosts need the same one"


def _may_get_leader(founders: Mapping[str, str], hosts: frozenset[str], answers: Mapping[str, EtcdHostReport]) -> bool:
    """Return whether an etcd cluster that this host has begun to found may still get a leader.

    Call this only if `answers` has the reports of all other hosts.
    """
    if any(report.disk.status is EtcdDataStatus.MEMBER for report in answers.values()):
        return True
    supporters = [
        each
        for each, report in answers.items()
        if report.hosts == hosts
        and (
            report.disk.bootstrap_id_by_founding_host == founders
            or report.disk.random_bootstrap_id == founders.get(each)
        )
    ]
    return founders.keys() == hosts and 2 * (1 + len(supporters)) > len(founders)


def _wait(why: str) -> StartupDecision:
    return StartupDecision(action=StartupAction.WAIT, wait_reason=why)


def _have(addresses: Sequence[str]) -> str:
    return "has" if len(addresses) == 1 else "have"
