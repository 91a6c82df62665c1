"""Moves floating members between live hosts, and rebalances them."""

from __future__ import annotations

import time
from collections.abc import Mapping

from quaestor_actors.actors.messages.maintenance import DrainRequest
from quaestor_actors.actors.messages.offers import OffersRequest
from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.core.location import join_address
from quaestor_actors.core.offer_question import IsSuccessorOfferedQuery
from quaestor_actors.core.spec import Slot
from quaestor_actors.core.states import MemberState
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.operations.actions.host_maintenance import (
    CLIENT_UPDATE_DELAY_S,
    send_drain_request,
    wait_for_hosts,
)
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.views.text import format_state
from quaestor_actors.operations.waiting.command_run import CommandRun
from quaestor_actors.operations.waiting.drain_rules import HostsSnapshot, explain_floating_trial, plan_spread
from quaestor_actors.util.data_classes import dataclass

RECOVERY_TIME_S = 5.0
"""The time for which a member that has just failed must serve, before it counts as working."""
_FAILING_STATES = frozenset({MemberState.BACKING_OFF, MemberState.FAILED})
_SETTLED_STATES = frozenset({MemberState.SERVING, MemberState.DRAINED, MemberState.STOPPED})


@dataclass(frozen=True, slots=True, kw_only=True)
class _Move:
    source: str
    target: str


class Mover:
    """Moves one member of an agent at a time, and the next one when clients have that one again.

    A job finishes its run first. A member that is stopped or drained by hand arrives in that state, and one that was
    given up starts anew.
    """

    def __init__(self, cluster: RunningCluster, run: CommandRun, *, force: bool = False) -> None:
        """With `force`, a member that fails does not stop the others."""
        self._cluster, self._run = cluster, run
        self._force = force
        self._moves: dict[Slot, _Move] = {}
        self._serving_since: dict[tuple[str, int], float] = {}
        """The time at which this command first saw each process serve, by host and pid."""
        self._unhealthy_before: set[Slot] = set()
        """The members that did not work before their move, so that they need not work after it."""

    def advance(self, hosts: HostsSnapshot, wanted: Mapping[Slot, str]) -> list[str]:
        """Follow the moves, begin those of `wanted` that are due, and return what they wait for.

        Raises:
            OperationError: a member fails on its new host.
        """
        blockers = {slot: self._follow(hosts, slot, move) for slot, move in self._moves.items()}
        self._moves = {slot: move for slot, move in self._moves.items() if blockers[slot]}
        for slot, target in wanted.items():
            if not any(blocker and each.agent == slot.agent for each, blocker in blockers.items()):
                blockers[slot] = self._begin(hosts, slot, target)
        return list(filter(None, blockers.values()))

    def _begin(self, hosts: HostsSnapshot, slot: Slot, target: str) -> str:
        source, member = hosts.places[slot].host, hosts.find_member(slot)
        # An earlier run of the command may have moved one of these.
        others = (each for each, place in hosts.places.items() if each.agent == slot.agent and place.host != source)
        if blockers := [blocker for each in others if (blocker := self._check_arrival(hosts, each))]:
            return blockers[0]
        if member is not None and not self._force and (blocker := self._check_offers(hosts, source, member)):
            return blocker
        if member is not None and member.state in {*_FAILING_STATES, MemberState.PENDING}:
            self._unhealthy_before.add(slot)
        self._moves[slot] = _Move(source=source, target=target)
        return self._follow(hosts, slot, self._moves[slot])

    def _check_offers(self, hosts: HostsSnapshot, source: str, member: MemberView) -> str:
        """Return why a balancer that offers a member does not offer one of its agent on another host, or ""."""
        others = filter(None, (hosts.find_member(slot) for slot in hosts.places if slot.agent == member.agent))
        questions = tuple(
            IsSuccessorOfferedQuery(
                service=service,
                address=join_address(each.host, each.port),
                replaced=(join_address(member.host, member.port),),
            )
            for each in others
            if each.state == MemberState.SERVING and each.host != member.host and each.port and member.port
            for service in hosts.list_services(source, member)
        )
        if not questions:
            return ""
        request = OffersRequest(request_id="", questions=questions)
        _, answers = self._cluster.ask_hosts(dict.fromkeys(hosts.agents, request))
        found = {host: answers[host].objections if host in answers else ["does not answer"] for host in hosts.agents}
        return next((f"{host}: {each}" for host, objections in found.items() for each in objections if each), "")

    def _follow(self, hosts: HostsSnapshot, slot: Slot, move: _Move) -> str:
        """Return what a move waits for, or "" if it is over or has become impossible."""
        if (place := hosts.places.get(slot)) is None:
            return ""
        name, member = place.member, hosts.find_member(slot)
        if place.host == move.source:
            if move.target not in hosts.list_eligible(slot):
                return ""
            request = DrainRequest(request_id="", moves=((name, move.target),))
            silence = send_drain_request(self._cluster, move.source, request)
            has_run = member is not None and member.job is not None and member.pid is not None
            return next(iter(silence), f"{name} {'finishes its run' if has_run else f'moves to {move.target}'}")
        if (blocker := self._check_arrival(hosts, slot)) or member is None:
            return blocker
        self._run.report(f"moved {name} from {move.source} to {place.host}: {format_state(member.display_state)}")
        return ""

    def _check_arrival(self, hosts: HostsSnapshot, slot: Slot) -> str:
        place, member = hosts.places[slot], hosts.find_member(slot)
        if member is None:
            return f"{place.member} moves to {place.host}"
        if member.job is not None or slot in self._unhealthy_before:
            return ""
        if member.state == MemberState.SERVING and member.pid is not None:
            # Without a health check, a member that crashes at each start also serves for a moment.
            served_s = time.monotonic() - self._serving_since.setdefault((place.host, member.pid), time.monotonic())
            is_stable = served_s >= (RECOVERY_TIME_S if member.failures else CLIENT_UPDATE_DELAY_S)
            return "" if is_stable else f"{place.member} settles on {place.host}"
        has_crashed = slot in self._moves and member.state == MemberState.STOPPED and member.failed_at is not None
        if not has_crashed and member.state not in _FAILING_STATES:
            is_over = member.state in _SETTLED_STATES or (self._force and member.state == MemberState.PENDING)
            return "" if is_over else f"{place.member} is {member.state} on {place.host} ({member.reason})"
        if self._force:
            return ""
        explain = format_advised_command("explain", f"{place.member}@{place.host}")
        raise OperationError(
            f"{place.member} fails on {place.host}: {member.last_failure or member.reason}; no further member is "
            f"moved; see `{explain}`, and repeat this command when it serves"
        )


def rebalance_hosts(cluster: RunningCluster, run: CommandRun) -> None:
    """Spread the floating members by `spread` and `prefer`, one member at a time.

    Raises:
        ConflictError: a floating member is on trial. Nothing was moved.
        OperationError: a member fails on its new host, or the time is over.
    """
    own = cluster.own_host
    hosts = wait_for_hosts(cluster, run, own, _list_unplaced)
    moves = plan_spread(hosts)
    for slot in moves:
        if trial := explain_floating_trial(hosts, hosts.places[slot].host):
            raise ConflictError(f"{trial}; nothing was moved")
    mover = Mover(cluster, run)

    def move_member(slot: Slot, target: str) -> None:
        def advance(now: HostsSnapshot) -> list[str]:
            is_open = slot in now.places and now.places[slot].host == hosts.places[slot].host
            if is_open and target not in now.list_eligible(slot):
                return [f"{target} cannot take {slot.member_name} at the moment"]
            return mover.advance(now, {slot: target} if is_open else {})

        wait_for_hosts(cluster, run, own, advance)

    for slot, target in moves.items():
        move_member(slot, target)
    run.report("the floating members are balanced" if hosts.places else "there are no floating members")


def _list_unplaced(hosts: HostsSnapshot) -> list[str]:
    view = hosts.coordination
    if hosts.tree.floating and (view is None or view.trouble or not view.coordinator):
        return [view.trouble if view is not None and view.trouble else "no host coordinates"]
    return [
        f"{each.member} is not known to run on {each.host}"
        for each in hosts.places.values()
        if each.claimed_by != each.host or each.host not in hosts.trees
    ]
