"""Reads, plans and records configuration changes in the launcher, and commits or rolls them back.

Each change is written to the history before the root learns of it. So if the launcher dies, the next one knows which
change was on trial, or how the trial ended.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from quaestor_actors.actors.messages.configuration import ConfigurationReply, ConfigurationRequest
from quaestor_actors.actors.messages.hosts import ForwardedReply, ForwardedRequest
from quaestor_actors.actors.messages.launcher import (
    ApplyClusterSpec,
    ConfigurationTrialEnded,
    TreeChanged,
    UpdateConfigurationView,
)
from quaestor_actors.actors.messages.operator import ConfigurationAction, ReloadRequest, ScaleReply, ScaleRequest
from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.adapters.machine.user_name import find_user_name
from quaestor_actors.adapters.members import processes
from quaestor_actors.core.changes import host_list, interim, plan, scaling
from quaestor_actors.core.changes.confirmation import explain_digest_mismatch
from quaestor_actors.core.changes.planning import PlannedChange, RunningMember, plan_change, plan_rollback
from quaestor_actors.core.changes.request import ChangeOrigin, ChangeRequest
from quaestor_actors.core.changes.verdict import edit_previous, try_parse_canary
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.member.state import HEALTHY_STATES
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.core.states import AgentPhase, ConfigurationOutcome
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.changes import releases
from quaestor_actors.daemon.launcher.changes.queue import ChangeQueue, ReadResult
from quaestor_actors.daemon.launcher.changes.source import NO_FILES_REASON, ConfigurationSource, FileWatcher
from quaestor_actors.daemon.launcher.changes.trials import Trials
from quaestor_actors.daemon.root.running_members import describe_members
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded, paths
from quaestor_actors.util import ports as machine_ports
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.actors.environment import PortOperations, ProcessOperations

OUTDATED_PLAN_REASON = (
    "the plan is no longer the one that was confirmed, because the files or the cluster have changed since"
)
HISTORY_RETRY_S = 1.0


@dataclass(frozen=True, slots=True, kw_only=True)
class DeployHooks:
    """What a change does to the rest of the launcher."""

    send: Callable[[object], None]
    """To the root, if there is one."""
    say: Callable[[str], None]
    record_refusal: Callable[[str], None]
    """Gets why the files are refused. An empty text clears that."""
    on_new_spec: Callable[[], None]
    """Runs before the root gets it."""
    on_reload: Callable[[], None]
    """The root's `SpecReloaded` ends the reload, or else `on_no_change`."""
    on_no_change: Callable[[], None]
    on_scaled: Callable[[str, plan.ChangePlan], None]
    """Gets who has asked for that."""


class Deploys:
    """Holds a running cluster's specification, and handles applies, rollbacks, canaries and scaling."""

    def __init__(
        self, spec: ClusterSpec, source: ConfigurationSource, trials: Trials, hooks: DeployHooks, callbacks: Callbacks
    ) -> None:
        self.spec = spec
        """The latest that the cluster has accepted, which may still be on trial. Until `start`, that of the files."""
        self.running_spec = spec
        """`spec`, and whatever the change on trial removes, because that keeps running until the commit."""
        self.removed_agents: tuple[AgentSpec, ...] = ()
        """The agents that are no longer configured, but may still have members."""
        self.source, self.trials = source, trials
        self.watcher = FileWatcher(source, self.request_change)
        self.queue = ChangeQueue(source, self.watcher, lambda: self.spec, callbacks, hooks.say)
        self.keep_host_list: Callable[[Configuration], Configuration] = lambda each: each
        """Gives an earlier configuration the hosts that commands have added and removed."""
        self._hooks, self._callbacks = hooks, callbacks
        self._ports: PortOperations = machine_ports
        self._processes: ProcessOperations = processes
        self._members: dict[str, MemberView] = {}
        self._completed: set[str] = set()
        self._is_stopping = False

    def start(self, running_agents: Collection[str]) -> None:
        """Choose between the files and an earlier configuration. `running_agents` have members from before."""
        self.spec = self.trials.choose_start(self.spec, self.queue.read_past, has_members=bool(running_agents))
        self.running_spec = interim.merge(self.spec, self.trials.change)
        # The last launcher may have been killed between a verdict and the stops that follow from it.
        if unknown := set(running_agents) - {agent.agent_type for agent in self.running_spec.agents}:
            for other in self.trials.read_recent(self.queue.read_past):
                removed = plan.list_removed_agents(other, self.running_spec, self.removed_agents)
                self.removed_agents = tuple(agent for agent in removed if agent.agent_type in unknown)
        self._callbacks.call_in(self._retry_history, 0)

    def edit_specs(self, edit: Callable[[ClusterSpec], ClusterSpec]) -> None:
        """Edit the specification and the one to roll back to, without telling the root."""
        self.trials.change = edit_previous(self.trials.change, edit)
        self._set_spec(edit(self.spec))

    def forget_agents(self, names: Collection[str]) -> None:
        """Forget removed agents whose members have all ended."""
        if names:
            self.removed_agents = tuple(agent for agent in self.removed_agents if agent.agent_type not in names)

    def on_new_root(self) -> None:
        self._members, self._completed = {}, set()

    def stop(self) -> None:
        self._is_stopping = True
        self.queue.close()

    def receive(self, message: object) -> None:
        match message:
            case TreeChanged():
                self._track_members(message)
            case ForwardedRequest(request=ReloadRequest()):
                self._on_reload_request(message.request)
            case ForwardedRequest(request=ConfigurationRequest()):
                self.answer(message.request, partial(self._reply, message))
            case ConfigurationTrialEnded():
                self._decide(lambda: self.trials.apply_verdict(message.verdict, self.spec))
            case ForwardedRequest(request=ScaleRequest()):
                self._reply(message, self._scale(message.request))

    def _track_members(self, changed: TreeChanged) -> None:
        self._members.update((member.member, member) for member in changed.members)
        for name in changed.gone:
            self._members.pop(name, None)
        for agent in changed.agents:
            if agent.phase == AgentPhase.DONE:
                self._completed.add(agent.agent)
            else:
                self._completed.discard(agent.agent)
        self._completed.difference_update(changed.removed_agents)

    # Requests

    def request_change(self, request: ChangeRequest) -> None:
        """Queue a request for which nobody waits: that of the watcher, or of a signal."""
        if self._is_stopping:
            return
        self._hooks.on_reload()
        if self.source.files:
            self.queue.submit(request, partial(self._finish_unattended, request))
        else:
            self._hooks.on_no_change()

    def _scale(self, request: ScaleRequest) -> ScaleReply:
        reply, by = ScaleReply(request_id=request.request_id, plan=plan.ChangePlan()), request.by or "hand"
        if self._is_stopping:
            return replace(reply, refused=scaling.Unscalable(reason="the cluster is stopping"))
        scaled = scaling.plan_scaling(self.spec, self.trials.change, request.agent, request.count)
        if isinstance(scaled, scaling.Unscalable):
            return replace(reply, refused=scaled)
        if scaled.plan.actions:
            self.trials.change = scaled.change
            self._set_spec(scaled.spec)
            message = ApplyClusterSpec(spec=self.spec, change=scaled.change, is_spec_already_running=True)
            self._hooks.send(replace(message, plan=scaled.plan, scaled_agent=request.agent, scaled_by=by))
            self._hooks.on_scaled(by, scaled.plan)
        return replace(reply, plan=scaled.plan)

    def _finish_unattended(self, request: ChangeRequest, read: ReadResult) -> None:
        if read.spec is None:
            self._hooks.record_refusal(read.refusal)
            self._hooks.on_no_change()
        else:
            self._apply(read.spec, request)

    def _on_reload_request(self, message: ReloadRequest) -> None:
        number, latest, by = message.entry, self.trials.history.latest_number, message.by
        if message.step in {ConfigurationAction.APPLY, ConfigurationAction.ROLL_BACK}:
            # Commands before 0.3.0 ask this way, and expect no reply.
            wanted = ConfigurationRequest(
                request_id="",
                by=by or find_user_name(),
                goes_back=message.step is ConfigurationAction.ROLL_BACK,
                entry=number,
                canary=str(message.canary or ""),
            )
            self.answer(wanted, lambda reply: self._hooks.record_refusal(reply.refusal))
        elif number not in {0, latest}:
            meant = f"it is for configuration {number}, and the last one is {latest}"
            self._hooks.say(f"{message.step.value} by {by} is refused: {meant}")
        elif message.step is ConfigurationAction.PROMOTE:
            self._hooks.say(f"all members get the configuration of the canaries, as {by} has decided")
            self._decide(lambda: self.trials.promote(by))
        else:
            self._decide(lambda: self.trials.abort(by))

    def answer(self, wanted: ConfigurationRequest, reply: Callable[[ConfigurationReply], None]) -> None:
        """Queue the request of a command or an API on any host."""
        try:
            request = self._build_request(wanted)
        except (OperationError, OSError) as error:
            reply(ConfigurationReply(request_id=wanted.request_id, refusal=str(error)))
            return
        if not self._is_stopping:
            self.queue.submit(request, lambda read: reply(self._finish(wanted, request, read)))

    def _build_request(self, wanted: ConfigurationRequest) -> ChangeRequest:
        """Find the configuration that an operator means, or raise an OperationError."""
        request = ChangeRequest(
            origin=ChangeOrigin.APPLY,
            by=wanted.by,
            canary=try_parse_canary(wanted.canary),
            only_plans=wanted.only_plans,
        )
        if not self.source.files:
            raise OperationError(NO_FILES_REASON)
        if wanted.goes_back or wanted.entry:
            request = replace(request, origin=ChangeOrigin.ROLLBACK, detail=wanted.release, has_passed_trial=True)
            if (entry := self.trials.find_entry(wanted.entry, wanted.release)) is not None:
                if gone := [each for each in entry.configuration.links.values() if not paths.is_directory(each)]:
                    raise OperationError(f"{gone[0]}, the release of configuration {entry.number}, is gone; restore it")
                return replace(
                    request,
                    detail=str(entry.number),
                    configuration=self.keep_host_list(entry.configuration),
                    has_passed_trial=entry.result is ConfigurationOutcome.GOOD,
                )
            if wanted.entry or not wanted.release:
                which = f"configuration {wanted.entry}" if wanted.entry else "good configuration before the current one"
                raise OperationError(f"it has no {which}")
        found = releases.locate(self.source.files[0].parent, wanted.release) if wanted.release else None
        if wanted.files:
            found = releases.place(wanted.files, self.source.files, found)
        return replace(request, configuration=found)

    def _finish(self, wanted: ConfigurationRequest, request: ChangeRequest, read: ReadResult) -> ConfigurationReply:
        """Plan the change, begin it if the operator wants that, and return the reply."""
        reply = ConfigurationReply(request_id=wanted.request_id)
        if read.spec is None:
            return replace(reply, refusal=read.refusal)
        origin = read.spec.origin
        if refusal := releases.check(wanted, request, read.spec, self.spec):
            return replace(reply, refusal=refusal)
        planned = self._plan(read.spec, request)
        if planned.plan.refusal is not None:
            return replace(reply, refusal=planned.plan.refusal)
        if wanted.only_plans:
            main_file, release = ("", "") if origin is None else (next(iter(origin.files)), origin.release)
            return replace(reply, plan=planned.plan, warnings=read.warnings, main_file=main_file, release=release)
        if wanted.digest and explain_digest_mismatch(planned.plan, wanted.digest):
            return replace(reply, refusal=OUTDATED_PLAN_REASON, plan=planned.plan, is_outdated=True)
        if not request.is_from_history and (new := request.configuration) is not None:
            try:
                bounded.write_with_timeout(new.folder, releases.install, new)
            except (OperationError, OSError) as error:
                return replace(reply, refusal=str(error))
        self.queue.mark_as_read()
        return replace(reply, number=self.begin_change(read.spec, request, planned))

    def report_lack(self, lack: str) -> None:
        """Show in the status why this host cannot catch up. An empty text clears that."""
        if lack != self.trials.lack:
            self.trials.lack = lack
            self._send_view()

    def _reply(self, message: ForwardedRequest, reply: ConfigurationReply | ScaleReply) -> None:
        self._hooks.send(ForwardedReply(reply=reply, reply_to=message.reply_to))

    # The change

    @property
    def _is_any_serving(self) -> bool:
        return any(member.state in HEALTHY_STATES or member.is_spare for member in self._members.values())

    def _describe_members(self, spec: ClusterSpec) -> Mapping[str, RunningMember]:
        return describe_members(self._members, self._completed.__contains__, spec, self._ports, self._processes)

    def _plan(self, spec: ClusterSpec, request: ChangeRequest) -> PlannedChange:
        members = self._describe_members(spec)
        change = self.trials.choose_fallback(is_any_serving=self._is_any_serving)
        return plan_change(
            self.spec, change, spec, members, is_rollback=request.has_passed_trial, canary=request.canary
        )

    def plan_host_list(self, spec: ClusterSpec) -> tuple[ClusterSpec, PlannedChange]:
        """Return the specification to run for one in which a command has edited the list of hosts, and its plan."""
        if self._is_stopping:
            raise OperationError("the cluster is stopping")
        spec = plan.keep_order(self.spec, scaling.keep_scaling(self.spec, spec))
        members = self._describe_members(spec)
        change = self.trials.choose_fallback(is_any_serving=self._is_any_serving)
        return spec, plan_change(host_list.with_new_etcd_hosts(self.spec, spec), change, spec, members)

    def begin_change(self, spec: ClusterSpec, request: ChangeRequest, planned: PlannedChange) -> int:
        """Put a planned configuration on trial, and return its number in the history."""
        self._hooks.on_reload()
        self._apply(spec, request, planned)
        return self.trials.history.latest_number

    def _apply(self, spec: ClusterSpec, request: ChangeRequest, planned: PlannedChange | None = None) -> None:
        """Apply a newly read configuration, unless it is refused or must be applied manually."""
        spec = plan.keep_order(self.spec, spec)
        if spec.origin is not None and not request.is_from_history:
            self.watcher.watch_patterns(spec.origin.watched)
        is_saved_again = request.origin is ChangeOrigin.WATCHER and spec == scaling.undo_scaling(self.spec)
        if is_saved_again:
            spec = replace(
                self.spec,
                origin=spec.origin,
                digest=spec.digest,
                lacks=spec.lacks,
                tls_of_remote_services=spec.tls_of_remote_services,
            )
        planned = planned or self._plan(spec, request)
        self._hooks.record_refusal(planned.plan.refusal or "")
        if planned.plan.refusal is not None:
            # The root reports the consequences, also a refusal.
            self._send_spec(planned.plan)
        elif request.origin is ChangeOrigin.WATCHER and self.trials.awaits_apply(spec):
            self._send_view()
            self._hooks.on_no_change()
        else:
            is_new = self.trials.begin(spec, self.spec, request, planned, is_any_serving=self._is_any_serving)
            if not is_new and not is_saved_again:
                self.trials.change = edit_previous(self.trials.change, scaling.undo_scaling)
            self._set_spec(spec)
            self._send_spec(planned.plan)

    def _decide(self, decide: Callable[[], ClusterSpec | None]) -> None:
        """Carry out a trial's verdict or an operator's promote or abort, and inform the root.

        `decide` records the decision, and returns the specification to roll back to, if any.
        """
        before, differed = self.trials.change, self.trials.why_unapplied
        back = decide()
        if self.trials.why_unapplied not in {"", differed}:
            self._hooks.say(self.trials.why_unapplied)
        if back is not None:
            found = plan_rollback(self.running_spec, self.spec, back)
            self._set_spec(back)
            self._send_spec(found)
        elif self.trials.change != before:
            self._set_spec(self.spec)
            self._send_spec(is_same=True)
        else:
            self._send_view()

    def _set_spec(self, spec: ClusterSpec) -> None:
        # If the tree is lost now, the next one ends the agents that only the previous specification has.
        running_spec = interim.merge(spec, self.trials.change)
        self.removed_agents = plan.list_removed_agents(self.running_spec, running_spec, self.removed_agents)
        self.spec, self.running_spec = spec, running_spec
        self.source.set_current_agents(spec.agents)
        self._hooks.on_new_spec()

    def _send_spec(self, found: plan.ChangePlan | None = None, *, is_same: bool = False) -> None:
        self._hooks.send(
            ApplyClusterSpec(spec=self.spec, change=self.trials.change, plan=found, is_spec_already_running=is_same)
        )
        self._send_view()

    def _send_view(self) -> None:
        if (view := self.trials.view) is not None:
            self._hooks.send(UpdateConfigurationView(view=view))
        if self.trials.store.write_error:
            self._callbacks.call_in(self._retry_history, HISTORY_RETRY_S)

    def _retry_history(self) -> None:
        before = self.trials.store.write_error
        self.trials.retry_writes()
        if self.trials.store.write_error != before:
            self._send_view()
        elif before:
            self._callbacks.call_in(self._retry_history, HISTORY_RETRY_S)
