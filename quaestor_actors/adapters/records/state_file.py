"""Saves the state of an agent and its members in a journal file, from which a new supervisor continues.

Each change appends a line, and the last line about a member counts. Now and then the file is rewritten without its
outdated lines. Damaged lines are ignored, and so are whole files from another boot or format version. Processes are
identified by pid and start time, so that a stale file never leads to an unrelated process.
"""

from __future__ import annotations

import json
import logging
import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from types import MappingProxyType
from typing import Any

from quaestor_actors.adapters.machine.boot_clock import read_boot_id
from quaestor_actors.core.agent.member_map import list_member_changes
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.agent.trial import TrialStage
from quaestor_actors.core.member.state import Health, Member, to_member_id, to_successor_id
from quaestor_actors.util import records
from quaestor_actors.util.atomic_file import write_atomically

FORMAT_VERSION = 3

MAX_OUTDATED_LINES = 200
"""A file with more outdated lines, and one for each member, is rewritten without them."""

_KEYS_OF_FIRST_RELEASE = """
    member_id state reason since incarnation retired process port foreign fingerprint configured wanted planned forced
    afterwards drained completed cause failures failed_starts failed_checks health check check_pending deadline
    recycle_at due idle_watched
"""
"""The keys of a line's `member`. All others are in `newer`, because 0.1.0 would drop the member after a downgrade."""
_NEWER_DEFAULTS = {
    key: value
    for key, value in records.encode(Member(member_id="")).items()
    if key not in _KEYS_OF_FIRST_RELEASE.split()
}

_Line = dict[str, Any]
"""The first line has `version` and `boot`. Each other one has `member`, `gone` with a member's name, or `group`."""


class AgentStateFile:
    def __init__(self, path: Path) -> None:
        self.path = path
        self._saved: AgentState | None = None
        """None if the file's content is unknown. The next save then rewrites it."""
        self._line_count = 0
        self._stamp: tuple[int, int] | None = None

    def save(self, group: AgentState) -> None:
        """Save an agent's state by appending the changes since the last save.

        The whole state is written if the file was removed or changed by others.

        Raises:
            OSError: the write has failed; the next save writes a whole new file.
        """
        before, self._saved = self._saved, None
        is_long = self._line_count > 2 * len(group.members) + MAX_OUTDATED_LINES
        if before is None or is_long or _read_stamp(self.path) != self._stamp:
            self._rewrite_file(group)
        elif changes := list(_iter_changes(before, group)):
            self._append_lines(changes)
        self._saved = group

    def _rewrite_file(self, group: AgentState) -> None:
        header: _Line = {"version": FORMAT_VERSION, "boot": read_boot_id()}
        lines = [header, *_iter_changes(AgentState(), group)]
        write_atomically(self.path, _format_lines(lines))
        self._line_count = len(lines)
        self._stamp = _read_stamp(self.path)

    def _append_lines(self, lines: list[_Line]) -> None:
        data = _format_lines(lines).encode()
        journal = os.open(self.path, os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC)
        try:
            if os.write(journal, data) < len(data):
                raise OSError(f"{self.path} could not be written whole")
        finally:
            os.close(journal)
        self._line_count += len(lines)
        self._stamp = _read_stamp(self.path)

    def load(self) -> AgentState:
        """Return the state without the agent's configuration. It is empty if the file is missing or unusable."""
        try:
            lines = self.path.read_text(encoding="utf-8", errors="replace").splitlines()
        except FileNotFoundError:
            return AgentState()
        except OSError as error:
            # Running members are found by the tags in their environment.
            logging.getLogger("state file").warning("cannot read %s: %s", self.path, error.strerror or error)
            return AgentState()
        found = [record for line in lines if (record := _parse_line(line)) is not None]
        if not found or (found[0].get("version"), found[0].get("boot")) != (FORMAT_VERSION, read_boot_id()):
            return AgentState()
        group = AgentState()
        members: dict[str, Member] = {}
        for record in found[1:]:
            with suppress(*records.DAMAGED):
                if isinstance(record.get("member"), dict):
                    member = records.decode(Member, record["member"] | record.get("newer", {}))
                    members[member.member_id] = member
                elif isinstance(record.get("gone"), str):
                    members.pop(record["gone"], None)
                elif isinstance(record.get("group"), dict):
                    group = _parse_agent_state(record["group"])
        # A version that does not know successors stops them, because they are not configured.
        successors = {to_member_id(name): members.pop(name) for name in list(members) if to_member_id(name) != name}
        return replace(group, members=MappingProxyType(members), successors=MappingProxyType(successors))

    def remove(self) -> None:
        """Remove the file, after all members have stopped."""
        self.path.unlink(missing_ok=True)
        self._saved = None


def _read_stamp(path: Path) -> tuple[int, int] | None:
    try:
        found = path.stat()
    except FileNotFoundError:
        return None
    return found.st_ino, found.st_size


def _format_lines(lines: list[_Line]) -> str:
    return "".join(json.dumps(line, separators=(",", ":")) + "\n" for line in lines)


def _parse_line(line: str) -> _Line | None:
    try:
        record = json.loads(line)
    except ValueError:
        return None
    return record if isinstance(record, dict) else None


def _iter_changes(before: AgentState, after: AgentState) -> Iterator[_Line]:
    changed, removed = list_member_changes(before.members, after.members)
    yield from map(_serialize_member, changed)
    for name, member in after.successors.items():
        if before.successors.get(name) is not member:
            yield _serialize_member(member)
    gone = [member.member_id for member in removed]
    gone += [to_successor_id(name) for name in before.successors if name not in after.successors]
    for name in gone:
        yield {"gone": name}
    if not records.are_stored_alike(before, after):
        yield {"group": records.encode(after)}


def _serialize_member(member: Member) -> _Line:
    document = records.encode(member)
    newer = {key: value for key, default in _NEWER_DEFAULTS.items() if (value := document.pop(key)) != default}
    if member.health is Health.BUSY:
        document["health"], newer["health"] = None, member.health
    return {"member": document, "newer": newer} if newer else {"member": document}


def _parse_agent_state(document: dict[str, Any]) -> AgentState:
    if trial := document.get("trial"):
        # Version 0.2.0 has no stages, and has begun to replace members if any has the change.
        trial.setdefault("stage", TrialStage.REPLACE if trial["taken"] else TrialStage.WAIT)
    return records.decode(AgentState, document)
