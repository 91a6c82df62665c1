"""The state file of an agent: a journal of its members, from which a new supervisor goes on.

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

from quaestor_actors.adapters.machine.boot_clock import boot_id
from quaestor_actors.adapters.records.runtime_directory import write_atomically
from quaestor_actors.core.agent.failing_calls import Watch
from quaestor_actors.core.agent.offers import Offers
from quaestor_actors.core.agent.rolling import BY_HAND, Rollout
from quaestor_actors.core.agent.state import Group, Phase
from quaestor_actors.core.agent.trial import Stage, Trial
from quaestor_actors.core.balancing.ejection import Calls
from quaestor_actors.core.member.state import Health, Member, MemberState, beside, own_name
from quaestor_actors.core.process_id import ProcessId

VERSION = 3

SPARE_LINES = 200
"""The number of outdated lines, beyond one for each member, that are worth a new file."""

_FIELDS = tuple(field.name for field in fields(Member))

_NEWER_FIELDS = frozenset({"busy_since", "failed_at", "failing_since", "has_failed_run"})
"""Fields that version 0.1.0 does not know. After a downgrade, it would drop members with such fields.

So they are written beside the member, where that version does not look; likewise newer values of known fields.
"""
_NEWER_VALUES = MappingProxyType({"health": frozenset({Health.BUSY})})


class StateFile:
    """The journal of one agent."""

    def __init__(self, path: Path) -> None:
        """Name the file, without opening it."""
        self.path = path
        self._written: Group | None = None
        """The group in the file; None: unknown, so the next save replaces the file."""
        self._lines = 0
        self._left: tuple[int, int] | None = None
        """Inode and size of the file after the last save; None: unknown."""

    def save(self, group: Group) -> None:
        """Write the changes since the last save, or the whole group if the file was removed or changed by others.

        Raises:
            OSError: the write has failed; the next save writes a whole new file.
        """
        before, self._written = self._written, None
        is_long = self._lines > 2 * len(group.members) + SPARE_LINES
        if before is None or is_long or _found(self.path) != self._left:
            self._replace(group)
        elif changes := list(_changes(before, group)):
            self._append(changes)
        self._written = group

    def _replace(self, group: Group) -> None:
        records = [{"version": VERSION, "boot": boot_id()}, *_changes(Group(), group)]
        write_atomically(self.path, _text(records))
        self._lines = len(records)
        self._left = _found(self.path)

    def _append(self, records: list[dict[str, Any]]) -> None:
        data = _text(records).encode()
        journal = os.open(self.path, os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC)
        try:
            if os.write(journal, data) < len(data):
                raise OSError(f"{self.path} could not be written whole")
        finally:
            os.close(journal)
        self._lines += len(records)
        self._left = _found(self.path)

    def load(self) -> Group:
        """Return the group in the file, without its configuration. It is empty if the file is missing or useless."""
        try:
            lines = self.path.read_text(encoding="utf-8", errors="replace").splitlines()
        except FileNotFoundError:
            return Group()
        except OSError as error:
            # Running members are found by the marks in their environment.
            logging.getLogger("state file").warning("cannot read %s: %s", self.path, error.strerror or error)
            return Group()
        records = [record for line in lines if isinstance(record := _parsed(line), dict)]
        if not records or (records[0].get("version"), records[0].get("boot")) != (VERSION, boot_id()):
            return Group()
        members: dict[str, Member] = {}
        phase: dict[str, Any] = {}
        for record in records[1:]:
            try:
                _take(record, members, phase)
            except (AttributeError, KeyError, TypeError, ValueError):
                continue
        # A version without second processes ends them, because they are not configured.
        second = {own_name(name): members.pop(name) for name in list(members) if own_name(name) != name}
        return Group(members=MappingProxyType(members), beside=MappingProxyType(second), **phase)

    def remove(self) -> None:
        """Remove the file, after all members have stopped."""
        self.path.unlink(missing_ok=True)
        self._written = None


def _found(path: Path) -> tuple[int, int] | None:
    try:
        found = path.stat()
    except FileNotFoundError:
        return None
    return found.st_ino, found.st_size


def _text(records: list[dict[str, Any]]) -> str:
    return "".join(json.dumps(record, separators=(",", ":")) + "\n" for record in records)


def _parsed(line: str) -> Any:
    try:
        return json.loads(line)
    except ValueError:
        return None


def _changes(before: Group, after: Group) -> Iterator[dict[str, Any]]:
    for name, member in after.members.items():
        if before.members.get(name) is not member:
            yield _record(member)
    for name, member in after.beside.items():
        if before.beside.get(name) is not member:
            yield _record(member)
    yield from ({"gone": name} for name in before.members if name not in after.members)
    yield from ({"gone": beside(name)} for name in before.beside if name not in after.beside)
    if _phase(before) != _phase(after):
        yield {"group": _phase(after)}


def _phase(group: Group) -> dict[str, Any]:
    return {
        "phase": group.phase.value,
        "reason": group.reason,
        "restarts": list(group.restarts),
        "held": sorted(group.held),
        "retired": dict(group.retired),
        "rollout": {
            "reason": group.rollout.reason,
            "left": list(group.rollout.left),
            "under_way": dict(group.rollout.under_way),
            "aborted": group.rollout.aborted,
            "number": group.rollout.number,
        },
        "unconfirmed": sorted(group.offers.unconfirmed),
        "former_calls": {service: list(calls) for service, calls in group.calls.former.items()},
        "kept": group.is_kept,
        "has_completed": group.has_completed,
        "has_time_limit": group.has_time_limit,
        "trial": {
            "number": group.trial.number,
            "taken": dict(group.trial.taken),
            "attempts": dict(group.trial.attempts),
            "served": sorted(group.trial.served),
            "proven": group.trial.is_proven,
            "stopped": group.trial.stopped,
            "stage": group.trial.stage.value,
            "released": sorted(group.trial.released),
            "most": group.trial.most,
        },
    }


def _record(member: Member) -> dict[str, Any]:
    document = {name: getattr(member, name) for name in _FIELDS}
    if member.process is not None:
        document["process"] = {"pid": member.process.pid, "start_ticks": member.process.start_ticks}
    newer = {name: value for name in _NEWER_FIELDS if (value := document.pop(name)) is not None and value is not False}
    for name, values in _NEWER_VALUES.items():
        if document[name] in values:
            newer[name], document[name] = document[name], None
    return {"member": document, "newer": newer} if newer else {"member": document}


def _take(record: Mapping[str, Any], members: dict[str, Member], phase: dict[str, Any]) -> None:
    match record:
        case {"member": dict(document)}:
            member = _member({**document, **record.get("newer", {})})
            members[member.member_id] = member
        case {"gone": str(name)}:
            members.pop(name, None)
        case {"group": dict(document)}:
            phase.update(
                phase=Phase(document["phase"]),
                reason=str(document["reason"]),
                restarts=tuple(float(at) for at in document["restarts"]),
                held=frozenset(str(name) for name in document["held"]),
                retired=_numbers(document["retired"]),
                rollout=_rollout(document["rollout"]),
                offers=Offers(unconfirmed=frozenset(str(name) for name in document.get("unconfirmed", ()))),
                calls=Watch(former=_calls(document.get("former_calls", {}))),
                is_kept=bool(document.get("kept")),
                has_completed=bool(document.get("has_completed")),
                has_time_limit=bool(document.get("has_time_limit")),
                trial=_trial(document["trial"]) if "trial" in document else Trial(),
            )
        case _:
            return


def _numbers(document: Mapping[str, Any]) -> Mapping[str, int]:
    return MappingProxyType({str(name): int(number) for name, number in document.items()})


def _times(document: Mapping[str, Any]) -> Mapping[str, float]:
    return MappingProxyType({str(name): float(at) for name, at in document.items()})


def _calls(document: Mapping[str, Any]) -> Mapping[str, Calls]:
    return MappingProxyType({str(name): Calls(int(ended), int(failed)) for name, (ended, failed) in document.items()})


def _rollout(document: Mapping[str, Any]) -> Rollout:
    return Rollout(
        reason=str(document.get("reason", BY_HAND)),
        left=tuple(str(name) for name in document["left"]),
        under_way=_numbers(document["under_way"]),
        aborted=str(document["aborted"]),
        number=int(document["number"]),
    )


def _trial(document: Mapping[str, Any]) -> Trial:
    """Return a trial without its specifications: these come with the configuration."""
    return Trial(
        number=int(document["number"]),
        taken=_times(document["taken"]),
        attempts=_times(document["attempts"]),
        served=frozenset(map(str, document.get("served", ()))),
        is_proven=bool(document["proven"]),
        stopped=str(document["stopped"]),
        # Version 0.2.0 has no stages, and has begun to replace members if any has the change.
        stage=Stage(document.get("stage", Stage.REPLACE if document["taken"] else Stage.WAIT)),
        released=frozenset(map(str, document.get("released", ()))),
        most=None if document.get("most") is None else int(document["most"]),
    )


def _member(document: Mapping[str, Any]) -> Member:
    values = {name: value for name, value in document.items() if name in _FIELDS}
    values["state"] = MemberState(values["state"])
    values["afterwards"] = MemberState(values["afterwards"])
    if values["health"] is not None:
        values["health"] = Health(values["health"])
    if values["process"] is not None:
        values["process"] = ProcessId(**values["process"])
    if not isinstance(values["member_id"], str) or not isinstance(values["incarnation"], int):
        raise TypeError("not a member")
    return Member(**values)
