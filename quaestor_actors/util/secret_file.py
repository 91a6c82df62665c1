"""Reads files with secrets, after checking their owner, mode and symlinks.

The checks and the read use the same descriptor, so the file cannot be swapped in between. Only regular files are
opened, so a FIFO or a device at the path can neither block the read nor be affected by it.
"""

from __future__ import annotations

import logging
import os
import shlex
import stat
from collections.abc import Iterator
from dataclasses import field
from enum import Flag, auto
from functools import lru_cache
from pathlib import Path
from typing import Final

from quaestor_actors.util import bounded
from quaestor_actors.util.data_classes import dataclass

_log = logging.getLogger(__name__)

_MAX_LINKS: Final = 40
"""As in path_resolution(7)."""


class SecretFileFlaw(Flag):
    """A weakness in the owner, mode or links of a file with secrets.

    A file has no flaw if it is a regular file that belongs to this user and has the mode 600.
    """

    NONE = 0
    LINK = auto()
    """A trusted one: it belongs to this user or to root."""
    FOREIGN_LINK = auto()
    ROOT_OWNER = auto()
    FOREIGN_OWNER = auto()
    GROUP_ACCESS = auto()
    PUBLIC_READ = auto()
    PUBLIC_WRITE = auto()
    PUBLIC_EXECUTE = auto()
    NO_OWNER_READ = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class SecretFileRules:
    """Each kind of file has its own. A flaw that is neither refused nor allowed gives a warning."""

    refused_flaws: SecretFileFlaw = SecretFileFlaw.NONE
    allowed_flaws: SecretFileFlaw = SecretFileFlaw.NONE


_ALL_FLAWS: Final = ~SecretFileFlaw.NONE
_SYMLINK_FLAWS: Final = SecretFileFlaw.LINK | SecretFileFlaw.FOREIGN_LINK
_SHARED_ACCESS_FLAWS: Final = (
    SecretFileFlaw.GROUP_ACCESS
    | SecretFileFlaw.PUBLIC_READ
    | SecretFileFlaw.PUBLIC_WRITE
    | SecretFileFlaw.PUBLIC_EXECUTE
)

PRIVATE_FILE_RULES: Final = SecretFileRules(refused_flaws=_ALL_FLAWS)
"""For `cookieFile`, `tokensFile` and `secretsFile`, when a configuration is read."""
COOKIE_FILE_RULES: Final = SecretFileRules(
    refused_flaws=~SecretFileFlaw.NO_OWNER_READ, allowed_flaws=SecretFileFlaw.NO_OWNER_READ
)
"""Whenever the cookie is used."""
RELOADED_SECRET_FILE_RULES: Final = SecretFileRules(
    refused_flaws=SecretFileFlaw.FOREIGN_LINK | SecretFileFlaw.FOREIGN_OWNER | SecretFileFlaw.PUBLIC_WRITE
)
"""When a cluster reads `tokensFile` or `secretsFile` again. They keep working unless another user controls them."""
ENV_FILE_RULES: Final = SecretFileRules(refused_flaws=~_SYMLINK_FLAWS, allowed_flaws=SecretFileFlaw.LINK)
"""The file may be a symlink, because deployments usually link each version's directory to one shared file."""
PASSWORD_FILE_RULES: Final = SecretFileRules(
    refused_flaws=_SHARED_ACCESS_FLAWS, allowed_flaws=SecretFileFlaw.NO_OWNER_READ
)
"""For `storePasswordFile`, when a configuration is read."""
PASSWORD_FILE_LOGIN_RULES: Final = SecretFileRules(allowed_flaws=SecretFileFlaw.NO_OWNER_READ)
"""At each login to etcd, also that of a group."""
PRIVATE_KEY_FILE_RULES: Final = SecretFileRules(
    allowed_flaws=~(
        SecretFileFlaw.FOREIGN_LINK
        | SecretFileFlaw.FOREIGN_OWNER
        | SecretFileFlaw.PUBLIC_READ
        | SecretFileFlaw.PUBLIC_WRITE
    )
)
"""Symlinks are allowed because certbot and Kubernetes renew keys behind them.

Root as the owner and group access are allowed because systemd and Debian share root's keys through an ACL or a group.
"""
ALLOW_ALL_FLAWS_RULES: Final = SecretFileRules(allowed_flaws=_ALL_FLAWS)
"""For public certificates, and files that are only compared or are another program's."""


class RefusedFileError(OSError):
    """The file exists, but must not or cannot be used. The message names it and the remedy, and none of its content."""


class IrregularFileError(RefusedFileError):
    """The path leads to a directory, a FIFO, a socket or a device."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SecretFile:
    content: bytes = field(repr=False)
    status: os.stat_result
    warnings: tuple[str, ...]
    """Each names the file and the remedy."""


def read_secret_file(path: os.PathLike[str] | str, rules: SecretFileRules, *, max_bytes: int = -1) -> SecretFile:
    """Read a secret file after checking its owner, mode and links against the rules.

    With `max_bytes`, only the beginning is read.

    Raises:
        RefusedFileError: it has a flaw that the rules refuse, or this user may not read it.
        OSError: it is missing, cannot be reached or read, or does not answer.
    """
    return bounded.read_with_timeout(path, _read, os.fspath(path), rules, max_bytes)


def _read(name: str, rules: SecretFileRules, max_bytes: int) -> SecretFile:
    # O_PATH names a file without opening it. The file stays the same, whatever happens to its path.
    handle = os.open(name, os.O_PATH | os.O_NOFOLLOW)
    try:
        status = os.fstat(handle)
        flaws: dict[SecretFileFlaw, str] = {}
        if stat.S_ISLNK(status.st_mode):
            flaws |= _find_link_flaws(name)
            _raise_on_refused_flaw(flaws, rules)
            link, handle = handle, os.open(name, os.O_PATH)
            os.close(link)
            status = os.fstat(handle)
        if not stat.S_ISREG(status.st_mode):
            raise IrregularFileError(f"{name} is not a regular file; name the file itself")
        flaws |= _find_file_flaws(name, status, rules)
        _raise_on_refused_flaw(flaws, rules)
        content = _read_through(handle, name, max_bytes)
    finally:
        os.close(handle)
    warnings = dict.fromkeys(message for flaw, message in flaws.items() if flaw not in rules.allowed_flaws)
    return SecretFile(content=content, status=status, warnings=tuple(warnings))


def load_secret(path: os.PathLike[str] | str, rules: SecretFileRules, *, max_bytes: int = -1) -> bytes:
    """Return what `read_secret_file` reads, and log each warning once."""
    file = read_secret_file(path, rules, max_bytes=max_bytes)
    for warning in file.warnings:
        _warn_once(warning)
    return file.content


def describe_read_error(path: os.PathLike[str] | str, error: OSError) -> str:
    """Return why a file could not be read, with its path."""
    is_named = isinstance(error, RefusedFileError | bounded.UnresponsiveError)
    return str(error) if is_named else f"{path} cannot be read: {error.strerror}"


@lru_cache(maxsize=256)
def _warn_once(warning: str) -> None:
    _log.warning("%s", warning)


def _find_link_flaws(name: str) -> Iterator[tuple[SecretFileFlaw, str]]:
    """Yield the flaws of a link, and of each link to which it leads."""
    link = Path(name)
    for _ in range(_MAX_LINKS):
        if not link.is_symlink():
            return
        if link.lstat().st_uid in {0, os.geteuid()}:
            yield SecretFileFlaw.LINK, f"{name} is a link; name the file itself"
        else:
            which = f"{name} is a link" if link == Path(name) else f"{name} leads to the link {link}"
            yield SecretFileFlaw.FOREIGN_LINK, f"{which} that belongs to another user; name the file itself"
        link = link.parent / link.readlink()


def _find_file_flaws(name: str, status: os.stat_result, rules: SecretFileRules) -> Iterator[tuple[SecretFileFlaw, str]]:
    quoted, mode = shlex.quote(name), status.st_mode
    if status.st_uid != os.geteuid():
        flaw = SecretFileFlaw.FOREIGN_OWNER if status.st_uid else SecretFileFlaw.ROOT_OWNER
        remedy = f"if the cluster is theirs, work as that user; if not, run as root: chown {os.geteuid()} {quoted}"
        yield flaw, f"{name} belongs to another user; {remedy}"
    for flaw, bits, access in (
        (SecretFileFlaw.GROUP_ACCESS, stat.S_IRWXG, "access"),
        (SecretFileFlaw.PUBLIC_READ, stat.S_IROTH, "read"),
        (SecretFileFlaw.PUBLIC_WRITE, stat.S_IWOTH, "overwrite"),
        (SecretFileFlaw.PUBLIC_EXECUTE, stat.S_IXOTH, "execute"),
    ):
        if mode & bits and SecretFileFlaw.GROUP_ACCESS in rules.allowed_flaws:
            yield flaw, f"every user of this machine can {access} {name}; run: chmod o= {quoted}"
        elif mode & bits:
            yield flaw, f"users other than its owner can access {name}; run: chmod 600 {quoted}"
    if not mode & stat.S_IRUSR:
        yield SecretFileFlaw.NO_OWNER_READ, f"its owner cannot read {name}; run: chmod 600 {quoted}"


def _raise_on_refused_flaw(flaws: dict[SecretFileFlaw, str], rules: SecretFileRules) -> None:
    for flaw, message in flaws.items():
        if flaw in rules.refused_flaws:
            raise RefusedFileError(message)


def _read_through(handle: int, name: str, max_bytes: int) -> bytes:
    try:
        # Without O_NONBLOCK, the holder of a lease on the file could delay this.
        descriptor = os.open(f"/proc/self/fd/{handle}", os.O_RDONLY | os.O_NONBLOCK)
    except PermissionError as error:
        raise RefusedFileError(f"this user cannot read {name}; change its owner or its permissions") from error
    with os.fdopen(descriptor, "rb") as stream:
        return stream.read(max_bytes)
