"""The members for which `quaestor wait` waits: pure functions over what hosts show."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from quaestor_actors.cli.drawing.next_step import what_next
from quaestor_actors.cli.drawing.status import counted_state, members_in_order
from quaestor_actors.cli.drawing.text import printable, words
from quaestor_actors.cli.goals.goals import Blocker, WantedState
from quaestor_actors.core.hosts.selector import choose, expanded, on_host, split

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.view import AgentView, HostView, MemberView, TreeView

_REACHED = {
    WantedState.SERVING: frozenset({"serving", "done", "running", "idle", "paused"}),
    WantedState.STOPPED: frozenset({"stopped", "failed", "done", "idle", "paused"}),
}
"""The states with which `quaestor wait` is content."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Look:
    """What one look at a cluster shows."""

    blockers: tuple[Blocker, ...]
    unknown: tuple[str, ...] = ()
    """Selectors that name no member of the cluster, present or to come."""


def look_at(hosts: Iterable[HostView], selectors: Sequence[str], outcome: WantedState, *, now: float) -> Look:
    """Return the members that have not reached an outcome, and hosts that do not answer.

    Args:
        hosts: with their present trees; the only host of a cluster on one machine has an empty name.
        selectors: `Worker/2` on all hosts, or `Worker/2@a3`; none: all members.
        outcome: `SERVING` or `STOPPED`.
        now: seconds since the epoch.
    """
    hosts = tuple(hosts)
    names = [host.name for host in hosts]
    meant = {text: split(text, names) for text in selectors}
    blockers: list[Blocker] = []
    unknown = dict.fromkeys(selectors)
    for host in hosts:
        wanted = {text: name for text, (name, where) in meant.items() if where in {None, host.name}}
        if selectors and not wanted:
            continue
        if host.is_current and host.tree is not None:
            found = _look_at_tree(host.tree, list(dict.fromkeys(wanted.values())), outcome, now, host.name)
            blockers += found.blockers
            known = [text for text, name in wanted.items() if name not in found.unknown]
        else:
            known = [text for text, name in wanted.items() if _may_have(host, name)]
            if known or not selectors:
                blockers.append(Blocker(name=f"host {host.name}", state=host.state, reason=host.reason))
        for text in known:
            unknown.pop(text, None)
    return Look(blockers=tuple(blockers), unknown=tuple(unknown))


def _look_at_tree(tree: TreeView, selectors: Sequence[str], outcome: WantedState, now: float, host: str) -> Look:
    agents = {agent.agent: agent for agent in tree.agents}
    ordered = members_in_order(tree)
    # Some agents may not have reported their members yet, so only the tree knows all that `all` means.
    meant = {text: expanded([text], agents) for text in selectors}
    wanted = [name for names in meant.values() for name in names] if selectors else agents
    chosen = choose(wanted, [member.member for member in ordered])
    blockers = [
        _blocker(member, agents.get(member.member.rpartition("/")[0]), now, host)
        for member in ordered
        if member.member in chosen.members and counted_state(member) not in _REACHED[outcome]
    ]
    # An agent reports its members some moments after itself, all at once.
    silent = agents.keys() - {member.member.rpartition("/")[0] for member in ordered}
    if not selectors:
        # An agent that runs without members has none on this host, unless a change is about to add them.
        silent = {name for name in silent if agents[name].phase != "running" or agents[name].affected}
    agent_of = {each: each.rpartition("/")[0] or each for each in chosen.unknown}
    early = {each: agents[name] for each, name in agent_of.items() if name in silent}
    blockers += [Blocker(name=on_host(each, host), state="unknown", reason=_why_absent(early[each])) for each in early]
    missing = set(chosen.unknown) - set(early)
    unknown = tuple(text for text, names in meant.items() if names and missing.issuperset(names))
    return Look(blockers=tuple(blockers), unknown=unknown)


def _why_absent(agent: AgentView) -> str:
    return "a change adds it, and has not started it" if agent.affected else "its supervisor has not reported yet"


def _blocker(member: MemberView, agent: AgentView | None, now: float, host: str) -> Blocker:
    next_step = "" if agent is None else what_next(member, agent, now, host=host)
    return Blocker(name=on_host(member.member, host), state=member.state, reason=member.reason, next_step=next_step)


def _may_have(host: HostView, name: str) -> bool:
    """Return whether a host that does not answer may have such a member."""
    if host.tree is None:
        return True
    return bool(choose([name], [member.member for member in host.tree.members]).members)


def report(blockers: Sequence[Blocker], outcome: WantedState, timeout_s: float) -> str:
    """Return a line for each member that has not reached the outcome in time, with the reason."""
    have = "do not serve" if outcome is WantedState.SERVING else "have not stopped"
    lines = [f"quaestor: after {timeout_s:g} s these {have}:"]
    lines += [printable(f"  {each.name}: {words(each.state)}: {each.reason}") for each in blockers]
    return "\n".join(lines)
