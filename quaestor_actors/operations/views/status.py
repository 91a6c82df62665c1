"""The status of a cluster as a list, on one host or on several: pure functions.

A host that does not answer is shown with its last answer: how old that is, and the states of its members as unknown.
A host itself reports the members of a silent supervisor in that way.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, fields, replace
from functools import partial
from typing import Any

from quaestor_actors.actors.messages.view import (
    UNKNOWN,
    ActorView,
    AgentView,
    ConfigurationView,
    CoordinationView,
    HostView,
    LoadView,
    MemberView,
    RegistryView,
    TreeView,
    add_errors,
    describe_error_rate,
)
from quaestor_actors.core.diagnosis.remedies import store_remedy
from quaestor_actors.core.hosts.selector import by_number, choose, expanded, named, on_host, split
from quaestor_actors.operations.views import jobs
from quaestor_actors.operations.views.changes import ON_TRIAL, change_document, change_lines
from quaestor_actors.operations.views.folding import cause
from quaestor_actors.operations.views.listing import (
    SCHEMA_VERSION,
    Column,
    Row,
    ShownList,
    Tier,
    since_column,
    state_column,
)
from quaestor_actors.operations.views.next_step import LATELY_S, why
from quaestor_actors.operations.views.text import NOTHING, age, moment, moment_or_none, number, words
from quaestor_actors.operations.views.troubles import Trouble, by_weight, troubles_of

IN_MEMORY = "memory"
"""The store of a registry that no other machine shares."""

MARK = "!"

NO_LOADS = "balancer: does not answer, so loads and error rates may be missing"

NOTABLE_ERROR_RATE = 0.001
"""A table has a column for error rates if one of them is so high."""

_OF_MEMBER = tuple(each.name for each in fields(MemberView))

APPLY = "run `quaestor apply --hosts all --carry` on the host with the right one"

_WITHOUT_STORE = {
    "connecting": "",
    "fallback": "; balancing what runs here and the Worker agents of the configuration",
    "degraded": "; balancers answer from the last known state",
}
"""The consequence for clients while a registry does not follow its store, by the registry's state."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterStatus:
    """The answer of a cluster, at one moment."""

    tree: TreeView
    launcher_pid: int | None
    """None: the launcher was killed, and the tree runs on without it."""
    launch_command: str = "quaestor cluster"
    """The command that launches the cluster again."""
    now: float
    """Seconds since the epoch."""
    own_host: str = ""
    """The host that was asked; empty if the cluster has a single host."""
    hosts: tuple[HostView, ...] = ()
    """All hosts, each with its last answer; empty if the cluster has a single host."""
    selectors: tuple[str, ...] = ()
    """The members that the user has asked for; none: all."""
    refused: tuple[str, ...] = ()
    """What is wrong with the changed files of this host; none: they can be used."""
    loads: Mapping[str, Sequence[LoadView]] = field(default_factory=dict)
    """What the balancers know of each host's members, by host; none: they were not asked."""
    lacks_loads: bool = False
    """A balancer has not answered."""

    @property
    def title(self) -> str:
        """The name of the cluster, and the part of it that is shown."""
        return f"cluster {self.tree.cluster}" + (f", {', '.join(self.selectors)}" if self.selectors else "")


@dataclass(frozen=True, slots=True, kw_only=True)
class HostMember:
    """A member on its host."""

    member: MemberView
    host: HostView

    @property
    def state(self) -> str:
        """The member's state; unknown if the host does not answer."""
        return self.member.state if self.host.is_current else UNKNOWN

    @property
    def since(self) -> float:
        """When the state began; an unknown state began with the host's last answer."""
        return self.member.since if self.host.is_current else self.host.tree_at or self.host.since

    @property
    def reason(self) -> str:
        """Why the member is in this state."""
        if self.host.is_current:
            return _why(self.member, () if self.host.tree is None else self.host.tree.agents)
        silence = "does not answer" if self.host.state in {"joined", "here"} else f"is {words(self.host.state)}"
        return f"{self.host.name} {silence}; was {words(self.member.state)}"


def with_loads(
    status: ClusterStatus, loads: Mapping[str, Sequence[LoadView]], *, is_complete: bool = True
) -> ClusterStatus:
    """Return a status with the loads of each host, and with the errors of the members that follow from them."""

    def completed(tree: TreeView, host: str) -> TreeView:
        return replace(tree, members=add_errors(tree.members, loads.get(host, ())))

    hosts = tuple(
        host if host.tree is None else replace(host, tree=completed(host.tree, host.name)) for host in status.hosts
    )
    tree = completed(status.tree, status.own_host)
    return replace(status, tree=tree, hosts=hosts, loads=loads, lacks_loads=not is_complete)


def part_of(status: ClusterStatus, selectors: Sequence[str]) -> tuple[ClusterStatus, list[str]]:
    """Return the part of a status that concerns some members or agents, and the selectors that name none."""
    names = [host.name for host in status.hosts] or [""]
    meant = [(text, *split(text, names)) for text in selectors]
    known: set[str] = set()

    def chosen(tree: TreeView, host: str) -> TreeView:
        agents = [agent.agent for agent in tree.agents]
        members: set[str] = set()
        shown: set[str] = set()
        for text, name, where in meant:
            if where not in {None, host}:
                continue
            found = choose([name], [member.member for member in tree.members]).members
            named = {each.removesuffix("/*") for each in expanded([name], agents)} & {*agents}
            if found or named:
                known.add(text)
            members.update(found)
            shown.update(named, (member.rpartition("/")[0] for member in found))
        return replace(
            tree,
            members=tuple(member for member in tree.members if member.member in members),
            agents=tuple(agent for agent in tree.agents if agent.agent in shown),
        )

    hosts = tuple(
        host if host.tree is None else replace(host, tree=chosen(host.tree, host.name)) for host in status.hosts
    )
    part = replace(status, tree=chosen(status.tree, status.own_host), hosts=hosts, selectors=tuple(selectors))
    return part, [text for text, _, _ in meant if text not in known]


def status_listing(status: ClusterStatus) -> ShownList[Any]:
    """Return the summary and the members, of all hosts if there are several."""
    if status.hosts:
        return ShownList(
            columns=_columns_of_hosts(status.now),
            rows=members_of_hosts(status.hosts),
            document=partial(cluster_document, status),
            head=_head_of_hosts(status),
        )
    return ShownList(
        columns=_columns(status.now, status.tree.agents),
        rows=members_in_order(status.tree),
        document=partial(cluster_document, status),
        head=_head(status),
    )


def troubles(status: ClusterStatus) -> list[Trouble]:
    """Return what is wrong with the members of all hosts that answer."""
    if not status.hosts:
        return troubles_of(members_in_order(status.tree), status.tree.agents)
    trees = [(host.name, host.tree) for host in status.hosts if host.is_current and host.tree is not None]
    return by_weight(
        each for name, tree in trees for each in troubles_of(members_in_order(tree), tree.agents, host=name)
    )


def lately_line(status: ClusterStatus) -> str:
    """Return a line that names the marked members, which are hard to find in a long list; empty if there are none."""
    trees = [(host.name, host.tree) for host in status.hosts if host.is_current] or [("", status.tree)]
    members = [(one, host) for host, tree in trees if tree is not None for one in members_in_order(tree)]
    found = [on_host(one.member, host) for one, host in members if has_failed_lately(one, status.now)]
    return f"failed lately ({MARK}): {named(found)}" if found else ""


def members_in_order(tree: TreeView) -> list[MemberView]:
    """Return the members by agent and number."""
    return sorted(tree.members, key=lambda one: by_number(one.member))


def members_of_hosts(hosts: Sequence[HostView]) -> list[HostMember]:
    """Return the members of all hosts by agent, number and host."""
    found = [
        HostMember(member=member, host=host)
        for host in hosts
        if host.tree is not None
        for member in members_in_order(host.tree)
    ]
    places = {host.name: place for place, host in enumerate(hosts)}
    return sorted(found, key=lambda one: (*by_number(one.member.member), places[one.host.name]))


def has_failed_lately(member: MemberView, now: float) -> bool:
    """Return whether a member that may serve again has failed within the last hour."""
    if member.job is not None:
        # Its failure counts until a run succeeds, which may be tomorrow.
        return member.failed_at is not None
    is_back = member.state not in {"backing_off", "failed", "stopped"}
    return is_back and member.failed_at is not None and now - member.failed_at < LATELY_S


def shown_state(member: MemberView, state: str, now: float) -> str:
    """Return a member's state for people, with a mark if it has failed lately."""
    state = member.shown_state if state == member.state else state
    return f"{words(state)} {MARK}" if has_failed_lately(member, now) else words(state)


def member_state_column(state: Callable[[Row], tuple[MemberView, str]], now: float) -> Column[Row]:
    """Return the column of a member's state. People get the words for jobs, and programs the state as it is."""

    def for_people(row: Row) -> str:
        member, found = state(row)
        return member.shown_state if found == member.state else found

    column = state_column(for_people, text=lambda row: shown_state(*state(row), now))
    return replace(column, exact=lambda row: state(row)[1])


def member_since_column(since: Callable[[Row], tuple[MemberView, float]], now: float, *, tier: Tier) -> Column[Row]:
    """Return the column of how long a member has had the state of `member_state_column`."""
    for_people: Column[Row] = since_column(lambda row: since(row)[0].ejected_at or since(row)[1], now, tier=tier)
    return replace(for_people, exact=lambda row: moment(since(row)[1]))


def errors_column(error_rate: Callable[[Row], float | None]) -> Column[Row]:
    """Return the column of an error rate. A table has it only if calls fail, and programs get a number up to 1."""
    return Column(
        title="ERRORS",
        text=lambda row: NOTHING if (rate := error_rate(row)) is None else describe_error_rate(rate),
        exact=lambda row: NOTHING if (rate := error_rate(row)) is None else f"{rate:.4f}",
        tier=Tier.SMALL,
        is_telling=lambda row: (error_rate(row) or 0.0) >= NOTABLE_ERROR_RATE,
        is_last_in_tsv=True,
    )


def counted_state(member: MemberView) -> str:
    """Return the state under which a summary counts a member: `done` for one that has completed."""
    return "done" if member.completed and member.job is None else member.shown_state


def _why(member: MemberView, agents: Iterable[AgentView]) -> str:
    # Only the reason of a member that waits needs its agent, and there may be thousands of members.
    if member.state != "pending":
        reason = member.ejection or member.reason
        return f"{reason}; {member.beside}" if member.beside else reason
    return why(member, next((agent for agent in agents if agent.agent == member.member.rpartition("/")[0]), None))


def _columns(now: float, agents: Sequence[AgentView]) -> tuple[Column[MemberView], ...]:
    return (
        Column(title="MEMBER", text=lambda one: one.member),
        member_state_column(lambda one: (one, one.state), now),
        member_since_column(lambda one: (one, one.since), now, tier=Tier.SMALL),
        Column(title="PID", text=lambda one: number(one.pid), tier=Tier.FULL),
        Column(title="HOST", text=lambda one: one.host, tier=Tier.WIDE),
        Column(title="PORT", text=lambda one: number(one.port), tier=Tier.FULL),
        Column(title="RESTARTS", text=lambda one: str(one.restarts), tier=Tier.FULL),
        Column(title="INCARNATION", text=lambda one: str(one.incarnation), tier=Tier.WIDE),
        errors_column(lambda one: one.error_rate),
        Column(
            title="WHY",
            text=lambda one: _why(one, agents),
            exact=lambda one: one.reason,
            takes_rest=True,
            beginning=lambda one: cause(one.ejection or one.reason),
        ),
    )


def _columns_of_hosts(now: float) -> tuple[Column[HostMember], ...]:
    return (
        Column(title="MEMBER", text=lambda one: one.member.member),
        Column(title="HOST", text=lambda one: one.host.name),
        member_state_column(lambda one: (one.member, one.state), now),
        member_since_column(lambda one: (one.member, one.since), now, tier=Tier.SMALL),
        Column(title="PID", text=lambda one: number(one.member.pid), tier=Tier.FULL),
        Column(title="ADDRESS", text=lambda one: one.member.host, tier=Tier.WIDE),
        Column(title="PORT", text=lambda one: number(one.member.port), tier=Tier.FULL),
        Column(title="RESTARTS", text=lambda one: str(one.member.restarts), tier=Tier.FULL),
        Column(title="INCARNATION", text=lambda one: str(one.member.incarnation), tier=Tier.WIDE),
        errors_column(lambda one: one.member.error_rate),
        Column(title="WHY", text=lambda one: one.reason, takes_rest=True, beginning=lambda one: cause(one.reason)),
    )


# The lines above the table.


def _head(status: ClusterStatus) -> tuple[str, ...]:
    tree = status.tree
    members = members_summary([counted_state(member) for member in tree.members])
    members += _failed_summary(tree.members, status.now)
    balancer = f", balancer on {tree.balancer_address}" if tree.balancer_address else ""
    lines = [f"{status.title}: {members}{balancer}{_registry_summary(tree.registry)}"]
    if status.launcher_pid is None:
        lines.append(killed_launcher_line(status.launch_command))
    lines += change_lines(tree.change, tree.agents, status.now, status.refused)
    return (*lines, *tree_lines(tree, status.now), *unclaimed_lines(tree.coordination), *_balancer_lines(status))


def _head_of_hosts(status: ClusterStatus) -> tuple[str, ...]:
    members = members_of_hosts(status.hosts)
    summary = members_summary([counted_state(one.member) if one.host.is_current else UNKNOWN for one in members])
    summary += _failed_summary([one.member for one in members if one.host.is_current], status.now)
    answering = [host for host in status.hosts if host.is_current]
    addresses = [host.tree.balancer_address for host in answering if host.tree is not None]
    known = [address for address in addresses if address]
    balancers = f", balancers on {', '.join(known)}" if known else ""
    coordinator = coordinator_of(status)
    coordinates = "" if coordinator is None else f", {coordinator} coordinates"
    hosts = f"{len(answering)}/{len(status.hosts)} hosts answer"
    lines = [f"{status.title}: {summary}, {hosts}{coordinates}{balancers}"]
    if status.launcher_pid is None:
        again = f"`{status.launch_command}` adopts the members"
        lines.append(f"the launcher of this host was killed; everything keeps running, and {again}")
    lines += [line for host in status.hosts if (line := _host_line(host, status.now)) is not None]
    lines += difference_lines(status.hosts)
    for host in answering:
        if host.tree is not None:
            is_elsewhere = host.name != status.own_host
            refused = () if is_elsewhere else status.refused
            found = change_lines(host.tree.change, host.tree.agents, status.now, refused, is_elsewhere=is_elsewhere)
            lines += [f"{host.name}: {line}" for line in (*found, *tree_lines(host.tree, status.now))]
    return (*lines, *unclaimed_lines(_coordination(status)), *_balancer_lines(status))


def _balancer_lines(status: ClusterStatus) -> list[str]:
    return [NO_LOADS] if status.lacks_loads else []


def killed_launcher_line(launch_command: str) -> str:
    """Return the line for a tree that has lost its launcher."""
    return f"its launcher was killed; everything keeps running, and `{launch_command}` adopts the members"


def members_summary(states: Iterable[str]) -> str:
    """Return how many members serve, and how many are in each other state: `3/5 members serving, 2 stopped`."""
    counts = Counter(states)
    of_jobs = {state: counts.pop(state) for state in sorted(jobs.STATES & counts.keys())}
    total = counts.total()
    serving = counts.pop("serving", 0)
    others = "".join(f", {count} {words(state)}" for state, count in sorted(counts.items()))
    parts = [f"{serving}/{total} members serving{others}"] if total or not of_jobs else []
    parts += [f"{count} {'job' if count == 1 else 'jobs'} {state}" for state, count in of_jobs.items()]
    return ", ".join(parts)


def _failed_summary(members: Iterable[MemberView], now: float) -> str:
    count = sum(has_failed_lately(member, now) for member in members)
    return f", {count} failed lately ({MARK})" if count else ""


def tree_lines(tree: TreeView, now: float) -> list[str]:
    """Return a line for each part of a host's tree that needs attention."""
    coordination = tree.coordination
    trouble = "" if coordination is None else coordination.trouble
    return [
        *registry_lines(tree.registry, now),
        *([tree.registry.space_warning] if tree.registry is not None and tree.registry.space_warning else []),
        *([f"hosts: {trouble}; floating members here end when this host's lease expires"] if trouble else []),
        *agent_lines(tree.agents),
        *_actor_lines(tree.actors),
    ]


def registry_lines(registry: RegistryView | None, now: float) -> list[str]:
    """Return a line for a registry that does not follow its store."""
    if registry is None or registry.store == IN_MEMORY or registry.state not in _WITHOUT_STORE:
        return []
    reason = f": {registry.reason}" if registry.reason else ""
    state = f"{words(registry.state)} for {age(now - registry.since)}{reason}"
    remedy = f"; {found}" if (found := store_remedy(registry.reason)) else ""
    return [f"registry: {registry.store}: {state}{_WITHOUT_STORE[registry.state]}{remedy}"]


def _registry_summary(registry: RegistryView | None) -> str:
    if registry is None or registry.store == IN_MEMORY or registry.state in _WITHOUT_STORE:
        return ""
    return f", registry in {registry.store.partition(' at ')[0]}"


def agent_lines(agents: Iterable[AgentView]) -> list[str]:
    """Return lines for the agents that wait, have ended, or still have members to replace.

    How far a configuration on trial is has a line of its own.
    """
    lines = []
    for agent in agents:
        if agent.waits_for:
            lines.append(f"agent {agent.agent} waits for {', '.join(agent.waits_for)}")
        elif agent.phase in {"gave_up", "done", "stopping"}:
            lines.append(f"agent {agent.agent}: {words(agent.phase)}: {agent.reason}")
        if agent.to_replace and not agent.affected:
            lines.append(f"agent {agent.agent}: still to be replaced: {', '.join(agent.to_replace)}")
    return lines


def _actor_lines(actors: Iterable[ActorView]) -> list[str]:
    """Return a line for each user's actor that does not run."""
    return [
        f"actor {actor.name.removeprefix('actor/')}: {words(actor.state)}: {actor.reason}"
        for actor in actors
        if actor.name.startswith("actor/") and actor.state not in {"running", "starting"}
    ]


def _host_line(host: HostView, now: float) -> str | None:
    """Return a line for a host that does not answer or has a remark; None for any other."""
    if host.is_current and not host.reason:
        return None
    if host.is_current:
        return f"host {host.name}: {host.reason}"
    last = "" if host.tree_at is None else f"; its last answer is {age(now - host.tree_at)} old"
    return f"host {host.name}: {words(host.state)} for {age(now - host.since)}: {host.reason}{last}"


# Hosts that agree through a store where floating members run.


def coordinator_of(status: ClusterStatus) -> str | None:
    """Return the coordinating host: without etcd the first one of the configuration; None: it is not known."""
    if (view := _coordination(status)) is not None:
        return view.coordinator or None
    registry = status.tree.registry
    # With a store, the coordinator is known as soon as the coordinating actor has started.
    has_store = registry is None or registry.store != IN_MEMORY
    return None if has_store else status.hosts[0].name


def _coordination(status: ClusterStatus) -> CoordinationView | None:
    """Return the view that the hosts share through a store: this host's, unless only others can use the store."""
    answering = [host for host in status.hosts if host.is_current and host.tree is not None]
    answering.sort(key=lambda host: host.name != status.own_host)
    views = [host.tree.coordination for host in answering if host.tree is not None]
    known = [view for view in views if view is not None]
    return min(known, key=lambda view: (bool(view.trouble), not view.coordinator), default=None)


def unclaimed_lines(view: CoordinationView | None) -> list[str]:
    """Return lines for the floating members that run nowhere, and for the hosts that have no role."""
    if view is None:
        return []
    unclaimed = (place for place in view.places if place.claimed_by == "")
    withheld = f"{', '.join(view.withheld)}: not run: in the configuration of {view.host}, but not in a newer one"
    return [
        *(f"{place.member} is assigned to {place.host}, which has not claimed it yet" for place in unclaimed),
        *([withheld] if view.withheld else []),
        *(
            f"host {host} does not coordinate, and gets no floating members: another host's configuration does not "
            f"list it; run `quaestor down` on {host}, or list it on all hosts"
            for host in view.unlisted
        ),
    ]


# Differences between the hosts of one cluster: configuration, version, agents scaled by hand.


def difference_lines(hosts: Sequence[HostView]) -> tuple[str, ...]:
    """Return a line for each difference between the hosts that answer; usually there is none.

    Args:
        hosts: of one cluster, in the order of the configuration.
    """
    trees = {host.name: host.tree for host in hosts if host.tree is not None and host.is_current}
    return (*_configurations(trees), *_versions(trees), *_scaled(trees))


def _is_trying(change: ConfigurationView | None) -> bool:
    return change is not None and change.result in ON_TRIAL and change.former is not None


def _configurations(trees: dict[str, TreeView]) -> list[str]:
    # A host that tries another configuration differs on purpose, until that is over.
    decided = {name: each for name, each in trees.items() if not _is_trying(each.change)}
    usual, *others = _grouped(decided, lambda tree: tree.configuration) or [[]]
    if others and len(usual) == 1:
        return [f"{_joined(list(decided))} have different configurations: {APPLY}"]
    return [
        f"{_joined(names)} {'has' if len(names) == 1 else 'have'} another configuration than {_joined(usual)}: {APPLY}"
        for names in others
    ]


def _versions(trees: dict[str, TreeView]) -> list[str]:
    groups = _grouped(trees, lambda tree: tree.version)
    if len(groups) < 2:  # noqa: PLR2004 - one or none is no difference
        return []
    parts = [
        f"{_joined(names)} {'runs' if len(names) == 1 else 'run'} quaestor {trees[names[0]].version}"
        for names in groups
    ]
    return ["; ".join(parts)]


def _scaled(trees: dict[str, TreeView]) -> list[str]:
    return [
        f"{name} has another number of {_joined(tree.scaled)} than its configuration says, as scaled by hand"
        for name, tree in trees.items()
        if tree.scaled
    ]


def _grouped(trees: dict[str, TreeView], by: Callable[[TreeView], str]) -> list[list[str]]:
    """Return the hosts grouped by a value, the largest group first; hosts without the value are in none."""
    found: dict[str, list[str]] = {}
    for name, tree in trees.items():
        if value := by(tree):
            found.setdefault(value, []).append(name)
    return sorted(found.values(), key=len, reverse=True)


def _joined(names: Sequence[str]) -> str:
    *others, last = names
    return f"{', '.join(others)} and {last}" if others else last


# Everything as plain data, for JSON and YAML. Within a schema version fields are only added.


def cluster_document(status: ClusterStatus) -> dict[str, Any]:
    """Return the whole status as plain data; of several hosts in the same shape, with the host of each part."""
    return _document_of_hosts(status) if status.hosts else _document(status)


def _document(status: ClusterStatus) -> dict[str, Any]:
    tree, now = status.tree, status.now
    return {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": tree.cluster,
        "launcher_pid": status.launcher_pid,
        "balancer_address": tree.balancer_address,
        "registry": None if tree.registry is None else _with_times(asdict(tree.registry), now),
        "members": [member_document(member, now) for member in members_in_order(tree)],
        "agents": [agent_document(agent) for agent in tree.agents],
        "actors": [_with_times(asdict(actor), now) for actor in tree.actors],
        "change": change_document(tree.change),
        "refused": list(status.refused),
        **_coordination_document(tree.coordination),
    }


def _document_of_hosts(status: ClusterStatus) -> dict[str, Any]:
    documents = {
        host.name: _document(ClusterStatus(tree=host.tree, launcher_pid=None, now=status.now))
        for host in status.hosts
        if host.tree is not None
    }

    def of_all(kind: str) -> list[dict[str, Any]]:
        return [{**each, "cluster_host": name} for name, document in documents.items() for each in document[kind]]

    hosts = [
        {
            **host_document(host, status.now),
            "balancer_address": documents[host.name]["balancer_address"] if host.name in documents else None,
            "registry": documents[host.name]["registry"] if host.name in documents else None,
            "change": documents[host.name]["change"] if host.name in documents else None,
        }
        for host in status.hosts
    ]
    members = [
        {
            **member_document(one.member, status.now),
            "cluster_host": one.host.name,
            "is_current": one.state != UNKNOWN,
        }
        for one in members_of_hosts(status.hosts)
    ]
    own = _document(status)
    return {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": own["cluster"],
        "host": status.own_host,
        "hosts": hosts,
        "coordinator": coordinator_of(status),
        "differences": list(difference_lines(status.hosts)),
        "launcher_pid": own["launcher_pid"],
        "balancer_address": own["balancer_address"],
        "registry": own["registry"],
        "members": members,
        "agents": of_all("agents"),
        "actors": of_all("actors"),
        "change": own["change"],
        "refused": own["refused"],
        **_coordination_document(_coordination(status)),
    }


def host_document(host: HostView, now: float) -> dict[str, Any]:
    """Return a host as plain data, without its tree."""
    return {
        "name": host.name,
        "address": host.address,
        "state": host.state,
        "since": moment(host.since),
        "for_s": round(max(0.0, now - host.since), 3),
        "reason": host.reason,
        "is_current": host.is_current,
        "answered": None if host.tree_at is None else moment(host.tree_at),
        "configuration": None if host.tree is None else host.tree.configuration or None,
        "version": None if host.tree is None else host.tree.version or None,
        "scaled": [] if host.tree is None else list(host.tree.scaled),
    }


def member_document(member: MemberView, now: float) -> dict[str, Any]:
    """Return a member as plain data."""
    times = {
        "deadline": moment_or_none(member.deadline),
        "recycle_at": moment_or_none(member.recycle_at),
        "failed_at": moment_or_none(member.failed_at),
        "failing_since": moment_or_none(member.failing_since),
        "ejected_at": moment_or_none(member.ejected_at),
    }
    # As `asdict`, which takes ten times as long: it looks for records within the values.
    values = {name: getattr(member, name) for name in _OF_MEMBER}
    values["job"] = jobs.job_document(member.job)
    return {**_with_times(values, now), **times, "has_failed_lately": has_failed_lately(member, now)}


def agent_document(agent: AgentView) -> dict[str, Any]:
    """Return an agent as plain data."""
    return {
        **{name: value for name, value in asdict(agent).items() if name != "is_one_off"},
        "recent_restarts": [moment(at) for at in agent.recent_restarts],
        "settles_at": moment_or_none(agent.settles_at),
    }


def _coordination_document(view: CoordinationView | None) -> dict[str, Any]:
    return {} if view is None else {"coordination": {**asdict(view), "since": moment(view.since)}}


def _with_times(document: dict[str, Any], now: float) -> dict[str, Any]:
    since = document.pop("since")
    return {**document, "since": moment(since), "for_s": round(max(0.0, now - since), 3)}
