"""Starts programs so that an unresponsive file system blocks only the thread that starts them.

Starting a program blocks until the new process has entered its working directory and opened its executable.
`os.posix_spawn` holds the GIL during that wait. So this module calls the C library's posix_spawn through ctypes, unless
the program cannot block.
"""

from __future__ import annotations

import ctypes
import functools
import os
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.util.process_stat import read_stat

_POSIX_SPAWN_SETSIGDEF: Final = 0x04
_POSIX_SPAWN_SETSID: Final = 0x80
_Buffer: Final = ctypes.c_uint64 * 128
"""A buffer type that is larger than the structures of posix_spawn(3) in glibc and musl."""

_libc = ctypes.CDLL(None)


def spawn_holding_gil(
    command: Sequence[str],
    environment: Mapping[str, str],
    *,
    output: int,
    default_signals: tuple[int, ...],
    source: str = os.devnull,
) -> int:
    """Do the same as `spawn` in less time, but block all threads until the program has begun."""
    actions = (
        (os.POSIX_SPAWN_DUP2, output, 1),
        (os.POSIX_SPAWN_DUP2, output, 2),
        (os.POSIX_SPAWN_OPEN, 0, source, os.O_RDONLY, 0),
    )
    try:
        return os.posix_spawn(
            command[0], list(command), environment, file_actions=actions, setsid=True, setsigdef=default_signals
        )
    except NotImplementedError:
        # This Python was built against old headers.
        return spawn(command, environment, output=output, default_signals=default_signals, source=source)


def spawn(
    command: Sequence[str],
    environment: Mapping[str, str],
    *,
    output: int,
    default_signals: tuple[int, ...],
    source: str = os.devnull,
) -> int:
    """Start a program in a session of its own, and return its pid.

    Args:
        command: the path of the program, and its arguments.
        environment: all its variables.
        output: its standard output and standard error.
        default_signals: the signals that get their default effect.
        source: the path of its standard input.

    Raises:
        OSError: it was not started.
        ValueError: a text has a NUL, or the name of a variable is not valid.
    """
    if any(not name or "=" in name[1:] for name in environment):
        raise ValueError("illegal environment variable name")
    arguments, variables = _to_array(command), _to_array([f"{name}={value}" for name, value in environment.items()])
    pid, actions = ctypes.c_int(), _Buffer()
    _libc.posix_spawn_file_actions_init(actions)
    try:
        # In this order the output may have any number, also one of the three.
        number = (
            _libc.posix_spawn_file_actions_adddup2(actions, output, 1)
            or _libc.posix_spawn_file_actions_adddup2(actions, output, 2)
            or _libc.posix_spawn_file_actions_addopen(actions, 0, os.fsencode(source), os.O_RDONLY, 0)
            or _libc.posix_spawn(
                ctypes.byref(pid), arguments[0], actions, _build_attributes(default_signals), arguments, variables
            )
        )
    finally:
        _libc.posix_spawn_file_actions_destroy(actions)
    if number:
        raise OSError(number, os.strerror(number), command[0])
    return pid.value


def _to_array(texts: Sequence[str]) -> ctypes.Array[ctypes.c_char_p]:
    encoded = os.fsencode("\0".join(texts)).split(b"\0") if texts else []
    if len(encoded) != len(texts):
        raise ValueError("embedded null byte")
    return (ctypes.c_char_p * (len(encoded) + 1))(*encoded)


@functools.cache
def _build_attributes(default_signals: Iterable[int]) -> ctypes.Array[ctypes.c_uint64]:
    attributes, signals = _Buffer(), _Buffer()
    _libc.posix_spawnattr_init(attributes)
    _libc.sigemptyset(signals)
    for number in default_signals:
        _libc.sigaddset(signals, int(number))
    _libc.posix_spawnattr_setsigdefault(attributes, signals)
    _libc.posix_spawnattr_setflags(attributes, ctypes.c_short(_POSIX_SPAWN_SETSIGDEF | _POSIX_SPAWN_SETSID))
    return attributes


def list_children_before_exec(thread_id: int | None) -> list[int]:
    """Return the child processes of one of this process's threads that have forked but not yet run exec."""
    children = map(read_stat, proc_stat.list_children(os.getpid(), thread_id) if thread_id else ())
    return [each.pid for each in children if each and each.is_before_exec and each.is_alive]
