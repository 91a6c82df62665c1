"""The launcher ends an actor system that does not answer in time, before it starts the next one."""

from __future__ import annotations

import os
import signal
from pathlib import Path
from typing import NoReturn

import psutil
import pytest
from testbed.processes import is_alive
from testbed.waiting import wait_until

from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.tree.actor_tree import ActorTree
from quaestor_actors.daemon.launcher.tree.admin_record import AdminRecord
from quaestor_actors.errors import OperationError
from quaestor_actors.transport import actor_system

pytestmark = pytest.mark.filterwarnings("ignore:This process .* is multi-threaded:DeprecationWarning")


def test__actor_system_does_not_answer_in_time__is_ended(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    record = AdminRecord(tmp_path / "late")
    started: list[psutil.Process] = []

    def start_system(_port: int, **_others: object) -> NoReturn:
        pid = os.fork()
        if pid == 0:
            record.register()
            signal.pause()
            os._exit(0)
        started.append(psutil.Process(pid))
        wait_until(lambda: record.admin is not None, what="the administrator to sign in")
        raise OperationError("it did not answer")

    monkeypatch.setattr(actor_system, "start_system", start_system)
    with pytest.raises(OperationError, match="it did not answer"):
        ActorTree(record, 1, Callbacks(), peers=(), host="", logs=tmp_path)
    wait_until(lambda: not is_alive(started[0]), what="its end")
    os.waitpid(started[0].pid, 0)
