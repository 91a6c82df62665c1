"""Decides how the etcd of a host starts: with its data, as a founder of a cluster, or as a new member of one.

Each host knows nothing but the addresses of all. An etcd that has lost its data must not go on under its old identity:
it may have confirmed writes that it does not remember, and another one would take it for their witness.

So each host without data has a *ticket*, a random text that lasts until its etcd has data. If all hosts answer, and
none has data, they found a cluster. Its identity, and that of each member, comes from the tickets of all. A host that
loses its data has another ticket, and thus cannot take its old place. It asks a host whose etcd serves to take it in as
a new member.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, NamedTuple

from quaestor_actors.core.etcd.majority import lack_of_majority, majority_of, names


class Host(NamedTuple):
    """One of the hosts that keep an etcd together."""

    address: str
    """Also the name of its member."""
    url: str
    """Where its etcd listens for the others."""


class Standing(StrEnum):
    """What a host has on its disk."""

    EMPTY = "empty"
    FOUNDING = "founding"
    """Data of an etcd that has never had a leader. It has confirmed nothing."""
    MEMBER = "member"


@dataclass(frozen=True, slots=True, kw_only=True)
class DiskState:
    """What a host has on its disk."""

    standing: Standing
    ticket: str = ""
    """Empty: there are data."""
    founders: Mapping[str, str] = field(default_factory=dict)
    """The hosts with which it founds, or has founded, a cluster, and their tickets; empty: it has joined one."""
    member_id: str = ""
    cluster_id: str = ""
    """The member that has written the data, and its cluster; empty: unknown."""
    is_void: bool = False
    """Whether its etcd has refused to start, because its data differ from those of the others."""
    is_last: bool = False
    """Whether an operator says that the other hosts have lost their data for ever."""
    directory: str = ""
    """Where the data is, for messages; only known of this host."""

    @property
    def is_known(self) -> bool:
        """Whether it has data, or a ticket."""
        return self.standing is not Standing.EMPTY or bool(self.ticket)


@dataclass(frozen=True, slots=True, kw_only=True)
class HostReport:
    """What a host says to the others."""

    disk: DiskState
    hosts: frozenset[str]
    """The addresses of all hosts, as its configuration names them."""
    members: frozenset[str] | None = None
    """The numbers of all members of its etcd, as a majority knows them; None: its etcd does not serve now."""
    invited: frozenset[str] = frozenset()
    """The tickets of the hosts that it has made members of its etcd. It may have no majority before they start."""
    knows_asker: bool = False
    """Whether the host that asks has a place among the members of its etcd, whichever hosts it names."""


class Silence(StrEnum):
    """Why a host says nothing."""

    LOST = "lost"
    FOREIGN = "foreign"
    """It has another cookie."""


def to_document(report: HostReport) -> dict[str, Any]:
    """Return a report as a JSON object."""
    disk = report.disk
    return {
        "standing": disk.standing,
        "ticket": disk.ticket,
        "founders": dict(disk.founders),
        "member": disk.member_id,
        "cluster": disk.cluster_id,
        "hosts": sorted(report.hosts),
        "members": None if report.members is None else sorted(report.members),
        "invited": sorted(report.invited),
    }


def from_document(document: Mapping[str, Any]) -> HostReport:
    """Return the report that a JSON object describes."""
    members = document["members"]
    return HostReport(
        disk=DiskState(
            standing=Standing(document["standing"]),
            ticket=document["ticket"],
            founders=document["founders"],
            member_id=document["member"],
            cluster_id=document["cluster"],
        ),
        hosts=frozenset(document["hosts"]),
        members=None if members is None else frozenset(members),
        invited=frozenset(document["invited"]),
    )


class Step(StrEnum):
    """What an etcd does next."""

    GO_ON = "go on"
    """Start with the present data."""
    GO_ON_ALONE = "go on alone"
    """Start with the present data, and without the other members."""
    AGREE = "agree"
    """Record the founders, and wait until the others have. A host may stop to report when its etcd runs."""
    FOUND = "found"
    """Start as one of the founders of a cluster."""
    ASK = "ask"
    """Ask another host to take this one in."""
    MOVE_ASIDE = "move aside"
    """Its data are of no use any more: rename them, and look again."""
    WAIT = "wait"


@dataclass(frozen=True, slots=True, kw_only=True)
class NextStep:
    """A step."""

    step: Step
    why: str = ""
    """For people, if it is to wait."""
    founders: Mapping[str, str] = field(default_factory=dict)
    """All founders and their tickets, if it is one of them."""
    asks: tuple[str, ...] = ()
    """The hosts to ask, one after the other until one answers."""


def founding_token(founders: Mapping[str, str]) -> str:
    """Return the text from which etcd derives the identities of a new cluster and its members."""
    return " ".join(f"{address}={ticket}" for address, ticket in sorted(founders.items()))


def compute_member_id(url: str, token: str) -> str:
    """Return the number of a founder, as etcd derives it (`server/etcdserver/api/membership/member.go`)."""
    return f"{int.from_bytes(hashlib.sha1(f'{url}{token}'.encode(), usedforsecurity=False).digest()[:8]):x}"


def next_step(
    address: str, own: DiskState, hosts: frozenset[str], reports: Mapping[str, HostReport | Silence]
) -> NextStep:
    """Return what the etcd of this host does next.

    Args:
        address: that of this host.
        own: what this host has on its disk.
        hosts: the addresses of all hosts.
        reports: those of the others by address.
    """
    # A host that is about to begin has no ticket for a moment.
    answers = {
        each: report for each, report in reports.items() if isinstance(report, HostReport) and report.disk.is_known
    }
    silent = {each: report for each, report in reports.items() if each not in answers}
    if own.standing is Standing.EMPTY:
        return _step_without_data(address, own.ticket, hosts, answers, silent)
    serving = {each: report for each, report in answers.items() if report.members is not None}
    if not serving:
        if own.is_last and own.standing is Standing.MEMBER:
            return NextStep(step=Step.GO_ON_ALONE)
        is_over = own.standing is Standing.FOUNDING and not silent and not _may_succeed(own.founders, hosts, answers)
        return NextStep(step=Step.MOVE_ASIDE if is_over else Step.GO_ON)
    same = [report.members for report in serving.values() if report.disk.cluster_id == own.cluster_id]
    # A host that serves as the same member has the original of which this data is a copy.
    is_copy = any(report.disk.member_id == own.member_id for report in serving.values())
    if same and not own.is_void and not is_copy and all(own.member_id in (members or ()) for members in same):
        return NextStep(step=Step.GO_ON)
    if same or own.is_void or own.standing is Standing.FOUNDING or not own.member_id:
        return NextStep(step=Step.MOVE_ASIDE)
    return _wait(f"this host has other data than {names(serving)}: if nobody needs it, remove {own.directory}")


def _step_without_data(
    address: str,
    ticket: str,
    hosts: frozenset[str],
    answers: Mapping[str, HostReport],
    silent: Mapping[str, HostReport | Silence],
) -> NextStep:
    for report in answers.values():
        founders = report.disk.founders
        if has_data(report) and founders.get(address) == ticket and founders.keys() == hosts:
            # The others have begun without this host, which is the last one to start.
            return NextStep(step=Step.FOUND, founders=founders)
    if invites := tuple(each for each, report in answers.items() if ticket in report.invited):
        return NextStep(step=Step.ASK, asks=invites)
    serving = {each: report for each, report in answers.items() if report.members is not None}
    with_others = {
        each: report.hosts
        for each, report in (serving or answers).items()
        if report.hosts != hosts and not (serving and report.knows_asker)
    }
    with_data = [each for each, report in answers.items() if report.disk.standing is Standing.MEMBER]
    founding = [each for each, report in answers.items() if report.disk.standing is Standing.FOUNDING]
    if with_data and not serving:
        return _wait(f"{names(with_data)} {_have(with_data)} the data, but no majority of the hosts that keep it")
    if with_others:
        first = min(with_others)
        named = ", ".join(sorted(with_others[first]))
        return _wait(f"{first} names other hosts ({named}): name the same ones everywhere")
    if serving:
        return NextStep(step=Step.ASK, asks=tuple(serving))
    if foreign := [each for each, why in silent.items() if why is Silence.FOREIGN]:
        return _wait(_explain_foreign(foreign))
    if silent:
        do = "does" if len(silent) == 1 else "do"
        return _wait(f"the first start needs all hosts at once, and {names(silent)} {do} not answer")
    if founding:
        return _wait(f"{names(founding)} {_have(founding)} begun without this host, and will begin anew")
    tickets = {address: ticket} | {each: report.disk.ticket for each, report in answers.items()}
    have_agreed = all(report.disk.founders == tickets for report in answers.values())
    return NextStep(step=Step.FOUND if have_agreed else Step.AGREE, founders=tickets)


def has_data(report: HostReport | Silence) -> bool:
    """Return whether a host answers, and its etcd is about to serve."""
    return isinstance(report, HostReport) and report.disk.standing is not Standing.EMPTY


def explain_no_majority(reports: Mapping[str, HostReport | Silence], *, named: Collection[str], alone_file: str) -> str:
    """Return why an etcd with data does not serve; empty: the reports of the other hosts do not tell.

    Args:
        reports: those of the hosts of all other members, by address.
        named: the hosts that this one names.
        alone_file: the file with which an operator has this host go on alone.
    """
    hosts = 1 + len(reports)
    empty = [each for each, report in reports.items() if isinstance(report, HostReport) and not has_data(report)]
    foreign = [each for each, report in reports.items() if report is Silence.FOREIGN]
    lost = [each for each, report in reports.items() if report is Silence.LOST]
    if hosts - len(empty) - len(foreign) - len(lost) >= majority_of(hosts):
        return ""
    if foreign:
        return _explain_foreign(foreign)
    facts = [lack_of_majority(hosts, lost, unusable=len(empty))] if lost else []
    facts += [f"{names(empty)} {_have(empty)} no data"] if empty else []
    if hosts - len(empty) - sum(each not in named for each in lost) < majority_of(hosts):
        facts.append(f"if that is for good, continue on one host only, with its data: touch {alone_file}")
    return ("" if lost else "no majority: ") + "; ".join(facts)


def _explain_foreign(addresses: Sequence[str]) -> str:
    return f"{names(addresses)} {_have(addresses)} another cookie: all hosts need the same one"


def _may_succeed(founders: Mapping[str, str], hosts: frozenset[str], answers: Mapping[str, HostReport]) -> bool:
    """Return whether a cluster that this host has begun to found may still get a leader. All other hosts answer."""
    if any(report.disk.standing is Standing.MEMBER for report in answers.values()):
        return True
    supporters = [
        each
        for each, report in answers.items()
        if report.hosts == hosts and (report.disk.founders == founders or report.disk.ticket == founders.get(each))
    ]
    return founders.keys() == hosts and 2 * (1 + len(supporters)) > len(founders)


def _wait(why: str) -> NextStep:
    return NextStep(step=Step.WAIT, why=why)


def _have(addresses: Sequence[str]) -> str:
    return "has" if len(addresses) == 1 else "have"
