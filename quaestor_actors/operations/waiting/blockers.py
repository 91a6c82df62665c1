"""Pure functions that find the members for which `quaestor wait` still has to wait."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

from quaestor_actors.core.hosts.selector import (
    ALL_SELECTORS,
    append_host_to_member_name,
    expand_wildcard_selectors,
    select_members,
    split_selector,
)
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.states import AgentPhase, DisplayState, JobDisplayState, MemberState
from quaestor_actors.operations.views.next_step import describe_next_step
from quaestor_actors.operations.views.status import choose_summary_state, sort_members
from quaestor_actors.operations.views.text import escape_unprintable, format_state
from quaestor_actors.operations.waiting.goals import WaitBlocker, WantedState
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.view import AgentView, HostView, MemberView, TreeView

_ACCEPTED_STATES = {
    WantedState.SERVING: frozenset({MemberState.SERVING, DisplayState.RESTING, DisplayState.DONE, *JobDisplayState}),
    WantedState.STOPPED: frozenset(
        {
            MemberState.STOPPED,
            MemberState.FAILED,
            DisplayState.RESTING,
            DisplayState.DONE,
            JobDisplayState.IDLE,
            JobDisplayState.PAUSED,
        }
    ),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class WaitResult:
    blockers: tuple[WaitBlocker, ...]
    unknown_selectors: tuple[str, ...] = ()
    """The selectors that name no current or future member of the cluster."""


def find_wait_blockers(
    hosts: Iterable[HostView], selectors: Sequence[str], outcome: WantedState, *, now: float
) -> WaitResult:
    """Return the members that have not reached the wanted state, and the hosts that do not answer.

    No selector means all members. `outcome` is `SERVING` or `STOPPED`.
    """
    hosts = tuple(hosts)
    names = [host.name for host in hosts]
    parsed = {text: split_selector(text, names) for text in selectors}
    trees = {host.name: host.tree for host in hosts if host.is_current and host.tree is not None}
    floating = _list_floating(trees.values())
    floats = {text: some for text, (name, _) in parsed.items() if (some := select_members([name], floating).members)}
    blockers: list[WaitBlocker] = []
    unknown = {text: None for text, (_, where) in parsed.items() if text not in floats or where not in {None, *names}}
    for host in hosts:
        wanted = {text: name for text, (name, where) in parsed.items() if where in {None, host.name}}
        if selectors and not wanted:
            continue
        if host.is_current and host.tree is not None:
            found = _find_on_host(host.tree, list(dict.fromkeys(wanted.values())), outcome, now, host.name)
            blockers += found.blockers
            known = [text for text, name in wanted.items() if name not in found.unknown_selectors]
        else:
            # Floating members leave a lost host, so they are awaited wherever they are.
            fixed = {
                text: name for text, name in wanted.items() if text not in floats or _needs_host(*parsed[text], outcome)
            }
            known = [text for text, name in fixed.items() if _may_have(host, name)]
            if known or not selectors:
                blockers.append(WaitBlocker(name=f"host {host.name}", state=host.state, reason=host.reason))
        for text in known:
            unknown.pop(text, None)
    if outcome is WantedState.SERVING:
        # `all@a2` means whatever that host has.
        named = [text for text in floats if parsed[text][1] is None or parsed[text][0].lower() not in ALL_SELECTORS]
        awaited = [(floats[text], parsed[text][1]) for text in named] if selectors else [(floating, None)]
        blockers += [each for members, where in awaited for each in _find_unplaced(members, where, trees)]
    return WaitResult(blockers=tuple(dict.fromkeys(blockers)), unknown_selectors=tuple(unknown))


def _list_floating(trees: Iterable[TreeView]) -> tuple[str, ...]:
    """Return the floating members that should run on some host."""
    withheld = [(tree, tree.coordination.withheld if tree.coordination else ()) for tree in trees]
    return tuple(dict.fromkeys(name for tree, left_out in withheld for name in tree.floating if name not in left_out))


def _needs_host(name: str, where: str | None, outcome: WantedState) -> bool:
    """Whether a silent host counts although the selector names floating members."""
    return where is not None or name.lower() in ALL_SELECTORS or outcome is WantedState.STOPPED


def _find_unplaced(floating: Sequence[str], where: str | None, trees: Mapping[str, TreeView]) -> list[WaitBlocker]:
    """Return a blocker for each of the given floating members that no host has yet.

    If `where` names a host, one of the members on that host is enough. Until then all of them are blockers.
    """
    there = {each.member for host, tree in trees.items() if where in {None, host} for each in tree.members}
    absent = [name for name in floating if name not in there]
    if where is not None and (where not in trees or len(absent) < len(floating)):
        return []
    places = {
        each.member: each.host for tree in trees.values() if tree.coordination for each in tree.coordination.places
    }
    return [
        WaitBlocker(
            name=append_host_to_member_name(name, where or ""),
            state=DisplayState.UNKNOWN.value,
            reason=f"it is assigned to {places[name]}" if name in places else "it is assigned to no host yet",
        )
        for name in absent
    ]


def _find_on_host(tree: TreeView, selectors: Sequence[str], outcome: WantedState, now: float, host: str) -> WaitResult:
    agents = {agent.agent: agent for agent in tree.agents}
    ordered = sort_members(tree)
    # Some agents may not have reported their members yet, so only the tree knows all that `all` means.
    meant = {text: expand_wildcard_selectors([text], agents) for text in selectors}
    wanted = [name for names in meant.values() for name in names] if selectors else agents
    chosen = select_members(wanted, [member.member for member in ordered])
    chosen_members = frozenset(chosen.members)
    blockers = [
        _build_blocker(member, agents.get(member.agent), now, host)
        for member in ordered
        if member.member in chosen_members and not _has_reached(member, outcome)
    ]
    # An agent reports its members some moments after itself, all at once.
    empty = agents.keys() - {member.agent for member in ordered}
    # An agent that runs without members has none on this host, unless a change is about to add them.
    coming = {MemberName.parse(name).agent for name in tree.to_add}
    silent = {
        name for name in empty if agents[name].phase != AgentPhase.RUNNING or agents[name].affected or name in coming
    }
    agent_of = {each: MemberName.parse(each).agent or each for each in chosen.unknown_selectors}
    early = {each: agents[name] for each, name in agent_of.items() if name in silent}
    blockers += [
        WaitBlocker(
            name=append_host_to_member_name(each, host),
            state=DisplayState.UNKNOWN.value,
            reason=_explain_missing(early[each]),
        )
        for each in early
    ]
    missing = {each for each in chosen.unknown_selectors if each not in early and each.removesuffix("/*") not in empty}
    unknown = tuple(text for text, names in meant.items() if names and missing.issuperset(names))
    return WaitResult(blockers=tuple(blockers), unknown_selectors=unknown)


def _has_reached(member: MemberView, outcome: WantedState) -> bool:
    if member.is_step and outcome is WantedState.SERVING:
        return member.counts_as_completed
    return choose_summary_state(member) in _ACCEPTED_STATES[outcome]


def _explain_missing(agent: AgentView) -> str:
    return "a change adds it, and has not started it" if agent.affected else "its supervisor has not reported yet"


def _build_blocker(member: MemberView, agent: AgentView | None, now: float, host: str) -> WaitBlocker:
    next_step = "" if agent is None else describe_next_step(member, agent, now, host=host)
    return WaitBlocker(
        name=append_host_to_member_name(member.member, host),
        state=member.display_state if member.is_step else member.state,
        reason=member.reason,
        next_step=next_step,
    )


def _may_have(host: HostView, name: str) -> bool:
    if host.tree is None:
        return True
    return bool(select_members([name], [member.member for member in host.tree.members]).members)


def format_timeout(blockers: Sequence[WaitBlocker], outcome: WantedState, timeout_s: float) -> str:
    have = "do not serve" if outcome is WantedState.SERVING else "have not stopped"
    lines = [f"quaestor: after {timeout_s:g} s these {have}:"]
    lines += [escape_unprintable(f"  {each.name}: {format_state(each.state)}: {each.reason}") for each in blockers]
    return "\n".join(lines)
