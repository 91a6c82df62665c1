"""Asks the etcd of a running cluster which hosts vote, serve and lead, moves its leader, and removes members."""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import AsyncIterator, Collection, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit

from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.adapters.records import store_file
from quaestor_actors.core.etcd.membership import ListedEtcdMember
from quaestor_actors.core.etcd.voters import EtcdVoter, choose_next_leader
from quaestor_actors.core.location import split_address
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.core.store import StoreError
from quaestor_actors.errors import OperationError

if TYPE_CHECKING:
    from quaestor_actors.adapters.etcd.members import EtcdAdminClient


class _ServerAnswer(NamedTuple):
    voter: EtcdVoter
    """The server itself, without the name of its host."""
    members: tuple[ListedEtcdMember, ...]


def fetch_etcd_voters(
    directory: Path, hosts: Iterable[HostView], *, with_learners: bool = False
) -> tuple[EtcdVoter, ...]:
    """Return the voters of the etcd that a cluster runs, or none if it runs no etcd itself.

    Each endpoint is asked once, so during an election a member may seem not to serve.

    Raises:
        OperationError: no server of etcd answers.
    """
    if (spec := _find_etcd(directory)) is None:
        return ()
    names = {split_address(each.address)[0]: each.name for each in hosts if each.address}
    return asyncio.run(_fetch_voters(spec, names, with_learners=with_learners))


def move_etcd_leader_away(
    directory: Path, voters: Sequence[EtcdVoter], host: str, *, drained: Collection[str] = ()
) -> str:
    """Make another host lead etcd, and return its name; or "" if `host` does not lead, or no other one serves.

    Raises:
        OperationError: etcd has refused, or has not answered.
    """
    leader = next((each.endpoint for each in voters if each.is_leader and each.host == host), None)
    spec, target = _find_etcd(directory), choose_next_leader(voters, host, drained=drained)
    if spec is None or leader is None or target is None:
        return ""

    async def move() -> None:
        async with _connect(spec, leader) as client:
            await client.move_leader(target.member_id)

    try:
        asyncio.run(move())
    except StoreError as error:
        raise OperationError(f"etcd's leader cannot move from {host} to {target.host}: {error}") from error
    return target.host


def remove_etcd_member(directory: Path, voters: Sequence[EtcdVoter], host: str) -> None:
    """Remove a host's member, through a server on another host.

    Raises:
        OperationError: etcd has refused, or has not answered.
    """
    spec, server = _find_etcd(directory), choose_next_leader(voters, host)
    if spec is None or server is None or (endpoint := server.endpoint) is None:
        raise OperationError(f"etcd does not serve on any host but {host}")

    async def remove() -> None:
        async with _connect(spec, endpoint) as client:
            await client.remove_member(next(each.member_id for each in voters if each.host == host))

    try:
        asyncio.run(remove())
    except StoreError as error:
        raise OperationError(f"etcd does not remove the member of {host}: {error}") from error


def _find_etcd(directory: Path) -> StoreSpec | None:
    found = store_file.read_cluster_etcd_settings(directory)
    return found.stores[0] if found is not None and found.has_managed_etcd and found.stores else None


async def _fetch_voters(spec: StoreSpec, names: Mapping[str, str], *, with_learners: bool) -> tuple[EtcdVoter, ...]:
    results = await asyncio.gather(*(_ask_server(spec, each) for each in spec.endpoints))
    answers = [each for each in results if isinstance(each, _ServerAnswer)]
    if not answers:
        raise OperationError(f"etcd does not answer: {'; '.join(map(str, results))}")
    answered = {each.voter.member_id: each.voter for each in answers}
    voters = []
    for member in max(answers, key=lambda each: each.voter.is_serving).members:
        address = urlsplit(member.peer_urls[0]).hostname or ""
        voter = answered.get(member.member_id, EtcdVoter(host="", member_id=member.member_id))
        if with_learners or not member.is_learner:
            voters.append(replace(voter, host=names.get(address, address)))
    return tuple(sorted(voters, key=lambda each: each.host))


async def _ask_server(spec: StoreSpec, endpoint: tuple[str, int]) -> _ServerAnswer | StoreError:
    async with _connect(spec, endpoint) as client:
        try:
            status = await client.read_status()
            try:
                members, is_serving = await client.list_members(is_linearizable=status.has_leader), status.has_leader
            except StoreError:
                members, is_serving = await client.list_members(is_linearizable=False), False
        except StoreError as error:
            return error
    voter = EtcdVoter(
        host="", member_id=status.member_id, endpoint=endpoint, is_serving=is_serving, is_leader=status.is_leader
    )
    return _ServerAnswer(voter, members)


@asynccontextmanager
async def _connect(spec: StoreSpec, endpoint: tuple[str, int]) -> AsyncIterator[EtcdAdminClient]:
    # A cluster without etcd needs no gRPC.
    from quaestor_actors.adapters.etcd.members import EtcdAdminClient

    # The adapter logs its errors, and a command raises them.
    log = logging.getLogger("quaestor.etcd")
    log.handlers, log.propagate = [logging.NullHandler()], False
    client = EtcdAdminClient(replace(spec, endpoints=(endpoint,)), environ=os.environ, log=log)
    try:
        yield client
    finally:
        await client.close()
