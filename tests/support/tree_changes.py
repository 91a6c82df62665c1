"""Changes of a simple tree, as its launcher makes them: planned, on trial, and then committed or rolled back."""

from __future__ import annotations

from dataclasses import replace

from support.simple_tree import SimpleTree

from quaestor_actors.actors.messages.launcher import ApplyClusterSpec, ConfigurationTrialEnded
from quaestor_actors.core.changes.plan import ChangePlan
from quaestor_actors.core.changes.planning import RunningMember, plan_change
from quaestor_actors.core.changes.verdict import ChangeVerdict, ConfigurationChange
from quaestor_actors.core.spec import AgentSpec


class TreeChanges:
    """The changes of one tree; its `spec` is the last good one."""

    def __init__(self, tree: SimpleTree) -> None:
        self._tree, self._number, self._new = tree, 1, tree.spec

    def begin(self, *agents: AgentSpec, goes_back: bool = False, stopped: tuple[str, ...] = ()) -> ChangePlan:
        """Put these agents on trial, and return the plan."""
        tree = self._tree
        self._number, self._new = self._number + 1, replace(tree.spec, agents=agents)
        members = {
            each.member: RunningMember(has_completed=each.completed, is_stopped=each.member in stopped)
            for each in tree.status().members
        }
        planned = plan_change(tree.spec, None, self._new, members, is_rollback=goes_back)
        tree.bystander.knows_gates(())
        tree.bystander.has_changed = True
        change = ConfigurationChange(number=self._number, previous_spec=tree.spec, steps=planned.steps)
        tree.send(tree.root, ApplyClusterSpec(spec=self._new, change=change, plan=planned.plan))
        tree.pass_time(1.0)
        return planned.plan

    @property
    def verdict(self) -> ChangeVerdict | None:
        """The root's verdict on the last change; None: there is none yet."""
        verdicts = (each.verdict for each in self._tree.heard if isinstance(each, ConfigurationTrialEnded))
        return next((each for each in verdicts if each.number == self._number), None)

    def commit(self) -> None:
        """Wait until the change is proven, and make it the last good one."""
        self._tree.pass_time(12.0)
        assert self.verdict == ChangeVerdict(number=self._number)
        self._tree.reload(self._new)

    def roll_back(self) -> None:
        """Bring back the last good specification."""
        self._tree.reload(self._tree.spec)
        self._tree.pass_time(2.0)
