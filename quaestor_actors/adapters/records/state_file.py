"""Saves the state of an agent and its members in a journal file, from which a new supervisor continues.

Each change appends a line, and the last line about a member counts. Now and then the file is rewritten without its
outdated lines. Damaged lines are ignored, and so are whole files from another boot or format version. Processes are
identified by pid and start time, so that a stale file never leads to an unrelated process.
"""

from __future__ import annotations

import json
import logging
import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING, NotRequired, TypedDict, cast

from quaestor_actors.adapters.machine.boot_clock import read_boot_id
from quaestor_actors.core.agent.failing_calls import CallMonitorState
from quaestor_actors.core.agent.member_map import list_member_changes
from quaestor_actors.core.agent.offers import PendingOffers
from quaestor_actors.core.agent.rolling import MANUAL_RESTART_REASON, Rollout
from quaestor_actors.core.agent.state import AgentState, Dependencies
from quaestor_actors.core.agent.trial import Trial, TrialStage
from quaestor_actors.core.balancing.ejection import CallCounts
from quaestor_actors.core.member.state import Health, SupervisedMember, strip_successor_suffix, to_successor_id
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.states import AgentPhase, MemberState
from quaestor_actors.util.atomic_file import write_atomically

FORMAT_VERSION = 3

MAX_OUTDATED_LINES = 200
"""The number of outdated lines that a state file may gather before it is rewritten without them.

In addition to this number, one outdated line per member is allowed.
"""

_MEMBER_FIELD_DEFAULTS = SupervisedMember(member_id="")
"""A placeholder member that supplies the default for each field that a saved member's line lacks."""

if TYPE_CHECKING:

    class _JournalLineJson(TypedDict, total=False):
        """The JSON form of one line in an agent's state file.

        The first line has `version` and `boot`. Each other line has `member`, `gone` or `group`.
        """

        version: int
        boot: str
        member: _MemberJson
        newer: _MemberJsonKeysAddedLater
        gone: str
        """The name of a member that the agent no longer has."""
        group: _AgentStateJson

    class _MemberJson(TypedDict):
        """The JSON form of a member, limited to the keys that version 0.1.0 knows.

        After a downgrade, that version would drop a member with other keys.
        """

        member_id: str
        state: str
        reason: str
        since: float
        incarnation: int
        retired: int
        process: _ProcessJson | None
        port: int | None
        foreign: bool
        fingerprint: str
        configured: bool
        wanted: bool
        planned: bool
        forced: bool
        afterwards: str
        drained: str | None
        completed: bool
        cause: str
        failures: int
        failed_starts: int
        failed_checks: int
        health: str | None
        check: str
        check_pending: bool
        deadline: float | None
        recycle_at: float | None
        due: str | None
        idle_watched: bool

    class _MemberJsonKeysAddedLater(TypedDict, total=False):
        """The JSON keys and values of a member that were added after version 0.1.0.

        They override those of `_MemberJson`.
        """

        busy_since: float
        failed_at: float
        failing_since: float
        crashed_at: float
        has_failed_run: bool
        load_unknown: bool
        watchdog: float
        health: str | None

    class _MemberJsonWithAllKeys(_MemberJson, total=False):
        """The JSON form of a member, merged with the keys that were added after version 0.1.0."""

        busy_since: float
        failed_at: float
        failing_since: float
        crashed_at: float
        has_failed_run: bool
        load_unknown: bool
        watchdog: float

    class _ProcessJson(TypedDict):
        pid: int
        start_ticks: int

    class _AgentStateJson(TypedDict):
        """The JSON form of an agent's state, without its members.

        Earlier versions do not write the optional keys.
        """

        phase: str
        reason: str
        restarts: list[float]
        held: list[str]
        retired: dict[str, int]
        rollout: _RolloutJson
        unconfirmed: NotRequired[list[str]]
        former_calls: NotRequired[dict[str, list[int]]]
        kept: NotRequired[bool]
        has_completed: NotRequired[bool]
        dependencies_away: NotRequired[list[str]]
        has_time_limit: NotRequired[bool]
        trial: NotRequired[_TrialJson]

    class _RolloutJson(TypedDict):
        reason: NotRequired[str]
        left: list[str]
        under_way: dict[str, int]
        aborted: str
        number: int

    class _TrialJson(TypedDict):
        number: int
        taken: dict[str, float]
        attempts: dict[str, float]
        served: NotRequired[list[str]]
        proven: bool
        stopped: str
        stage: NotRequired[int]
        released: NotRequired[list[str]]
        most: NotRequired[int | None]


class AgentStateFile:
    """The file that stores the state of one agent and its members, as a journal of changes."""

    def __init__(self, path: Path) -> None:
        """Store the file's path, without opening it."""
        self.path = path
        self._saved_agent_state: AgentState | None = None
        """The agent state that was last written to the file, or None if the file's content is unknown.

        With None, the next save rewrites the whole file instead of appending the changes.
        """
        self._line_count = 0
        self._saved_inode_and_size: tuple[int, int] | None = None
        """The inode and size of the file after the last save, or None if they are unknown."""

    def save(self, group: AgentState) -> None:
        """Save an agent's state by appending the changes since the last save.

        The whole state is written if the file was removed or changed by others.

        Raises:
            OSError: the write has failed; the next save writes a whole new file.
        """
        before, self._saved_agent_state = self._saved_agent_state, None
        is_long = self._line_count > 2 * len(group.members) + MAX_OUTDATED_LINES
        if before is None or is_long or _read_inode_and_size(self.path) != self._saved_inode_and_size:
            self._rewrite_file(group)
        elif changes := list(_iter_journal_lines_for_changes(before, group)):
            self._append_records(changes)
        self._saved_agent_state = group

    def _rewrite_file(self, group: AgentState) -> None:
        header: _JournalLineJson = {"version": FORMAT_VERSION, "boot": read_boot_id()}
        records = [header, *_iter_journal_lines_for_changes(AgentState(), group)]
        write_atomically(self.path, _format_json_lines(records))
        self._line_count = len(records)
        self._saved_inode_and_size = _read_inode_and_size(self.path)

    def _append_records(self, records: list[_JournalLineJson]) -> None:
        data = _format_json_lines(records).encode()
        journal = os.open(self.path, os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC)
        try:
            if os.write(journal, data) < len(data):
                raise OSError(f"{self.path} could not be written whole")
        finally:
            os.close(journal)
        self._line_count += len(records)
        self._saved_inode_and_size = _read_inode_and_size(self.path)

    def load(self) -> AgentState:
        """Load the agent's state from the file, or return an empty state if the file is missing or unusable.

        The state does not include the agent's configuration.
        """
        try:
            lines = self.path.read_text(encoding="utf-8", errors="replace").splitlines()
        except FileNotFoundError:
            return AgentState()
        except OSError as error:
            # Running members are found by the tags in their environment.
            logging.getLogger("state file").warning("cannot read %s: %s", self.path, error.strerror or error)
            return AgentState()
        records = [record for line in lines if (record := _parse_json_line(line)) is not None]
        if not records or (records[0].get("version"), records[0].get("boot")) != (FORMAT_VERSION, read_boot_id()):
            return AgentState()
        group = AgentState()
        members: dict[str, SupervisedMember] = {}
        for record in records[1:]:
            with suppress(AttributeError, KeyError, TypeError, ValueError):
                if isinstance(record.get("member"), dict):
                    member = _parse_member({**record["member"], **record.get("newer", {})})
                    members[member.member_id] = member
                elif isinstance(record.get("gone"), str):
                    members.pop(record["gone"], None)
                elif isinstance(record.get("group"), dict):
                    group = _parse_agent_state(record["group"])
        # A version that does not know successors stops them, because they are not configured.
        successors = {
            strip_successor_suffix(name): members.pop(name)
            for name in list(members)
            if strip_successor_suffix(name) != name
        }
        return replace(group, members=MappingProxyType(members), successors=MappingProxyType(successors))

    def remove(self) -> None:
        """Remove the file, after all members have stopped."""
        self.path.unlink(missing_ok=True)
        self._saved_agent_state = None


def _read_inode_and_size(path: Path) -> tuple[int, int] | None:
    try:
        found = path.stat()
    except FileNotFoundError:
        return None
    return found.st_ino, found.st_size


def _format_json_lines(records: list[_JournalLineJson]) -> str:
    return "".join(json.dumps(record, separators=(",", ":")) + "\n" for record in records)


def _parse_json_line(line: str) -> _JournalLineJson | None:
    try:
        record = json.loads(line)
    except ValueError:
        return None
    return cast("_JournalLineJson", record) if isinstance(record, dict) else None


def _iter_journal_lines_for_changes(before: AgentState, after: AgentState) -> Iterator[_JournalLineJson]:
    changed, removed = list_member_changes(before.members, after.members)
    yield from map(_serialize_member, changed)
    for name, member in after.successors.items():
        if before.successors.get(name) is not member:
            yield _serialize_member(member)
    gone = [member.member_id for member in removed]
    gone += [to_successor_id(name) for name in before.successors if name not in after.successors]
    for name in gone:
        yield {"gone": name}
    if _serialize_agent_state(before) != _serialize_agent_state(after):
        yield {"group": _serialize_agent_state(after)}


def _serialize_agent_state(group: AgentState) -> _AgentStateJson:
    return {
        "phase": group.phase.value,
        "reason": group.reason,
        "restarts": list(group.restart_times),
        "held": sorted(group.held_members),
        "retired": dict(group.retired_incarnations),
        "rollout": {
            "reason": group.rollout.reason,
            "left": list(group.rollout.remaining_members),
            "under_way": dict(group.rollout.restarting_members),
            "aborted": group.rollout.abort_reason,
            "number": group.rollout.rolling_restart_count,
        },
        "unconfirmed": sorted(group.pending_balancer_offers.members_not_yet_offered),
        "former_calls": {
            service: list(calls)
            for service, calls in group.error_rate_monitor.call_counts_of_stopped_old_version.items()
        },
        "kept": group.is_supervised,
        "has_completed": group.has_completed,
        "dependencies_away": list(group.dependencies.away),
        "has_time_limit": group.has_run_blocked_config_change,
        "trial": {
            "number": group.trial.change_number,
            "taken": dict(group.trial.switch_time_by_member),
            "attempts": dict(group.trial.switch_time_by_unproven_member),
            "served": sorted(group.trial.members_serving_before_switch),
            "proven": group.trial.is_proven,
            "stopped": group.trial.change_stop_reason,
            "stage": group.trial.stage.value,
            "released": sorted(group.trial.members_stopped_for_conflict),
            "most": group.trial.max_members,
        },
    }


def _serialize_member(member: SupervisedMember) -> _JournalLineJson:
    process = member.process
    document: _MemberJson = {
        "member_id": member.member_id,
        "state": member.state,
        "reason": member.reason,
        "since": member.since,
        "incarnation": member.incarnation,
        "retired": member.last_incarnation_before_removal,
        "process": None if process is None else {"pid": process.pid, "start_ticks": process.start_ticks},
        "port": member.port,
        "foreign": member.has_foreign_process,
        "fingerprint": member.fingerprint,
        "configured": member.configured,
        "wanted": member.should_run,
        "planned": member.is_restart_planned,
        "forced": member.should_kill_without_stop_signal,
        "afterwards": member.afterwards,
        "drained": member.drained,
        "completed": member.completed,
        "cause": member.cause,
        "failures": member.consecutive_failures,
        "failed_starts": member.failed_starts,
        "failed_checks": member.failed_checks,
        "health": None if member.health is Health.BUSY else member.health,
        "check": member.check,
        "check_pending": member.is_health_recheck_pending,
        "deadline": member.state_deadline,
        "recycle_at": member.recycle_at,
        "due": member.due,
        "idle_watched": member.idle_watched,
    }
    newer = _serialize_member_keys_added_later(member)
    return {"member": document, "newer": newer} if newer else {"member": document}


def _serialize_member_keys_added_later(member: SupervisedMember) -> _MemberJsonKeysAddedLater:
    newer: _MemberJsonKeysAddedLater = {}
    if member.busy_since is not None:
        newer["busy_since"] = member.busy_since
    if member.failed_at is not None:
        newer["failed_at"] = member.failed_at
    if member.failing_since is not None:
        newer["failing_since"] = member.failing_since
    if member.crashed_at is not None:
        newer["crashed_at"] = member.crashed_at
    if member.has_failed_without_restart:
        newer["has_failed_run"] = True
    if member.is_load_unknown:
        newer["load_unknown"] = True
    if member.watchdog_s is not None:
        newer["watchdog"] = member.watchdog_s
    if member.health is Health.BUSY:
        newer["health"] = member.health
    return newer


def _parse_agent_state(document: _AgentStateJson) -> AgentState:
    return AgentState(
        phase=AgentPhase(document["phase"]),
        reason=str(document["reason"]),
        restart_times=tuple(float(at) for at in document["restarts"]),
        held_members=frozenset(str(name) for name in document["held"]),
        retired_incarnations=_parse_int_mapping(document["retired"]),
        rollout=_parse_rollout(document["rollout"]),
        pending_balancer_offers=PendingOffers(
            members_not_yet_offered=frozenset(str(name) for name in document.get("unconfirmed", ()))
        ),
        error_rate_monitor=CallMonitorState(
            call_counts_of_stopped_old_version=_parse_call_counts(document.get("former_calls", {}))
        ),
        is_supervised=bool(document.get("kept")),
        has_completed=bool(document.get("has_completed")),
        dependencies=Dependencies(away=tuple(map(str, document.get("dependencies_away", ())))),
        has_run_blocked_config_change=bool(document.get("has_time_limit")),
        trial=_parse_trial(document["trial"]) if "trial" in document else Trial(),
    )


def _parse_int_mapping(document: Mapping[str, int]) -> Mapping[str, int]:
    return MappingProxyType({str(name): int(number) for name, number in document.items()})


def _parse_time_mapping(document: Mapping[str, float]) -> Mapping[str, float]:
    return MappingProxyType({str(name): float(at) for name, at in document.items()})


def _parse_call_counts(document: Mapping[str, list[int]]) -> Mapping[str, CallCounts]:
    return MappingProxyType(
        {str(name): CallCounts(int(ended), int(failed)) for name, (ended, failed) in document.items()}
    )


def _parse_rollout(document: _RolloutJson) -> Rollout:
    return Rollout(
        reason=str(document.get("reason", MANUAL_RESTART_REASON)),
        remaining_members=tuple(str(name) for name in document["left"]),
        restarting_members=_parse_int_mapping(document["under_way"]),
        abort_reason=str(document["aborted"]),
        rolling_restart_count=int(document["number"]),
    )


def _parse_trial(document: _TrialJson) -> Trial:
    """Build the trial of a configuration change from its JSON form.

    The agent's settings that the trial refers to are not in the file, because the supervisor gets them with the
    configuration.
    """
    return Trial(
        change_number=int(document["number"]),
        switch_time_by_member=_parse_time_mapping(document["taken"]),
        switch_time_by_unproven_member=_parse_time_mapping(document["attempts"]),
        members_serving_before_switch=frozenset(map(str, document.get("served", ()))),
        is_proven=bool(document["proven"]),
        change_stop_reason=str(document["stopped"]),
        # Version 0.2.0 has no stages, and has begun to replace members if any has the change.
        stage=TrialStage(document.get("stage", TrialStage.REPLACE if document["taken"] else TrialStage.WAIT)),
        members_stopped_for_conflict=frozenset(map(str, document.get("released", ()))),
        max_members=None if (most := document.get("most")) is None else int(most),
    )


def _parse_member(document: _MemberJsonWithAllKeys) -> SupervisedMember:
    if not isinstance(document["member_id"], str) or not isinstance(document["incarnation"], int):
        raise TypeError("not a member")
    return SupervisedMember(
        member_id=document["member_id"],
        state=MemberState(document["state"]),
        reason=document.get("reason", _MEMBER_FIELD_DEFAULTS.reason),
        since=document.get("since", _MEMBER_FIELD_DEFAULTS.since),
        incarnation=document["incarnation"],
        last_incarnation_before_removal=document.get("retired", _MEMBER_FIELD_DEFAULTS.last_incarnation_before_removal),
        process=None if document["process"] is None else ProcessId(**document["process"]),
        port=document.get("port", _MEMBER_FIELD_DEFAULTS.port),
        has_foreign_process=document.get("foreign", _MEMBER_FIELD_DEFAULTS.has_foreign_process),
        fingerprint=document.get("fingerprint", _MEMBER_FIELD_DEFAULTS.fingerprint),
        configured=document.get("configured", _MEMBER_FIELD_DEFAULTS.configured),
        should_run=document.get("wanted", _MEMBER_FIELD_DEFAULTS.should_run),
        is_restart_planned=document.get("planned", _MEMBER_FIELD_DEFAULTS.is_restart_planned),
        should_kill_without_stop_signal=document.get("forced", _MEMBER_FIELD_DEFAULTS.should_kill_without_stop_signal),
        afterwards=MemberState(document["afterwards"]),
        drained=document.get("drained", _MEMBER_FIELD_DEFAULTS.drained),
        completed=document.get("completed", _MEMBER_FIELD_DEFAULTS.completed),
        cause=document.get("cause", _MEMBER_FIELD_DEFAULTS.cause),
        consecutive_failures=document.get("failures", _MEMBER_FIELD_DEFAULTS.consecutive_failures),
        failed_starts=document.get("failed_starts", _MEMBER_FIELD_DEFAULTS.failed_starts),
        failed_checks=document.get("failed_checks", _MEMBER_FIELD_DEFAULTS.failed_checks),
        health=None if document["health"] is None else Health(document["health"]),
        check=document.get("check", _MEMBER_FIELD_DEFAULTS.check),
        is_health_recheck_pending=document.get("check_pending", _MEMBER_FIELD_DEFAULTS.is_health_recheck_pending),
        state_deadline=document.get("deadline", _MEMBER_FIELD_DEFAULTS.state_deadline),
        recycle_at=document.get("recycle_at", _MEMBER_FIELD_DEFAULTS.recycle_at),
        due=document.get("due", _MEMBER_FIELD_DEFAULTS.due),
        idle_watched=document.get("idle_watched", _MEMBER_FIELD_DEFAULTS.idle_watched),
        busy_since=document.get("busy_since", _MEMBER_FIELD_DEFAULTS.busy_since),
        failed_at=document.get("failed_at", _MEMBER_FIELD_DEFAULTS.failed_at),
        failing_since=document.get("failing_since", _MEMBER_FIELD_DEFAULTS.failing_since),
        crashed_at=document.get("crashed_at", _MEMBER_FIELD_DEFAULTS.crashed_at),
        has_failed_without_restart=document.get("has_failed_run", _MEMBER_FIELD_DEFAULTS.has_failed_without_restart),
        is_load_unknown=document.get("load_unknown", _MEMBER_FIELD_DEFAULTS.is_load_unknown),
        watchdog_s=document.get("watchdog"),
    )
