"""The system calls work alike with and without Python's own functions for them."""

from __future__ import annotations

import os
import select
import signal
import subprocess
import threading
from pathlib import Path

import pytest

from quaestor_actors.util import system_calls


@pytest.fixture(autouse=True, params=["as built", "built against old headers"])
def _python(request, monkeypatch) -> None:
    if request.param != "as built":
        for name in ("os.pidfd_open", "os.P_PIDFD", "os.memfd_create", "os.MFD_CLOEXEC", "signal.pidfd_send_signal"):
            monkeypatch.delattr(name, raising=False)


def test__a_child__is_watched_signalled_and_left_to_be_reaped() -> None:
    with subprocess.Popen(["sleep", "60"]) as child:
        pidfd = system_calls.pidfd_open(child.pid)
        assert not os.get_inheritable(pidfd)
        assert not select.select([pidfd], [], [], 0)[0]
        system_calls.pidfd_send_signal(pidfd, signal.SIGUSR1)
        assert select.select([pidfd], [], [], 30)[0]
        system_calls.require_child_process(pidfd)
    assert child.returncode == -signal.SIGUSR1
    with pytest.raises(ChildProcessError):
        system_calls.require_child_process(pidfd)
    with pytest.raises(ProcessLookupError):
        system_calls.pidfd_send_signal(pidfd, signal.SIGUSR1)
    os.close(pidfd)


def test__the_id_of_a_thread__is_no_process() -> None:
    end = threading.Event()
    thread = threading.Thread(target=end.wait)
    thread.start()
    try:
        with pytest.raises(ProcessLookupError):
            system_calls.pidfd_open(thread.native_id)
    finally:
        end.set()
        thread.join()


def test__a_file_in_memory__has_its_name_and_is_not_inherited() -> None:
    with os.fdopen(system_calls.memfd_create("größe"), "w+b", buffering=0) as file:
        file.write(b"text")
        link = Path(f"/proc/self/fd/{file.fileno()}")
        assert (str(link.readlink()), link.read_bytes()) == ("/memfd:größe (deleted)", b"text")
        assert not os.get_inheritable(file.fileno())
