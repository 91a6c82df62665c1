"""Compares this host's release with the one that etcd names, and holds back the one-off steps of an older one.

It also holds the claims of the commands on this host that deploy to several hosts, for as long as they live.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from quaestor_actors.actors.messages.agent import MemberCommand, MemberCommandMessage
from quaestor_actors.actors.messages.configuration import DeployClaim
from quaestor_actors.actors.messages.launcher import CatchUp
from quaestor_actors.actors.messages.view import CoordinationView
from quaestor_actors.adapters.machine.watched_process import WatchedProcess
from quaestor_actors.core.agent.one_off import StepHold
from quaestor_actors.core.changes.host_list import have_same_hosts
from quaestor_actors.core.changes.request import ChangeOrigin
from quaestor_actors.core.hosts.grants import HostRelease
from quaestor_actors.core.member.state import CompletedOnOtherHost, StartDeferred
from quaestor_actors.daemon.root.child_plans import format_supervisor_name
from quaestor_actors.daemon.root.context import RootContext

RECORD_TIMEOUT_S = 20.0
"""The seconds for which one-off steps wait for etcd. After that, a host that is cut off starts without them."""
_NOT_RUN = "not run, because"


class Releases:
    """Keeps the release and the hold in the root's plans up to date, and tells the launcher when to catch up."""

    def __init__(self, root: RootContext) -> None:
        self._root = root
        self._catch_up: CatchUp | None = None
        """The last message to the launcher, or None until etcd has answered."""
        self._is_confirmed = self._is_overdue = False
        self._missed_rollback: str | None = None
        """The release to which the cluster has gone back while this host was away."""
        self._claims: dict[str, WatchedProcess] = {}
        """By their texts, oldest first."""
        last = root.start.configuration
        root.plans.release = HostRelease(is_rollback=last is not None and last.how.startswith(ChangeOrigin.ROLLBACK))
        self._update_release()
        root.plans.step_hold = self._choose_hold()
        # A cluster that gets etcd later has no record that it could have missed.
        self._is_confirmed = root.plans.step_hold is None
        if not self._is_confirmed:
            root.call_in(self._stop_waiting, RECORD_TIMEOUT_S)

    def confirm(self) -> None:
        """Let the steps run unless this host is known to be behind, because its files were applied again."""
        self._is_confirmed, self._missed_rollback = True, None

    def on_spec_changed(self) -> None:
        self._update_release()
        self._send_hold()

    def on_coordination(self, view: CoordinationView) -> None:
        if view.release_number is None:
            return
        is_behind = view.releases and view.host in view.behind
        catch_up = CatchUp(release=view.releases[-1], is_rollback=view.is_rollback) if is_behind else CatchUp()
        if catch_up != self._catch_up:
            self._catch_up = catch_up
            self._missed_rollback = catch_up.release if catch_up.is_rollback else self._missed_rollback
            self._root.launcher.send(catch_up)
        self._send_hold()

    def on_claim(self, claim: DeployClaim) -> None:
        root = self._root
        if watched := self._claims.pop(claim.text, None):
            root.unwatch(watched.pidfd)
            root.env.processes.forget(watched)
        if claim.process and (watched := root.env.processes.watch(claim.process)):
            self._claims[claim.text] = watched
            root.watch(watched.pidfd, partial(self.on_claim, replace(claim, process=None)))
        if root.floating:
            root.floating.set_release(replace(root.plans.release, claim=next(iter(self._claims), "")))

    def _stop_waiting(self) -> None:
        self._is_overdue = True
        self._send_hold()

    def _update_release(self) -> None:
        plans, change = self._root.plans, self._root.changes.change
        plans.release = HostRelease(
            release=self._root.changes.desired.release,
            is_on_trial=self._root.changes.last_good is not None,
            is_rollback=plans.release.is_rollback if change is None else change.is_rollback,
            claim=plans.release.claim,
        )

    @property
    def _is_deploying(self) -> bool:
        """Whether a change is on trial that is neither left over from before the start, nor an edit of the hosts."""
        change, first = self._root.changes.change, self._root.start.change
        if change is None or change.previous_spec is None or (first is not None and first.number == change.number):
            return False
        return have_same_hosts(change.previous_spec, self._root.changes.desired)

    def _choose_hold(self) -> StepHold | None:
        spec = self._root.changes.desired
        if spec.release == self._missed_rollback:
            reason = f"{_NOT_RUN} the cluster has gone back to this release"
            return StepHold(reason=reason, outcome=CompletedOnOtherHost)
        if self._catch_up is not None and (wanted := self._catch_up.release):
            reason = f"{_NOT_RUN} the cluster wants release {wanted}"
            return StepHold(reason=reason, spares_configured=spec.release == wanted or self._is_deploying)
        if self._catch_up is not None or self._is_confirmed or not (spec.release and spec.stores and spec.hosts[1:]):
            return None
        if self._is_overdue or self._is_deploying:
            reason = f"{_NOT_RUN} etcd has not named the cluster's release"
            return StepHold(reason=reason, spares_configured=self._is_deploying, spares_first_run=True)
        return StepHold(reason="waits for etcd to name the cluster's release", outcome=StartDeferred)

    def _send_hold(self) -> None:
        root, plans = self._root, self._root.plans
        before, plans.step_hold = plans.step_hold, self._choose_hold()
        if before == plans.step_hold:
            return
        root.send_plans(steps := plans.spec.one_off_steps)
        is_over = plans.step_hold.outcome is CompletedOnOtherHost if plans.step_hold else not plans.release.is_on_trial
        for agent in steps if is_over else ():
            members = root.members.of_agent(agent).values()
            if held := tuple(each.member for each in members if _NOT_RUN in each.reason and not each.completed):
                start = MemberCommandMessage(command=MemberCommand.START, members=held, requested_by="the release")
                root.children.send(format_supervisor_name(agent), start)
