"""The peers daemon and its members talk only to their own user, and only that user can read its files."""

from __future__ import annotations

import json
import os
import socket
from pathlib import Path

import pytest
from support.other_user import NOBODY, connect_as_other, listen_as_other, needs_root
from testbed.groups import Groups

from quaestor_actors.cluster import control_socket


def test__any_umask__the_daemons_files_are_private(groups: Groups) -> None:
    previous = os.umask(0)
    try:
        assert groups.start_daemon().returncode == 0
    finally:
        os.umask(previous)
    shared = {path.name: path.lstat().st_mode & 0o077 for path in (groups.folder, *groups.folder.rglob("*"))}
    assert control_socket.CONTROL_SOCKET_NAME in shared
    assert shared == dict.fromkeys(shared, 0)


@needs_root
def test__process_of_another_user__is_refused(groups: Groups) -> None:
    assert groups.start_daemon().returncode == 0
    with socket.socket(socket.AF_UNIX) as client:
        connect_as_other(client, groups.folder / control_socket.CONTROL_SOCKET_NAME)
        with client.makefile("rb") as answers:
            (refusal,) = map(json.loads, answers)
    assert refusal["refused"]["reason"] == "this peers daemon belongs to another user"


@needs_root
def test__daemon_of_another_user__is_not_trusted(tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as server:
        listen_as_other(server, tmp_path / control_socket.CONTROL_SOCKET_NAME)
        with pytest.raises(PermissionError, match=f"belongs to uid {NOBODY}"):
            control_socket.connect(str(tmp_path))
