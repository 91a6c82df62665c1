"""The name of a member, such as `Worker/2`. Messages, files and keys hold it as text."""

from __future__ import annotations

from typing import NamedTuple


class MemberName(NamedTuple):
    """The two parts of a member's name."""

    agent: str
    """The name of the member's agent; empty if the text has no slash, and so names no member."""
    suffix: str
    """The text after the slash: the member's number, or `*` in a selector. The whole text if it has no slash."""

    @classmethod
    def parse(cls, text: str) -> MemberName:
        """Return the parts of a name or a selector. This never fails."""
        agent, _, suffix = text.rpartition("/")
        return cls(agent, suffix)

    @classmethod
    def build(cls, agent: str, number: int) -> MemberName:
        """Return the name of an agent's member with this number."""
        return cls(agent, str(number))

    @property
    def number(self) -> int:
        """The member's number within its agent, from 1. A selector without a number raises a ValueError."""
        return int(self.suffix)

    def __str__(self) -> str:
        return f"{self.agent}/{self.suffix}"
