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
        old=" if change.fault else replace(",
        new=" if change.fault and not states else replace(",
        tests=_OUTCOMES,
    ),
    Fault(
        name="changes: a new agent has started before its members serve",
        file="operations/waiting/outcome.py",
        old="is_canary or not _has_silent_agent(wanted, tree)",
        new="True",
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
        old="is_settled=is_decided and view is not None",
        new="is_settled=False",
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
        file="web/api/operating.py",
        old="        status, fault = NOT_IN_TIME, ",
        new="        status, fault = UNDER_WAY, ",
        tests=_OPERATING,
    ),
    Fault(
        name="changes: the waiting goes on without the client",
        file="web/api/operating.py",
        old=" or left_s <= 0 or await asked.is_gone():",
        new=" or left_s <= 0:",
        tests=_OPERATING,
    ),
    Fault(
        name="changes: each client that waits asks the cluster by itself",
        file="web/api/operating.py",
        old="    if (directory, has_others) not in _looks:\n",
        new="    if True:\n",
        tests=_OPERATING,
    ),
    Fault(
        name="changes: an apply waits for a verdict on the first configuration",
        file="operations/actions/rounds.py",
        old="is_tried = last.former is not None and ",
        new="is_tried = ",
        tests=_OPERATING,
    ),
    Fault(
        name="changes: a token for one agent cannot scale it",
        file="web/api/operating.py",
        old="        names_agent=True,\n",
        new="",
        tests=_OPERATING,
    ),
    Fault(
        name="changes: nobody has restarted a member",
        file="daemon/root/root.py",
        old="CommandMembers(command=request.command, members=members, by=request.by, record=record)",
        new="CommandMembers(command=request.command, members=members, record=record)",
        tests=_OPERATING,
    ),
    Fault(
        name="changes: a rolling restart is always by hand",
        file="core/agent/group.py",
        old="Rollout(reason=event.reason, left=names, ",
        new="Rollout(left=names, ",
        tests=_OPERATING,
    ),
    Fault(
        name="changes: a rolling restart is by hand after its supervisor has ended",
        file="adapters/records/state_file.py",
        old='        reason=str(document.get("reason", BY_HAND)),\n',
        new="",
        tests=("tests/unit/adapters/records/test_state_file.py",),
    ),
    Fault(
        name="changes: a promotion has the name of whoever has applied the configuration",
        file="daemon/launcher/changes.py",
        old='replace(self._entry, reason=f"promoted by {by}")',
        new="self._entry",
        tests=("tests/unit/daemon/launcher/test_changes.py",),
    ),
)
