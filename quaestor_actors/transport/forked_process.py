"""Sets up a freshly forked actor process: closes inherited descriptors, and ties its life to its parent's."""

from __future__ import annotations

import logging
import os
from collections.abc import Iterable
from itertools import pairwise
from pathlib import Path

from quaestor_actors.adapters.machine.parent_process import die_when_launcher_dies, die_with_parent
from quaestor_actors.adapters.machine.proc_stat import identify_self
from quaestor_actors.adapters.output.output_file import open_quaestor_process_log
from quaestor_actors.transport.settings import TransportSettings
from quaestor_actors.util.atomic_file import write_atomically


def set_up_process(settings: TransportSettings, *, is_admin: bool, kept_fds: Iterable[int]) -> None:
    # The child does not need the parent's descriptors: endpoints, pidfds, locked files. An inherited listening socket
    # would keep its port taken after its owner's death.
    for kept, next_kept in pairwise((2, *sorted(kept_fds), os.sysconf("SC_OPEN_MAX"))):
        os.closerange(kept + 1, next_kept)
    if not is_admin:
        die_with_parent()
        return
    if settings.launcher_pid is not None:
        die_when_launcher_dies(settings.launcher_pid)
    if settings.sign_in is not None and not settings.sign_in():
        os._exit(1)
    if settings.log_path is not None:
        # No process below may hold on to the terminal of the launcher.
        _redirect(0, os.open(os.devnull, os.O_RDONLY))
        output = open_quaestor_process_log(settings.log_path)
        os.dup2(output, 1)
        _redirect(2, output)
    if settings.pid_path is not None:
        _write_pid(settings.pid_path)


def _write_pid(path: Path) -> None:
    own = identify_self()
    try:
        write_atomically(path, f"{own.pid} {own.start_ticks}")
    except OSError as error:
        # Only the launcher that follows a killed one needs the file. Members without supervisors would be worse.
        logging.getLogger("transport").warning("cannot write %s: %s", path, error.strerror or error)


def _redirect(target: int, descriptor: int) -> None:
    os.dup2(descriptor, target)
    os.close(descriptor)
