"""The launcher's part in a change: it reads and plans it, records it, and commits it or goes back after the verdict.

It knows neither sockets nor signals. The history is written before the root hears of anything, so the next launcher
finds the change on trial, or its verdict.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, assert_never

from quaestor_actors.actors.messages.configuration import (
    ConfigurationAnswered,
    ConfigurationReply,
    ConfigurationWanted,
)
from quaestor_actors.actors.messages.launcher import (
    Changed,
    ChangeJudged,
    ConfigurationNoted,
    Reload,
    ReloadWanted,
    Scaled,
    Step,
)
from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.adapters.machine.user_name import owner_name, user_name
from quaestor_actors.core.agent.state import Phase
from quaestor_actors.core.changes import interim, plan, scaling
from quaestor_actors.core.changes.confirmation import find_difference
from quaestor_actors.core.changes.history import SAVED, Entry, Result
from quaestor_actors.core.changes.planning import Planned, plan_change, plan_return
from quaestor_actors.core.changes.verdict import canary_of, edit_former
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.member.state import UP
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.daemon.launcher.asked_changes import AskedChanges
from quaestor_actors.daemon.launcher.changes import Changes, Wish
from quaestor_actors.daemon.launcher.configuration_source import Source, SourceWatch
from quaestor_actors.daemon.root.running_members import describe_members
from quaestor_actors.errors import OperationError
from quaestor_actors.util import ports as machine_ports

if TYPE_CHECKING:
    from quaestor_actors.actors.outside import Ports

OUTDATED = "the plan is no longer the one that was confirmed, because the files or the cluster have changed since"


@dataclass(frozen=True, slots=True, kw_only=True)
class DeployOutputs:
    """The functions through which deploys act."""

    send: Callable[[object], None]
    """Sends the root a message, if there is one."""
    say: Callable[[str], None]
    prepare: Callable[[], None]
    """Called when the specification has changed, before the root gets it."""
    note_refusal: Callable[[str], None]
    """Gets why the files cannot be used; empty: they can."""
    reloading: Callable[[], None]
    """Called when a reading begins that the root's `Reloaded`, or `unchanged`, ends."""
    unchanged: Callable[[], None]


def _wish_to_go_back(entry: Entry, by: str) -> Wish:
    return Wish(by=by, how=f"rollback to {entry.number}", is_rollback=True, was_good=entry.result is Result.GOOD)


class Deploys:
    """The specification of a running cluster, and every way in which it changes."""

    def __init__(
        self,
        spec: ClusterSpec,
        source: Source | None,
        changes: Changes,
        outputs: DeployOutputs,
        *,
        ports: Ports = machine_ports,
    ) -> None:
        """Take the specification of the files; `begin` decides whether the cluster starts with it."""
        self.spec = spec
        """The last one that the cluster has taken; it may be on trial."""
        self.running = spec
        """The same with everything that stays until the commit."""
        self.removed: tuple[AgentSpec, ...] = ()
        """Agents that are no longer configured."""
        self.changes = changes
        self.files = SourceWatch(source, outputs.say)
        self._asked = AskedChanges(source, outputs.say)
        self._out = outputs
        self._ports = ports
        self._wish = Wish(by=user_name(), how=SAVED)
        """How the configuration that is being read has come."""
        self._members: dict[str, MemberView] = {}
        self._done: set[str] = set()
        self._sent = 0
        """How many `Reload`s the current root has been sent."""
        self._is_stopping = False

    @property
    def fds(self) -> tuple[int, ...]:
        """Descriptors that are readable as soon as `use_readings` has something to do."""
        return (*self.files.fds, *self._asked.fds)

    def begin(self, found: Collection[str]) -> None:
        """Choose the specification to start with; `found` are the agents of members that run already."""
        self.spec = self.changes.begin(self.spec, self.files.read_former, has_members=lambda: bool(found))
        self.running = interim.merge(self.spec, self.changes.change)
        # The last launcher may have been killed between a verdict and the stops that follow from it.
        if unknown := set(found) - {agent.agent_type for agent in self.running.agents}:
            for other in self.changes.read_recent(self.files.read_former):
                removed = plan.former_agents(other, self.running, self.removed)
                self.removed = tuple(agent for agent in removed if agent.agent_type in unknown)

    def edit(self, edit: Callable[[ClusterSpec], ClusterSpec]) -> None:
        """Change both configurations as the root has done, or as the next root has to find them."""
        self.changes.change = edit_former(self.changes.change, edit)
        self._use(edit(self.spec))

    def note_new_root(self) -> None:
        """Forget what the last root has reported."""
        self._members, self._done, self._sent = {}, set(), 0

    def stop(self) -> None:
        """Give up all readings, and begin no other."""
        self._is_stopping = True
        self.files.cancel()
        self._asked.cancel()

    def handle(self, message: object) -> None:
        """Handle a message of the root; most are not about changes."""
        match message:
            case Changed():
                self._note_members(message)
            case ReloadWanted():
                self._take_wish(message)
            case ConfigurationWanted():
                self._take_asked(message)
            case ChangeJudged():
                self._conclude(lambda: self.changes.judge(message.verdict, self.spec))
            case Scaled():
                self._take_scaled(message)

    def _note_members(self, changed: Changed) -> None:
        self._members.update((member.member, member) for member in changed.members)
        for name in changed.gone:
            self._members.pop(name, None)
        for agent in changed.agents:
            (self._done.add if agent.phase == Phase.DONE else self._done.discard)(agent.agent)

    def _take_scaled(self, message: Scaled) -> None:
        # With another `before`, a new configuration is on its way to the root. It comes after this, and counts.
        if message.before == self.spec:
            self.edit(lambda spec: scaling.scale_if_possible(spec, message.agent, message.count))
            if message.received < self._sent:
                self._send(is_same=True)

    # Readings

    def check_files(self) -> None:
        """Begin to read the files if they have changed."""
        if self.files.has_changed():
            self.read("the configuration changed", Wish(by=owner_name(self.files.leading_file or ""), how=SAVED))

    def read(self, why: str, wish: Wish, former: Configuration | None = None) -> None:
        """Begin to read the files, or a configuration of the history, for somebody who waits for no answer."""
        if self._is_stopping:
            return
        self._wish = wish
        self._out.reloading()
        if not self.files.begin(why, former, is_asked=wish.how != SAVED):
            self._refuse(self.files.refusal)

    def _take_wish(self, message: ReloadWanted) -> None:
        match message.step:
            case Step.APPLY:
                wish = Wish(by=message.by or user_name(), how="apply", canary=message.canary)
                self.read("asked to read the configuration again", wish)
            case Step.ROLL_BACK:
                if (entry := self.changes.earlier(message.entry)) is None:
                    self._out.say(f"the history has no configuration {message.entry}")
                else:
                    wish = replace(_wish_to_go_back(entry, message.by), canary=message.canary)
                    self.read(f"asked to go back to configuration {entry.number}", wish, entry.configuration)
            case Step.PROMOTE | Step.ABORT if message.entry not in {0, self._number}:
                meant = f"it is for configuration {message.entry}, and the last one is {self._number}"
                self._out.say(f"{message.step.value} by {message.by} is refused: {meant}")
            case Step.PROMOTE:
                self._out.say(f"all members get the configuration of the canaries, as {message.by} has decided")
                self._conclude(lambda: self.changes.promote(message.by))
            case Step.ABORT:
                self._conclude(lambda: self.changes.abort(message.by))
            case _:
                assert_never(message.step)

    def _take_asked(self, wanted: ConfigurationWanted) -> None:
        """Begin with a request of an operator on any host, who waits for the answer."""
        request = wanted.request
        wish, former = Wish(by=request.by, how="apply", canary=canary_of(request.canary)), None
        if request.goes_back or request.entry:
            if (entry := self.changes.earlier(request.entry)) is None:
                which = (
                    f"configuration {request.entry}" if request.entry else "good configuration before the current one"
                )
                self._answer(wanted, refusal=f"it has no {which}")
                return
            wish, former = _wish_to_go_back(entry, request.by), entry.configuration
        try:
            self._asked.begin(wanted, wish, former)
        except OperationError as error:
            self._answer(wanted, refusal=str(error))

    def use_readings(self) -> None:
        """Use the configurations that have been read, and answer those who wait."""
        if self._is_stopping:
            return
        if self.files.is_read():
            if (spec := self.files.finish(self.spec)) is None:
                self._refuse(self.files.refusal)
            else:
                self._use_read(spec, self._wish)
        for asked in self._asked.ended(lambda: self.spec):
            if asked.spec is None:
                self._answer(asked.wanted, refusal=asked.refusal)
                continue
            request, planned = asked.wanted.request, self._plan(asked.spec, asked.wish)
            if planned.plan.refusal is not None:
                self._answer(asked.wanted, refusal=planned.plan.refusal)
            elif request.only_plans:
                self._answer(asked.wanted, found=planned.plan)
            elif request.digest and find_difference(planned.plan, request.digest):
                self._answer(asked.wanted, refusal=OUTDATED, found=planned.plan)
            elif refusal := asked.write_files():
                self._answer(asked.wanted, refusal=refusal)
            else:
                self.files.take_as_read()
                self._out.reloading()
                self._use_read(asked.spec, asked.wish, planned)
                self._answer(asked.wanted)

    def _answer(self, wanted: ConfigurationWanted, *, refusal: str = "", found: plan.Plan | None = None) -> None:
        reply = ConfigurationReply(
            request_id=wanted.request.request_id,
            refusal=refusal,
            plan=found,
            number=0 if refusal or found is not None else self._number,
            is_outdated=refusal == OUTDATED,
        )
        self._out.send(ConfigurationAnswered(reply=reply, reply_to=wanted.reply_to))

    def _refuse(self, reason: str) -> None:
        self._out.note_refusal(reason)
        self._out.unchanged()

    # The change

    @property
    def _number(self) -> int:
        """That of the last configuration; 0: the cluster has no files."""
        return 0 if (view := self.changes.view) is None else view.number

    @property
    def _serves(self) -> bool:
        return any(member.state in UP for member in self._members.values())

    def _plan(self, spec: ClusterSpec, wish: Wish) -> Planned:
        members = describe_members(self._members.values(), self._done, spec, self._ports)
        change = self.changes.choose_way_back(serves=self._serves)
        return plan_change(self.spec, change, spec, members, goes_back=wish.was_good, canary=wish.canary)

    def _use_read(self, spec: ClusterSpec, wish: Wish, planned: Planned | None = None) -> None:
        """Use a new specification, unless the cluster refuses it, or it has to wait for an operator."""
        spec = plan.in_former_order(self.spec, spec)
        if spec.origin is not None and not wish.is_rollback:
            self.files.follow(spec.origin.watched)
        is_saved_again = wish.how == SAVED and spec == scaling.unscale(self.spec)
        if is_saved_again:
            spec = replace(self.spec, origin=spec.origin, digest=spec.digest, lacks=spec.lacks)
        planned = planned or self._plan(spec, wish)
        self._out.note_refusal(planned.plan.refusal or "")
        if planned.plan.refusal is not None:
            # The root reports the consequences, also a refusal.
            self._send(planned.plan)
        elif self.changes.waits(spec, is_asked=wish.how != SAVED):
            self._show_configuration()
            self._out.unchanged()
        else:
            if not self.changes.take(spec, self.spec, wish, planned, serves=self._serves) and not is_saved_again:
                self.changes.change = edit_former(self.changes.change, scaling.unscale)
            self._use(spec)
            self._send(planned.plan)

    def _conclude(self, decide: Callable[[], ClusterSpec | None]) -> None:
        """Record a verdict or a decision; `decide` returns the specification that comes back, if one does."""
        before, differed = self.changes.change, self.changes.differs
        back = decide()
        if self.changes.differs not in {"", differed}:
            self._out.say(self.changes.differs)
        if back is not None:
            found = plan_return(self.running, self.spec, back)
            self._use(back)
            self._send(found)
        elif self.changes.change != before:
            self._use(self.spec)
            self._send(is_same=True)
        else:
            self._show_configuration()

    def _use(self, spec: ClusterSpec) -> None:
        # If the tree is lost now, the next one ends the agents that only the previous specification has.
        running = interim.merge(spec, self.changes.change)
        self.spec, self.running, self.removed = spec, running, plan.former_agents(self.running, running, self.removed)
        self._out.prepare()

    def _send(self, found: plan.Plan | None = None, *, is_same: bool = False) -> None:
        self._sent += 1
        self._out.send(Reload(spec=self.spec, change=self.changes.change, plan=found, is_same=is_same))
        self._show_configuration()

    def _show_configuration(self) -> None:
        if (view := self.changes.view) is not None:
            self._out.send(ConfigurationNoted(view=view))
