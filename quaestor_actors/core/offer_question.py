"""The question that a supervisor asks before it stops a process that clients use."""

from __future__ import annotations

from dataclasses import dataclass

from quaestor_actors.core.crossing import Crossing

MOST_REPLACED = 16
"""So many members stand for all of their agent in a question."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OfferQuestion(Crossing):
    """Do clients find this location wherever they find those that it replaces?

    The answer is an *objection*: a text that says where they do not, or an empty one.
    """

    service: str
    address: str
    """`host:port` of the new process."""
    replaced: tuple[str, ...] = ()
    """The addresses of the processes that may stop afterwards."""
