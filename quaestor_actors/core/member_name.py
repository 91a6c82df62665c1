"""Builds and parses member names such as `Worker/2`, which messages, files and etcd hold as text."""

from __future__ import annotations

from typing import NamedTuple


class MemberName(NamedTuple):
    agent: str
    """Empty if the parsed text has no slash. Such a text names no member."""
    number_text: str
    """The member's number, or the `*` of a selector. It is the whole text if there is no slash."""

    @classmethod
    def parse(cls, text: str) -> MemberName:
        """Split a member's name or a selector at its last slash. This never fails."""
        agent, _, suffix = text.rpartition("/")
        return cls(agent, suffix)

    @classmethod
    def build(cls, agent: str, number: int) -> MemberName:
        return cls(agent, str(number))

    @property
    def number(self) -> int:
        """The member's number within its agent, from 1. A selector without a number raises a ValueError."""
        return int(self.number_text)

    def __str__(self) -> str:
        return f"{self.agent}/{self.number_text}"


def list_member_names(agent_type: str, count: int) -> list[str]:
    return [str(MemberName.build(agent_type, number)) for number in range(1, count + 1)]
