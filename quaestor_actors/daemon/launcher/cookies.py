"""Loads this host's cookies, gives them to all that use them, and takes the host through a change of the cookie."""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from quaestor_actors.actors.messages.cookies import CookieReply, CookieRequest
from quaestor_actors.actors.messages.hosts import LauncherRequest, MaintenanceReply
from quaestor_actors.adapters.peers.link_tags import find_daemons_with_other_secret, find_daemons_without_tag
from quaestor_actors.adapters.records.cookie_file import ACCEPTED_COOKIES_FILE_NAME, is_cookie_incomplete
from quaestor_actors.adapters.records.keyring_file import KeyringFile
from quaestor_actors.adapters.records.rotation_lock import is_rotation_locked
from quaestor_actors.adapters.records.runtime_directory import COOKIE_COPY_FILE_NAME
from quaestor_actors.core.access.cookie_rotation import CookieStatus
from quaestor_actors.core.access.keyring import CookiePhase, Keyring, accept_cookie, enter_phase, hash_secret
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.etcd_access import EtcdAccessServer
from quaestor_actors.daemon.launcher.etcd_certificates import (
    find_cookie_etcd_directory,
    is_etcd_outdated,
    write_etcd_certificates,
)
from quaestor_actors.daemon.launcher.event_source import EventSource
from quaestor_actors.daemon.launcher.runtime_files import RuntimeFiles
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.transport import settings
from quaestor_actors.transport.cookie_exchange import CookieReceiver
from quaestor_actors.transport.host_endpoint import COOKIE_FILE_NAME, HostEndpoint


class LauncherCookies(EventSource):
    """This host's keyring, which answers each `CookieRequest`."""

    def __init__(
        self, directory: Path, files: RuntimeFiles, etcd_access: EtcdAccessServer, print_line: Callable[[str], None]
    ) -> None:
        """Start without a cookie. `directory` is the cluster's runtime directory."""
        self.spec = ClusterSpec(name="")
        """The running specification, which says where etcd's certificates are."""
        self._directory = directory
        self._runtime_files = files
        self._etcd_access = etcd_access
        self._print_line = print_line
        self._endpoint = HostEndpoint()
        self._keyring = Keyring(cookies=())
        self._file: KeyringFile | None = None
        """The place of the keyring, or None if the cookie comes from the environment."""
        self._receiver = CookieReceiver()

    @property
    def accepted(self) -> tuple[bytes, ...]:
        """The cookies that this host accepts, beginning with `current`."""
        return self._keyring.cookies

    @property
    def current(self) -> bytes:
        """The cookie that this host uses."""
        return self.accepted[0]

    @property
    def is_changing(self) -> bool:
        """Whether a change of the cookie is unfinished on this host."""
        return self._keyring.phase is not CookiePhase.FINISHED

    def load(self, endpoint: HostEndpoint) -> None:
        """Load or create the cookies for an endpoint, and write them into the runtime directory.

        Raises:
            OperationError: the cookie cannot be used.
        """
        if COOKIE_VARIABLE in os.environ:
            # This removes the variable. Its cookie also stays for later endpoints.
            self._keyring = Keyring(cookies=(endpoint.obtain_cookie(self._directory),))
        elif self._file is not None or not self.accepted:
            path = Path(endpoint.cookie_file or self._directory / COOKIE_FILE_NAME)
            file = KeyringFile(path, cluster=self._directory.name, host=endpoint.name)
            self._keyring, self._file = file.load(endpoint.obtain_cookie(self._directory)), file
        self._endpoint = endpoint
        self._publish()

    def _publish(self) -> None:
        write = self._runtime_files.write_and_maintain
        if self._endpoint.name:
            write(COOKIE_COPY_FILE_NAME, self.current)
            if (self._directory / COOKIE_FILE_NAME).exists():
                # A host that is alone again must not return to a cookie that was retired meanwhile.
                write(COOKIE_FILE_NAME, self.current)
        elif self._file is not None:
            write(COOKIE_FILE_NAME, self.current, is_damaged=is_cookie_incomplete)
        write(ACCEPTED_COOKIES_FILE_NAME, b"".join(self.accepted) if self.is_changing else b"")
        self._etcd_access.set_cookies(self.accepted)

    def handle_request(self, request: LauncherRequest, reply: Callable[[MaintenanceReply], None]) -> None:
        """Check or advance a change of the cookie, and report this host's status."""
        if not isinstance(request, CookieRequest):
            return
        try:
            written, refusal = self._perform(request) if request.digest else (), ""
        except (ConflictError, OperationError) as error:
            written, refusal = (), str(error)
        status = self._build_status()
        reply(CookieReply(request_id=request.request_id, status=status, refusal=refusal, written_files=written))

    def _perform(self, request: CookieRequest) -> tuple[str, ...]:
        if self._file is None:
            raise ConflictError(
                f"its cookie comes from {COOKIE_VARIABLE}, which its next start would use again: put the cookie into "
                "cookieFile, and restart its cluster without the variable"
            )
        if request.phase is None:
            if reason := self._explain_earlier_daemon():
                raise ConflictError(reason)
            self._file.check_replaceable(self._keyring, request.digest)
            return ()
        if request.phase is CookiePhase.ACCEPTING:
            keyring = accept_cookie(self._keyring, self._receiver.decrypt(request.encrypted_cookie))
        else:
            keyring = enter_phase(self._keyring, request.phase, request.digest)
        written = self._file.save(keyring)
        self._keyring = keyring
        settings.update_access(cookies=keyring.cookies)
        self._publish()
        self._print_line(f"the change of the cookie is in its phase `{keyring.phase.name.lower()}`")
        return written

    def _build_status(self) -> CookieStatus:
        etcd = find_cookie_etcd_directory(self.spec)
        status = CookieStatus(
            phase=self._keyring.phase,
            current=hash_secret(self.current),
            newest=hash_secret(self._keyring.newest),
            retired=self._keyring.retired,
            public_key=self._receiver.public_key,
            has_command=is_rotation_locked(self._directory),
            has_etcd=etcd is not None,
        )
        if not self.is_changing:
            return status
        try:
            reason = self._complete_phase()
            return replace(status, delay_reason=reason, is_etcd_outdated=etcd is not None and is_etcd_outdated(etcd))
        except OSError as error:
            return replace(status, delay_reason=str(error))

    def _complete_phase(self) -> str:
        """Bring etcd's certificates up to date, and return what does not have the cookies of this phase yet."""
        if self._runtime_files.has_write_failed:
            return f"its launcher cannot write {self._directory}"
        if error := write_etcd_certificates(self.spec, self._directory):
            return error
        secrets = b"".join(self.accepted), self._etcd_access.issue_identity()
        if self.spec.has_other_hosts and (pids := find_daemons_with_other_secret(self._directory, *secrets)):
            return f"its peers daemon (pid {pids[0]}) has not taken the cookies of this phase"
        return self._explain_earlier_daemon()

    def _explain_earlier_daemon(self) -> str:
        try:
            pids = find_daemons_without_tag(self._endpoint.interface.address) if self.spec.has_other_hosts else []
        except OSError as error:
            return f"cannot find its peers daemons: {error}"
        if not pids:
            return ""
        return (
            "its peers daemon has version 0.2 or earlier, which accepts only one cookie: upgrade the package of its "
            f"members, and have them start a new daemon with `kill {' '.join(map(str, pids))}`"
        )
