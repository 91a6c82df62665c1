"""Rolls a new configuration out host by host: which hosts get it, and which one is next."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from quaestor_actors.core.hosts.selector import ALL_SELECTORS, match_name_ignoring_case
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class HostOrder:
    ordered_hosts: tuple[str, ...] = ()
    skipped_hosts: tuple[str, ...] = ()
    """The hosts that `all` includes, but that cannot be reached."""
    unreachable_hosts: tuple[str, ...] = ()
    """The hosts that were named, but cannot be reached. If there are any, no host may change."""
    unknown_hosts: tuple[str, ...] = ()
    is_for_all: bool = False


def plan_host_rollout(requested_hosts: Iterable[str], hosts: Mapping[str, bool], *, own: str) -> HostOrder:
    """Return the hosts that get a configuration: those that an operator names, in that order, or all.

    With `all`, the operator's own host comes first, and the others follow as the configuration lists them. A broken
    configuration then fails where the operator can read files and logs, and goes no further. No other host gets it
    until one host has served with it.

    `hosts` says of each host, in the order of the configuration, whether it can be reached. The requested names may be
    in any case.
    """
    names = list(dict.fromkeys(match_name_ignoring_case(name, hosts) for name in requested_hosts))
    if any(name not in hosts and name.lower() in ALL_SELECTORS for name in names):
        everyone = sorted(hosts, key=lambda name: name != own)
        return HostOrder(
            ordered_hosts=tuple(name for name in everyone if hosts[name]),
            skipped_hosts=tuple(name for name in everyone if not hosts[name]),
            unreachable_hosts=() if hosts[own] else (own,),
            is_for_all=True,
        )
    return HostOrder(
        ordered_hosts=tuple(name for name in names if hosts.get(name)),
        unreachable_hosts=tuple(name for name in names if hosts.get(name) is False),
        unknown_hosts=tuple(name for name in names if name not in hosts),
    )
