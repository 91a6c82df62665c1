"""Reads, plans and records configuration changes in the launcher, and commits or rolls them back.

The launcher's main loop handles sockets and signals, and calls this module. Each change is written to the history
before the root learns of it. So if the launcher dies, the next one knows which change was on trial, or how the trial
ended.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, assert_never

from quaestor_actors.actors.messages.configuration import (
    ConfigurationReply,
    ForwardConfigurationRequest,
)
from quaestor_actors.actors.messages.hosts import ForwardedReply
from quaestor_actors.actors.messages.launcher import (
    AgentScaled,
    ApplyClusterSpec,
    ConfigurationAction,
    ConfigurationTrialEnded,
    ReloadRequested,
    TreeChanged,
    UpdateConfigurationView,
)
from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.adapters.machine.user_name import find_owner_name, find_user_name
from quaestor_actors.adapters.members import processes
from quaestor_actors.core.changes import host_list, interim, plan, scaling
from quaestor_actors.core.changes.confirmation import explain_digest_mismatch
from quaestor_actors.core.changes.history import APPLIED_BY_FILE_WATCHER_TEXT, HistoryEntry
from quaestor_actors.core.changes.planning import PlannedChange, RunningMember, plan_change, plan_rollback
from quaestor_actors.core.changes.verdict import apply_edit_to_last_good_spec, try_parse_canary
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.member.state import HEALTHY_STATES
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.core.states import AgentPhase, ConfigurationOutcome
from quaestor_actors.daemon.launcher.changes import ChangeRequest, ConfigurationTracker
from quaestor_actors.daemon.launcher.configuration_source import ConfigurationSource, ConfigurationWatcher
from quaestor_actors.daemon.launcher.event_source import EventSource
from quaestor_actors.daemon.launcher.requested_changes import ConfigurationRequestReader
from quaestor_actors.daemon.root.running_members import describe_members
from quaestor_actors.errors import OperationError
from quaestor_actors.util import ports as machine_ports
from quaestor_actors.util.data_classes import dataclass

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


def _build_rollback_request(entry: HistoryEntry, by: str) -> ChangeRequest:
    return ChangeRequest(
        requested_by=by,
        origin_description=f"rollback to {entry.number}",
        is_rollback=True,
        has_passed_earlier_trial=entry.result is ConfigurationOutcome.GOOD,
    )


class DeployManager(EventSource):
    """Holds a running cluster's specification, and handles applies, rollbacks, canaries and scaling."""

    def __init__(
        self,
        spec: ClusterSpec,
        source: ConfigurationSource | None,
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
        self.config_watcher = ConfigurationWatcher(source, callbacks.print_line)
        self._config_request_reader = ConfigurationRequestReader(source, callbacks.print_line)
        self._launcher_callbacks = callbacks
        self._port_operations = ports
        self._process_operations: ProcessOperations = processes
        self._change_request = ChangeRequest(
            requested_by=find_user_name(), origin_description=APPLIED_BY_FILE_WATCHER_TEXT
        )
        """Who requested the configuration that is currently being read, and by what means."""
        self._member_views_by_name: dict[str, MemberView] = {}
        self._completed_agent_names: set[str] = set()
        self._reloads_sent = 0
        """The number of `ApplyClusterSpec` messages sent to the current root."""
        self._reloads_sent_until_last_new_spec = 0
        """The number of the last of these messages that had another specification than the one before."""
        self._is_stopping = False

    @property
    def fds(self) -> tuple[int, ...]:
        """The descriptors that become readable when a background read of a configuration has finished."""
        return (*self.config_watcher.fds_to_watch, *self._config_request_reader.fds_to_watch)

    @property
    def needs_polling(self) -> bool:
        """Whether a read of a configuration is in progress, and may time out."""
        return bool(self.fds)

    def handle_readable(self, _ready: Collection[int]) -> None:
        """Apply the configurations whose background reads have finished."""
        self.apply_finished_reads()

    def tick(self) -> None:
        """Cancel reads that have timed out, and start reading the configuration files if they have changed."""
        self.apply_finished_reads()
        self._check_config_files()

    def close(self) -> None:
        """Cancel all background reads of configurations."""
        self.stop()

    def choose_start_spec(self, running_agents: Collection[str]) -> None:
        """Choose whether the cluster starts with the configuration files or with an earlier configuration.

        `running_agents` names the agents that still have running members from a previous launcher.
        """
        self.spec = self.changes.choose_start_spec(
            self.spec, self.config_watcher.read_spec_from_history, has_members=lambda: bool(running_agents)
        )
        self.running_spec = interim.build_spec_to_run_during_change(self.spec, self.changes.change)
        # The last launcher may have been killed between a verdict and the stops that follow from it.
        if unknown := set(running_agents) - {agent.agent_type for agent in self.running_spec.agents}:
            for other in self.changes.read_recent_specs(self.config_watcher.read_spec_from_history):
                removed_agents = plan.list_removed_agents(other, self.running_spec, self.removed_agents)
                self.removed_agents = tuple(agent for agent in removed_agents if agent.agent_type in unknown)

    def edit_current_and_rollback_specs(self, transform: Callable[[ClusterSpec], ClusterSpec]) -> None:
        """Apply a function, such as a scaling, to the current configuration and to the one for a rollback.

        The launcher uses this to mirror an edit that the root has made, or to restore one before it starts a root.
        """
        self.changes.change = apply_edit_to_last_good_spec(self.changes.change, transform)
        self._set_spec(transform(self.spec))

    def forget_removed_agents(self, names: Collection[str]) -> None:
        """Forget removed agents whose members have all ended."""
        if names:
            self.removed_agents = tuple(agent for agent in self.removed_agents if agent.agent_type not in names)

    def reset_for_new_root(self) -> None:
        """Forget the member and agent states that the previous root actor reported."""
        self._member_views_by_name, self._completed_agent_names, self._reloads_sent = {}, set(), 0
        self._reloads_sent_until_last_new_spec = 0

    def stop(self) -> None:
        """Cancel all reads of configurations, and refuse to start new ones."""
        self._is_stopping = True
        self.config_watcher.cancel()
        self._config_request_reader.cancel_reads()

    def handle(self, message: object) -> None:
        """Handle a message from the root if it concerns configuration changes, and ignore it otherwise."""
        match message:
            case TreeChanged():
                self._track_members(message)
            case ReloadRequested():
                self._handle_reload_request(message)
            case ForwardConfigurationRequest():
                self._handle_configuration_request(message)
            case ConfigurationTrialEnded():
                self._apply_trial_decision(lambda: self.changes.apply_verdict(message.verdict, self.spec))
            case AgentScaled():
                self._handle_agent_scaled(message)

    def _track_members(self, changed: TreeChanged) -> None:
        self._member_views_by_name.update((member.member, member) for member in changed.members)
        for name in changed.gone:
            self._member_views_by_name.pop(name, None)
        for agent in changed.agents:
            (
                self._completed_agent_names.add
                if agent.phase == AgentPhase.DONE
                else self._completed_agent_names.discard
            )(agent.agent)
        self._completed_agent_names.difference_update(changed.removed_agents)

    def _handle_agent_scaled(self, message: AgentScaled) -> None:
        # Otherwise another configuration is on its way to the root. It comes after this, and counts.
        if message.received_config_count >= self._reloads_sent_until_last_new_spec:
            self.edit_current_and_rollback_specs(
                lambda spec: scaling.scale_agent_if_possible(spec, message.agent, message.count)
            )
            if message.received_config_count < self._reloads_sent:
                self._send_spec_to_root(is_same=True)

    # Reading configurations

    def _check_config_files(self) -> None:
        """Start reading the configuration files if they have changed."""
        if self.config_watcher.have_files_changed():
            self.begin_read(
                "the configuration changed",
                ChangeRequest(
                    requested_by=find_owner_name(self.config_watcher.main_config_file or ""),
                    origin_description=APPLIED_BY_FILE_WATCHER_TEXT,
                ),
            )

    def begin_read(self, why: str, change_request: ChangeRequest, previous: Configuration | None = None) -> None:
        """Start reading the configuration files in the background, or `previous` from the history if given.

        This is for changes for which no operator waits for a reply.
        """
        if self._is_stopping:
            return
        self._change_request = change_request
        self._launcher_callbacks.on_reload_begun()
        if not self.config_watcher.begin_read(
            why, previous, is_requested=change_request.origin_description != APPLIED_BY_FILE_WATCHER_TEXT
        ):
            self._report_refusal(self.config_watcher.refusal)

    def _handle_reload_request(self, message: ReloadRequested) -> None:
        match message.step:
            case ConfigurationAction.APPLY:
                change_request = ChangeRequest(
                    requested_by=message.requested_by or find_user_name(),
                    origin_description="apply",
                    canary=message.canary,
                )
                self.begin_read("asked to read the configuration again", change_request)
            case ConfigurationAction.ROLL_BACK:
                if (entry := self.changes.find_earlier_entry(message.history_entry_number)) is None:
                    self._launcher_callbacks.print_line(
                        f"the history has no configuration {message.history_entry_number}"
                    )
                else:
                    change_request = replace(
                        _build_rollback_request(entry, message.requested_by), canary=message.canary
                    )
                    self.begin_read(
                        f"asked to go back to configuration {entry.number}", change_request, entry.configuration
                    )
            case ConfigurationAction.PROMOTE | ConfigurationAction.ABORT if message.history_entry_number not in {
                0,
                self._latest_config_number,
            }:
                meant = (
                    f"it is for configuration {message.history_entry_number}, "
                    f"and the last one is {self._latest_config_number}"
                )
                self._launcher_callbacks.print_line(
                    f"{message.step.value} by {message.requested_by} is refused: {meant}"
                )
            case ConfigurationAction.PROMOTE:
                self._launcher_callbacks.print_line(
                    f"all members get the configuration of the canaries, as {message.requested_by} has decided"
                )
                self._apply_trial_decision(lambda: self.changes.promote(message.requested_by))
            case ConfigurationAction.ABORT:
                self._apply_trial_decision(lambda: self.changes.abort(message.requested_by))
            case _:
                assert_never(message.step)

    def _handle_configuration_request(self, wanted: ForwardConfigurationRequest) -> None:
        """Start reading the configuration that an operator on any host has requested and awaits a reply for."""
        request = wanted.request
        change_request, previous = (
            ChangeRequest(requested_by=request.by, origin_description="apply", canary=try_parse_canary(request.canary)),
            None,
        )
        if request.goes_back or request.entry:
            if (entry := self.changes.find_earlier_entry(request.entry)) is None:
                which = (
                    f"configuration {request.entry}" if request.entry else "good configuration before the current one"
                )
                self._send_reply(wanted, refusal=f"it has no {which}")
                return
            change_request, previous = _build_rollback_request(entry, request.by), entry.configuration
        try:
            self._config_request_reader.begin_read(wanted, change_request, previous)
        except OperationError as error:
            self._send_reply(wanted, refusal=str(error))

    def apply_finished_reads(self) -> None:
        """Apply the configurations whose reads have finished, and reply to the operators who wait for them."""
        if self._is_stopping:
            return
        if self.config_watcher.is_read_finished():
            if (spec := self.config_watcher.finish_read(self.spec)) is None:
                self._report_refusal(self.config_watcher.refusal)
            else:
                self._apply_new_spec(spec, self._change_request)
        for loaded in self._config_request_reader.collect_loaded_requests(lambda: self.spec):
            if loaded.spec is None:
                self._send_reply(loaded.operator_request, refusal=loaded.refusal)
                continue
            request, planned = loaded.operator_request.request, self._plan_change(loaded.spec, loaded.change_request)
            if planned.plan.refusal is not None:
                self._send_reply(loaded.operator_request, refusal=planned.plan.refusal)
            elif request.only_plans:
                self._send_reply(loaded.operator_request, found=planned.plan)
            elif request.digest and explain_digest_mismatch(planned.plan, request.digest):
                self._send_reply(loaded.operator_request, refusal=OUTDATED_PLAN_REASON, found=planned.plan)
            elif refusal := loaded.write_files():
                self._send_reply(loaded.operator_request, refusal=refusal)
            else:
                self.config_watcher.mark_files_as_read()
                self.begin_change(loaded.spec, loaded.change_request, planned)
                self._send_reply(loaded.operator_request)

    def _send_reply(
        self, wanted: ForwardConfigurationRequest, *, refusal: str = "", found: plan.ChangePlan | None = None
    ) -> None:
        reply = ConfigurationReply(
            request_id=wanted.request.request_id,
            refusal=refusal,
            plan=found,
            number=0 if refusal or found is not None else self._latest_config_number,
            is_outdated=refusal == OUTDATED_PLAN_REASON,
        )
        self._launcher_callbacks.send_to_root(ForwardedReply(reply=reply, reply_to=wanted.reply_to))

    def _report_refusal(self, reason: str) -> None:
        self._launcher_callbacks.record_refusal(reason)
        self._launcher_callbacks.on_reload_without_change()

    # The change

    @property
    def _latest_config_number(self) -> int:
        """The history number of the latest configuration, or 0 if the cluster has no configuration files."""
        return 0 if (view := self.changes.view) is None else view.number

    @property
    def _is_any_member_serving(self) -> bool:
        return any(member.state in HEALTHY_STATES for member in self._member_views_by_name.values())

    def _describe_members(self, spec: ClusterSpec) -> Mapping[str, RunningMember]:
        is_completed = self._completed_agent_names.__contains__
        return describe_members(
            self._member_views_by_name, is_completed, spec, self._port_operations, self._process_operations
        )

    def _plan_change(self, spec: ClusterSpec, change_request: ChangeRequest) -> PlannedChange:
        members = self._describe_members(spec)
        change = self.changes.choose_rollback_target(is_any_serving=self._is_any_member_serving)
        return plan_change(
            self.spec,
            change,
            spec,
            members,
            is_rollback=change_request.has_passed_earlier_trial,
            canary=change_request.canary,
        )

    def plan_host_list(self, spec: ClusterSpec) -> tuple[ClusterSpec, PlannedChange]:
        """Return the specification to run for one in which a command has edited the list of hosts, and its plan."""
        if self._is_stopping:
            raise OperationError("the cluster is stopping")
        spec = plan.restore_env_variable_order(self.spec, host_list.keep_scaling(self.spec, spec))
        members = self._describe_members(spec)
        change = self.changes.choose_rollback_target(is_any_serving=self._is_any_member_serving)
        return spec, plan_change(host_list.with_new_etcd_hosts(self.spec, spec), change, spec, members)

    def begin_change(self, spec: ClusterSpec, change_request: ChangeRequest, planned: PlannedChange) -> int:
        """Put a planned configuration on trial, and return its number in the history."""
        self._launcher_callbacks.on_reload_begun()
        self._apply_new_spec(spec, change_request, planned)
        return self._latest_config_number

    def _apply_new_spec(
        self, spec: ClusterSpec, change_request: ChangeRequest, planned: PlannedChange | None = None
    ) -> None:
        """Apply a newly read configuration, unless it is refused or must be applied manually."""
        spec = plan.restore_env_variable_order(self.spec, spec)
        if spec.origin is not None and not change_request.is_rollback:
            self.config_watcher.watch_patterns(spec.origin.watched)
        is_saved_again = (
            change_request.origin_description == APPLIED_BY_FILE_WATCHER_TEXT
            and spec == scaling.undo_scaling(self.spec)
        )
        if is_saved_again:
            spec = replace(
                self.spec,
                origin=spec.origin,
                digest=spec.digest,
                lacks=spec.lacks,
                tls_of_remote_services=spec.tls_of_remote_services,
            )
        planned = planned or self._plan_change(spec, change_request)
        self._launcher_callbacks.record_refusal(planned.plan.refusal or "")
        if planned.plan.refusal is not None:
            # The root reports the consequences, also a refusal.
            self._send_spec_to_root(planned.plan)
        elif self.changes.needs_manual_apply(
            spec, is_requested=change_request.origin_description != APPLIED_BY_FILE_WATCHER_TEXT
        ):
            self._send_configuration_view()
            self._launcher_callbacks.on_reload_without_change()
        else:
            if (
                not self.changes.put_on_trial(
                    spec, self.spec, change_request, planned, is_any_serving=self._is_any_member_serving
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
            self._launcher_callbacks.print_line(self.changes.why_config_files_are_not_applied)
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
        self.config_watcher.set_current_agents(spec.agents)
        self._launcher_callbacks.prepare_host_for_new_config()

    def _send_new_spec_to_root(self, spec: ClusterSpec, found: plan.ChangePlan) -> None:
        if spec != self.spec:
            self._reloads_sent_until_last_new_spec = self._reloads_sent + 1
        self._set_spec(spec)
        self._send_spec_to_root(found)

    def _send_spec_to_root(self, found: plan.ChangePlan | None = None, *, is_same: bool = False) -> None:
        self._reloads_sent += 1
        self._launcher_callbacks.send_to_root(
            ApplyClusterSpec(spec=self.spec, change=self.changes.change, plan=found, is_spec_already_running=is_same)
        )
        self._send_configuration_view()

    def _send_configuration_view(self) -> None:
        if (view := self.changes.view) is not None:
            self._launcher_callbacks.send_to_root(UpdateConfigurationView(view=view))
