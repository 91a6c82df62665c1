"""The keeper actor: looks after the etcd that the cluster runs on this host, with `adapters.keeper`."""

from __future__ import annotations

import asyncio
import os
from dataclasses import replace
from pathlib import Path
from typing import Any

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import ProcessActor
from quaestor_actors.actors.messages.keeper import EtcdWaits, RestartEtcd, StartKeeper
from quaestor_actors.actors.messages.supervision import Ready, Stop, Stopped
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.machine.mailbox import Mailbox
from quaestor_actors.adapters.members.launching import account_of
from quaestor_actors.core.agent.launch import launch_spec
from quaestor_actors.core.etcd.agent import read_flags
from quaestor_actors.core.etcd.flags import has_cookie_tls
from quaestor_actors.errors import SpawnError

USER_PAUSE_S = 5.0


class KeeperActor(ProcessActor):
    """Shell around `EtcdCare`."""

    def __init__(self) -> None:
        """Begin empty, until StartKeeper arrives."""
        super().__init__()
        self._mailbox: Mailbox[EtcdWaits | RestartEtcd | BaseException] = self.outside.make(Mailbox)
        self._loop = self.outside.make(LoopThread, name="keeper", on_crash=self._mailbox.post)

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Handle messages of the root."""
        match message:
            case StartKeeper():
                self.begin(message.identity, sender)
                self.watch(self._mailbox.fd, self._pass_on)
                self._loop.start()
                self._loop.post(lambda: self._begin(message))
                self.send(sender, Ready(identity=self.identity, pid=os.getpid()))
            case Stop():
                self._loop.stop()
                self.send(self.parent, Stopped(identity=self.identity))
                self.end()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def _pass_on(self) -> None:
        for item in self._mailbox.drain():
            if isinstance(item, BaseException):
                raise item
            self.send(self.parent, item)

    def _begin(self, message: StartKeeper) -> None:
        self._loop.spawn(self._keep(message))

    async def _keep(self, message: StartKeeper) -> None:
        # Imported only in this process, because they take 4 MB.
        from quaestor_actors.adapters.etcd.members import EtcdMembers  # noqa: PLC0415
        from quaestor_actors.adapters.keeper.care import EtcdCare  # noqa: PLC0415
        from quaestor_actors.adapters.keeper.cluster_etcd import read_kept_etcd, read_rules  # noqa: PLC0415
        from quaestor_actors.adapters.keeper.cluster_hosts import ClusterHosts  # noqa: PLC0415
        from quaestor_actors.adapters.keeper.member_care import MemberCare  # noqa: PLC0415

        flags, spec = read_flags(message.agent), message.store
        directory = Path(message.agent.working_directory or ".")
        kept, rules = read_kept_etcd(flags, directory=directory, owner=await _find_owner(message)), read_rules(flags)
        own = replace(spec, endpoints=spec.endpoints[:1])
        store = EtcdMembers(own, environ=os.environ, log=self.log.getChild("etcd"))
        others = ClusterHosts(kept, spec, rules, environ=os.environ, has_cookie=has_cookie_tls(flags))
        care = EtcdCare(store, rules)
        care.members = MemberCare(
            kept,
            store,
            others,
            restart=lambda reason: self._mailbox.post(RestartEtcd(reason=reason)),
            report=lambda reason: self._mailbox.post(EtcdWaits(reason=reason)),
        )
        try:
            await care.run()
        finally:
            await others.close()
            await store.close()


async def _find_owner(message: StartKeeper) -> tuple[int, int] | None:
    """Return the user and the group of etcd, as soon as they exist; None: it has those of this process."""
    while True:
        try:
            account = account_of(launch_spec(message.agent, 1))
        except SpawnError:
            # etcd does not start either, and its member shows why.
            await asyncio.sleep(USER_PAUSE_S)
        else:
            return None if account is None or account.is_own else (account.uid, account.gid)
