"""A request to several hosts at once: the answers, the hosts that have not answered yet, and the deadline."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import field, replace
from types import MappingProxyType
from typing import Any

from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class MultiHostRequest:
    """A request that was sent to several hosts, with the answers so far."""

    hosts_yet_to_answer: frozenset[str]
    """The names of hosts that have not answered yet."""
    deadline: float
    """The time after which answers do not count, in monotonic seconds."""
    answers: MappingProxyType[str, Any] = field(default_factory=lambda: MappingProxyType({}))
    """The answers so far, by host."""

    def is_finished(self, now: float) -> bool:
        """Return whether all hosts have answered, or the deadline has passed."""
        return not self.hosts_yet_to_answer or now >= self.deadline


def begin_multi_host_request(hosts: Iterable[str], *, now: float, timeout_s: float) -> MultiHostRequest:
    """Return a request to these hosts, which must answer within `timeout_s` seconds."""
    return MultiHostRequest(hosts_yet_to_answer=frozenset(hosts), deadline=now + timeout_s)


def add_answer(inquiry: MultiHostRequest, host: str, answer: Any) -> MultiHostRequest:
    """Return the request with a host's answer added, unless that host has already answered."""
    if host not in inquiry.hosts_yet_to_answer:
        return inquiry
    answers = MappingProxyType(inquiry.answers | {host: answer})
    return replace(inquiry, hosts_yet_to_answer=inquiry.hosts_yet_to_answer - {host}, answers=answers)


def stop_waiting_for_host(inquiry: MultiHostRequest, host: str) -> MultiHostRequest:
    """Stop waiting for a host that is lost."""
    return replace(inquiry, hosts_yet_to_answer=inquiry.hosts_yet_to_answer - {host})
