"""Drains a host until it may be switched off, and undoes that.

The host itself stores only that it is drained. Each step here begins with the cluster's current state, so a second run
continues where the first one has ended.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path

from quaestor_actors.actors.messages.loads import LoadsReply, LoadsRequest
from quaestor_actors.actors.messages.maintenance import DrainRequest, RunningCallsRequest
from quaestor_actors.adapters.records import store_file
from quaestor_actors.core.etcd.voters import explain_lost_majority
from quaestor_actors.core.hosts.selector import match_name_ignoring_case
from quaestor_actors.core.location import join_address
from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.group import GroupState, apply_group_events
from quaestor_actors.core.spec import StopSpec, StoreSpec
from quaestor_actors.core.states import ActorState
from quaestor_actors.core.store import KeyValue
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.operations.actions.floating_moves import Mover
from quaestor_actors.operations.actions.host_maintenance import (
    CLIENT_UPDATE_DELAY_S,
    SLOW_REPLY_TIMEOUT_S,
    send_drain_request,
    wait_for_hosts,
)
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.queries.etcd_members import fetch_etcd_voters, move_etcd_leader_away
from quaestor_actors.operations.queries.hosts import LOCAL_HOST_PLACEHOLDER, RunningCluster
from quaestor_actors.operations.queries.registry_store import query_store
from quaestor_actors.operations.views.services import describe_stored
from quaestor_actors.operations.views.text import format_count
from quaestor_actors.operations.waiting.command_run import CommandRun
from quaestor_actors.operations.waiting.drain_rules import (
    HostsSnapshot,
    find_gateway_blockers,
    find_group_blockers,
    find_objections,
    find_run_blockers,
    list_own_peers,
    plan_drain,
)

OBJECTION_TIMEOUT_S = 3.0
"""The time for which an objection must last. That covers an election in etcd."""


def drain_host(
    cluster: RunningCluster, run: CommandRun, name: str, *, force: bool = False, is_removal: bool = False, by: str = ""
) -> None:
    """Drain a host, and return when it may be switched off.

    `force` drains it even if the cluster needs it, and gives running calls at most `drainSeconds`. With `is_removal`,
    the caller then removes the host, and checks etcd's majority itself. `by` is the name of an API client.

    Raises:
        ConflictError: the cluster needs the host, or it cannot be drained. Nothing was changed.
        NotRunningError: the host does not answer.
        OperationError: the drain is not complete. The host stays drained.
    """
    views = cluster.fetch_hosts()
    if LOCAL_HOST_PLACEHOLDER in views:
        raise ConflictError(f"the cluster {cluster.name!r} runs on this machine alone, so no host can take over")
    _Drain(cluster, run, match_name_ignoring_case(name, views), force=force, is_removal=is_removal).perform(by)


def undrain_host(cluster: RunningCluster, run: CommandRun, name: str, *, by: str = "") -> None:
    """Put a host's members back into discovery, and let it take floating members again."""
    views = cluster.fetch_hosts()
    # All other hosts may have been removed since the drain.
    host = LOCAL_HOST_PLACEHOLDER if LOCAL_HOST_PLACEHOLDER in views else match_name_ignoring_case(name, views)
    request = DrainRequest(request_id="", is_drained=False, by=by)
    before = wait_for_hosts(cluster, run, host, lambda _: send_drain_request(cluster, host, request))

    def iter_blockers(hosts: HostsSnapshot) -> Iterator[str]:
        if (view := hosts.coordination) is None:
            return
        if view.trouble or view.host not in {*view.hosts, *view.unlisted}:
            yield f"{view.host} is undrained, but etcd does not list it yet" + (view.trouble and f": {view.trouble}")
            return
        try:
            peers = list_own_peers(hosts, _fetch_groups(cluster.directory))
        except OperationError as error:
            yield str(error)
        else:
            yield from (f"{each.identifier} is still drained in its group" for each in peers if each.is_drained)

    wait_for_hosts(cluster, run, host, iter_blockers)
    if before.tree.drain is None:
        run.report(f"{host or 'this machine'} is not drained")
    else:
        # The next host may be drained as soon as this returns.
        time.sleep(CLIENT_UPDATE_DELAY_S)
        run.report(f"{host or 'this machine'} is no longer drained")


def list_stored(cluster: RunningCluster, host: str) -> list[str]:
    """Say what lies on a host. If it does not answer, the other hosts tell which services store requests."""
    _, answers = cluster.ask_hosts(LoadsRequest(request_id=""))
    if host in answers and answers[host].is_complete:
        counts = ((each["service"], describe_stored(each.get("stored", {}))) for each in answers[host].services)
        return [f"{host} has stored requests of {service} ({text})" for service, text in counts if text]
    services = {each["service"] for reply in answers.values() for each in reply.services if "stored" in each}
    return [f"{host} does not say whether it has stored requests of {each}" for each in sorted(services)]


class _Drain:
    def __init__(self, cluster: RunningCluster, run: CommandRun, host: str, *, force: bool, is_removal: bool) -> None:
        self._cluster, self._run = cluster, run
        self._host = host
        self._force = force
        self._is_removal = is_removal
        self._mover = Mover(cluster, run, force=force)
        self._groups: Mapping[str, GroupState] = {}
        self._is_etcd_down = False
        """Whether etcd has failed at the last check for objections, so that a forced drain does without it."""
        self._idle_members: set[str] = set()
        self._unfinished: list[str] = []
        """The calls for which a forced drain has not waited."""
        self._has_announced = False

    def perform(self, by: str) -> None:
        run, host = self._run, self._host
        if (objections := self._find_objections()) and not self._force:
            send_drain_request(self._cluster, host, DrainRequest(request_id="", is_announced=False))
            raise ConflictError(f"{objections}; nothing was changed. To drain {host} anyway, add --force")
        request = DrainRequest(request_id="", is_drained=True, is_announced=False, by=by)
        wait_for_hosts(self._cluster, run, host, lambda _: send_drain_request(self._cluster, host, request))
        if not self._is_etcd_down:
            self._hand_over_groups()
        self._wait(self._check_discovery)
        left_discovery_at = time.monotonic()
        run.report(f"the members that do not float keep running on {host}, but are out of discovery")
        if not self._is_etcd_down:
            self._wait(self._move_members)
        self._wait(lambda hosts: (*self._check_calls(hosts, left_discovery_at), *find_run_blockers(hosts.tree)))
        if not self._is_etcd_down:
            self._wait(self._hand_over_etcd)
        # Another host may have been lost or drained meanwhile.
        objections = self._find_objections()
        if objections and not self._force:
            undo = format_advised_command("hosts", "undrain", host)
            raise OperationError(f"{host} is drained, but must not be switched off: {objections}; `{undo}` undoes it")
        if self._unfinished:
            unfinished = f"--force has stopped waiting while {', '.join(self._unfinished)}"
            objections = "; ".join(filter(None, (unfinished, objections)))
        result = f", but {objections}" if objections else "" if self._is_removal else ", and may be switched off"
        for each in () if self._is_removal else list_stored(self._cluster, host):
            run.report(f"{each}; none starts until it is undrained, and clients get 503 for them while it is off")
        run.report(f"{host} is drained{result}")

    def _wait(self, list_blockers: Callable[[HostsSnapshot], Iterable[str]]) -> HostsSnapshot:
        def check(hosts: HostsSnapshot) -> Iterable[str]:
            if hosts.tree.drain is None:
                raise OperationError(f"{self._host} was undrained meanwhile")
            return list(_check_actors(hosts)) or list_blockers(hosts)

        return wait_for_hosts(self._cluster, self._run, self._host, check)

    def _find_objections(self) -> str:
        found: list[str] = []
        first_at: float | None = None

        def check(hosts: HostsSnapshot) -> list[str]:
            nonlocal first_at
            if blockers := list(_check_actors(hosts)) or self._announce(hosts):
                return blockers
            found[:] = filter(None, (self._check_etcd(hosts), *find_objections(hosts, self._groups)))
            first_at = first_at or time.monotonic()
            timeout_s = 0.0 if self._force and not self._is_etcd_down else OBJECTION_TIMEOUT_S
            is_final = time.monotonic() >= min(first_at + timeout_s, self._run.deadline)
            return [] if is_final else found

        wait_for_hosts(self._cluster, self._run, self._host, check)
        return "; ".join(found)

    def _announce(self, hosts: HostsSnapshot) -> list[str]:
        """Return blockers until this drain is the only one in its checks. Two might each count on the other's host.

        Each announces itself before it polls, so one of two sees the other. The later name then gives way.
        """
        if hosts.tree.drain is not None:
            return []
        others = sorted(hosts.announced - {self._host})
        was_announced = self._has_announced and self._host in hosts.announced
        is_first = all(self._host < each for each in others)
        silence = send_drain_request(self._cluster, self._host, DrainRequest(request_id="", is_announced=is_first))
        self._has_announced = is_first and not silence
        if others:
            return [f"another command is about to drain {others[0]}"]
        return silence or ([] if was_announced else [f"checking whether the cluster needs {self._host}"])

    def _check_etcd(self, hosts: HostsSnapshot) -> str:
        self._is_etcd_down = True
        if hosts.coordination is not None and hosts.coordination.trouble:
            return f"{self._host} cannot hand anything over without etcd: {hosts.coordination.trouble}"
        try:
            self._groups = _fetch_groups(self._cluster.directory)
            voters = () if self._is_removal else fetch_etcd_voters(self._cluster.directory, hosts.views.values())
        except OperationError as error:
            return str(error)
        self._is_etcd_down = False
        return explain_lost_majority(voters, self._host, drained=hosts.drained_hosts)

    def _hand_over_groups(self) -> None:
        def list_blockers(hosts: HostsSnapshot) -> Iterable[str]:
            try:
                self._groups = _fetch_groups(self._cluster.directory)
            except OperationError as error:
                return [str(error)]
            return find_group_blockers(hosts, self._groups)

        before = {name: each.leader.value for name, each in self._groups.items() if each.leader is not None}
        hosts = self._wait(list_blockers)
        for name, group in self._groups.items():
            own = {each.identifier for each in list_own_peers(hosts, {name: group})}
            if group.leader is not None and group.leader.value in own:
                self._run.report(f"{group.leader.value} keeps leading {name}, because no other member can")
            elif group.leader is not None and before.get(name) in own:
                self._run.report(f"{group.leader.value} now leads {name}")

    def _check_discovery(self, hosts: HostsSnapshot) -> Iterator[str]:
        names = _index_servers(hosts)
        if not self._is_etcd_down:
            names |= {
                at.address: each.identifier for each in list_own_peers(hosts, self._groups) for at in each.services
            }
        # `localhost` with the same port may be a member of another host.
        others = (each for name, tree in hosts.trees.items() if name != self._host for each in tree.members)
        addresses = names.keys() - {join_address(each.host, each.port) for each in others if each.port}
        if not addresses:
            return
        for host, reply in self._ask_balancers(hosts, LoadsRequest(request_id="", addresses=tuple(addresses))).items():
            if reply is None:
                yield f"the balancer of {host} does not answer"
            elif known := sorted({names[each.address] for each in reply.loads if each.address in addresses}):
                yield f"the balancer of {host} still has {known[0]}"

    def _ask_balancers(self, hosts: HostsSnapshot, request: LoadsRequest) -> dict[str, LoadsReply | None]:
        asked = [self._host] if self._is_etcd_down else list(hosts.trees)
        _, answers = self._cluster.ask_hosts(dict.fromkeys(asked, request))
        return {host: answers[host] if host in answers and answers[host].is_complete else None for host in asked}

    def _count_slots(self, hosts: HostsSnapshot) -> Counter[str] | None:
        """Count the calls that hold a slot of a queue, by member. None means that a balancer does not answer."""
        names = _index_servers(hosts)
        replies = self._ask_balancers(hosts, LoadsRequest(request_id="", addresses=tuple(names), needs_holders=True))
        reports = (report for reply in replies.values() if reply is not None for report in reply.services)
        slots = Counter(names[address] for each in reports for address, *_ in each["holders"] if address in names)
        return None if None in replies.values() else slots

    def _move_members(self, hosts: HostsSnapshot) -> list[str]:
        host, view = self._host, hosts.coordination
        if view is None:
            return []
        if blockers := [view.trouble] if view.trouble else self._mover.advance(hosts, plan_drain(hosts)):
            return blockers
        if view.coordinator == host:
            return [f"{host} still coordinates"]
        if stuck := [each.member for each in hosts.places.values() if each.host == host]:
            return [] if self._force else [f"no other host can take {each}" for each in stuck]
        stopping = [f"{each.member} stops on {host}" for each in hosts.places.values() if each.claimed_by == host]
        return stopping or ([f"{host} may still get floating members"] if host in view.hosts else [])

    def _check_calls(self, hosts: HostsSnapshot, left_discovery_at: float) -> Iterator[str]:
        out_s, agents = time.monotonic() - left_discovery_at, hosts.agents[self._host]
        if out_s < CLIENT_UPDATE_DELAY_S:
            yield "clients follow the change"
            return
        self._unfinished = []
        yield from self._unless_forced(find_gateway_blockers(hosts.tree, out_s), is_late=out_s >= StopSpec().drain_s)
        servers = {m.member: m.agent for m in hosts.list_servers() if m.member not in self._idle_members}
        request = RunningCallsRequest(request_id="", members=tuple(servers))
        _, answers = self._cluster.ask_hosts({self._host: request}, timeout_s=SLOW_REPLY_TIMEOUT_S)
        if self._host not in answers:
            yield f"{self._host} does not report its running calls"
            return
        calls = dict(answers[self._host].calls)
        if servers.keys() - calls.keys():
            if (slots := self._count_slots(hosts)) is None:
                yield "a balancer does not report its running calls"
                return
            calls = {**slots, **calls}
        peers = {each.identifier: each.agent for each in list_own_peers(hosts, self._groups) if each.services}
        for name, agent in (servers | peers).items():
            count, drain_s = calls.get(name), agents[agent].drain_s if agent in agents else 0.0
            if count == 0:
                self._idle_members.add(name)
            elif count is not None:
                running = f"{name} has {format_count(count, 'running call')}"
                yield from self._unless_forced([running], is_late=out_s >= drain_s)
            elif out_s < drain_s:
                yield f"{name} gets {drain_s:g} s, as its load is unknown"

    def _unless_forced(self, blockers: Iterable[str], *, is_late: bool) -> Iterable[str]:
        """Return the blockers, or keep them for the last line if a forced drain has waited long enough."""
        if self._force and is_late:
            self._unfinished += blockers
            return ()
        return blockers

    def _hand_over_etcd(self, hosts: HostsSnapshot) -> list[str]:
        try:
            voters = fetch_etcd_voters(self._cluster.directory, hosts.views.values())
            leader = move_etcd_leader_away(self._cluster.directory, voters, self._host, drained=hosts.drained_hosts)
        except OperationError as error:
            return [str(error)]
        if leader:
            self._run.report(f"{leader} now leads etcd")
        return ["etcd has no leader"] if voters and not any(each.is_leader for each in voters) else []


def _index_servers(hosts: HostsSnapshot) -> dict[str, str]:
    """Return the members that stay on the drained host, by their addresses."""
    return {join_address(each.host, each.port): each.member for each in hosts.list_servers() if each.port}


def _check_actors(hosts: HostsSnapshot) -> Iterator[str]:
    """Yield why the status of a host that has just started, or whose actors hang, may lack members."""
    for actor in hosts.tree.actors:
        is_needed = actor.name == "coordinator" or actor.name.startswith("agent/")
        if is_needed and actor.state != ActorState.RUNNING:
            yield f"the actor {actor.name} of {hosts.host} is {actor.state}"


def _fetch_groups(directory: Path) -> dict[str, GroupState]:
    """Return the groups in the cluster's etcd, whichever users' peers daemons their members have joined through."""
    found = store_file.read_cluster_etcd_settings(directory)
    by_group: dict[str, list[KeyValue]] = {}
    for entry in asyncio.run(_read_keys(found.stores[0])) if found is not None and found.stores else ():
        if (key := keys.parse_group_key(entry.key)) is not None:
            by_group.setdefault(key.group, []).append(entry)
    return {name: apply_group_events(GroupState(), entries)[0] for name, entries in by_group.items()}


async def _read_keys(spec: StoreSpec) -> tuple[KeyValue, ...]:
    async with query_store([spec], lambda store: store.range(keys.GROUP_KEYS_PREFIX)) as (_, listing):
        return listing.entries
