"""Passes a cluster's etcd settings to a peers daemon that runs as another user.

Such a daemon runs as an agent's `user`, who cannot enter the cluster's runtime directory. So it connects to the
launcher's abstract Unix socket, and receives files to store in a directory of its own. These are `stores.json`, the
files that `stores.json` refers to, and a certificate for messages between hosts. The daemon never gets the cookie.
"""

from __future__ import annotations

import hashlib
import json
import os
import socket
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, TypedDict

from quaestor_actors.errors import OperationError
from quaestor_actors.util import system_calls
from quaestor_actors.util.atomic_file import write_atomically
from quaestor_actors.util.peer_credentials import read_peer_uid

REQUEST_TIMEOUT_S = 10.0
_BYTES_AS_TEXT = "latin-1"


if TYPE_CHECKING:

    class _Answer(TypedDict):
        files: dict[str, str]
        refusal: str


def launcher_address(directory: Path) -> str:
    """Return the abstract socket address at which a cluster's launcher hands out its etcd settings."""
    return f"\0quaestor-etcd-{_hash_path(directory)}"


def build_copy_directory_path(directory: Path) -> Path:
    """Return the directory in which the peers daemon keeps its copy of a cluster's etcd settings.

    It is below the daemon's working directory.
    """
    return Path(f"cluster-{_hash_path(directory)}").absolute()


def _hash_path(directory: Path) -> str:
    return hashlib.sha256(os.fsencode(directory.absolute())).hexdigest()[:16]


def send_files(connection: socket.socket, files: Mapping[str, bytes], *, refusal: str = "") -> None:
    """Send the files with etcd's settings to a peers daemon, or the reason for refusing them.

    Only the descriptor of an in-memory file with this answer is sent, so that sending never blocks.

    Raises:
        OSError: the other side has gone.
    """
    texts = {name: content.decode(_BYTES_AS_TEXT) for name, content in files.items()}
    answer: _Answer = {"files": texts, "refusal": refusal}
    with os.fdopen(system_calls.memfd_create("quaestor-etcd"), "w+b") as file:
        file.write(json.dumps(answer).encode())
        file.seek(0)
        socket.send_fds(connection, [b"\n"], [file.fileno()])


def update_etcd_access_files(directory: Path) -> None:
    """Fetch the files with etcd's settings from a cluster's launcher, and update the local copies.

    Only the files that have changed are written.

    Raises:
        OperationError: it does not answer or refuses, or the files cannot be written.
    """
    try:
        answer: _Answer = json.loads(_fetch(directory))
    except OSError as error:
        raise OperationError(f"its launcher does not answer: {error.strerror or error}") from error
    if answer["refusal"]:
        raise OperationError(answer["refusal"])
    copy = build_copy_directory_path(directory)
    try:
        copy.mkdir(mode=0o700, exist_ok=True)
        for name, text in answer["files"].items():
            path, content = copy / name, text.encode(_BYTES_AS_TEXT)
            if not path.exists() or path.read_bytes() != content:
                write_atomically(path, content)
        for path in copy.iterdir():
            if path.name not in answer["files"]:
                path.unlink()
    except OSError as error:
        raise OperationError(f"cannot write {copy}: {error.strerror}") from error


def _fetch(directory: Path) -> bytes:
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(REQUEST_TIMEOUT_S)
        connection.connect(launcher_address(directory))
        # Anyone may take an abstract address, and only root starts members as other users.
        if (uid := read_peer_uid(connection)) != 0:
            raise OperationError(f"a process of uid {uid} answers in place of its launcher")
        _, descriptors, _, _ = socket.recv_fds(connection, 1, 1)
    if not descriptors:
        raise OperationError("its launcher has closed the connection")
    with os.fdopen(descriptors[0], "rb") as file:
        return file.read()
