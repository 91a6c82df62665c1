"""Finds out whether the interpreter that the `#!` line of a script names exists, and where a program loads from."""

from __future__ import annotations

import codecs
import os
import re
import struct
from pathlib import PurePath
from typing import Final

from quaestor_actors.util import bounded, mounts, paths

_MAX_SHEBANG_BYTES: Final = 256
"""The bytes of a script that the system reads at most to find its interpreter; see execve(2)."""
_SHEBANG: Final = re.compile(r"#![ \t]*(?P<interpreter>[^ \t\0]+)[ \t]*(?P<argument>[^\0]*?)[ \t]*")
_ENV_PROGRAM: Final = re.compile(r"-S\s*(\w[\w.+-]*)(?:\s.*)?|([^-=][^=]*)")
"""An argument of `env` that plainly names a program. Without `-S`, all of it is the name."""
_ENV_PROBLEM_PREFIX: Final = "env takes"
_BINARY: Final = re.compile(rb"[\x00-\x08\x0e-\x1f\x7f]")
_SHELL_NAMES: Final = frozenset({"sh", "bash", "dash", "ash", "ksh", "zsh"})
_MAX_DEPTH: Final = 6
"""The most files that one execve(2) opens: the program, four more scripts or programs, and a loader."""
_ELF_START: Final = b"\x7fELF\x02\x01"
"""The first bytes of a little-endian program for 64 bits; see elf(5)."""
_ELF_HEADER: Final = struct.Struct("<32xQ14xHH")
"""The offset of the table of segments, the size of an entry, and their number."""
_ELF_SEGMENT: Final = struct.Struct("<I4xQ16xQ")
"""A segment's type, offset and size."""
_PT_INTERP: Final = 3
_PAGE_BYTES: Final = 4096


def describe_missing_interpreter(path: str, *, directory: str | None = None, search_path: str | None = None) -> str:
    """Return an error message if a script's `#!` interpreter does not exist, else an empty string.

    Args:
        path: the script, or any other program.
        directory: the directory in which it would run, or None for the current one.
        search_path: its PATH, in which `#!/usr/bin/env NAME` searches, or None to check only `env` itself.

    Raises:
        OSError: the script cannot be read, or it or its interpreter does not answer.
    """
    found = _SHEBANG.fullmatch(os.fsdecode(bounded.read_with_timeout(path, _read_first_line, path)))
    if found is None:
        return ""
    program = found["interpreter"]
    exists = _is_found(PurePath(directory or "", program))
    through_env = _ENV_PROGRAM.fullmatch(found["argument"]) if PurePath(program).name == "env" else None
    if exists and through_env is not None:
        program = through_env[1] or through_env[2]
        exists = not program.endswith("\r") and (
            search_path is None
            or any(_is_found(PurePath(directory or "", each, program)) for each in search_path.split(os.pathsep))
        )
    if exists and PurePath(program).name in _SHELL_NAMES and through_env is None and found[0].endswith("\r"):
        return f"the first line of {path} ends with CRLF, and a shell takes each CR as a part of its line"
    if exists:
        return ""
    if program.endswith("\r"):
        return f"the first line of {path} ends with CRLF, so its CR counts as a part of the interpreter's name"
    if through_env is not None and len(program.split()) > 1:
        return f"{_ENV_PROBLEM_PREFIX} '{program}' in the first line of {path} as the name of one program"
    return f"there is no program {program}, which the first line of {path} names"


def describe_missing_shebang(path: str) -> str:
    """Return an error message with its remedy if a program is a text that does not begin with `#!`, else "".

    Raises:
        OSError: the program cannot be read, or does not answer.
    """
    line = bounded.read_with_timeout(path, _read_first_line, path)
    if line.startswith(codecs.BOM_UTF8 + b"#!"):
        return f"{path} has a byte order mark before its `#!`, so the system does not run it; save it without one"
    if not line or line.startswith(b"#!") or _BINARY.search(line):
        return ""
    return f"{path} is a text without `#!`, so the system probably does not run it; begin it with a line like #!/bin/sh"


def suggest_interpreter_remedy(problem: str) -> str:
    """Return the remedy for a message of `describe_missing_interpreter`."""
    if problem.startswith(_ENV_PROBLEM_PREFIX):
        return "write `env -S` there"
    is_crlf = problem.startswith("the first line")
    return "save it with LF line ends" if is_crlf else "install that program, or correct the line"


def loads_only_from_root_disk(program: str) -> bool:
    """Return whether a program, its interpreters and their loader are all known to be on the root file system.

    Each is opened, because another process's lease on it would block the start, too.
    """
    for _ in range(_MAX_DEPTH):
        if not mounts.is_on_root_disk(program):
            return False
        try:
            program = _read_interpreter(program)
        except OSError, ValueError, OverflowError, struct.error:
            return False
        if not program:
            return True
    return False


def _read_interpreter(path: str) -> str:
    """Return the interpreter of a script or the loader of a program, or "" if the program needs none.

    Raises:
        ValueError: the file has another format.
    """
    with open(path, "rb", buffering=0, opener=_open_at_once) as file:
        start = os.pread(file.fileno(), _PAGE_BYTES, 0)
        if not start.startswith(_ELF_START):
            if found := _SHEBANG.fullmatch(os.fsdecode(start[:_MAX_SHEBANG_BYTES].partition(b"\n")[0])):
                return found["interpreter"]
            raise ValueError(path)
        table, entry_size, count = _ELF_HEADER.unpack_from(start)
        for number in range(count):
            kind, offset, size = _ELF_SEGMENT.unpack_from(start, table + number * entry_size)
            if kind == _PT_INTERP:
                return os.fsdecode(os.pread(file.fileno(), min(size, _PAGE_BYTES), offset).rstrip(b"\0"))
    return ""


def _open_at_once(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_NONBLOCK | os.O_NOCTTY)


def _read_first_line(path: str) -> bytes:
    if path.endswith(".py") and not os.access(path, os.X_OK):
        # quaestor's own Python runs such a file, whatever its first line says.
        return b""
    with paths.open_regular_file(path) as program:
        return program.read(_MAX_SHEBANG_BYTES).partition(b"\n")[0]


def _is_found(program: PurePath) -> bool:
    return bounded.read_with_timeout(program, _exists, str(program))


def _exists(path: str) -> bool:
    bounded.await_answer(path)
    return os.path.exists(path)  # noqa: PTH110 - Path's raises where a directory may not be entered
