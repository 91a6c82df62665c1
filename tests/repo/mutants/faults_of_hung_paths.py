"""Faults in the limits on waiting for paths, and in the view of silent supervisors."""

from __future__ import annotations

from repo.mutants.planting import Fault

_FILES = ("tests/unit/util/test_bounded.py", "tests/unit/adapters/records/test_blocking_files.py")
_SILENCE = ("tests/unit/actors/agent/test_silent_supervisors.py", "tests/scenarios")

FAULTS_OF_HUNG_PATHS = (
    Fault(
        name="hung: a late call blocks no path below it",
        file="util/bounded.py",
        old=(
            "is_below = subject == self.path_or_service or subject.startswith(f\"{self.path_or_service.rstrip('/')}/\")"
        ),
        new="is_below = subject == self.subject",
        tests=_FILES,
    ),
    Fault(
        name="hung: a late write is made twice",
        file="util/bounded.py",
        old="            if answered is not None and release is None:",
        new="            if False:",
        tests=_FILES,
    ),
    Fault(
        name="hung: a process that is stuck at its start is not killed",
        file="adapters/members/launching.py",
        old="                    os.kill(pid, signal.SIGKILL)",
        new="                    os.kill(pid, 0)",
        tests=_FILES,
    ),
    Fault(
        name="hung: a guessed number overwrites the history",
        file="adapters/records/history.py",
        old="if each.number not in self._guessed_entry_numbers or each.number not in written:",
        new="if True:",
        tests=_FILES,
    ),
    Fault(
        name="hung: a new mount goes unnoticed",
        file="util/mounts.py",
        old="if self._table is None or self._change_poller.poll(0):",
        new="if self._table is None:",
        tests=("tests/unit/util/test_mounts.py",),
    ),
    Fault(
        name="hung: a wait for a disk never counts as hung",
        file="core/tree/hang_detection.py",
        old="if asleep_s >= MAX_OVERDUE_SLEEP_S or blocked_s >= MAX_DISK_WAIT_S:",
        new="if asleep_s >= MAX_OVERDUE_SLEEP_S:",
        tests=("tests/unit/core/tree/test_many_child_actors.py",),
    ),
    Fault(
        name="hung: a status does not ask the carrier",
        file="daemon/root/publisher.py",
        old="self._child_actors.check_liveness(name)",
        new="pass",
        tests=_SILENCE,
    ),
    Fault(
        name="hung: the reports of an ended supervisor stay current",
        file="core/tree/silence.py",
        old="if name in before.unresponsive_since_by_supervisor or now >= ended[name] + FIRST_REPORT_TIMEOUT_S:",
        new="if name in before.unresponsive_since_by_supervisor:",
        tests=_SILENCE,
    ),
)
