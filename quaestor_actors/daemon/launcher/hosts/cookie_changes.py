"""Takes this host through a change of the cookie."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from quaestor_actors.actors.messages.maintenance import CookieReply, CookieRequest
from quaestor_actors.adapters.peers.link_tags import find_daemons_with_other_secret, find_daemons_without_tag
from quaestor_actors.adapters.records.rotation_lock import is_rotation_locked
from quaestor_actors.core.access.cookie_rotation import CookieStatus
from quaestor_actors.core.access.keyring import CookiePhase, accept_cookie, enter_phase, hash_secret
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.etcd.agent import find_certificate_directory, find_managed_etcd
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.tree.setup import Setup
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.transport.cookie_exchange import CookieReceiver
from quaestor_actors.util.paths import require_answer


class CookieChanger:
    def __init__(self, setup: Setup, say: Callable[[str], None]) -> None:
        self._setup, self._cookies, self._runtime, self._say = setup, setup.cookies, setup.directories.runtime, say
        self._receiver = CookieReceiver()

    def answer(self, request: CookieRequest) -> CookieReply:
        """Check or advance a change of the cookie, and report this host's status."""
        try:
            written, refusal = self._perform(request) if request.digest else (), ""
        except (ConflictError, OperationError) as error:
            written, refusal = (), str(error)
        status = self._build_status()
        return CookieReply(request_id=request.request_id, status=status, refusal=refusal, written_files=written)

    def _perform(self, request: CookieRequest) -> tuple[str, ...]:
        if self._cookies.file is None:
            raise ConflictError(
                f"its cookie comes from {COOKIE_VARIABLE}, which its next start would use again: put the cookie into "
                "cookieFile, and restart its cluster without the variable"
            )
        if request.phase is None:
            if reason := self._check_daemons():
                raise ConflictError(reason)
            self._cookies.file.check_replaceable(self._cookies.keyring, request.digest)
            return ()
        if request.phase is CookiePhase.ACCEPTING:
            keyring = accept_cookie(self._cookies.keyring, self._receiver.decrypt(request.encrypted_cookie))
        else:
            keyring = enter_phase(self._cookies.keyring, request.phase, request.digest)
        written = self._cookies.file.save(keyring)
        self._cookies.replace_keyring(keyring)
        self._say(f"the change of the cookie is in its phase `{keyring.phase.name.lower()}`")
        return written

    def _build_status(self) -> CookieStatus:
        etcd = _find_etcd(self._setup.spec)
        status = CookieStatus(
            phase=self._cookies.keyring.phase,
            current=hash_secret(self._cookies.current),
            newest=hash_secret(self._cookies.keyring.newest),
            retired=self._cookies.keyring.retired,
            public_key=self._receiver.public_key,
            has_command=is_rotation_locked(self._runtime),
            has_etcd=etcd is not None,
        )
        if not self._cookies.is_changing:
            return status
        try:
            reason = self._complete_phase()
            return replace(status, delay_reason=reason, is_etcd_outdated=etcd is not None and _is_outdated(etcd))
        except OSError as error:
            return replace(status, delay_reason=str(error))

    def _complete_phase(self) -> str:
        """Bring etcd's certificates up to date, and return what does not have the cookies of this phase yet."""
        if self._setup.files.has_write_failed:
            return f"its launcher cannot write {self._runtime}"
        if error := self._cookies.write_certificates(self._setup.spec):
            return error
        secrets = b"".join(self._cookies.accepted), self._setup.etcd_access.issue_identity()
        if self._setup.spec.has_other_hosts and (pids := find_daemons_with_other_secret(self._runtime, *secrets)):
            return f"its peers daemon (pid {pids[0]}) has not taken the cookies of this phase"
        return self._check_daemons()

    def _check_daemons(self) -> str:
        if not self._setup.spec.has_other_hosts:
            return ""
        try:
            pids = find_daemons_without_tag(self._setup.endpoint.interface.address)
        except OSError as error:
            return f"cannot find its peers daemons: {error}"
        if not pids:
            return ""
        return (
            "its peers daemon has version 0.2 or earlier, which accepts only one cookie: upgrade the package of its "
            f"members, and have them start a new daemon with `kill {' '.join(map(str, pids))}`"
        )


def _find_etcd(spec: ClusterSpec) -> Path | None:
    """Return the data directory of this host's member of etcd, if it has one whose certificates need the cookie."""
    agent = find_managed_etcd(spec) if spec.has_other_hosts else None
    return Path(found) if agent is not None and (found := find_certificate_directory(agent)) else None


def _is_outdated(etcd: Path) -> bool:
    """Return whether that etcd must restart to trust the CAs of the current cookies, or raise an OSError."""
    from quaestor_actors.adapters.keeper.certificates import are_cas_loaded  # noqa: PLC0415 - each actor would carry it

    require_answer(etcd)
    return not are_cas_loaded(etcd)
