"""Lets a launcher see which cookies the links of this machine's peers daemons accept.

Each link binds an abstract Unix socket whose name has a digest of its secret, and never listens on it. This *link tag*
needs no directory that both users can enter, and ends with its process.
"""

from __future__ import annotations

import os
import re
import socket
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from quaestor_actors.adapters.records.process_locks import ProcessRole, find_lock_holders
from quaestor_actors.adapters.records.store_access import build_copy_directory_path
from quaestor_actors.adapters.records.store_file import IDENTITY_FILE_NAME
from quaestor_actors.core.access.keyring import hash_secret

_TAG = re.compile(rb" @quaestor-link/(\d+)/([\w-]+)/(\w+)/")


class _LinkTag(NamedTuple):
    pid: int
    cluster: str
    digest: str


def bind_link_tag(secret_file: Path, secret: bytes) -> socket.socket:
    """Show that a link of this process uses a secret from this file, until the returned socket is closed."""
    directory = secret_file.parent
    cluster = directory if secret_file.name == IDENTITY_FILE_NAME else build_copy_directory_path(directory)
    tag = socket.socket(socket.AF_UNIX)
    tag.bind(f"\0quaestor-link/{os.getpid()}/{cluster.name}/{hash_secret(secret)}/{os.urandom(8).hex()}")
    return tag


def find_daemons_with_other_secret(directory: Path, *secrets: bytes) -> list[int]:
    """Return the pids of the daemons whose link for a cluster's runtime directory uses none of these secrets."""
    cluster, digests = build_copy_directory_path(directory).name, set(map(hash_secret, secrets))
    return sorted({each.pid for each in _list_tags() if each.cluster == cluster and each.digest not in digests})


def find_daemons_without_tag(address: str) -> list[int]:
    """Return the pids of the daemons that listen at an address and have no link tag, as those of version 0.2 do."""
    import psutil  # noqa: PLC0415 - the daemon itself does not need it

    tagged, listening = {each.pid for each in _list_tags()}, set()
    for pid in {each.pid for each in find_lock_holders(ProcessRole.PEERS_DAEMON).values()} - tagged:
        # The daemon may end meanwhile.
        with suppress(psutil.Error, OSError):
            if Path(f"/proc/{pid}/ns/net").samefile("/proc/self/ns/net") and any(
                each.status == psutil.CONN_LISTEN and each.laddr[0].removeprefix("::ffff:") == address
                for each in psutil.Process(pid).net_connections("tcp")
            ):
                listening.add(pid)
    # A daemon may have opened its link meanwhile.
    return sorted(listening - {each.pid for each in _list_tags()})


def _list_tags() -> list[_LinkTag]:
    found = _TAG.findall(Path("/proc/net/unix").read_bytes())
    return [_LinkTag(int(pid), cluster.decode(), digest.decode()) for pid, cluster, digest in found]
