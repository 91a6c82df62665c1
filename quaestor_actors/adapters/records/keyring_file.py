"""Stores a host's keyring next to its cookie file, so that a change of the cookie survives a reboot."""

from __future__ import annotations

import json
import stat
from pathlib import Path
from typing import TYPE_CHECKING, TypedDict

from quaestor_actors.adapters.records.cookie_file import read_cookie
from quaestor_actors.core.access.keyring import CookiePhase, Keyring, hash_secret
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded
from quaestor_actors.util.atomic_file import PRIVATE_MODE, sync_directory, write_atomically
from quaestor_actors.util.secret_file import COOKIE_FILE_RULES, describe_read_error, load_secret

if TYPE_CHECKING:

    class _KeyringJson(TypedDict):
        phase: str
        cookies: list[str]
        """The cookies in hexadecimal digits. After a change there are none, and only the cookie file counts."""
        retired: list[str]


class KeyringFile:
    """The cookie file, which hosts may share, and the file with one host's keyring.

    Its methods raise an `OperationError` that names the file.
    """

    def __init__(self, cookie_file: Path, *, cluster: str, host: str) -> None:
        """Work out the path of the keyring."""
        self._cookie_file = cookie_file
        self._path = cookie_file.with_name(".".join(filter(None, (cookie_file.name, cluster, host, "keyring"))))

    def load(self, cookie: bytes) -> Keyring:
        """Return the keyring for the content of the cookie file. A cookie that the user has put there ends a change."""
        try:
            document: _KeyringJson = json.loads(load_secret(self._path, COOKIE_FILE_RULES))
            stored = Keyring(
                cookies=tuple(map(bytes.fromhex, document["cookies"])),
                phase=CookiePhase[document["phase"]],
                retired=tuple(document["retired"]),
            )
        except FileNotFoundError:
            return Keyring(cookies=(cookie,))
        except OSError as error:
            raise OperationError(describe_read_error(self._path, error)) from error
        except (ValueError, LookupError, TypeError):
            # Without the cause, whose text may show a cookie.
            raise OperationError(f"{self._path} is damaged: copy the keyring of another host, or remove it") from None
        if hash_secret(cookie) in stored.retired:
            raise OperationError(
                f"{self._cookie_file} has a cookie that `quaestor hosts rotate-cookie` has retired: copy the cookie "
                f"file of a running host; or remove {self._path} to use it again"
            )
        return stored if cookie in stored.cookies else Keyring(cookies=(cookie,), retired=stored.retired)

    def check_replaceable(self, keyring: Keyring, new: str) -> None:
        """Check that the cookie with the digest `new` can be stored, and would overwrite no unknown one."""
        found = self._read_cookie()
        if found not in keyring.cookies and hash_secret(found) not in {new, *keyring.retired}:
            raise OperationError(
                f"{self._cookie_file} has another cookie than the one in use: restore it, or name it in --from-file"
            )
        # Permissions do not show that a file is immutable, or is mounted into a container.
        _write(self._cookie_file, found)

    def save(self, keyring: Keyring) -> tuple[str, ...]:
        """Store a keyring, and return the paths that were written."""
        files: dict[Path, bytes] = {}
        if self._read_cookie() not in {keyring.cookies[0], keyring.newest}:
            files[self._cookie_file] = keyring.cookies[0]
        document: _KeyringJson = {
            "phase": keyring.phase.name,
            "cookies": [] if keyring.phase is CookiePhase.FINISHED else [each.hex() for each in keyring.cookies],
            "retired": list(keyring.retired),
        }
        files[self._path] = json.dumps(document).encode()
        for path, content in files.items():
            _write(path, content)
        return tuple(map(str, files))

    def remove(self) -> None:
        """Forget the keyring, so that only the cookie file counts."""
        try:
            self._path.unlink(missing_ok=True)
        except OSError as error:
            raise OperationError(f"cannot remove {self._path}: {error.strerror}") from error

    def _read_cookie(self) -> bytes:
        return read_cookie(self._cookie_file, remedy="restore it")


def _write(path: Path, content: bytes) -> None:
    try:
        bounded.write_with_timeout(path, _replace_on_disk, path, content)
    except OSError as error:
        raise OperationError(
            f"cannot replace {path}: {error.strerror or error}; the cluster's user must be able to write its directory"
        ) from error


def _replace_on_disk(path: Path, content: bytes) -> None:
    mode = stat.S_IMODE(path.stat().st_mode) & PRIVATE_MODE if path.exists() else PRIVATE_MODE
    write_atomically(path, content, mode=mode, is_synced=True)
    sync_directory(path.parent)
