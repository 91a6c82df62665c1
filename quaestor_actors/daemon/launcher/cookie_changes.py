"""Takes this host through a change of the cookie."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from quaestor_actors.actors.messages.cookies import CookieReply, CookieRequest
from quaestor_actors.actors.messages.hosts import LauncherRequest, MaintenanceReply
from quaestor_actors.adapters.peers.link_tags import find_daemons_with_other_secret, find_daemons_without_tag
from quaestor_actors.adapters.records.rotation_lock import is_rotation_locked
from quaestor_actors.core.access.cookie_rotation import CookieStatus
from quaestor_actors.core.access.keyring import CookiePhase, accept_cookie, enter_phase, hash_secret
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.daemon.launcher.etcd_certificates import (
    find_cookie_etcd_directory,
    is_etcd_outdated,
    write_etcd_certificates,
)
from quaestor_actors.daemon.launcher.event_source import EventSource
from quaestor_actors.daemon.launcher.host_setup import HostSetup
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.transport.cookie_exchange import CookieReceiver


class CookieChanger(EventSource):
    """Answers each `CookieRequest`."""

    def __init__(self, host: HostSetup, print_line: Callable[[str], None]) -> None:
        self._host, self._cookies, self._directory = host, host.cookies, host.directories.runtime
        self._print_line = print_line
        self._receiver = CookieReceiver()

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
        if self._cookies.file is None:
            raise ConflictError(
                f"its cookie comes from {COOKIE_VARIABLE}, which its next start would use again: put the cookie into "
                "cookieFile, and restart its cluster without the variable"
            )
        if request.phase is None:
            if reason := self._explain_earlier_daemon():
                raise ConflictError(reason)
            self._cookies.file.check_replaceable(self._cookies.keyring, request.digest)
            return ()
        if request.phase is CookiePhase.ACCEPTING:
            keyring = accept_cookie(self._cookies.keyring, self._receiver.decrypt(request.encrypted_cookie))
        else:
            keyring = enter_phase(self._cookies.keyring, request.phase, request.digest)
        written = self._cookies.file.save(keyring)
        self._cookies.replace_keyring(keyring)
        self._print_line(f"the change of the cookie is in its phase `{keyring.phase.name.lower()}`")
        return written

    def _build_status(self) -> CookieStatus:
        etcd = find_cookie_etcd_directory(self._host.spec)
        status = CookieStatus(
            phase=self._cookies.keyring.phase,
            current=hash_secret(self._cookies.current),
            newest=hash_secret(self._cookies.keyring.newest),
            retired=self._cookies.keyring.retired,
            public_key=self._receiver.public_key,
            has_command=is_rotation_locked(self._directory),
            has_etcd=etcd is not None,
        )
        if not self._cookies.is_changing:
            return status
        try:
            reason = self._complete_phase()
            return replace(status, delay_reason=reason, is_etcd_outdated=etcd is not None and is_etcd_outdated(etcd))
        except OSError as error:
            return replace(status, delay_reason=str(error))

    def _complete_phase(self) -> str:
        """Bring etcd's certificates up to date, and return what does not have the cookies of this phase yet."""
        if self._host.runtime_files.has_write_failed:
            return f"its launcher cannot write {self._directory}"
        if error := write_etcd_certificates(self._host.spec, self._directory):
            return error
        secrets = b"".join(self._cookies.accepted), self._host.etcd_access.issue_identity()
        if self._host.spec.has_other_hosts and (pids := find_daemons_with_other_secret(self._directory, *secrets)):
            return f"its peers daemon (pid {pids[0]}) has not taken the cookies of this phase"
        return self._explain_earlier_daemon()

    def _explain_earlier_daemon(self) -> str:
        try:
            pids = (
                find_daemons_without_tag(self._host.actor_system_endpoint.interface.address)
                if self._host.spec.has_other_hosts
                else []
            )
        except OSError as error:
            return f"cannot find its peers daemons: {error}"
        if not pids:
            return ""
        return (
            "its peers daemon has version 0.2 or earlier, which accepts only one cookie: upgrade the package of its "
            f"members, and have them start a new daemon with `kill {' '.join(map(str, pids))}`"
        )
