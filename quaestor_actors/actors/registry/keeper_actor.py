"""The keeper actor: manages the etcd that the cluster runs on this host, with `adapters.keeper`."""

from __future__ import annotations

import asyncio
import os
from dataclasses import replace
from pathlib import Path
from typing import Any

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import ProcessActor
from quaestor_actors.actors.mailbox import Mailbox
from quaestor_actors.actors.messages.keeper import EtcdUnavailabilityReported, RestartEtcd, StartKeeper
from quaestor_actors.actors.messages.supervision import StopActor
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.members.launching import look_up_account
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.etcd.agent import read_etcd_flags
from quaestor_actors.core.etcd.flags import uses_cookie_certificates
from quaestor_actors.errors import SpawnError

ACCOUNT_POLL_INTERVAL_S = 5.0


class KeeperActor(ProcessActor):
    """The actor that founds, repairs and compacts this host's etcd.

    It runs `EtcdMaintainer` on an event loop thread.
    """

    def __init__(self) -> None:
        """Create the actor, which stays idle until `StartKeeper` brings its settings."""
        super().__init__()
        self._mailbox = Mailbox(self, self._send_to_parent)
        self._event_loop_thread = self.env.create_adapter(LoopThread, name="keeper", on_crash=self._mailbox.post)

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Handle messages of the root."""
        match message:
            case StartKeeper():
                self.begin(message.identity, sender)
                self._event_loop_thread.start()
                self._event_loop_thread.post(lambda: self._spawn_keeper(message))
                self.report_ready()
            case StopActor():
                self._event_loop_thread.stop()
                self.finish()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def _send_to_parent(self, message: EtcdUnavailabilityReported | RestartEtcd) -> None:
        self.send(self.parent, message)

    def _spawn_keeper(self, message: StartKeeper) -> None:
        self._event_loop_thread.spawn(self._run_keeper(message))

    async def _run_keeper(self, message: StartKeeper) -> None:
        # Imported only in this process, because they take 4 MB.
        from quaestor_actors.adapters.etcd.members import EtcdAdminClient  # noqa: PLC0415
        from quaestor_actors.adapters.keeper.cluster_etcd import parse_local_etcd, parse_upkeep_rules  # noqa: PLC0415
        from quaestor_actors.adapters.keeper.cluster_hosts import ClusterEtcdHostsClient  # noqa: PLC0415
        from quaestor_actors.adapters.keeper.maintenance import EtcdMaintainer  # noqa: PLC0415
        from quaestor_actors.adapters.keeper.member_repair import MembershipMaintainer  # noqa: PLC0415

        flags, spec = read_etcd_flags(message.agent), message.store
        directory = Path(message.agent.working_directory or ".")
        kept, rules = (
            parse_local_etcd(flags, directory=directory, owner=await _wait_for_etcd_account(message)),
            parse_upkeep_rules(flags),
        )
        own = replace(spec, endpoints=spec.endpoints[:1])
        store = EtcdAdminClient(own, environ=os.environ, log=self.log.getChild("etcd"))
        others = ClusterEtcdHostsClient(
            kept, spec, rules, environ=os.environ, has_cookie=uses_cookie_certificates(flags)
        )
        care = EtcdMaintainer(store, rules)
        care.membership_maintainer = MembershipMaintainer(
            kept,
            store,
            others,
            restart=lambda reason: self._mailbox.post(RestartEtcd(reason=reason)),
            report=lambda reason: self._mailbox.post(EtcdUnavailabilityReported(reason=reason)),
        )
        try:
            await care.run()
        finally:
            await others.close()
            await store.close()


async def _wait_for_etcd_account(message: StartKeeper) -> tuple[int, int] | None:
    """Wait until etcd's Unix user and group exist, and return their ids.

    Return None if they are this process's own.
    """
    while True:
        try:
            account = look_up_account(build_launch_spec(message.agent, 1))
        except SpawnError:
            # etcd does not start either, and its member shows why.
            await asyncio.sleep(ACCOUNT_POLL_INTERVAL_S)
        else:
            return None if account is None or account.is_current_user else (account.uid, account.gid)
