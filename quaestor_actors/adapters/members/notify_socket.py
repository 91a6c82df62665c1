"""The socket to which one process of a member sends the messages of sd_notify(3).

Its address is abstract, so members of any user can reach it, and it outlives the runtime directory. Every user of the
machine can send to such a socket, so the sender of each message is checked.
"""

from __future__ import annotations

import hashlib
import os
import re
import socket

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.adapters.members.membership import is_kin, is_shared_service
from quaestor_actors.util.peer_credentials import CREDENTIALS

MAX_MESSAGE_BYTES = 4096
"""The size of the longest message that systemd takes."""


def build_socket_name(tag: str) -> str:
    """Return the name of the abstract socket that belongs to a tag, without the leading NUL or `@`."""
    return f"quaestor/notify/{hashlib.sha256(os.fsencode(tag)).hexdigest()[:32]}"


def bind_notify_socket(name: str) -> socket.socket:
    """Create the socket of a process.

    Raises:
        OSError: another process has it.
    """
    bound = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        bound.bind(f"\0{name}")
    except OSError:
        bound.close()
        raise
    return bound


def read_message(bound: socket.socket, main_pid: int, *, is_main_only: bool, should_remove: bool) -> str | None:
    """Return the oldest message, "" if it is not the member's, or None if there is none.

    There is room for the credentials alone, so the kernel closes any descriptors that come with a message. That is the
    answer for which `systemd-notify` waits.

    Args:
        bound: the socket.
        main_pid: the member's main process.
        is_main_only: whether its other processes may not speak for it.
        should_remove: False leaves the message in the socket.
    """
    flags = socket.MSG_DONTWAIT | (0 if should_remove else socket.MSG_PEEK)
    try:
        data, controls, _, _ = bound.recvmsg(MAX_MESSAGE_BYTES, socket.CMSG_LEN(CREDENTIALS.size), flags)
    except BlockingIOError:
        return None
    senders = (CREDENTIALS.unpack(content) for _, kind, content in controls if kind == socket.SCM_CREDENTIALS)
    may_speak = _is_main_or_standby if is_main_only else _may_speak_for_member
    is_trusted = any(may_speak(pid, uid, main_pid) for pid, uid, _ in senders)
    # C code that sends `sizeof(text)` bytes ends with a NUL.
    return data.removesuffix(b"\0").decode(errors="replace") if is_trusted else ""


def _is_main_or_standby(pid: int, uid: int, main_pid: int) -> bool:
    return pid == main_pid or (uid == os.geteuid() and is_shared_service(pid))


def _may_speak_for_member(pid: int, uid: int, main_pid: int) -> bool:
    """Return whether a sender is root, the cluster's user, the member's user, or one of the member's processes.

    A sender with another user must still run when its message is read, because nothing is known of it afterwards.
    """
    if uid in {0, os.geteuid()}:
        return True
    try:
        uids = re.search(rb"^Uid:(.*)", proc_stat.read_whole_file(f"/proc/{main_pid}/status"), re.MULTILINE)
        return (uids is not None and b"%d" % uid in uids[1].split()) or is_kin(pid, main_pid)
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return False
