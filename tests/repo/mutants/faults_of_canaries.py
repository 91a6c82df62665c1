"""Faults in what operators see of a changed configuration, and in `promote` and `abort`."""

from __future__ import annotations

from repo.mutants.planting import Fault

_SHOWN = ("tests/unit/operations/views/test_changes_rendering.py",)
_KEPT = ("tests/unit/daemon/launcher/test_changes.py",)
_DECIDED = ("tests/scenarios/test_bad_releases.py", "tests/scenarios/test_changes.py")

FAULTS_OF_CANARIES = (
    Fault(
        name="canaries: failures before a successor took over count for it",
        file="operations/views/canary.py",
        old="_FIRST_STATES_ON_NEW_CONFIG = frozenset({MemberState.STARTING, MemberState.SERVING})",
        new=(
            '_FIRST_STATES_ON_NEW_CONFIG = frozenset({MemberState.STARTING, MemberState.SERVING, "successor starting"})'
        ),
        tests=_SHOWN,
    ),
    Fault(
        name="canaries: the end of a former process counts as a failure",
        file="operations/views/canary.py",
        old=(
            "own = [\n"
            "        event\n"
            "        for event in events\n"
            "        if event.subject == member.member and not event.after.startswith(_OLD_PROCESS_EVEN"
            "T_STATE_PREFIX)\n"
            "    ]"
        ),
        new="own = [event for event in events if event.subject == member.member]",
        tests=_SHOWN,
    ),
    Fault(
        name="canaries: agents without a change are compared",
        file="operations/views/canary.py",
        old="if agent.affected and not agent.is_one_off",
        new="if not agent.is_one_off",
        tests=_SHOWN,
    ),
    Fault(
        name="canaries: a former failure is told although the files have faults by now",
        file="operations/views/changes.py",
        old="if config_errors or change is None or not change.differs:",
        new="if change is None or not change.differs:",
        tests=_SHOWN,
    ),
    Fault(
        name="canaries: a successor of the launcher gives the configuration to all members",
        file="daemon/launcher/changes.py",
        old="                canary=entry.canary,\n",
        new="",
        tests=_KEPT,
    ),
    Fault(
        name="canaries: an abort without a trial takes the good configuration back",
        file="daemon/launcher/changes.py",
        old="if self._last_good_spec is None or (self.change is None and not is_paused):",
        new="if self._last_good_spec is None:",
        tests=_KEPT,
    ),
    Fault(
        name="canaries: promote ends before the other members have followed",
        file="operations/actions/trial.py",
        old=(
            "return RequestedChange(display_name=step.value, goals=decision.member_states_to_wait_for, "
            "configuration=wanted)"
        ),
        new="return RequestedChange(display_name=step.value, configuration=None)",
        tests=_DECIDED,
    ),
    Fault(
        name="canaries: abort replaces the members that have kept the last good configuration",
        file="operations/actions/trial.py",
        old=(
            "ConfigurationAction.ABORT, before, change, [each for each in _list_affected_members(before"
            ") if each.is_changed]"
        ),
        new=(
            "ConfigurationAction.ABORT,\n"
            "        before,\n"
            "        change,\n"
            "        [each for each in _list_affected_members(before) if not each.is_changed],"
        ),
        tests=_DECIDED,
    ),
)
