"""Reads, plans and records configuration changes in the launcher, and commits or rolls them back.

The launcher's main loop handles sockets and signals, and calls this module. Each change is written to the history
before the root learns of it. So if the launcher dies, the next one knows which change was on trial, or how the trial
ended.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.actors.messages.configuration import (
    ConfigurationReply,
    ConfigurationRequest,
)
from quaestor_actors.actors.messages.hosts import ForwardedReply, ForwardedRequest
from quaestor_actors.actors.messages.launcher import (
    ApplyClusterSpec,
    ConfigurationAction,
    ConfigurationTrialEnded,
    TreeChanged,
    UpdateConfigurationView,
)
from quaestor_actors.actors.messages.operator import ReloadRequest, ScaleReply, ScaleRequest
from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.adapters.machine.user_name import find_user_name
from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.records.configuration_files import write_configuration_files
from quaestor_actors.core.changes import host_list, interim, plan, scaling
from quaestor_actors.core.changes.confirmation import explain_digest_mismatch
from quaestor_actors.core.changes.planning import PlannedChange, RunningMember, plan_change, plan_rollback
from quaestor_actors.core.changes.request import ChangeOrigin, ChangeRequest
from quaestor_actors.core.changes.verdict import apply_edit_to_last_good_spec, try_parse_canary
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.member.state import HEALTHY_STATES
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.core.states import AgentPhase, ConfigurationOutcome
from quaestor_actors.daemon.launcher.change_queue import ChangeQueue, ReadResult
from quaestor_actors.daemon.launcher.changes import ConfigurationTracker
from quaestor_actors.daemon.launcher.configuration_source import (
    NO_FILES_REASON,
    ConfigurationSource,
    ConfigurationWatcher,
)
from quaestor_actors.daemon.launcher.event_source import EventSource
from quaestor_actors.daemon.launcher.received_files import check_received_files, place_received_files
from quaestor_actors.daemon.launcher.release_links import locate_release, point_link
from quaestor_actors.daemon.root.running_members import describe_members
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded, paths
from quaestor_actors.util import ports as machine_ports
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.directory_names import replace_symlinks_with_targets

if TYPE_CHECKING:
    from quaestor_actors.actors.environment import PortOperations, ProcessOperations

OUTDATED_PLAN_REASON = (
    "the plan is no longer the one that was confirmed, because the files or the cluster have changed since"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class DeployManagerCallbacks:
    """The callbacks through which the deploy manager acts on the launcher."""

    send_to_root: Callable[[object], None]
    """The function that sends a message to the root, if there is one."""
    print_line: Callable[[str], None]
    prepare_host_for_new_config: Callable[[], None]
    """The function that prepares the host for a changed specification, before the root gets it."""
    record_refusal: Callable[[str], None]
    """The function that records why the configuration files are refused. An empty text clears that."""
    on_reload_begun: Callable[[], None]
    """The function that is called when a reload of the configuration begins.

    `SpecReloaded`, or `on_reload_without_change`, ends the reload.
    """
    on_reload_without_change: Callable[[], None]
    on_scaled: Callable[[str, plan.ChangePlan], None]
    """It gets who has asked for that."""


class DeployManager(EventSource):
    """Holds a running cluster's specification, and handles applies, rollbacks, canaries and scaling."""

    def __init__(
        self,
        spec: ClusterSpec,
        source: ConfigurationSource,
        changes: ConfigurationTracker,
        callbacks: DeployManagerCallbacks,
        *,
        ports: PortOperations = machine_ports,
    ) -> None:
        """Create the manager with the specification from the configuration files.

        `choose_start_spec` decides whether the cluster starts with it.
        """
        self.spec = spec
        """The latest configuration that the cluster has accepted, which may still be on trial."""
        self.running_spec = spec
        """The configuration that actually runs.

        It is `spec` plus whatever the change on trial removes, because that keeps running until the change is
        committed.
        """
        self.removed_agents: tuple[AgentSpec, ...] = ()
        """The agents that are no longer configured, but may still have members."""
        self.changes = changes
        self.source = source
        self.watcher = ConfigurationWatcher(source, self.request_change)
        self.queue = ChangeQueue(source, self.watcher, lambda: self.spec, callbacks.print_line)
        self.keep_host_list: Callable[[Configuration], Configuration] = lambda each: each
        """The function that gives an earlier configuration the hosts that commands have added and removed."""
        self._launcher = callbacks
        self._port_operations = ports
        self._process_operations: ProcessOperations = processes
        self._members: dict[str, MemberView] = {}
        self._completed_agents: set[str] = set()
        self._is_stopping = False
        self._sent_write_error = ""

    def choose_start_spec(self, running_agents: Collection[str]) -> None:
        """Choose whether the cluster starts with the configuration files or with an earlier configuration.

        `running_agents` names the agents that still have running members from a previous launcher.
        """
        self.spec = self.changes.choose_start_spec(
            self.spec, self.queue.read_from_history, has_members=bool(running_agents)
        )
        self.running_spec = interim.build_spec_to_run_during_change(self.spec, self.changes.change)
        # The last launcher may have been killed between a verdict and the stops that follow from it.
        if unknown := set(running_agents) - {agent.agent_type for agent in self.running_spec.agents}:
            for other in self.changes.read_recent_specs(self.queue.read_from_history):
                removed_agents = plan.list_removed_agents(other, self.running_spec, self.removed_agents)
                self.removed_agents = tuple(agent for agent in removed_agents if agent.agent_type in unknown)

    def edit_current_and_rollback_specs(self, transform: Callable[[ClusterSpec], ClusterSpec]) -> None:
        """Restore an edit, such as a scaling, before a root starts."""
        self.changes.change = apply_edit_to_last_good_spec(self.changes.change, transform)
        self._set_spec(transform(self.spec))

    def forget_removed_agents(self, names: Collection[str]) -> None:
        """Forget removed agents whose members have all ended."""
        if names:
            self.removed_agents = tuple(agent for agent in self.removed_agents if agent.agent_type not in names)

    def reset_for_new_root(self) -> None:
        """Forget the member and agent states that the previous root actor reported."""
        self._members, self._completed_agents = {}, set()

    def stop(self) -> None:
        """Cancel all reads of configurations, and refuse to start new ones."""
        self._is_stopping = True
        self.queue.close()

    def handle_message(self, message: object) -> None:
        """Handle a message from the root if it concerns configuration changes, and ignore it otherwise."""
        match message:
            case TreeChanged():
                self._track_members(message)
            case ForwardedRequest(request=ReloadRequest()):
                self._handle_reload_request(message.request)
            case ForwardedRequest(request=ConfigurationRequest()):
                self.handle_operator_request(message.request, partial(self._send_reply, message))
            case ConfigurationTrialEnded():
                self._apply_trial_decision(lambda: self.changes.apply_verdict(message.verdict, self.spec))
            case ForwardedRequest(request=ScaleRequest()):
                self._send_reply(message, self._scale(message.request))

    def tick(self) -> None:
        """Tell the root when the history has been written at last."""
        if self.changes.store.write_error != self._sent_write_error:
            self._send_configuration_view()

    def _track_members(self, changed: TreeChanged) -> None:
        self._members.update((member.member, member) for member in changed.members)
        for name in changed.gone:
            self._members.pop(name, None)
        for agent in changed.agents:
            if agent.phase == AgentPhase.DONE:
                self._completed_agents.add(agent.agent)
            else:
                self._completed_agents.discard(agent.agent)
        self._completed_agents.difference_update(changed.removed_agents)

    # Requests

    def request_change(self, request: ChangeRequest) -> None:
        """Queue a request for which nobody waits: that of the watcher, or of a signal."""
        if self._is_stopping:
            return
        self._launcher.on_reload_begun()
        if self.source.files:
            self.queue.submit(request, partial(self._finish_unattended_request, request))
        else:
            self._launcher.on_reload_without_change()

    def _scale(self, request: ScaleRequest) -> ScaleReply:
        reply, by = ScaleReply(request_id=request.request_id, plan=plan.ChangePlan()), request.by or "hand"
        if self._is_stopping:
            return replace(reply, refused=scaling.Unscalable(reason="the cluster is stopping"))
        scaled = scaling.plan_scaling(self.spec, self.changes.change, request.agent, request.count)
        if isinstance(scaled, scaling.Unscalable):
            return replace(reply, refused=scaled)
        if scaled.plan.actions:
            self.changes.change = scaled.change
            self._set_spec(scaled.spec)
            message = ApplyClusterSpec(spec=self.spec, change=scaled.change, is_spec_already_running=True)
            self._launcher.send_to_root(replace(message, plan=scaled.plan, scaled_agent=request.agent, scaled_by=by))
            self._launcher.on_scaled(by, scaled.plan)
        return replace(reply, plan=scaled.plan)

    def _finish_unattended_request(self, request: ChangeRequest, read: ReadResult) -> None:
        if read.spec is None:
            self._launcher.record_refusal(read.refusal)
            self._launcher.on_reload_without_change()
        else:
            self._apply_new_spec(read.spec, request)

    def _handle_reload_request(self, message: ReloadRequest) -> None:
        number, latest, by = message.entry, self.changes.history.latest_number, message.by
        if message.step in {ConfigurationAction.APPLY, ConfigurationAction.ROLL_BACK}:
            # Commands before 0.3.0 ask this way, and expect no reply.
            wanted = ConfigurationRequest(
                request_id="",
                by=by or find_user_name(),
                goes_back=message.step is ConfigurationAction.ROLL_BACK,
                entry=number,
                canary=str(message.canary or ""),
            )
            self.handle_operator_request(wanted, lambda reply: self._launcher.record_refusal(reply.refusal))
        elif number not in {0, latest}:
            meant = f"it is for configuration {number}, and the last one is {latest}"
            self._launcher.print_line(f"{message.step.value} by {by} is refused: {meant}")
        elif message.step is ConfigurationAction.PROMOTE:
            self._launcher.print_line(f"all members get the configuration of the canaries, as {by} has decided")
            self._apply_trial_decision(lambda: self.changes.promote(by))
        else:
            self._apply_trial_decision(lambda: self.changes.abort(by))

    def handle_operator_request(
        self, wanted: ConfigurationRequest, reply: Callable[[ConfigurationReply], None]
    ) -> None:
        """Queue the request of a command or an API on any host."""
        try:
            request = self._build_request(wanted)
        except (OperationError, OSError) as error:
            reply(ConfigurationReply(request_id=wanted.request_id, refusal=str(error)))
            return
        if not self._is_stopping:
            self.queue.submit(request, lambda read: reply(self._finish_operator_request(wanted, request, read)))

    def _build_request(self, wanted: ConfigurationRequest) -> ChangeRequest:
        """Find the configuration that an operator means.

        Raises:
            OperationError: there is none.
        """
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
            if (entry := self.changes.find_earlier_entry(wanted.entry, wanted.release)) is not None:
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
        found = locate_release(self.source.files[0].parent, wanted.release) if wanted.release else None
        if wanted.files:
            found = place_received_files(wanted.files, self.source.files, found)
        return replace(request, configuration=found)

    def _finish_operator_request(
        self, wanted: ConfigurationRequest, request: ChangeRequest, read: ReadResult
    ) -> ConfigurationReply:
        """Plan the change, begin it if the operator wants that, and return the reply."""
        reply = ConfigurationReply(request_id=wanted.request_id)
        if read.spec is None:
            return replace(reply, refusal=read.refusal)
        origin = read.spec.origin
        if refusal := _check_files(wanted, request, read.spec, self.spec):
            return replace(reply, refusal=refusal)
        planned = self._plan_change(read.spec, request)
        if planned.plan.refusal is not None:
            return replace(reply, refusal=planned.plan.refusal)
        if wanted.only_plans:
            main_file, release = ("", "") if origin is None else (next(iter(origin.files)), origin.release)
            return replace(reply, plan=planned.plan, warnings=read.warnings, main_file=main_file, release=release)
        if wanted.digest and explain_digest_mismatch(planned.plan, wanted.digest):
            return replace(reply, refusal=OUTDATED_PLAN_REASON, plan=planned.plan, is_outdated=True)
        if not request.is_from_history and (new := request.configuration) is not None:
            try:
                bounded.write_with_timeout(new.folder, _install, new)
            except (OperationError, OSError) as error:
                return replace(reply, refusal=str(error))
        self.queue.mark_files_as_read()
        return replace(reply, number=self.begin_change(read.spec, request, planned))

    def report_lack(self, lack: str) -> None:
        """Show in the status why this host cannot catch up. An empty text clears that."""
        if lack != self.changes.lack:
            self.changes.lack = lack
            self._send_configuration_view()

    def _send_reply(self, message: ForwardedRequest, reply: ConfigurationReply | ScaleReply) -> None:
        self._launcher.send_to_root(ForwardedReply(reply=reply, reply_to=message.reply_to))

    # The change

    @property
    def _is_any_member_serving(self) -> bool:
        return any(member.state in HEALTHY_STATES or member.is_spare for member in self._members.values())

    def _describe_members(self, spec: ClusterSpec) -> Mapping[str, RunningMember]:
        is_completed = self._completed_agents.__contains__
        return describe_members(self._members, is_completed, spec, self._port_operations, self._process_operations)

    def _plan_change(self, spec: ClusterSpec, request: ChangeRequest) -> PlannedChange:
        members = self._describe_members(spec)
        change = self.changes.choose_rollback_target(is_any_serving=self._is_any_member_serving)
        return plan_change(
            self.spec, change, spec, members, is_rollback=request.has_passed_trial, canary=request.canary
        )

    def plan_host_list(self, spec: ClusterSpec) -> tuple[ClusterSpec, PlannedChange]:
        """Return the specification to run for one in which a command has edited the list of hosts, and its plan."""
        if self._is_stopping:
            raise OperationError("the cluster is stopping")
        spec = plan.restore_env_variable_order(self.spec, scaling.keep_scaling(self.spec, spec))
        members = self._describe_members(spec)
        change = self.changes.choose_rollback_target(is_any_serving=self._is_any_member_serving)
        return spec, plan_change(host_list.with_new_etcd_hosts(self.spec, spec), change, spec, members)

    def begin_change(self, spec: ClusterSpec, request: ChangeRequest, planned: PlannedChange) -> int:
        """Put a planned configuration on trial, and return its number in the history."""
        self._launcher.on_reload_begun()
        self._apply_new_spec(spec, request, planned)
        return self.changes.history.latest_number

    def _apply_new_spec(self, spec: ClusterSpec, request: ChangeRequest, planned: PlannedChange | None = None) -> None:
        """Apply a newly read configuration, unless it is refused or must be applied manually."""
        spec = plan.restore_env_variable_order(self.spec, spec)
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
        planned = planned or self._plan_change(spec, request)
        self._launcher.record_refusal(planned.plan.refusal or "")
        if planned.plan.refusal is not None:
            # The root reports the consequences, also a refusal.
            self._send_spec_to_root(planned.plan)
        elif request.origin is ChangeOrigin.WATCHER and self.changes.needs_manual_apply(spec):
            self._send_configuration_view()
            self._launcher.on_reload_without_change()
        else:
            if (
                not self.changes.put_on_trial(
                    spec, self.spec, request, planned, is_any_serving=self._is_any_member_serving
                )
                and not is_saved_again
            ):
                self.changes.change = apply_edit_to_last_good_spec(self.changes.change, scaling.undo_scaling)
            self._send_new_spec_to_root(spec, planned.plan)

    def _apply_trial_decision(self, decide: Callable[[], ClusterSpec | None]) -> None:
        """Carry out a trial's verdict or an operator's promote or abort, and inform the root.

        `decide` records the decision, and returns the specification to roll back to, if any.
        """
        before, differed = self.changes.change, self.changes.why_config_files_are_not_applied
        back = decide()
        if self.changes.why_config_files_are_not_applied not in {"", differed}:
            self._launcher.print_line(self.changes.why_config_files_are_not_applied)
        if back is not None:
            found = plan_rollback(self.running_spec, self.spec, back)
            self._send_new_spec_to_root(back, found)
        elif self.changes.change != before:
            self._set_spec(self.spec)
            self._send_spec_to_root(is_same=True)
        else:
            self._send_configuration_view()

    def _set_spec(self, spec: ClusterSpec) -> None:
        # If the tree is lost now, the next one ends the agents that only the previous specification has.
        running_spec = interim.build_spec_to_run_during_change(spec, self.changes.change)
        self.spec, self.running_spec, self.removed_agents = (
            spec,
            running_spec,
            plan.list_removed_agents(self.running_spec, running_spec, self.removed_agents),
        )
        self.source.set_current_agents(spec.agents)
        self._launcher.prepare_host_for_new_config()

    def _send_new_spec_to_root(self, spec: ClusterSpec, found: plan.ChangePlan) -> None:
        self._set_spec(spec)
        self._send_spec_to_root(found)

    def _send_spec_to_root(self, found: plan.ChangePlan | None = None, *, is_same: bool = False) -> None:
        self._launcher.send_to_root(
            ApplyClusterSpec(spec=self.spec, change=self.changes.change, plan=found, is_spec_already_running=is_same)
        )
        self._send_configuration_view()

    def _send_configuration_view(self) -> None:
        self._sent_write_error = self.changes.store.write_error
        if (view := self.changes.view) is not None:
            self._launcher.send_to_root(UpdateConfigurationView(view=view))


def _check_files(wanted: ConfigurationRequest, request: ChangeRequest, spec: ClusterSpec, running: ClusterSpec) -> str:
    """Return why the configuration that was read is not the one that an operator means, or an empty string."""
    if (read := spec.origin) is None:
        return ""
    if request.origin is ChangeOrigin.ROLLBACK and running.has_other_hosts and not spec.hosts:
        return (
            "that configuration has no hosts; copy what you need from `quaestor history NUMBER --files`, and apply it"
        )
    # A cluster bears with the lack of a program that it runs already. But in another release, it is another program.
    for lack in spec.lacks if wanted.release and running.origin and running.origin.links != read.links else ():
        if (in_release := replace_symlinks_with_targets(lack, read.links)) != lack:
            return in_release
    if wanted.files and request.configuration is not None:
        return check_received_files(request.configuration.files, read)
    if wanted.release in {"", read.release}:
        return ""
    place = replace_symlinks_with_targets(read.folder, read.links)
    return f"its files in {place} have other settings than release {wanted.release}; copy them there, or use --carry"


def _install(new: Configuration) -> None:
    """Write any carried files into their release, and only then point the link at it."""
    if files := {Path(replace_symlinks_with_targets(name, new.links)): each for name, each in new.files.items()}:
        write_configuration_files(files)
    if new.release_link:
        point_link(new)
