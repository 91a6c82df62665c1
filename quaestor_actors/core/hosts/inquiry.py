"""A request to several hosts at once: the answers, the hosts that have not answered yet, and the deadline."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import field, replace
from types import MappingProxyType
from typing import Any

from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Inquiry:
    awaited: frozenset[str]
    deadline: float
    """The time after which answers do not count, in monotonic seconds."""
    answers: MappingProxyType[str, Any] = field(default_factory=lambda: MappingProxyType({}))

    def is_finished(self, now: float) -> bool:
        return not self.awaited or now >= self.deadline


def begin(hosts: Iterable[str], *, now: float, timeout_s: float) -> Inquiry:
    return Inquiry(awaited=frozenset(hosts), deadline=now + timeout_s)


def add_answer(inquiry: Inquiry, host: str, answer: Any) -> Inquiry:
    """Only a host's first answer counts."""
    if host not in inquiry.awaited:
        return inquiry
    answers = MappingProxyType(inquiry.answers | {host: answer})
    return replace(inquiry, awaited=inquiry.awaited - {host}, answers=answers)


def drop_host(inquiry: Inquiry, host: str) -> Inquiry:
    return replace(inquiry, awaited=inquiry.awaited - {host})
