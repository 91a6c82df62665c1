"""Faults in what programs change through the HTTP API: whether it comes true, what they are told, and who is named."""

from __future__ import annotations

from repo.mutants.planting import Fault

_OUTCOMES = ("tests/unit/operations/waiting/test_outcome.py",)
_OPERATING = ("tests/e2e/api/test_operating.py",)

FAULTS_OF_CHANGES_BY_PROGRAMS = (
    Fault(
        name="changes: a configuration that was rolled back has come true",
        file="operations/waiting/outcome.py",
        old="        return view.differs or view.reason\n",
        new='        return ""\n',
        tests=_OUTCOMES,
    ),
    Fault(
        name="changes: a host that has not obeyed is forgotten",
        file="operations/waiting/outcome.py",
        old="if change.error",
        new="if change.error and not states",
        tests=_OUTCOMES,
    ),
    Fault(
        name="changes: a new agent has started before its members serve",
        file="operations/waiting/outcome.py",
        old="is_reported = is_canary or not _has_new_agent_without_members(wanted, tree)",
        new="is_reported = True",
        tests=_OUTCOMES,
    ),
    Fault(
        name="changes: a silent cluster has done everything",
        file="operations/waiting/outcome.py",
        old="    if not hosts or change.configuration",
        new="    if change.configuration",
        tests=_OUTCOMES,
    ),
    Fault(
        name="changes: a member that keeps its process is waited for in vain",
        file="operations/waiting/outcome.py",
        old=(
            "states = check_goals(\n"
            "        [host], [replace(goal, is_config_trial_over=is_decided and view is not None) for g"
            "oal in goals]\n"
            "    )"
        ),
        new="states = check_goals([host], [replace(goal, is_config_trial_over=False) for goal in goals])",
        tests=_OUTCOMES,
    ),
    Fault(
        name="changes: the verdict on an earlier configuration counts",
        file="operations/waiting/outcome.py",
        old="    if view.number != wanted.number:\n",
        new="    if view.number > wanted.number:\n",
        tests=_OUTCOMES,
    ),
    Fault(
        name="changes: a script takes the end of the time for success",
        file="web/api/write_operations.py",
        old="status, problem = HTTP_STATUS_CHANGE_TIMED_OUT, describe_timeout(last, wait_s)",
        new="status, problem = HTTP_STATUS_CHANGE_IN_PROGRESS, describe_timeout(last, wait_s)",
        tests=_OPERATING,
    ),
    Fault(
        name="changes: the waiting goes on without the client",
        file="web/api/write_operations.py",
        old="if outcome.progress is not GoalProgress.OPEN or left_s <= 0 or await api_request.is_disconnected():",
        new="if outcome.progress is not GoalProgress.OPEN or left_s <= 0:",
        tests=_OPERATING,
    ),
    Fault(
        name="changes: each client that waits asks the cluster by itself",
        file="web/api/write_operations.py",
        old="if (directory, has_others) not in _scheduled_host_status_polls:",
        new="if True:",
        tests=_OPERATING,
    ),
    Fault(
        name="changes: an apply waits for a verdict on the first configuration",
        file="operations/actions/host_rollout.py",
        old=(
            "is_tried = last.former is not None and (\n"
            "        last.result not in FAILED_CONFIG_OUTCOMES or last.result == ConfigurationOutcome.P"
            "AUSED\n"
            "    )"
        ),
        new="is_tried = last.result not in FAILED_CONFIG_OUTCOMES or last.result == ConfigurationOutcome.PAUSED",
        tests=_OPERATING,
    ),
    Fault(
        name="changes: a token for one agent cannot scale it",
        file="web/api/write_operations.py",
        old="        names_agent=True,\n",
        new="",
        tests=_OPERATING,
    ),
    Fault(
        name="changes: nobody has restarted a member",
        file="daemon/root/operator_requests.py",
        old="members=tuple(members), requested_by=request.by,",
        new="members=tuple(members),",
        tests=_OPERATING,
    ),
    Fault(
        name="changes: a rolling restart is always by hand",
        file="core/agent/group.py",
        old=(
            "reason=event.reason,\n"
            "                    remaining_members=names,\n"
            "                    rolling_restart_count=self._agent_state.rollout.rolling_restart_count "
            "+ 1,"
        ),
        new="remaining_members=names, rolling_restart_count=self._agent_state.rollout.rolling_restart_count + 1",
        tests=_OPERATING,
    ),
    Fault(
        name="changes: a rolling restart is by hand after its supervisor has ended",
        file="adapters/records/state_file.py",
        old='        reason=str(document.get("reason", MANUAL_RESTART_REASON)),\n',
        new="",
        tests=("tests/unit/adapters/records/test_state_file.py",),
    ),
    Fault(
        name="changes: a promotion has the name of whoever has applied the configuration",
        file="daemon/launcher/changes.py",
        old=(
            "self._latest_entry = self._history.record_canary(\n"
            '                replace(self._latest_entry, reason=f"promoted by {by}"), None\n'
            "            )"
        ),
        new="self._latest_entry = self._history.record_canary(self._latest_entry, None)",
        tests=("tests/unit/daemon/launcher/test_changes.py",),
    ),
)
