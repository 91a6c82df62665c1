"""Takes all hosts of a running cluster through a change of the cookie."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Mapping, Sequence

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.actors.messages.maintenance import CookieReply, CookieRequest
from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.adapters.records.cookie_file import COOKIE_BYTES
from quaestor_actors.adapters.records.rotation_lock import hold_rotation_lock
from quaestor_actors.core.access.cookie_rotation import (
    MIN_VOTERS_TO_SPARE_ONE,
    AwaitHost,
    CookieStatus,
    EnterPhase,
    RestartOneEtcd,
    choose_next_step,
    explain_unsafe_restarts,
    find_change_to_resume,
)
from quaestor_actors.core.access.keyring import CookiePhase, hash_secret
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.etcd.agent import ETCD_MEMBER_NAME
from quaestor_actors.core.etcd.voters import EtcdVoter
from quaestor_actors.core.states import HostConnectionState, MemberState
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError
from quaestor_actors.operations.actions.members import send_command
from quaestor_actors.operations.exit_codes import TimedOutError
from quaestor_actors.operations.queries.etcd_members import fetch_etcd_voters, move_etcd_leader_away
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.operations.retries import poll_until
from quaestor_actors.transport.cookie_exchange import encrypt_cookie

REPLY_TIMEOUT_S = 10.0
SILENT_WAIT_S = 5.0
"""The seconds for which the command waits before it says why, or refuses to begin."""
RESTART_REPEAT_S = 30.0
"""The seconds after which a restart of etcd that has had no effect counts as lost."""

_PHASE_TEXTS = {
    CookiePhase.ACCEPTING: "accepts both cookies",
    CookiePhase.USING: "uses the new cookie",
    CookiePhase.RETIRING: "retires the old cookie",
    CookiePhase.FINISHED: "has finished",
}
_OUTAGE_WARNING = "etcd has fewer than three members, so it pauses while one restarts, and leases may end"
_RESUME_ADVICE = "the change is unfinished, and the same command resumes it"


def rotate_cookie(
    cluster: RunningCluster, supplied: bytes | None, *, timeout_s: float, report: Callable[[str], None]
) -> None:
    """Change the cookie of all hosts, or resume an unfinished change.

    etcd reads its CAs only at its start. So each of its members restarts twice: to accept the new certificates, and
    to refuse the old ones. On a single machine they do not come from the cookie, and nothing restarts.

    Without a `supplied` cookie, it is a random one. `report` gets a line about each step.

    Raises:
        ConflictError: the change is refused.
        OperationError: a host or etcd is not ready for it, or a host has failed to take a step.
        TimedOutError: the time is up; the message says what the change waits for.
    """
    if COOKIE_VARIABLE in os.environ:
        raise ConflictError(f"{COOKIE_VARIABLE} is set, and would keep the old cookie: unset it; nothing was changed")
    cluster.require_recent_launcher()
    deadline = time.monotonic() + timeout_s
    with hold_rotation_lock(cluster.directory):
        rotation = _Rotation(cluster, supplied, report)
        try:
            is_needed = rotation.prepare()
        except (ConflictError, OperationError) as error:
            raise type(error)(f"{error}; nothing was changed") from error
        if is_needed:
            rotation.run(deadline)
    report("the cookie has changed, and the old one is refused" if is_needed else "all hosts have this cookie already")


class _Rotation:
    """One command's part of a change.

    A `ConflictError` ends it. An `OperationError` is about something that may pass, such as a host that reboots.
    """

    def __init__(self, cluster: RunningCluster, supplied: bytes | None, report: Callable[[str], None]) -> None:
        self._cluster = cluster
        self._report = report
        self._is_supplied = supplied is not None
        self._cookie = supplied or os.urandom(COOKIE_BYTES)
        self._digest = hash_secret(self._cookie)
        """The digest of the new cookie. In a resumed change, only the hosts have that cookie."""
        self._reported_files: set[tuple[str, str]] = set()
        self._restarting_host, self._restart_lost_at = "", 0.0
        self._may_interrupt_etcd = False

    def prepare(self) -> bool:
        """Choose the new cookie, check that all hosts can change to it, and return whether any still has to."""
        statuses, own = self._fetch_statuses(), self._cluster.own_host
        if others := [host for host, each in statuses.items() if each.has_command and host != own]:
            raise ConflictError(f"another command is changing the cookie, on {others[0]}; wait for its end")
        resumed = find_change_to_resume(statuses.values(), self._digest if self._is_supplied else "")
        self._digest = resumed or self._digest
        if choose_next_step(statuses, self._digest) is None:
            return False
        for host in statuses:
            self._ask(CookieRequest(request_id="", digest=self._digest), host)
        if resumed:
            self._report("resuming an unfinished change of the cookie")
        if count := sum(each.has_etcd for each in statuses.values()):
            self._may_interrupt_etcd = (count if resumed else self._count_voters()) < MIN_VOTERS_TO_SPARE_ONE
        if self._may_interrupt_etcd:
            emit_remark(_OUTAGE_WARNING)
        return True

    def _count_voters(self) -> int:
        for _ in poll_until(time.monotonic() + SILENT_WAIT_S):
            try:
                return len(self._require_safe()[0])
            except OperationError as error:
                reason = str(error)
        raise OperationError(f"each member of etcd must restart, but {reason}")

    def run(self, deadline: float) -> None:
        reported, stepped_at = "", time.monotonic()
        for _ in poll_until(deadline):
            try:
                while self._take_step():
                    reason, stepped_at = "", time.monotonic()
                    if stepped_at >= deadline:
                        break
                else:
                    return
            except ConflictError as error:
                raise OperationError(f"{error}; {_RESUME_ADVICE}") from error
            except (OperationError, NotRunningError) as error:
                reason = str(error)
                if reason != reported and time.monotonic() >= stepped_at + SILENT_WAIT_S:
                    self._report(f"waiting: {reason}")
                    reported = reason
        raise TimedOutError(f"the time is up{reason and f' ({reason})'}; {_RESUME_ADVICE}")

    def _take_step(self) -> bool:
        """Take the next step, and return whether there was one."""
        statuses = self._fetch_statuses()
        match step := choose_next_step(statuses, self._digest):
            case AwaitHost(host, reason):
                raise OperationError(f"{host or 'this host'}: {reason}")
            case RestartOneEtcd(hosts):
                self._restart_etcd(hosts)
            case EnterPhase(host, phase):
                if statuses[host].has_etcd:
                    # A member that is still starting may have read the certificates of either phase.
                    self._require_safe()
                self._restarting_host = ""
                self._enter_phase(host, phase, statuses[host])
        return step is not None

    def _enter_phase(self, host: str, phase: CookiePhase, status: CookieStatus) -> None:
        encrypted = b""
        if phase is CookiePhase.ACCEPTING:
            if hash_secret(self._cookie) != self._digest:
                raise ConflictError(f"{host} does not have the new cookie")
            encrypted = encrypt_cookie(self._cookie, status.public_key)
        request = CookieRequest(request_id="", digest=self._digest, phase=phase, encrypted_cookie=encrypted)
        written = self._ask(request, host)[host].written_files
        files = "".join(f"; wrote {each}" for each in written if (host, each) not in self._reported_files)
        self._reported_files.update((host, each) for each in written)
        self._report(f"{host or 'this host'} {_PHASE_TEXTS[phase]}{files}")

    def _restart_etcd(self, outdated: Sequence[str]) -> None:
        if self._restarting_host in outdated and time.monotonic() < self._restart_lost_at:
            raise OperationError(f"etcd has not started again on {self._restarting_host}")
        voters, drained = self._require_safe()
        if len(voters) < MIN_VOTERS_TO_SPARE_ONE and not self._may_interrupt_etcd:
            raise ConflictError(f"a host has left, and {_OUTAGE_WARNING}")
        # The leader comes last, so that it changes only once.
        host = min(outdated, key=lambda name: any(each.is_leader and each.host == name for each in voters))
        if leader := move_etcd_leader_away(self._cluster.directory, voters, host, drained=drained):
            self._report(f"{host} has handed the leadership of etcd to {leader}")
            return
        self._restarting_host, self._restart_lost_at = host, time.monotonic() + RESTART_REPEAT_S
        members = {host: (ETCD_MEMBER_NAME,)}
        send_command(self._cluster, MemberCommand.RESTART, members, by="a change of the cookie")
        self._report(f"{host} restarts its etcd")

    def _require_safe(self) -> tuple[tuple[EtcdVoter, ...], list[str]]:
        """Return etcd's members and the drained hosts, if any one member may restart now."""
        hosts, drained = self._cluster.fetch_hosts(), []
        for name, host in hosts.items():
            if host.tree is None or not host.is_current:
                raise OperationError(_explain_silence(name, host))
            if host.tree.drain is not None:
                drained.append(name)
            for member in host.tree.members:
                # An etcd that is stopping may still answer.
                if member.member == ETCD_MEMBER_NAME and member.state != MemberState.SERVING:
                    raise OperationError(f"{ETCD_MEMBER_NAME}@{name} is {member.state}, and has to serve first")
        voters = fetch_etcd_voters(self._cluster.directory, hosts.values())
        if reason := explain_unsafe_restarts(voters, drained):
            raise OperationError(f"{reason}; start or undrain what is missing")
        return voters, drained

    def _fetch_statuses(self) -> dict[str, CookieStatus]:
        return {host: reply.status for host, reply in self._ask(CookieRequest(request_id="")).items()}

    def _ask(self, request: CookieRequest, host: str | None = None) -> Mapping[str, CookieReply]:
        """Return the replies of one host, or of all."""
        hosts, answers = self._cluster.ask_hosts(
            request if host is None else {host: request}, timeout_s=REPLY_TIMEOUT_S
        )
        for name in hosts if host is None else (host,):
            if (reply := answers.get(name)) is None:
                raise OperationError(f"the change needs all hosts: {_explain_silence(name, hosts.get(name))}")
            if reply.refusal:
                # The root refuses in place of a launcher that is away.
                kind = ConflictError if isinstance(reply, CookieReply) else OperationError
                raise kind(f"{name or 'this host'}: {reply.refusal}")
        return answers


def _explain_silence(name: str, host: HostView | None) -> str:
    if host is None:
        return f"{name} is no longer listed"
    if host.state in {HostConnectionState.HERE, HostConnectionState.JOINED}:
        return f"{name}: {host.reason}"
    return f"{name} is {host.state} ({host.reason}); start it, or remove it"
