"""The file systems that another machine or process serves. Nothing here touches any of them."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

_REMOTE: Final = re.compile(r"nfs4?|cifs|smb3|fuse.*|virtiofs|9p|ceph|afs|lustre|gpfs|beegfs|coda|pvfs2|vboxsf")
_MOST_LINKS: Final = 40
"""As in path_resolution(7)."""
_ESCAPED: Final = re.compile(r"\\([0-7]{3})")


def remote_mounts() -> frozenset[str]:
    """Return the line of each such file system in proc_pid_mountinfo(5). A new mount has another line."""
    return frozenset(line for line in _table() if _is_remote(line))


def is_remote(path: Path) -> bool:
    """Return whether the way to a path leads through such a file system, also by links."""
    places = {_ESCAPED.sub(lambda code: chr(int(code[1], 8)), line.split(" ")[4]) for line in remote_mounts()}
    reached, ahead, links = Path("/"), list(path.absolute().parts[:0:-1]), 0
    while places and str(reached) not in places and ahead and links < _MOST_LINKS:
        name = ahead.pop()
        reached = reached.parent if name == os.pardir else reached / name
        if str(reached) not in places and os.path.islink(reached):  # noqa: PTH114 - Path's may raise
            ahead += (reached.parent / reached.readlink()).parts[:0:-1]
            reached, links = Path("/"), links + 1
    return str(reached) in places


def _is_remote(line: str) -> bool:
    return _REMOTE.fullmatch(line.partition(" - ")[2].partition(" ")[0]) is not None


def _table() -> list[str]:
    try:
        return os.fsdecode(Path("/proc/self/mountinfo").read_bytes()).split("\n")[:-1]
    except OSError:
        # There is no free descriptor, or no /proc.
        return []
