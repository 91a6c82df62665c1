"""The state file of an agent: a journal of its members, from which a new supervisor continues.

Each change adds a line, and the last line about a member counts. Now and then the file is replaced by a new one without
outdated lines. Damaged lines are ignored, and so are whole files of another boot or version. Processes are named by pid
and start time, so that a wrong file never leads to a foreign process.
"""

from __future__ import annotations

import json
import logging
import os
from collections.abc import Iterator, Mapping
from dataclasses import fields
from pathlib import Path
from types import MappingProxyType
from typing import Any

from quaestor_actors.adapters.machine.boot_clock import read_boot_id
from quaestor_actors.core.agent.failing_calls import CallMonitorState
from quaestor_actors.core.agent.offers import PendingOffers
from quaestor_actors.core.agent.rolling import MANUAL_RESTART_REASON, Rollout
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.agent.trial import Trial, TrialStage
from quaestor_actors.core.balancing.ejection import CallCounts
from quaestor_actors.core.member.state import Health, SupervisedMember, strip_successor_suffix, to_successor_id
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.states import AgentPhase, MemberState
from quaestor_actors.util.atomic_file import write_atomically

FORMAT_VERSION = 3

MAX_OUTDATED_LINES = 200
"""The number of outdated lines, beyond one for each member, above which the file is rewritten."""

_MEMBER_FIELDS = tuple(field.name for field in fields(SupervisedMember))

_NEWER_FIELDS = frozenset({"busy_since", "failed_at", "failing_since", "has_failed_run"})
"""Fields that version 0.1.0 does not know. After a downgrade, it would drop members with such fields.

So they are written beside the member, where that version does not look; likewise newer values of known fields.
"""
_NEWER_VALUES = MappingProxyType({"health": frozenset({Health.BUSY})})


class StateFile:
    """The journal of one agent."""

    def __init__(self, path: Path) -> None:
        """Store the file's path, without opening it."""
        self.path = path
        self._saved_group: AgentState | None = None
        """The group in the file; None: unknown, so the next save replaces the file."""
        self._line_count = 0
        self._saved_inode_and_size: tuple[int, int] | None = None
        """Inode and size of the file after the last save; None: unknown."""

    def save(self, group: AgentState) -> None:
        """Write the changes since the last save, or the whole group if the file was removed or changed by others.

        Raises:
            OSError: the write has failed; the next save writes a whole new file.
        """
        before, self._saved_group = self._saved_group, None
        is_long = self._line_count > 2 * len(group.members) + MAX_OUTDATED_LINES
        if before is None or is_long or _read_inode_and_size(self.path) != self._saved_inode_and_size:
            self._rewrite_file(group)
        elif changes := list(_iter_change_records(before, group)):
            self._append_records(changes)
        self._saved_group = group

    def _rewrite_file(self, group: AgentState) -> None:
        records = [{"version": FORMAT_VERSION, "boot": read_boot_id()}, *_iter_change_records(AgentState(), group)]
        write_atomically(self.path, _format_json_lines(records))
        self._line_count = len(records)
        self._saved_inode_and_size = _read_inode_and_size(self.path)

    def _append_records(self, records: list[dict[str, Any]]) -> None:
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
        """Return the group in the file, without its configuration. It is empty if the file is missing or useless."""
        try:
            lines = self.path.read_text(encoding="utf-8", errors="replace").splitlines()
        except FileNotFoundError:
            return AgentState()
        except OSError as error:
            # Running members are found by the tags in their environment.
            logging.getLogger("state file").warning("cannot read %s: %s", self.path, error.strerror or error)
            return AgentState()
        records = [record for line in lines if isinstance(record := _parse_json_line(line), dict)]
        if not records or (records[0].get("version"), records[0].get("boot")) != (FORMAT_VERSION, read_boot_id()):
            return AgentState()
        members: dict[str, SupervisedMember] = {}
        phase: dict[str, Any] = {}
        for record in records[1:]:
            try:
                _apply_record(record, members, phase)
            except (AttributeError, KeyError, TypeError, ValueError):
                continue
        # A version that does not know successors stops them, because they are not configured.
        second = {
            strip_successor_suffix(name): members.pop(name)
            for name in list(members)
            if strip_successor_suffix(name) != name
        }
        return AgentState(members=MappingProxyType(members), successors=MappingProxyType(second), **phase)

    def remove(self) -> None:
        """Remove the file, after all members have stopped."""
        self.path.unlink(missing_ok=True)
        self._saved_group = None


def _read_inode_and_size(path: Path) -> tuple[int, int] | None:
    try:
        found = path.stat()
    except FileNotFoundError:
        return None
    return found.st_ino, found.st_size


def _format_json_lines(records: list[dict[str, Any]]) -> str:
    return "".join(json.dumps(record, separators=(",", ":")) + "\n" for record in records)


def _parse_json_line(line: str) -> Any:
    try:
        return json.loads(line)
    except ValueError:
        return None


def _iter_change_records(before: AgentState, after: AgentState) -> Iterator[dict[str, Any]]:
    for name, member in after.members.items():
        if before.members.get(name) is not member:
            yield _serialize_member(member)
    for name, member in after.successors.items():
        if before.successors.get(name) is not member:
            yield _serialize_member(member)
    yield from ({"gone": name} for name in before.members if name not in after.members)
    yield from ({"gone": to_successor_id(name)} for name in before.successors if name not in after.successors)
    if _serialize_group_state(before) != _serialize_group_state(after):
        yield {"group": _serialize_group_state(after)}


def _serialize_group_state(group: AgentState) -> dict[str, Any]:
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
            "number": group.rollout.number,
        },
        "unconfirmed": sorted(group.offers.unconfirmed_members),
        "former_calls": {service: list(calls) for service, calls in group.call_watch.final_old_calls.items()},
        "kept": group.is_supervised,
        "has_completed": group.has_completed,
        "has_time_limit": group.has_time_limit,
        "trial": {
            "number": group.trial.change_number,
            "taken": dict(group.trial.switched_at),
            "attempts": dict(group.trial.unproven_since),
            "served": sorted(group.trial.previously_serving),
            "proven": group.trial.is_proven,
            "stopped": group.trial.stop_reason,
            "stage": group.trial.stage.value,
            "released": sorted(group.trial.released_members),
            "most": group.trial.max_members,
        },
    }


def _serialize_member(member: SupervisedMember) -> dict[str, Any]:
    document = {name: getattr(member, name) for name in _MEMBER_FIELDS}
    if member.process is not None:
        document["process"] = {"pid": member.process.pid, "start_ticks": member.process.start_ticks}
    newer = {name: value for name in _NEWER_FIELDS if (value := document.pop(name)) is not None and value is not False}
    for name, values in _NEWER_VALUES.items():
        if document[name] in values:
            newer[name], document[name] = document[name], None
    return {"member": document, "newer": newer} if newer else {"member": document}


def _apply_record(record: Mapping[str, Any], members: dict[str, SupervisedMember], phase: dict[str, Any]) -> None:
    match record:
        case {"member": dict(document)}:
            member = _parse_member({**document, **record.get("newer", {})})
            members[member.member_id] = member
        case {"gone": str(name)}:
            members.pop(name, None)
        case {"group": dict(document)}:
            phase.update(
                phase=AgentPhase(document["phase"]),
                reason=str(document["reason"]),
                restart_times=tuple(float(at) for at in document["restarts"]),
                held_members=frozenset(str(name) for name in document["held"]),
                retired_incarnations=_parse_int_mapping(document["retired"]),
                rollout=_parse_rollout(document["rollout"]),
                offers=PendingOffers(
                    unconfirmed_members=frozenset(str(name) for name in document.get("unconfirmed", ()))
                ),
                call_watch=CallMonitorState(final_old_calls=_parse_calls(document.get("former_calls", {}))),
                is_supervised=bool(document.get("kept")),
                has_completed=bool(document.get("has_completed")),
                has_time_limit=bool(document.get("has_time_limit")),
                trial=_parse_trial(document["trial"]) if "trial" in document else Trial(),
            )
        case _:
            return


def _parse_int_mapping(document: Mapping[str, Any]) -> Mapping[str, int]:
    return MappingProxyType({str(name): int(number) for name, number in document.items()})


def _parse_time_mapping(document: Mapping[str, Any]) -> Mapping[str, float]:
    return MappingProxyType({str(name): float(at) for name, at in document.items()})


def _parse_calls(document: Mapping[str, Any]) -> Mapping[str, CallCounts]:
    return MappingProxyType(
        {str(name): CallCounts(int(ended), int(failed)) for name, (ended, failed) in document.items()}
    )


def _parse_rollout(document: Mapping[str, Any]) -> Rollout:
    return Rollout(
        reason=str(document.get("reason", MANUAL_RESTART_REASON)),
        remaining_members=tuple(str(name) for name in document["left"]),
        restarting_members=_parse_int_mapping(document["under_way"]),
        abort_reason=str(document["aborted"]),
        number=int(document["number"]),
    )


def _parse_trial(document: Mapping[str, Any]) -> Trial:
    """Return a trial without its specifications: these come with the configuration."""
    return Trial(
        change_number=int(document["number"]),
        switched_at=_parse_time_mapping(document["taken"]),
        unproven_since=_parse_time_mapping(document["attempts"]),
        previously_serving=frozenset(map(str, document.get("served", ()))),
        is_proven=bool(document["proven"]),
        stop_reason=str(document["stopped"]),
        # Version 0.2.0 has no stages, and has begun to replace members if any has the change.
        stage=TrialStage(document.get("stage", TrialStage.REPLACE if document["taken"] else TrialStage.WAIT)),
        released_members=frozenset(map(str, document.get("released", ()))),
        max_members=None if document.get("most") is None else int(document["most"]),
    )


def _parse_member(document: Mapping[str, Any]) -> SupervisedMember:
    values = {name: value for name, value in document.items() if name in _MEMBER_FIELDS}
    values["state"] = MemberState(values["state"])
    values["afterwards"] = MemberState(values["afterwards"])
    if values["health"] is not None:
        values["health"] = Health(values["health"])
    if values["process"] is not None:
        values["process"] = ProcessId(**values["process"])
    if not isinstance(values["member_id"], str) or not isinstance(values["incarnation"], int):
        raise TypeError("not a member")
    return SupervisedMember(**values)
