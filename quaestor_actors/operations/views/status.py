"""Pure functions that format the status of a single-host or multi-host cluster as a table.

For a host that does not answer, the table shows the members from its last answer with the state `unknown`, and
says how old that answer is. Members whose supervisor does not answer are shown as `unknown`, too.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import field, replace
from functools import partial
from itertools import chain

from quaestor_actors.actors.messages.view import (
    UNKNOWN_MEMBER_STATE,
    ActorView,
    AgentView,
    CoordinationView,
    HostView,
    LoadView,
    MemberView,
    RegistryView,
    SilenceView,
    TreeView,
    add_error_rates,
    collect_current_trees,
    describe_error_rate,
)
from quaestor_actors.actors.problems import find_problems, find_release_differences, is_withheld
from quaestor_actors.actors.services import ServiceView
from quaestor_actors.core.alerts.silences import list_silences_in_force
from quaestor_actors.core.diagnosis.remedies import suggest_etcd_remedy
from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.hosts.selector import (
    append_host_to_member_name,
    build_member_sort_key,
    expand_wildcard_selectors,
    format_member_list,
    select_members,
    split_selector,
)
from quaestor_actors.core.job.record import JobRunOutcome
from quaestor_actors.core.location import QueueLength
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.states import (
    ActorState,
    AgentPhase,
    DisplayState,
    HostConnectionState,
    JobDisplayState,
    MemberState,
    StoreConnectionState,
)
from quaestor_actors.operations.views.changes import describe_change, mention_waiting_files
from quaestor_actors.operations.views.fields import build_document, build_optional_document
from quaestor_actors.operations.views.folding import extract_cause
from quaestor_actors.operations.views.listing import (
    SCHEMA_VERSION,
    Column,
    OutputListing,
    Row,
    Tier,
    build_since_column,
    build_state_column,
)
from quaestor_actors.operations.views.member_documents import HostMemberDocument
from quaestor_actors.operations.views.next_step import describe_reason, has_failed_recently
from quaestor_actors.operations.views.problems import (
    MemberProblem,
    describe_service_problems,
    find_member_problems,
    find_placement_problems,
    sort_problems,
)
from quaestor_actors.operations.views.services import build_service_document, format_service_lines
from quaestor_actors.operations.views.silences import collect_silence_versions
from quaestor_actors.operations.views.status_documents import (
    ActorDocument,
    ConfigurationDocument,
    CoordinationDocument,
    HostAgentDocument,
    HostDocument,
    OptionalClusterFields,
    QueueDocument,
    RegistryDocument,
    TreeDocument,
)
from quaestor_actors.operations.views.text import format_state, format_timestamp
from quaestor_actors.util.data_classes import dataclass

MEMORY_STORE = "memory"
"""The store name of a registry that is kept in memory and not shared with other machines."""

RECENT_FAILURE_SIGN = "!"
_STEP = "one-off step"

_TAKEN_PORT = re.compile(r"(?!port \d).*(is taken|already in use|EADDRINUSE|failed to bind)", re.IGNORECASE)
"""The pattern of a reason that tells of a taken port, and does not begin with its number."""

NO_LOADS_WARNING = "balancer: does not answer, so loads and error rates may be missing"

MIN_ERROR_RATE = 0.001
"""The lowest error rate at which a table shows its ERRORS column."""


_OUTAGE_EFFECTS: dict[str, str] = {
    StoreConnectionState.CONNECTING: "",
    StoreConnectionState.FALLBACK: "; balancing what runs here and the Worker agents of the configuration",
    StoreConnectionState.DEGRADED: "; balancers answer from the last known state",
}
"""What an outage of etcd means for clients."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterStatus:
    tree: TreeView
    launcher_pid: int | None
    """None if the launcher was killed, and the actors keep running without it."""
    launch_command: str = "quaestor cluster"
    """The command that launches the cluster again."""
    now: float
    own_host: str = ""
    """The host that has reported this status. Empty on a single machine, like `hosts`."""
    hosts: tuple[HostView, ...] = ()
    selectors: tuple[str, ...] = ()
    """Empty if all members are shown."""
    config_errors: tuple[str, ...] = ()
    """The errors in this host's changed configuration files; empty if the files can be used."""
    loads: Mapping[str, Sequence[LoadView]] = field(default_factory=dict)
    """By host. Empty if the balancers were not asked."""
    are_loads_missing: bool = False
    queues: Sequence[QueueLength] = ()
    """Those of all balancers."""
    services: Sequence[ServiceView] = ()

    @property
    def all_hosts(self) -> tuple[HostView, ...]:
        """The hosts. A single machine is one host with an empty name."""
        here = HostConnectionState.HERE.value
        return self.hosts or (
            HostView(name="", address="", state=here, since=self.now, reason="", tree=self.tree, is_current=True),
        )

    @property
    def current_trees(self) -> dict[str, TreeView]:
        """The trees of the hosts that have just answered, by host."""
        return collect_current_trees(self.all_hosts)

    @property
    def heading(self) -> str:
        return f"cluster {self.tree.cluster}" + (f", {', '.join(self.selectors)}" if self.selectors else "")

    @property
    def silences(self) -> tuple[SilenceView, ...]:
        """The silences in force, by what all hosts know."""
        return list_silences_in_force((*self.tree.silence_versions, *collect_silence_versions(self.hosts)), at=self.now)


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberRow:
    """A member as tables and the web page show it."""

    member: MemberView
    host: str
    state: str
    """The member's state, or `unknown` if its host does not answer."""
    since: float
    """The time when that state began. An unknown state counts from the host's last answer."""
    reason: str


def build_member_row(member: MemberView, host: HostView, agents: Mapping[str, AgentView]) -> MemberRow:
    """Return the row of a member. `agents` are those of its host, by name."""
    if host.is_current:
        state, since, reason = member.state, member.since, _describe_reason(member, agents)
    else:
        state, since = UNKNOWN_MEMBER_STATE, host.tree_at or host.since
        reason = f"{host.name} {describe_silent_host(host)}; was {format_state(member.state)}"
    return MemberRow(member=member, host=host.name, state=state, since=since, reason=reason)


def describe_silent_host(host: HostView) -> str:
    """Return what is wrong with a host that has not answered: `does not answer`, `is lost`."""
    is_there = host.state in {HostConnectionState.JOINED, HostConnectionState.HERE}
    return "does not answer" if is_there else f"is {format_state(host.state)}"


def with_member_loads(
    status: ClusterStatus, loads: Mapping[str, Sequence[LoadView]], *, is_complete: bool = True
) -> ClusterStatus:
    status = _map_trees(
        status, lambda tree, host: replace(tree, members=add_error_rates(tree.members, loads.get(host, ())))
    )
    return replace(status, loads=loads, are_loads_missing=not is_complete)


def _map_trees(status: ClusterStatus, change: Callable[[TreeView, str], TreeView]) -> ClusterStatus:
    hosts = (host if host.tree is None else replace(host, tree=change(host.tree, host.name)) for host in status.hosts)
    return replace(status, hosts=tuple(hosts), tree=change(status.tree, status.own_host))


def filter_status(status: ClusterStatus, selectors: Sequence[str]) -> tuple[ClusterStatus, list[str]]:
    """Filter a status by selectors, and return the result with the selectors that match nothing."""
    names = [host.name for host in status.all_hosts]
    parsed = [(text, *split_selector(text, names)) for text in selectors]
    known: set[str] = set()

    def filter_tree(tree: TreeView, host: str) -> TreeView:
        agents = [agent.agent for agent in tree.agents]
        members: set[str] = set()
        selected_agents: set[str] = set()
        for text, name, where in parsed:
            if where not in {None, host}:
                continue
            found = select_members([name], [member.member for member in tree.members]).members
            named = {each.removesuffix("/*") for each in expand_wildcard_selectors([name], agents)} & {*agents}
            if found or named:
                known.add(text)
            members.update(found)
            selected_agents.update(named, (MemberName.parse(member).agent for member in found))
        return replace(
            tree,
            members=tuple(member for member in tree.members if member.member in members),
            agents=tuple(agent for agent in tree.agents if agent.agent in selected_agents),
        )

    part = replace(_map_trees(status, filter_tree), selectors=tuple(selectors))
    chosen = {agent.agent for tree in part.current_trees.values() for agent in tree.agents}
    part = replace(part, services=[each for each in status.services if not chosen.isdisjoint(each.agents)])
    return part, [text for text, _, _ in parsed if text not in known]


def build_status_listing(status: ClusterStatus) -> OutputListing[MemberRow]:
    rows = list_member_rows(status)
    return OutputListing(
        columns=_build_columns(status, rows),
        rows=rows,
        document=partial(build_cluster_document, status, rows),
        header_lines=build_header(status, rows),
    )


def list_problems(status: ClusterStatus) -> list[MemberProblem]:
    """Return the problems on all hosts that answer."""
    trees = status.current_trees.items()
    found = (
        replace(each, remedy="; ".join((each.remedy, *mention_waiting_files(tree.change))))
        for name, tree in trees
        for each in find_member_problems(sort_members(tree), tree.agents, tree.actors, host=name)
    )
    # With selectors, the other members are not there.
    absent = () if status.selectors else find_placement_problems(status.hosts)
    return sort_problems(chain(found, absent, describe_service_problems(status.services)))


def format_failures(status: ClusterStatus) -> str:
    """Return a line that names the recently failed members, or an empty string if there are none.

    They are easy to miss in a long table.
    """
    found = [
        append_host_to_member_name(one.member, host)
        for host, tree in status.current_trees.items()
        for one in sort_members(tree)
        if has_failed_recently(one, status.now)
    ]
    return f"failed recently (marked {RECENT_FAILURE_SIGN}): {format_member_list(found)}" if found else ""


def sort_members(tree: TreeView) -> list[MemberView]:
    return sorted(tree.members, key=lambda one: build_member_sort_key(one.member))


def find_moved_members(hosts: Sequence[HostView]) -> set[tuple[str, str]]:
    """Return the host and name of each floating member that a silent host last reported, and that has moved since.

    It has moved if another host reports it now, or has reported it later.
    """
    moved: set[tuple[str, str]] = set()
    for host in hosts:
        if host.is_current or host.tree is None:
            continue
        # Only the places name the floating one-off steps.
        places = () if host.tree.coordination is None else host.tree.coordination.places
        floating = {*host.tree.floating, *(place.member for place in places)}
        for other in hosts:
            if other.tree is not None and (other.is_current or (other.tree_at or 0.0) > (host.tree_at or 0.0)):
                moved.update((host.name, one.member) for one in other.tree.members if one.member in floating)
    return moved


def list_member_rows(status: ClusterStatus) -> list[MemberRow]:
    """Return the members of all hosts, sorted by agent, number and host, without those that have moved away."""
    moved = find_moved_members(status.hosts)
    found: list[MemberRow] = []
    for host in status.all_hosts:
        if host.tree is not None:
            agents = {each.agent: each for each in host.tree.agents}
            present = (one for one in host.tree.members if (host.name, one.member) not in moved)
            found += (build_member_row(one, host, agents) for one in present)
    # Members of the same name keep the order of their hosts.
    return sorted(found, key=lambda row: build_member_sort_key(row.member.member))


def _choose_state(row: MemberRow) -> str:
    """Return the state that a table shows. An idle job whose last run went wrong shows that instead."""
    member = row.member
    if row.state != member.state:
        return row.state
    if member.job is not None and member.display_state == JobDisplayState.IDLE and member.failed_at is not None:
        states: dict[str, str] = {JobRunOutcome.MISSED: JobRunOutcome.MISSED.value, JobRunOutcome.UNKNOWN: "no_result"}
        return states.get(member.job.verdict.outcome if member.job.verdict else "", "run_failed")
    return member.display_state


def build_member_state_column(now: float) -> Column[MemberRow]:
    """Return the STATE column for a table of members.

    Tables show the display states, such as those of jobs, and TSV output has the raw state. A terminal also gets `!`
    if the member has failed recently.
    """

    def format_for_terminal(row: MemberRow) -> str:
        state = format_state(_choose_state(row))
        return f"{state} {RECENT_FAILURE_SIGN}" if has_failed_recently(row.member, now) else state

    column = build_state_column(_choose_state)
    return replace(column, terminal=format_for_terminal, tsv=lambda row: row.state)


def build_age_column(now: float, *, tier: Tier) -> Column[MemberRow]:
    """Return the column that shows how long each member has been in the state of `build_member_state_column`."""
    column: Column[MemberRow] = build_since_column(lambda row: row.member.ejected_at or row.since, now, tier=tier)
    return replace(column, tsv=lambda row: format_timestamp(row.since))


def build_errors_column(error_rate: Callable[[Row], float | None]) -> Column[Row]:
    """The share of a row's calls that failed. It is hidden unless some have failed, and in TSV is from 0 to 1."""
    return Column(
        title="ERRORS",
        text=lambda row: None if (rate := error_rate(row)) is None else describe_error_rate(rate),
        tsv=lambda row: None if (rate := error_rate(row)) is None else f"{rate:.4f}",
        tier=Tier.SMALL,
        has_content=lambda row: (error_rate(row) or 0.0) >= MIN_ERROR_RATE,
        is_last_in_tsv=True,
    )


def choose_summary_state(member: MemberView) -> str:
    """Return the state under which the summary line counts a member."""
    return DisplayState.DONE.value if member.completed and member.job is None else member.display_state


def _describe_reason(member: MemberView, agents: Mapping[str, AgentView]) -> str:
    if is_withheld(member, agents.get(member.agent)):
        return f"withheld by the balancer: {member.withholding}"
    if member.state != MemberState.PENDING:
        reason = member.ejection or member.reason
        return f"{reason}; {member.beside}" if member.beside else reason
    return describe_reason(member, agents.get(member.agent))


def _build_columns(status: ClusterStatus, rows: Sequence[MemberRow]) -> tuple[Column[MemberRow], ...]:
    # The PORT column stays in a narrow table, where WHY may lose a taken port's number.
    needs_port = any(row.member.port is not None and _TAKEN_PORT.match(row.member.reason) for row in rows)
    port_level = Tier.MINI if needs_port else Tier.FULL
    host: Column[MemberRow] = Column(title="HOST", text=lambda row: row.host)
    why: Column[MemberRow] = Column(
        title="WHY",
        text=lambda row: row.reason,
        is_flexible=True,
        must_show=lambda row: extract_cause(row.reason if row.host else row.member.ejection or row.member.reason),
        # On a single machine, scripts get the reason without additions.
        tsv=lambda row: row.reason if row.host else row.member.reason,
    )
    return (
        Column(title="MEMBER", text=lambda row: row.member.member),
        *([host] if status.hosts else []),
        build_member_state_column(status.now),
        build_age_column(status.now, tier=Tier.SMALL),
        Column(title="PID", text=lambda row: row.member.pid, tier=Tier.FULL),
        Column(title="ADDRESS" if status.hosts else "HOST", text=lambda row: row.member.host, tier=Tier.WIDE),
        Column(title="PORT", text=lambda row: row.member.port, tier=port_level),
        Column(title="RESTARTS", text=lambda row: row.member.restarts, tier=Tier.FULL),
        Column(title="INCARNATION", text=lambda row: row.member.incarnation, tier=Tier.WIDE),
        build_errors_column(lambda row: row.member.error_rate),
        why,
    )


# The lines above the table.


def build_header(status: ClusterStatus, rows: Sequence[MemberRow]) -> tuple[str, ...]:
    """Return the services, the summary and the warnings above a table of members."""
    trees = status.current_trees
    current = [row.member for row in rows if row.host in trees]
    summary = summarise_members(current, unknown=len(rows) - len(current))
    if failed := sum(has_failed_recently(member, status.now) for member in current):
        summary += f", {failed} failed recently (marked {RECENT_FAILURE_SIGN})"
    lines = [f"{status.heading}: {summary}{_summarise_hosts(status)}"]
    if status.launcher_pid is None:
        launcher = "the launcher of this host" if status.hosts else "its launcher"
        lines.append(warn_launcher_killed(status.launch_command, launcher))
    lines += [line for host in status.hosts if (line := _warn_of_host(host, status.now)) is not None]
    lines += describe_differences(status.hosts)
    for name, tree in trees.items():
        is_elsewhere = name != status.own_host
        refused = () if is_elsewhere else status.config_errors
        found = describe_change(tree.change, tree.agents, status.now, refused, is_elsewhere=is_elsewhere)
        lines += [f"{name}: {line}" if name else line for line in (*found, *list_tree_warnings(tree, status.now))]
    lines += list_placement_warnings(_find_coordination(status))
    lines += [NO_LOADS_WARNING] if status.are_loads_missing else []
    return (*format_service_lines(status.services), *lines)


def _summarise_hosts(status: ClusterStatus) -> str:
    """Return the end of the summary line: the hosts, balancers and registry."""
    addresses = ", ".join(filter(None, (tree.balancer_address for tree in status.current_trees.values())))
    if not status.hosts:
        return (f", balancer on {addresses}" if addresses else "") + _summarise_registry(status.tree.registry)
    answering = f", {sum(host.is_current for host in status.hosts)}/{len(status.hosts)} hosts answer"
    coordinator = find_coordinator(status)
    coordinates = "" if coordinator is None else f", {coordinator} coordinates"
    return answering + coordinates + (f", balancers on {addresses}" if addresses else "")


def build_queue_documents(queues: Iterable[QueueLength]) -> list[QueueDocument]:
    """Return each service's queue as JSON data, from the queues of all balancers. Usually one of these is in use."""
    found: dict[str, QueueDocument] = {}
    for service, waiting, wait_s in sorted(queues):
        queue = found.setdefault(service, {"service": service, "waiting": 0, "longest_wait_s": 0.0})
        queue["waiting"] += waiting
        queue["longest_wait_s"] = max(queue["longest_wait_s"], round(wait_s, 3))
    return list(found.values())


def warn_launcher_killed(launch_command: str, launcher: str = "its launcher") -> str:
    return f"{launcher} was killed; everything keeps running, and `{launch_command}` adopts the members"


def summarise_members(members: Iterable[MemberView], *, unknown: int = 0) -> str:
    """Summarise how many members are in each state: `3/5 members serving, 2 stopped`.

    Jobs, running one-off steps and members that rest or are done need not serve, so the total leaves them out.
    `unknown` counts further members, whose hosts do not answer.
    """
    counts = Counter(_STEP if each.is_running_step else choose_summary_state(each) for each in members)
    counts += Counter({UNKNOWN_MEMBER_STATE: unknown})
    steps = counts.pop(_STEP, 0)
    of_jobs = {state: counts.pop(state) for state in sorted(counts.keys() & {*JobDisplayState})}
    done = counts.pop(DisplayState.DONE, 0)
    resting = counts.pop(DisplayState.RESTING, 0)
    total = counts.total()
    serving = counts.pop(MemberState.SERVING, 0)
    others = "".join(f", {count} {format_state(state)}" for state, count in sorted(counts.items()))
    parts = [f"{serving}/{total} members serving{others}"] if total or not (of_jobs or done or steps or resting) else []
    parts += [f"{steps} {_STEP}{'s' if steps > 1 else ''} running"] if steps else []
    parts += [f"{resting} resting"] if resting else []
    parts += [f"{done} done"] if done else []
    parts += [f"{count} {'job' if count == 1 else 'jobs'} {state}" for state, count in of_jobs.items()]
    return ", ".join(parts)


def list_tree_warnings(tree: TreeView, now: float) -> list[str]:
    coordination = tree.coordination
    coordination_error = "" if coordination is None else coordination.trouble
    return [
        *([f"{tree.drain}: its members are out of discovery until `quaestor hosts undrain`"] if tree.drain else []),
        *list_registry_warnings(tree.registry, now),
        *([tree.registry.space_warning] if tree.registry is not None and tree.registry.space_warning else []),
        *(
            [f"hosts: {coordination_error}; floating members here end when this host's lease expires"]
            if coordination_error
            else []
        ),
        *list_agent_warnings(tree.agents),
        *_list_actor_warnings(tree.actors),
    ]


def list_registry_warnings(registry: RegistryView | None, now: float) -> list[str]:
    if registry is None or registry.store == MEMORY_STORE or registry.state not in _OUTAGE_EFFECTS:
        return []
    reason = f": {registry.reason}" if registry.reason else ""
    state = f"{format_state(registry.state)} for {format_duration(now - registry.since)}{reason}"
    remedy = f"; {found}" if (found := suggest_etcd_remedy(registry.reason)) else ""
    return [f"registry: {registry.store}: {state}{_OUTAGE_EFFECTS[registry.state]}{remedy}"]


def _summarise_registry(registry: RegistryView | None) -> str:
    if registry is None or registry.store == MEMORY_STORE or registry.state in _OUTAGE_EFFECTS:
        return ""
    return f", registry in {registry.store.partition(' at ')[0]}"


def list_agent_warnings(agents: Iterable[AgentView]) -> list[str]:
    """Return a warning line for each agent that waits for another, has ended, or has members to replace.

    Replacements for a configuration on trial are left out, because the status reports the trial separately.
    """
    lines = []
    for agent in agents:
        if agent.waits_for:
            lines.append(f"agent {agent.agent} waits for {', '.join(agent.waits_for)}")
        elif agent.phase in {AgentPhase.GAVE_UP, AgentPhase.DONE, AgentPhase.STOPPING}:
            lines.append(f"agent {agent.agent}: {format_state(agent.phase)}: {agent.reason}")
        if agent.to_replace and not agent.affected:
            lines.append(f"agent {agent.agent}: still to be replaced: {', '.join(agent.to_replace)}")
    return lines


def _list_actor_warnings(actors: Iterable[ActorView]) -> list[str]:
    """Return a warning line for each actor that fails, and for each user-defined one that has ended."""
    return [
        f"actor {actor.name.removeprefix('actor/')}: {format_state(actor.state)}: {actor.reason}"
        for actor in actors
        if actor.state not in {ActorState.RUNNING, ActorState.STARTING}
        and (actor.name.startswith("actor/") or any(find_problems((), (), [actor])))
    ]


def _warn_of_host(host: HostView, now: float) -> str | None:
    if host.is_current and not host.reason:
        return None
    if host.is_current:
        return f"host {host.name}: {host.reason}"
    last = "" if host.tree_at is None else f"; its last answer is {format_duration(now - host.tree_at)} old"
    last += f"; it was {host.tree.drain}" if host.tree is not None and host.tree.drain else ""
    return f"host {host.name}: {format_state(host.state)} for {format_duration(now - host.since)}: {host.reason}{last}"


# Hosts that agree through a store where floating members run.


def find_coordinator(status: ClusterStatus) -> str | None:
    """Return the name of the coordinator host, or None if it is unknown.

    Without etcd, the coordinator is the first host in the configuration.
    """
    if (view := _find_coordination(status)) is not None:
        return view.coordinator or None
    registry = status.tree.registry
    # With a store, the coordinator is known as soon as the coordinating actor has started.
    has_store = registry is None or registry.store != MEMORY_STORE
    return None if has_store else status.all_hosts[0].name or None


def _find_coordination(status: ClusterStatus) -> CoordinationView | None:
    """Return the most reliable report of which host coordinates and where floating members are placed.

    Each host reports what it has read from etcd. This host's report is preferred, unless it has an etcd error or no
    coordinator and another host's report is better. Return None if no host has a report.
    """
    trees = status.current_trees
    own_first = sorted(trees, key=lambda name: name != status.own_host)
    known = [view for name in own_first if (view := trees[name].coordination) is not None]
    return min(known, key=lambda view: (bool(view.trouble), not view.coordinator), default=None)


def list_placement_warnings(view: CoordinationView | None) -> list[str]:
    """Return warnings about floating members that run nowhere and hosts excluded from coordination."""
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


# Differences between the hosts of one cluster: release, version, agents scaled by hand.


def describe_differences(hosts: Sequence[HostView]) -> tuple[str, ...]:
    """Describe how the answering hosts differ in release, version or manual scaling."""
    trees = collect_current_trees(hosts)
    return (*find_release_differences(trees).values(), *_describe_versions(trees), *_describe_scaling(trees))


def _describe_versions(trees: dict[str, TreeView]) -> list[str]:
    versions = Counter(tree.version for tree in trees.values() if tree.version).most_common()
    groups = [[name for name, tree in trees.items() if tree.version == version] for version, _ in versions]
    if len(groups) < 2:  # noqa: PLR2004 - one or none is no difference
        return []
    parts = [
        f"{_join_names(names)} {'runs' if len(names) == 1 else 'run'} quaestor {trees[names[0]].version}"
        for names in groups
    ]
    return ["; ".join(parts)]


def _describe_scaling(trees: dict[str, TreeView]) -> list[str]:
    return [
        f"{name}: the number of members of {_join_names(tree.scaled)} was set by `quaestor scale`"
        for name, tree in trees.items()
        if tree.scaled
    ]


def _join_names(names: Sequence[str]) -> str:
    *others, last = names
    return f"{', '.join(others)} and {last}" if others else last


# Everything as plain data, for JSON and YAML.


def build_cluster_document(status: ClusterStatus, rows: Sequence[MemberRow] = ()) -> TreeDocument:
    """Return the whole cluster status as JSON data.

    With several hosts the shape is the same, and each part also names its host. `rows` is the result of
    `list_member_rows`, if the caller has it already.
    """
    tree, now = status.tree, status.now
    trees = {host.name: host.tree for host in status.all_hosts if host.tree is not None}
    document: TreeDocument = {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": tree.cluster,
        **_describe_hosts(status),
        "launcher_pid": status.launcher_pid,
        "balancer_address": tree.balancer_address,
        "registry": build_optional_document(RegistryDocument, tree.registry, now),
        "members": [_describe_member(row, now) for row in rows or list_member_rows(status)],
        "agents": [
            build_document(HostAgentDocument, agent, cluster_host=name)
            for name in trees
            for agent in trees[name].agents
        ],
        "actors": [
            build_document(ActorDocument, actor, now, cluster_host=name)
            for name in trees
            for actor in trees[name].actors
        ],
        "change": build_optional_document(ConfigurationDocument, tree.change),
        "refused": list(status.config_errors),
    }
    if (coordination := _find_coordination(status)) is not None:
        document["coordination"] = build_document(CoordinationDocument, coordination)
    if status.queues:
        document["queues"] = build_queue_documents(status.queues)
    if status.services:
        document["services"] = list(map(build_service_document, status.services))
    return document


def _describe_hosts(status: ClusterStatus) -> OptionalClusterFields:
    if not status.hosts:
        return {}
    return {
        "host": status.own_host,
        "hosts": [build_document(HostDocument, host, status.now) for host in status.hosts],
        "coordinator": find_coordinator(status),
        "differences": list(describe_differences(status.hosts)),
    }


def _describe_member(row: MemberRow, now: float) -> HostMemberDocument:
    is_current = row.state != UNKNOWN_MEMBER_STATE if row.host else None
    return build_document(HostMemberDocument, row.member, now, cluster_host=row.host, is_current=is_current)
