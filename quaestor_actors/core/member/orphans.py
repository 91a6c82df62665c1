"""Decides which of a member's processes get the stop signal when, and names them."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from quaestor_actors.core.member.process_tags import MemberProcess
from quaestor_actors.core.spec import StopSignalTarget

_MAX_NAMED_PROCESSES = 10
_WRAPPERS_WITH_SESSION = frozenset({"su", "runuser", "sudo", "setsid"})


def select_next(processes: Sequence[MemberProcess]) -> list[MemberProcess]:
    """Return the processes whose turn it is: neither their parent nor the writer of their input is among the others.

    While a parent lives, it stops its children itself.
    """
    pids = {each.process.pid for each in processes}
    parentless = [each for each in processes if each.parent not in pids]
    readers = _find_pipe_readers(processes)
    return [each for each in parentless if each.process.pid not in readers] or parentless


def split_pipeline(processes: Sequence[MemberProcess], group: int, main_pid: int) -> list[MemberProcess]:
    """Return those of a process group that get the first signal one by one, or nothing if it has no pipeline.

    If `cat` in `server | cat` ended at once, the server would die of its next line.
    """
    members = [each for each in processes if each.group == group]
    readers = _find_pipe_readers(members) - {main_pid}
    return [each for each in members if each.process.pid not in readers] if readers else []


def _find_pipe_readers(processes: Sequence[MemberProcess]) -> set[int]:
    written = {each.output_pipe for each in processes} - {0}
    return {each.process.pid for each in processes if each.input_pipe in written}


def find_wrapped_sessions(processes: Sequence[MemberProcess]) -> set[int]:
    """Return the sessions that a wrapper such as `su` has made for the program that it waits for."""
    wrappers = {each.process.pid for each in processes if each.name in _WRAPPERS_WITH_SESSION}
    return {each.session for each in processes if each.parent in wrappers}


def choose_unasked(processes: Iterable[MemberProcess], asked: Iterable[int], target: str) -> dict[int, MemberProcess]:
    """Return the receivers that have not had the stop signal, each with one of its processes.

    A receiver is a process group or a pid, as the `StopSignalTarget` says. Many programs take a second signal as the
    order to drop their work.
    """
    found = {each.group if target == StopSignalTarget.GROUP else each.process.pid: each for each in processes}
    return {receiver: found[receiver] for receiver in sorted(found.keys() - asked)}


def name_processes(processes: Sequence[MemberProcess]) -> str:
    """Return a text such as `pid 12 (npm), pid 13 (node)`."""
    names = ", ".join(f"pid {each.process.pid} ({each.name})" for each in processes[:_MAX_NAMED_PROCESSES])
    names = "".join(each if each.isprintable() else "?" for each in names)
    more = len(processes) - _MAX_NAMED_PROCESSES
    return f"{names} and {more} more" if more > 0 else names
