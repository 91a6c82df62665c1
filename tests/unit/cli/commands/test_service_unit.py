"""The command that starts the service of a cluster again, from what Linux tells about its launcher."""

from __future__ import annotations

import os

import pytest

from quaestor_actors.cli.commands.down import build_systemctl_start_command, find_systemctl_start_command

SYSTEM = "0::/system.slice/quaestor-demo.service\n"
OF_USER = "0::/user.slice/user-1000.slice/user@1000.service/app.slice/quaestor-demo.service\n"
VERSION_1 = "12:pids:/system.slice/quaestor-demo.service\n1:name=systemd:/system.slice/quaestor-demo.service\n0::/\n"


@pytest.mark.parametrize(
    ("groups", "environ", "command"),
    [
        (SYSTEM, {"SYSTEMD_EXEC_PID": "7"}, "systemctl start quaestor-demo"),
        (OF_USER, {"SYSTEMD_EXEC_PID": "7"}, "systemctl --user start quaestor-demo"),
        (VERSION_1, {"NOTIFY_SOCKET": "/run/systemd/notify"}, "systemctl start quaestor-demo"),
        # A shell in a terminal, whose program is a service of the desktop.
        (OF_USER, {"SYSTEMD_EXEC_PID": "6"}, None),
        (SYSTEM, {}, None),
        ("0::/user.slice/user-1000.slice/session-3.scope\n", {"SYSTEMD_EXEC_PID": "7"}, None),
        ("", {"SYSTEMD_EXEC_PID": "7"}, None),
    ],
)
def test__launcher__is_the_main_process_of_a_service(groups: str, environ: dict[str, str], command: str | None) -> None:
    assert build_systemctl_start_command(groups, environ, 7) == command


def test__this_process__is_no_service() -> None:
    assert find_systemctl_start_command(os.getpid()) is None
    assert find_systemctl_start_command(2**22 + 1) is None, "it does not exist"
