"""Decides how the etcds of several hosts find together, if their services name no etcd of their own.

Each host knows nothing but the addresses of all. An etcd that has lost its data must not go on under its old identity:
it may have confirmed writes that it does not remember, and another one would take it for their witness.

So each host without data has a *ticket*, a random text that lasts until its etcd has data. If all hosts answer, and
none has data, they found a cluster. Its identity, and that of each member, comes from the tickets of all. A host that
loses its data has another ticket, and thus cannot take its old place. It asks a host whose etcd serves to take it in as
a new member.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any

from quaestor_actors.core.location import join_address
from quaestor_actors.core.peers.joining import Address

_ETCD_ABOVE = 10_000
_HIGHEST_PORT = 65535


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
    """The hosts with which its etcd has founded its cluster, and their tickets; empty: it has joined one."""
    member_id: str = ""
    cluster_id: str = ""
    """The member that has written the data, and its cluster; empty: unknown."""
    is_void: bool = False
    """Whether its etcd has refused to start, because its data differ from those of the others."""
    is_last: bool = False
    """Whether an operator says that the other hosts have lost their data for ever."""

    @property
    def is_known(self) -> bool:
        """Whether it has data, or a ticket."""
        return self.standing is not Standing.EMPTY or bool(self.ticket)


@dataclass(frozen=True, slots=True, kw_only=True)
class HostReport:
    """What a host says to the others."""

    disk: DiskState
    hosts: frozenset[str]
    """The addresses of all hosts, as its services name them."""
    members: frozenset[str] | None = None
    """The numbers of all members of its etcd, as a majority knows them; None: its etcd does not serve now."""
    invited: frozenset[str] = frozenset()
    """The tickets of the hosts that it has made members of its etcd. It may have no majority before they start."""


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


def etcd_port(port: int) -> int:
    """Return the port at which the etcd of a host listens for the others; the host's own port is the daemon's."""
    return port + (_ETCD_ABOVE if port + _ETCD_ABOVE <= _HIGHEST_PORT else -_ETCD_ABOVE)


def etcd_url(address: Address) -> str:
    """Return the URL of a host's etcd for the others."""
    host, port = address
    return f"https://{join_address(host, etcd_port(port))}"


def founding_token(founders: Mapping[str, str]) -> str:
    """Return the text from which etcd derives the identities of a new cluster and its members."""
    return " ".join(f"{address}={ticket}" for address, ticket in sorted(founders.items()))


def is_odd(differing: int, members: int) -> bool:
    """Return whether the data of this host are the wrong ones: those of most members differ from them."""
    return 2 * differing > members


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
    if same and not own.is_void and all(own.member_id in (members or ()) for members in same):
        return NextStep(step=Step.GO_ON)
    if same or own.is_void or own.standing is Standing.FOUNDING or not own.member_id:
        return NextStep(step=Step.MOVE_ASIDE)
    return _wait(
        f"this host has other data than {_list(serving)}: if nobody needs it, remove the directory "
        f"etcd-{address.rpartition(':')[2]} of its peers daemon"
    )


def _step_without_data(
    address: str,
    ticket: str,
    hosts: frozenset[str],
    answers: Mapping[str, HostReport],
    silent: Mapping[str, HostReport | Silence],
) -> NextStep:
    for report in answers.values():
        founders = report.disk.founders
        if founders.get(address) == ticket and founders.keys() == hosts:
            # The others have begun without this host, which is the last one to start.
            return NextStep(step=Step.FOUND, founders=founders)
    if invites := tuple(each for each, report in answers.items() if ticket in report.invited):
        return NextStep(step=Step.ASK, asks=invites)
    serving = {each: report for each, report in answers.items() if report.members is not None}
    with_others = {each: report.hosts for each, report in (serving or answers).items() if report.hosts != hosts}
    with_data = [each for each, report in answers.items() if report.disk.standing is Standing.MEMBER]
    founding = [each for each, report in answers.items() if report.disk.standing is Standing.FOUNDING]
    if with_data and not serving:
        return _wait(
            f"{_list(with_data)} {_have(with_data)} the groups' data, but no majority of the hosts that keep them"
        )
    if with_others:
        first = min(with_others)
        named = ", ".join(sorted(with_others[first]))
        return _wait(f"{first} names other hosts ({named}): name the same ones everywhere")
    if serving:
        return NextStep(step=Step.ASK, asks=tuple(serving))
    if foreign := [each for each, why in silent.items() if why is Silence.FOREIGN]:
        return _wait(f"{_list(foreign)} {_have(foreign)} another cookie: all hosts need the same cookie_file")
    if silent:
        do = "does" if len(silent) == 1 else "do"
        return _wait(f"the first start needs all hosts at once, and {_list(silent)} {do} not answer")
    if founding:
        return _wait(f"{_list(founding)} {_have(founding)} begun without this host, and will begin anew")
    tickets = {each: report.disk.ticket for each, report in answers.items()}
    return NextStep(step=Step.FOUND, founders={address: ticket, **tickets})


def has_data(report: HostReport | Silence) -> bool:
    """Return whether a host answers, and its etcd is about to serve."""
    return isinstance(report, HostReport) and report.disk.standing is not Standing.EMPTY


def unreached(hosts: Iterable[str]) -> str:
    """Return why etcd does not serve, if hosts answer and their etcds do not; empty: there are no such hosts."""
    ports = [f"port {etcd_port(int(each.rpartition(':')[2]))} of {each.rpartition(':')[0]}" for each in hosts]
    return (
        f"no way to {_list(ports)}, where etcd listens: look at the firewall, and at etcd's log there" if ports else ""
    )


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


def _list(addresses: Iterable[str]) -> str:
    return " and ".join(sorted(addresses))


def _have(addresses: Sequence[str]) -> str:
    return "has" if len(addresses) == 1 else "have"
