"""Numbers the changes of the list of hosts, so that a host that was away can tell which ones it has missed.

Each name has its own number, so changes that were made on both sides of a partition are all kept. Clocks and etcd take
no part.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final, TypeAlias

from quaestor_actors.core.hosts.list_edit import COOKIE_FILE, HostListEdit, ListedHost
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.core.spec import HostSpec

MAX_REMOVED_HOSTS: Final = 100
"""The number of removed hosts that are remembered. A host that has missed more keeps the earlier ones listed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostVersion(WireMessage):
    """What one host's list has under a name."""

    name: str
    host: ListedHost | None = None
    """The entry, or None if the list lacks the name."""
    number: int = 0
    """The number of known changes of the entry."""
    is_for_all_hosts: bool = False
    """Whether a command has made the last change for the whole cluster, rather than an edit of one host's files."""


HostVersions: TypeAlias = Mapping[str, HostVersion]


def record_own_list(versions: HostVersions | None, hosts: Iterable[HostSpec]) -> HostVersions:
    """Return the versions with this host's current list. The first list, for `versions` None, is no change."""
    listed = {each.name: ListedHost(name=each.name, address=each.address, admin_port=each.admin_port) for each in hosts}
    if versions is None:
        return {name: HostVersion(name=name, host=host) for name, host in listed.items()}
    known = (_get(versions, name) for name in {**versions, **listed})
    changed = (each for each in known if each.host != listed.get(each.name))
    return _update(
        versions, (HostVersion(name=each.name, host=listed.get(each.name), number=each.number + 1) for each in changed)
    )


def record_command(versions: HostVersions, edit: HostListEdit) -> HostVersions:
    """Return the versions after a command's edit, which `record_own_list` has counted already."""
    names = {name.lower() for name in (*(host.name for host in edit.added), *edit.removed)}
    edited = (each for each in versions.values() if each.name.lower() in names)
    return _update(versions, (replace(each, is_for_all_hosts=True) for each in edited))


def collect_commands(versions: HostVersions) -> HostListEdit:
    """Return all that commands have done to the list. It belongs to the machine, so each release gets it."""
    edited = [each for each in versions.values() if each.is_for_all_hosts]
    added = tuple(each.host for each in edited if each.host is not None)
    removed = tuple(each.name for each in edited if each.host is None)
    return HostListEdit(added=added, removed=removed, cookie_file=COOKIE_FILE if added else "")


def merge_numbers(versions: HostVersions, others: Iterable[Collection[HostVersion]]) -> HostVersions:
    """Take over the higher numbers that other hosts have for the same entries, so that the next change is newer."""
    equal = (each for other in others for each in other if each.host == _get(versions, each.name).host)
    higher = (each for each in equal if _rank(each) > _rank(_get(versions, each.name)))
    return _update(versions, sorted(higher, key=_rank))


def find_missed_edit(versions: HostVersions, others: Sequence[Collection[HostVersion]], *, own: str) -> HostListEdit:
    """Return the changes that the answering hosts have, and this one has missed.

    A change counts if a command has made it, or if most of them have it. So a wrong file on one host does not spread.
    A host never changes its own entry.
    """
    answers = sorted((each for other in others for each in other), key=_rank)
    holders = Counter((each.name, each.host) for each in answers)
    missed = [
        newest
        for name, newest in {each.name: each for each in answers}.items()
        if name != own
        and newest.number > (mine := _get(versions, name)).number
        and newest.host != mine.host
        and (newest.is_for_all_hosts or 2 * holders[name, newest.host] > len(others))
    ]
    return HostListEdit(
        added=tuple(each.host for each in missed if each.host is not None),
        removed=tuple(each.name for each in missed if each.host is None),
    )


def _get(versions: HostVersions, name: str) -> HostVersion:
    return versions.get(name) or HostVersion(name=name)


def _rank(version: HostVersion) -> tuple[int, bool]:
    return version.number, version.is_for_all_hosts


def _update(versions: HostVersions, changes: Iterable[HostVersion]) -> HostVersions:
    """Return the versions with the changes at their end, and without the earliest removals beyond the limit."""
    changed = {each.name: each for each in changes}
    merged = {name: each for name, each in versions.items() if name not in changed} | changed
    forgotten = {*[name for name, each in merged.items() if each.host is None][:-MAX_REMOVED_HOSTS]}
    return {name: each for name, each in merged.items() if name not in forgotten}
