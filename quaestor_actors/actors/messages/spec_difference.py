"""The form in which a new configuration travels from the launcher to the root: without its unchanged agents."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from quaestor_actors.actors.messages.launcher import ApplyClusterSpec
from quaestor_actors.core.shared_agents import SpecDifference, subtract_base
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class ApplySpecDifference:
    """An `ApplyClusterSpec` without the agents that the root has from the previous one, or from `StartRoot`."""

    number: int
    """The number of this message, from 1 for each root."""
    message: ApplyClusterSpec
    """The message, whose specifications have no agents."""
    difference: SpecDifference
    last_good_difference: SpecDifference | None

    @classmethod
    def build(cls, message: ApplyClusterSpec, base: Sequence[AgentSpec], number: int) -> ApplySpecDifference:
        """Return a message's difference from the agents that the root has."""
        last_good = None if message.change is None else message.change.previous_spec
        difference = subtract_base(drop_files(message.spec), base)
        change = None if message.change is None else replace(message.change, previous_spec=None)
        return cls(
            number=number,
            message=replace(message, spec=difference.settings, change=change),
            difference=difference,
            last_good_difference=None if last_good is None else subtract_base(drop_files(last_good), base),
        )

    def restore(self, base: Sequence[AgentSpec]) -> ApplyClusterSpec:
        """Return the whole message."""
        change = self.message.change
        if change is not None and self.last_good_difference is not None:
            change = replace(change, previous_spec=self.last_good_difference.restore(base))
        return replace(self.message, spec=self.difference.restore(base), change=change)


def drop_files(spec: ClusterSpec) -> ClusterSpec:
    """Return a specification without the content of its files, which the root does not need."""
    return replace(spec, origin=None, release=spec.origin.release if spec.origin else "")
