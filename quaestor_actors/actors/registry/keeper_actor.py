"""The keeper's actor: it founds, repairs and compacts this host's etcd, with `adapters.keeper` on a loop."""

from __future__ import annotations

import asyncio
import os
from dataclasses import replace
from pathlib import Path
from typing import Any

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import Mailbox, ProcessActor
from quaestor_actors.actors.messages.optional_actors import EtcdUnavailabilityReported, RestartEtcd, StartKeeper
from quaestor_actors.actors.messages.supervision import StopActor
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.members.launching import look_up_account
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.etcd.agent import read_etcd_flags
from quaestor_actors.core.etcd.flags import uses_cookie_certificates
from quaestor_actors.errors import SpawnError

ACCOUNT_POLL_INTERVAL_S = 5.0


class KeeperActor(ProcessActor):
    def __init__(self) -> None:
        super().__init__()
        self._mailbox: Mailbox[object] = Mailbox(self, lambda message: self.send(self.parent, message))
        self._loop = self.env.create_adapter(LoopThread, name="keeper", on_crash=self._mailbox.post)

    def receive(self, message: Any, sender: ActorAddress) -> None:
        match message:
            case StartKeeper():
                self.begin(message.identity, sender)
                self._loop.start()
                self._loop.post(lambda: self._spawn(message))
                self.report_ready()
            case StopActor():
                self._loop.stop()
                self.finish()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def _spawn(self, message: StartKeeper) -> None:
        self._loop.spawn(self._run(message))

    async def _run(self, message: StartKeeper) -> None:
        # Imported only in this process, because they take 4 MB.
        from quaestor_actors.adapters.etcd.members import EtcdAdminClient  # noqa: PLC0415
        from quaestor_actors.adapters.keeper.cluster_etcd import parse_local_etcd, parse_upkeep_rules  # noqa: PLC0415
        from quaestor_actors.adapters.keeper.cluster_hosts import ClusterEtcdHostsClient  # noqa: PLC0415
        from quaestor_actors.adapters.keeper.maintenance import EtcdMaintainer  # noqa: PLC0415
        from quaestor_actors.adapters.keeper.member_repair import MembershipMaintainer  # noqa: PLC0415

        flags, spec = read_etcd_flags(message.agent), message.store
        directory = Path(message.agent.working_directory or ".")
        etcd = parse_local_etcd(flags, directory=directory, owner=await _wait_for_account(message))
        rules = parse_upkeep_rules(flags)
        own = replace(spec, endpoints=spec.endpoints[:1])
        store = EtcdAdminClient(own, environ=os.environ, log=self.log.getChild("etcd"))
        others = ClusterEtcdHostsClient(
            etcd, spec, rules, environ=os.environ, has_cookie=uses_cookie_certificates(flags)
        )
        maintainer = EtcdMaintainer(store, rules)
        maintainer.membership_maintainer = MembershipMaintainer(
            etcd,
            store,
            others,
            restart=lambda reason: self._mailbox.post(RestartEtcd(reason=reason)),
            report=lambda reason: self._mailbox.post(EtcdUnavailabilityReported(reason=reason)),
        )
        try:
            await maintainer.run()
        finally:
            await others.close()
            await store.close()


async def _wait_for_account(message: StartKeeper) -> tuple[int, int] | None:
    """Wait until etcd's user and group exist, and return their ids, or None if they are this process's own."""
    while True:
        try:
            account = look_up_account(build_launch_spec(message.agent, 1))
        except SpawnError:
            # etcd does not start either, and its member shows why.
            await asyncio.sleep(ACCOUNT_POLL_INTERVAL_S)
        else:
            return None if account is None or account.is_current_user else (account.uid, account.gid)
