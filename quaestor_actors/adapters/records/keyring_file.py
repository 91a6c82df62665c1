"""Stores a host's keyring, so that a change of the cookie survives a reboot, and the cookie outlives releases."""

from __future__ import annotations

import glob
import json
import stat
from collections.abc import Callable, Iterable
from contextlib import nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, TypedDict

from quaestor_actors.adapters.records.cookie_file import read_cookie
from quaestor_actors.core.access.keyring import CookiePhase, Keyring, adopt_cookie, choose_keyring, hash_secret
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded
from quaestor_actors.util.atomic_file import PRIVATE_MODE, sync_directory, write_atomically
from quaestor_actors.util.keyring_paths import find_keyring
from quaestor_actors.util.paths import exists_or_is_unresponsive, resolve_symlinks
from quaestor_actors.util.secret_file import COOKIE_FILE_RULES, describe_read_error, load_secret

if TYPE_CHECKING:

    class _KeyringJson(TypedDict):
        phase: str
        cookies: list[str]
        """The cookies in hexadecimal digits. After a change there are none, unless the cookie file is in a release."""
        retired: list[str]


class KeyringFile:
    """The cookie file, which hosts may share, and the file with one host's keyring.

    Its methods raise an `OperationError` that names the file.
    """

    def __init__(self, cookie_file: Path, links: Iterable[str] = (), *, cluster: str, host: str) -> None:
        """The arguments are those of `find_keyring`."""
        self._cookie_file, self._cluster, self._host = cookie_file, cluster, host
        self.path, self._link = find_keyring(cookie_file, links, cluster=cluster, host=host)

    def load(self, obtain_cookie: Callable[[], bytes], warn: Callable[[str], None]) -> Keyring:
        """Return the keyring for a start. A new cookie that the user has put into the cookie file ends a change."""
        kept = self._read_keyring() if self._link else None
        if kept and kept.cookies and self._lacks_cookie():
            return kept
        cookie = obtain_cookie()
        keyring = adopt_cookie(kept, cookie) if kept and kept.cookies else self._take_beside_cookie(cookie)
        if cookie not in keyring.cookies:
            warn(f"{self._cookie_file} has a cookie that was replaced; this host uses the one in {self.path}")
        if self._link and keyring != kept:
            try:
                self._write_keyring(keyring)
            except OperationError as error:
                # A full disk must not keep the host from starting.
                warn(str(error))
        return keyring

    def overrules_cookie_file(self) -> bool:
        """Return whether the next start takes the kept cookie, because the release has none, or a known one."""
        with suppress(OperationError):
            if self._link and (kept := self._read_keyring()) and kept.cookies:
                return self._lacks_cookie() or adopt_cookie(kept, self._read_cookie()) is kept
        return False

    def _take_beside_cookie(self, cookie: bytes) -> Keyring:
        open_file = partial(KeyringFile, cluster=self._cluster, host=self._host)
        found = {self._cookie_file: open_file(self._cookie_file).read_for(cookie)}
        # Version 0.3.0 keeps a keyring in each release in which the cookie was changed.
        for file in _list_copies(self._cookie_file, self._link) if self._link else ():
            with suppress(OperationError):
                if (other := open_file(file).read_for(read_cookie(file, remedy=""))).retired:
                    found[file] = other
        if keyring := choose_keyring(list(found.values())):
            return keyring
        file = next(file for file, each in found.items() if each.retired)
        raise OperationError(
            f"{self._cookie_file} has a cookie that `quaestor hosts rotate-cookie` has retired: copy the cookie "
            f"file of a running host; or remove {open_file(file).path} to use it again"
        )

    def read_for(self, cookie: bytes) -> Keyring:
        """Return the stored keyring if it has this cookie, and else one with only this cookie, even if retired."""
        stored = self._read_keyring() or Keyring(cookies=())
        return stored if cookie in stored.cookies else Keyring(cookies=(cookie,), retired=stored.retired)

    def _read_keyring(self) -> Keyring | None:
        try:
            document: _KeyringJson = json.loads(load_secret(self.path, COOKIE_FILE_RULES))
            return Keyring(
                cookies=tuple(map(bytes.fromhex, document["cookies"])),
                phase=CookiePhase[document["phase"]],
                retired=tuple(document["retired"]),
            )
        except FileNotFoundError:
            return None
        except OSError as error:
            raise OperationError(describe_read_error(self.path, error)) from error
        except ValueError, LookupError, TypeError:
            # Without the cause, whose text may show a cookie.
            raise OperationError(f"{self.path} is damaged: copy the keyring of another host, or remove it") from None

    def check_replaceable(self, keyring: Keyring, new: str) -> None:
        """Check that the cookie with the digest `new` can be stored, and would overwrite no unknown one."""
        found = keyring.newest if self._lacks_cookie() else self._read_cookie()
        if found not in keyring.cookies and hash_secret(found) not in {new, *keyring.retired}:
            raise OperationError(
                f"{self._cookie_file} has another cookie than the one in use: restore it, or name it in --from-file"
            )
        # Permissions do not show that a file is immutable, or is mounted into a container.
        if self._link:
            self._write_keyring(keyring)
        else:
            _write(self._cookie_file, found)

    def save(self, keyring: Keyring) -> tuple[str, ...]:
        """Store a keyring, and return the paths that were written."""
        written = []
        # A release may lack the file, or be read-only. Its copy serves earlier versions, and hosts set up from it.
        with suppress(OperationError) if self._link else nullcontext():
            if self._read_cookie() not in {keyring.cookies[0], keyring.newest}:
                _write(self._cookie_file, keyring.cookies[0])
                written.append(str(self._cookie_file))
        self._write_keyring(keyring)
        return (*written, str(self.path))

    def _write_keyring(self, keyring: Keyring) -> None:
        has_cookies = self._link is not None or keyring.phase is not CookiePhase.FINISHED
        document: _KeyringJson = {
            "phase": keyring.phase.name,
            "cookies": [each.hex() for each in keyring.cookies] if has_cookies else [],
            "retired": list(keyring.retired),
        }
        _write(self.path, json.dumps(document).encode())

    def reset(self, keyring: Keyring) -> None:
        """Forget the stored keyring. Outside a release only the cookie file counts then, and inside one `keyring`."""
        try:
            self.path.unlink(missing_ok=True)
        except OSError as error:
            raise OperationError(f"cannot remove {self.path}: {error.strerror}") from error
        if self._link:
            self._write_keyring(keyring)

    def _lacks_cookie(self) -> bool:
        return self._link is not None and not exists_or_is_unresponsive(self._cookie_file)

    def _read_cookie(self) -> bytes:
        return read_cookie(self._cookie_file, remedy="restore it")


def _list_copies(file: Path, link: Path) -> list[Path]:
    try:
        found = Path(resolve_symlinks(link)).parent.glob(f"*/{glob.escape(str(file.relative_to(link)))}")
        return bounded.read_with_timeout(f"the releases of {link}", lambda: sorted(found, reverse=True))
    except OSError:
        return []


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
