"""Judges which hosts run another release than the cluster, for commands, the web page and alerts alike."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from quaestor_actors.actors.messages.view import CoordinationView, TreeView
from quaestor_actors.core.configuration import join_release, parse_release_name
from quaestor_actors.core.states import CONFIG_OUTCOMES_DURING_TRIAL


def find_release_record(trees: Iterable[TreeView]) -> CoordinationView | None:
    """Return the latest report of a host that reads the releases from etcd now, if there is one."""
    views = (view for tree in trees if (view := tree.coordination) and view.release_number is not None)
    return max((view for view in views if not view.trouble), key=lambda view: view.release_number or 0, default=None)


def is_on_trial(tree: TreeView) -> bool:
    """Return whether a change or a canary is under way on a host."""
    change = tree.change
    return bool(change and change.former and change.result in CONFIG_OUTCOMES_DURING_TRIAL)


def find_release_differences(trees: Mapping[str, TreeView]) -> dict[str, str]:
    """Say for each host with another release, outside a deploy, what to do. Without etcd, most hosts are right."""
    record = find_release_record(trees.values())
    recorded = record.releases[-1:] if record else ()
    # A host of 0.3.0 tells only its settings.
    name = parse_release_name(next(filter(None, (*recorded, *(tree.release for tree in trees.values()))), ""))
    releases = {host: tree.release or join_release(name, tree.configuration) for host, tree in trees.items()}
    tried = {releases[host] for host, tree in trees.items() if is_on_trial(tree)}
    settled = {host: each for host, each in releases.items() if trees[host].configuration and each not in tried}
    wanted = max(recorded or settled.values(), key=list(settled.values()).count, default="")
    right = {host: trees[host] for host, each in settled.items() if each == wanted}
    whose, remedy = "the cluster" if recorded else ", ".join(right), _advise(right)
    lacks = {host: tree.change.lack for host, tree in trees.items() if tree.change and tree.change.lack}
    return {
        host: f"{host} runs another release than {whose}: {each}, not {wanted}; {lacks.get(host, remedy)}"
        for host, each in settled.items()
        if each != wanted
    }


def _advise(right: Mapping[str, TreeView]) -> str:
    """Return how all hosts get the release of these. After a rollback, their files still have another one."""
    host = max(right, key=lambda name: bool(right[name].release), default="")
    if host and (change := right[host].change) and change.differs and change.former:
        return f"run `quaestor rollback {change.former} --hosts all` on {host}"
    return f"run `quaestor apply --hosts all --carry` on {host or 'a host with the right one'}"
