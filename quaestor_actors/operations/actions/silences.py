"""Setting and ending silences, which hold on all hosts of a cluster."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import replace

from quaestor_actors.actors.messages.maintenance import SilenceRequest
from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.core.alerts.silences import SilenceView, build_next_version, list_silences_in_force
from quaestor_actors.core.hosts.near_names import find_nearest_name, format_name_list
from quaestor_actors.core.hosts.selector import ALL_SELECTORS, match_name_ignoring_case, split_selector
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError
from quaestor_actors.operations.queries.hosts import LOCAL_HOST_PLACEHOLDER, RunningCluster, explain_unreachable_host
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.operations.views.silences import collect_silence_versions

MAX_SILENCE_S = 366 * 86400.0
MAX_COMMENT_LENGTH = 200


def add_silences(
    cluster: RunningCluster, selectors: Sequence[str], *, duration_s: float, comment: str = "", by: str
) -> tuple[SilenceView, ...]:
    """Silence agents or hosts, and return the new silences. Each replaces an earlier one of the same target.

    A selector is `Agent`, `Agent@host`, `@host` or `all`. After a `ConflictError` or `OperationError`, nothing is done.
    """
    if not 0 < duration_s <= MAX_SILENCE_S:
        raise ConflictError("a silence must last longer than 0 seconds, and at most 366 days")
    if len(comment) > MAX_COMMENT_LENGTH or not comment.isprintable():
        raise ConflictError(f"the comment must be one line of at most {MAX_COMMENT_LENGTH} printable characters")
    hosts, at = cluster.fetch_hosts(), time.time()
    wanted = [
        SilenceView(agent=agent, host=host, until=at + duration_s, by=by, comment=comment)
        for agent, host in dict.fromkeys(_resolve_target(text, hosts) for text in selectors)
    ]
    silences = _publish(cluster, hosts, wanted, at=at)
    if not any(actor.name == "notifier" for host in hosts.values() if host.tree for actor in host.tree.actors):
        emit_remark("the cluster has no `notify`, so it sends no alerts anyway; the silence holds if you add receivers")
    return silences


def end_silences(cluster: RunningCluster, selectors: Sequence[str], *, by: str) -> tuple[SilenceView, ...]:
    """End silences early, and return them as they were. `all` ends every silence; the rest is as in `add_silences`."""
    hosts, at = cluster.fetch_hosts(), time.time()
    in_force = list_silences_in_force(collect_silence_versions(hosts.values()), at=at)
    ended = tuple(dict.fromkeys(each for text in selectors for each in _select_silences(text, in_force)))
    _publish(cluster, hosts, [replace(each, until=0.0, by=by) for each in ended], at=at)
    return ended


def _resolve_target(text: str, hosts: Mapping[str, HostView]) -> tuple[str, str]:
    """Return the agent and the host that a selector names. Each is empty for all."""
    name, host = split_selector(text, hosts)
    if host is not None and host not in hosts:
        raise ConflictError(f"there is no host {host!r}: there are {format_name_list(list(hosts))}")
    known = _list_names(hosts)
    agent = match_name_ignoring_case(name.removesuffix("/*"), known)
    if agent in known:
        return agent, host or ""
    if agent.lower() in ALL_SELECTORS or (host and not agent):
        return "", host or ""
    unheard = [each.name for each in hosts.values() if each.tree is None and host in {None, each.name}]
    hint = f". The agents of {format_name_list(unheard)} are not known; write @{unheard[0]}" if unheard else ""
    raise ConflictError(_explain_unknown(name, known) + hint)


def _list_names(hosts: Mapping[str, HostView]) -> list[str]:
    """Return the agents and actors of all hosts, by the names that their incidents have."""
    trees = [host.tree for host in hosts.values() if host.tree is not None]
    names = [agent.agent for tree in trees for agent in tree.agents]
    names += [MemberName.parse(member).agent for tree in trees for member in tree.floating]
    names += [each.name.removeprefix("actor/") for tree in trees for each in tree.actors if each.parent is not None]
    return [name for name in dict.fromkeys(names) if not name.startswith("agent/")]


def _explain_unknown(name: str, known: Sequence[str]) -> str:
    if "@" in name:
        return f"{name!r} names a host, and this cluster has only one machine; write an agent's name, or `all`"
    if (agent := match_name_ignoring_case(MemberName.parse(name).agent, known)) in known:
        return f"{name!r} is a member, and a silence is for a whole agent; write {agent}"
    near = find_nearest_name(name, known)
    return f"no host reports an agent or actor {name!r} " + (
        f"(did you mean {near}?)" if near else "(see `quaestor tree`)"
    )


def _select_silences(text: str, in_force: Sequence[SilenceView]) -> Sequence[SilenceView]:
    """Return the silences that a selector ends. Their agent or host may have been removed from the cluster."""
    targets = [each.target for each in in_force]
    name, at, host = text.removesuffix("@*").partition("@")
    if name.lower() in ALL_SELECTORS and name not in {each.agent for each in in_force}:
        if not at:
            return in_force
        name = ""
    target = match_name_ignoring_case(f"{name.removesuffix('/*')}{at}{host}", targets)
    if target not in targets:
        there = f"there are silences of {format_name_list(targets)}" if targets else "nothing is silenced"
        raise ConflictError(f"there is no silence of {text!r}: {there}")
    return [each for each in in_force if each.target == target]


def _publish(
    cluster: RunningCluster, hosts: Mapping[str, HostView], wanted: Sequence[SilenceView], *, at: float
) -> tuple[SilenceView, ...]:
    """Have this host store the next versions of silences, pass them to the others, and return them."""
    known = collect_silence_versions(hosts.values())
    request = SilenceRequest(request_id="", silences=tuple(build_next_version(each, known, at=at) for each in wanted))
    cluster.require_recent_launcher()
    _, replies = cluster.ask_hosts({LOCAL_HOST_PLACEHOLDER: replace(request, is_new=True)})
    if refusal := replies[LOCAL_HOST_PLACEHOLDER].refusal:
        raise OperationError(f"{refusal}; nothing was done")
    if len(hosts) == 1:
        return request.silences
    try:
        views, replies = cluster.ask_hosts(request)
    except NotRunningError as error:
        emit_remark(f"the other hosts learn of it from this one: {error}")
        return request.silences
    for name, host in views.items():
        if name not in replies:
            emit_remark(f"one host learns of it later: {explain_unreachable_host(host)}")
    return request.silences
