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
from typing import TYPE_CHECKING, Any

from quaestor_actors.actors.messages.view import (
    UNKNOWN_MEMBER_STATE,
    ActorView,
    AgentView,
    ConfigurationView,
    CoordinationView,
    HostView,
    LoadView,
    MemberView,
    RegistryView,
    SilenceView,
    TreeView,
    add_error_rates,
    describe_error_rate,
)
from quaestor_actors.actors.problems import find_problems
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
from quaestor_actors.operations.views import jobs
from quaestor_actors.operations.views.changes import (
    CONFIG_OUTCOMES_DURING_TRIAL,
    build_config_change_document,
    format_config_change_lines,
)
from quaestor_actors.operations.views.documents.status import QueueDocument
from quaestor_actors.operations.views.folding import extract_cause
from quaestor_actors.operations.views.listing import (
    SCHEMA_VERSION,
    Column,
    OutputListing,
    Row,
    TableDetailLevel,
    build_since_column,
    build_state_column,
)
from quaestor_actors.operations.views.next_step import RECENT_FAILURE_WINDOW_S, describe_state_reason
from quaestor_actors.operations.views.problems import (
    MemberProblem,
    find_member_problems,
    find_placement_problems,
    sort_problems,
)
from quaestor_actors.operations.views.silences import collect_silence_versions
from quaestor_actors.operations.views.text import (
    MISSING_VALUE_TEXT,
    format_optional_number,
    format_optional_timestamp,
    format_state,
    format_timestamp,
)
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.operations.views.documents.status import (
        ActorFields,
        AgentDocument,
        HostCoordinationDocument,
        HostInStatusDocument,
        HostStateDocument,
        MemberDocument,
        MultiHostActorDocument,
        MultiHostAgentDocument,
        MultiHostMemberDocument,
        RegistryStateDocument,
        StateDurationFields,
        SupervisionTreeDocument,
    )

IN_MEMORY_STORE_NAME = "memory"
"""The store name of a registry that is kept in memory and not shared with other machines."""

RECENT_FAILURE_SIGN = "!"
_STEP = "one-off step"

_TAKEN_PORT_PATTERN = re.compile(r"(?!port \d).*(is taken|already in use|EADDRINUSE|failed to bind)", re.IGNORECASE)
"""The pattern of a reason that tells of a taken port, and does not begin with its number."""

NO_LOADS_WARNING = "balancer: does not answer, so loads and error rates may be missing"

MIN_RATE_FOR_ERRORS_COLUMN = 0.001
"""The lowest error rate at which a table shows its ERRORS column."""

CONFIG_MISMATCH_ADVICE = "run `quaestor apply --hosts all --carry` on the host with the right one"

_ETCD_OUTAGE_CONSEQUENCES: dict[str, str] = {
    StoreConnectionState.CONNECTING: "",
    StoreConnectionState.FALLBACK: "; balancing what runs here and the Worker agents of the configuration",
    StoreConnectionState.DEGRADED: "; balancers answer from the last known state",
}
"""The text that says how an etcd outage affects clients, for each connection state of the registry."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterStatus:
    """A snapshot of the status that a cluster has reported."""

    tree: TreeView
    launcher_pid: int | None
    """The launcher's pid, or None if the launcher was killed and the actors keep running without it."""
    launch_command: str = "quaestor cluster"
    """The command that launches the cluster again."""
    now: float
    """The current time, in seconds since the epoch."""
    own_host: str = ""
    """The name of the host that reported this status, or an empty string in a single-host cluster."""
    hosts: tuple[HostView, ...] = ()
    """Every host of the cluster with its last reported state. It is empty in a single-host cluster."""
    selectors: tuple[str, ...] = ()
    """The selectors that the user gave to filter the members. It is empty if all members are shown."""
    config_errors: tuple[str, ...] = ()
    """The errors in this host's changed configuration files; empty if the files can be used."""
    loads: Mapping[str, Sequence[LoadView]] = field(default_factory=dict)
    """The member loads that the balancers report, by host. It is empty if they were not queried."""
    are_loads_missing: bool = False
    """Whether a balancer did not answer, so that loads are missing."""
    queues: Sequence[QueueLength] = ()
    """Those of all balancers."""

    @property
    def output_heading(self) -> str:
        """The heading of the status output, with the cluster's name and any selectors."""
        return f"cluster {self.tree.cluster}" + (f", {', '.join(self.selectors)}" if self.selectors else "")

    @property
    def silences(self) -> tuple[SilenceView, ...]:
        """The silences in force, by what all hosts know."""
        return list_silences_in_force((*self.tree.silence_versions, *collect_silence_versions(self.hosts)), at=self.now)


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberWithHost:
    """A member together with its host."""

    member: MemberView
    host: HostView
    agents: Mapping[str, AgentView]
    """The agents of the host, by name."""

    @property
    def state(self) -> str:
        """The member's state, or `unknown` if its host does not answer."""
        return self.member.state if self.host.is_current else UNKNOWN_MEMBER_STATE

    @property
    def since(self) -> float:
        """The time when the member's state began.

        An unknown state counts from the host's last answer.
        """
        return self.member.since if self.host.is_current else self.host.tree_at or self.host.since

    @property
    def reason(self) -> str:
        """The reason why the member is in its current state."""
        if self.host.is_current:
            return _describe_member_state_reason(self.member, self.agents)
        silence = (
            "does not answer"
            if self.host.state in {HostConnectionState.JOINED, HostConnectionState.HERE}
            else f"is {format_state(self.host.state)}"
        )
        return f"{self.host.name} {silence}; was {format_state(self.member.state)}"


def with_member_loads(
    status: ClusterStatus, loads: Mapping[str, Sequence[LoadView]], *, is_complete: bool = True
) -> ClusterStatus:
    """Return a copy of the status with each host's loads and the members' error rates added."""

    def add_error_rates_to_tree(tree: TreeView, host: str) -> TreeView:
        return replace(tree, members=add_error_rates(tree.members, loads.get(host, ())))

    hosts = tuple(
        host if host.tree is None else replace(host, tree=add_error_rates_to_tree(host.tree, host.name))
        for host in status.hosts
    )
    tree = add_error_rates_to_tree(status.tree, status.own_host)
    return replace(status, tree=tree, hosts=hosts, loads=loads, are_loads_missing=not is_complete)


def filter_status(status: ClusterStatus, selectors: Sequence[str]) -> tuple[ClusterStatus, list[str]]:
    """Filter a status by selectors, and return the result with the selectors that match nothing."""
    names = [host.name for host in status.hosts] or [""]
    parsed_selectors = [(text, *split_selector(text, names)) for text in selectors]
    known: set[str] = set()

    def filter_tree(tree: TreeView, host: str) -> TreeView:
        agents = [agent.agent for agent in tree.agents]
        members: set[str] = set()
        selected_agents: set[str] = set()
        for text, name, where in parsed_selectors:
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

    hosts = tuple(
        host if host.tree is None else replace(host, tree=filter_tree(host.tree, host.name)) for host in status.hosts
    )
    part = replace(status, tree=filter_tree(status.tree, status.own_host), hosts=hosts, selectors=tuple(selectors))
    return part, [text for text, _, _ in parsed_selectors if text not in known]


def build_status_listing(status: ClusterStatus) -> OutputListing[Any]:
    """Build the status table with its summary lines and the members of all hosts."""
    if status.hosts:
        rows = list_members_of_all_hosts(status.hosts)
        return OutputListing(
            columns=_build_multi_host_columns(status.now, _choose_port_detail_level(row.member for row in rows)),
            rows=rows,
            document=partial(build_cluster_document, status),
            header_lines=_build_multi_host_header_lines(status, rows),
        )
    return OutputListing(
        columns=_build_columns(status.now, status.tree.agents, _choose_port_detail_level(status.tree.members)),
        rows=sort_members(status.tree),
        document=partial(build_cluster_document, status),
        header_lines=_build_single_host_header_lines(status),
    )


def list_problems(status: ClusterStatus) -> list[MemberProblem]:
    """Return the problems on all hosts that answer."""
    trees = [(host.name, host.tree) for host in status.hosts if host.is_current and host.tree] or [("", status.tree)]
    found = (find_member_problems(sort_members(tree), tree.agents, tree.actors, host=name) for name, tree in trees)
    # With selectors, the other members are not there.
    return sort_problems(chain(*found, () if status.selectors else find_placement_problems(status.hosts)))


def format_recent_failures(status: ClusterStatus) -> str:
    """Return a line that names the recently failed members, or an empty string if there are none.

    They are easy to miss in a long table.
    """
    trees = [(host.name, host.tree) for host in status.hosts if host.is_current] or [("", status.tree)]
    members = [(one, host) for host, tree in trees if tree is not None for one in sort_members(tree)]
    found = [
        append_host_to_member_name(one.member, host) for one, host in members if has_failed_recently(one, status.now)
    ]
    return f"failed recently (marked {RECENT_FAILURE_SIGN}): {format_member_list(found)}" if found else ""


def sort_members(tree: TreeView) -> list[MemberView]:
    """Return a host's members sorted by agent and number."""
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


def list_members_of_all_hosts(hosts: Sequence[HostView]) -> list[MemberWithHost]:
    """Return the members of all hosts, sorted by agent, number and host, without those that have moved away."""
    moved = find_moved_members(hosts)
    found: list[MemberWithHost] = []
    for host in hosts:
        if host.tree is not None:
            agents = {each.agent: each for each in host.tree.agents}
            found += (
                MemberWithHost(member=one, host=host, agents=agents)
                for one in host.tree.members
                if (host.name, one.member) not in moved
            )
    # Members of the same name keep the order of their hosts.
    return sorted(found, key=lambda one: build_member_sort_key(one.member.member))


def has_failed_recently(member: MemberView, now: float) -> bool:
    """Return whether a member has been restarted after a failure within the last hour.

    A job's failure counts until one of its runs succeeds.
    """
    if member.job is not None:
        # Its failure counts until a run succeeds, which may be tomorrow.
        return member.failed_at is not None
    is_back = member.state not in {MemberState.BACKING_OFF, MemberState.FAILED, MemberState.STOPPED}
    return is_back and member.failed_at is not None and now - member.failed_at < RECENT_FAILURE_WINDOW_S


def _choose_table_state(member: MemberView, state: str) -> str:
    """Return the state that a table shows. An idle job whose last run went wrong shows that instead."""
    if state != member.state:
        return state
    if member.job is not None and member.display_state == JobDisplayState.IDLE and member.failed_at is not None:
        return jobs.choose_failure_state(member.job)
    return member.display_state


def format_member_state(member: MemberView, state: str, now: float) -> str:
    """Format a member's state for display, with `!` if the member has failed recently."""
    state = _choose_table_state(member, state)
    return f"{format_state(state)} {RECENT_FAILURE_SIGN}" if has_failed_recently(member, now) else format_state(state)


def build_member_state_column(state: Callable[[Row], tuple[MemberView, str]], now: float) -> Column[Row]:
    """Return the STATE column for a table of members.

    Tables show the display states, such as those of jobs, and TSV output has the raw state.
    """
    column: Column[Row] = build_state_column(
        lambda row: _choose_table_state(*state(row)), text=lambda row: format_member_state(*state(row), now)
    )
    return replace(column, format_tsv_cell=lambda row: state(row)[1])


def build_state_duration_column(
    since: Callable[[Row], tuple[MemberView, float]], now: float, *, tier: TableDetailLevel
) -> Column[Row]:
    """Return the column that shows how long each member has been in its displayed state.

    That state is the one in `build_member_state_column`.
    """
    for_people: Column[Row] = build_since_column(lambda row: since(row)[0].ejected_at or since(row)[1], now, tier=tier)
    return replace(for_people, format_tsv_cell=lambda row: format_timestamp(since(row)[1]))


def build_error_rate_column(error_rate: Callable[[Row], float | None]) -> Column[Row]:
    """Return the ERRORS column, which shows the share of a row's calls that failed.

    The column is hidden unless some row has failed calls. TSV output gives the share as a number from 0 to 1.
    """
    return Column(
        title="ERRORS",
        text=lambda row: MISSING_VALUE_TEXT if (rate := error_rate(row)) is None else describe_error_rate(rate),
        format_tsv_cell=lambda row: MISSING_VALUE_TEXT if (rate := error_rate(row)) is None else f"{rate:.4f}",
        min_detail_level=TableDetailLevel.SMALL,
        row_has_content=lambda row: (error_rate(row) or 0.0) >= MIN_RATE_FOR_ERRORS_COLUMN,
        is_last_in_tsv=True,
    )


def choose_summary_state(member: MemberView) -> str:
    """Return the state under which the summary line counts a member: its display state, or `done` if completed.

    A member that has completed counts as `done`.
    """
    return DisplayState.DONE.value if member.completed and member.job is None else member.display_state


def _describe_member_state_reason(member: MemberView, agents: Mapping[str, AgentView]) -> str:
    if member.state != MemberState.PENDING:
        reason = member.ejection or member.reason
        return f"{reason}; {member.beside}" if member.beside else reason
    return describe_state_reason(member, agents.get(member.agent))


def _choose_port_detail_level(members: Iterable[MemberView]) -> TableDetailLevel:
    """Return the level of the PORT column. It stays in a narrow table, where WHY may lose a taken port's number."""
    is_needed = any(each.port is not None and _TAKEN_PORT_PATTERN.match(each.reason) for each in members)
    return TableDetailLevel.MINI if is_needed else TableDetailLevel.FULL


def _build_columns(
    now: float, agents: Sequence[AgentView], port_level: TableDetailLevel
) -> tuple[Column[MemberView], ...]:
    agents_by_name = {each.agent: each for each in agents}
    return (
        Column(title="MEMBER", text=lambda one: one.member),
        build_member_state_column(lambda one: (one, one.state), now),
        build_state_duration_column(lambda one: (one, one.since), now, tier=TableDetailLevel.SMALL),
        Column(title="PID", text=lambda one: format_optional_number(one.pid), min_detail_level=TableDetailLevel.FULL),
        Column(title="HOST", text=lambda one: one.host, min_detail_level=TableDetailLevel.WIDE),
        Column(title="PORT", text=lambda one: format_optional_number(one.port), min_detail_level=port_level),
        Column(title="RESTARTS", text=lambda one: str(one.restarts), min_detail_level=TableDetailLevel.FULL),
        Column(title="INCARNATION", text=lambda one: str(one.incarnation), min_detail_level=TableDetailLevel.WIDE),
        build_error_rate_column(lambda one: one.error_rate),
        Column(
            title="WHY",
            text=lambda one: _describe_member_state_reason(one, agents_by_name),
            format_tsv_cell=lambda one: one.reason,
            has_flexible_width=True,
            get_must_show_text=lambda one: extract_cause(one.ejection or one.reason),
        ),
    )


def _build_multi_host_columns(now: float, port_level: TableDetailLevel) -> tuple[Column[MemberWithHost], ...]:
    return (
        Column(title="MEMBER", text=lambda one: one.member.member),
        Column(title="HOST", text=lambda one: one.host.name),
        build_member_state_column(lambda one: (one.member, one.state), now),
        build_state_duration_column(lambda one: (one.member, one.since), now, tier=TableDetailLevel.SMALL),
        Column(
            title="PID", text=lambda one: format_optional_number(one.member.pid), min_detail_level=TableDetailLevel.FULL
        ),
        Column(title="ADDRESS", text=lambda one: one.member.host, min_detail_level=TableDetailLevel.WIDE),
        Column(
            title="PORT",
            text=lambda one: format_optional_number(one.member.port),
            min_detail_level=port_level,
        ),
        Column(title="RESTARTS", text=lambda one: str(one.member.restarts), min_detail_level=TableDetailLevel.FULL),
        Column(
            title="INCARNATION", text=lambda one: str(one.member.incarnation), min_detail_level=TableDetailLevel.WIDE
        ),
        build_error_rate_column(lambda one: one.member.error_rate),
        Column(
            title="WHY",
            text=lambda one: one.reason,
            has_flexible_width=True,
            get_must_show_text=lambda one: extract_cause(one.reason),
        ),
    )


# The lines above the table.


def _build_single_host_header_lines(status: ClusterStatus) -> tuple[str, ...]:
    tree = status.tree
    members = summarise_members(tree.members)
    members += _summarise_recent_failures(tree.members, status.now)
    balancer = f", balancer on {tree.balancer_address}" if tree.balancer_address else ""
    lines = [f"{status.output_heading}: {members}{balancer}{_summarise_registry(tree.registry)}"]
    if status.launcher_pid is None:
        lines.append(format_launcher_killed_warning(status.launch_command))
    lines += format_config_change_lines(tree.change, tree.agents, status.now, status.config_errors)
    return (
        *lines,
        *list_tree_warnings(tree, status.now),
        *list_floating_placement_warnings(tree.coordination),
        *_list_balancer_lines(status),
    )


def _build_multi_host_header_lines(status: ClusterStatus, members: Sequence[MemberWithHost]) -> tuple[str, ...]:
    current = [one.member for one in members if one.host.is_current]
    summary = summarise_members(current, unknown=len(members) - len(current))
    summary += _summarise_recent_failures(current, status.now)
    answering = [host for host in status.hosts if host.is_current]
    addresses = [host.tree.balancer_address for host in answering if host.tree is not None]
    known = [address for address in addresses if address]
    balancers = f", balancers on {', '.join(known)}" if known else ""
    coordinator = find_coordinator(status)
    coordinates = "" if coordinator is None else f", {coordinator} coordinates"
    hosts = f"{len(answering)}/{len(status.hosts)} hosts answer"
    lines = [f"{status.output_heading}: {summary}, {hosts}{coordinates}{balancers}"]
    if status.launcher_pid is None:
        again = f"`{status.launch_command}` adopts the members"
        lines.append(f"the launcher of this host was killed; everything keeps running, and {again}")
    lines += [line for host in status.hosts if (line := _format_host_warning(host, status.now)) is not None]
    lines += describe_host_differences(status.hosts)
    for host in answering:
        if host.tree is not None:
            is_elsewhere = host.name != status.own_host
            refused = () if is_elsewhere else status.config_errors
            found = format_config_change_lines(
                host.tree.change, host.tree.agents, status.now, refused, is_elsewhere=is_elsewhere
            )
            lines += [f"{host.name}: {line}" for line in (*found, *list_tree_warnings(host.tree, status.now))]
    return (
        *lines,
        *list_floating_placement_warnings(_select_best_coordination_view(status)),
        *_list_balancer_lines(status),
    )


def _list_balancer_lines(status: ClusterStatus) -> list[str]:
    lines = [
        f"queue of {each['service']}: {each['waiting']} waiting"
        + (f", the oldest for {format_duration(each['longest_wait_s'], in_sentence=True)}" if each["waiting"] else "")
        for each in build_queue_documents(status.queues)
    ]
    return [*lines, NO_LOADS_WARNING] if status.are_loads_missing else lines


def build_queue_documents(queues: Iterable[QueueLength]) -> list[QueueDocument]:
    """Return each service's queue as JSON data, from the queues of all balancers. Usually one of these is in use."""
    found: dict[str, QueueDocument] = {}
    for service, waiting, wait_s in sorted(queues):
        queue = found.setdefault(service, {"service": service, "waiting": 0, "longest_wait_s": 0.0})
        queue["waiting"] += waiting
        queue["longest_wait_s"] = max(queue["longest_wait_s"], round(wait_s, 3))
    return list(found.values())


def format_launcher_killed_warning(launch_command: str) -> str:
    """Return the warning that the launcher was killed while the cluster keeps running."""
    return f"its launcher was killed; everything keeps running, and `{launch_command}` adopts the members"


def summarise_members(members: Iterable[MemberView], *, unknown: int = 0) -> str:
    """Summarise how many members are in each state: `3/5 members serving, 2 stopped`.

    Jobs, running one-off steps and members that are done are not expected to serve, so the total leaves them out.
    `unknown` counts further members, whose hosts do not answer.
    """
    counts = Counter(_STEP if each.is_running_step else choose_summary_state(each) for each in members)
    counts += Counter({UNKNOWN_MEMBER_STATE: unknown})
    steps = counts.pop(_STEP, 0)
    of_jobs = {state: counts.pop(state) for state in sorted(counts.keys() & {*JobDisplayState})}
    done = counts.pop(DisplayState.DONE, 0)
    total = counts.total()
    serving = counts.pop(MemberState.SERVING, 0)
    others = "".join(f", {count} {format_state(state)}" for state, count in sorted(counts.items()))
    parts = [f"{serving}/{total} members serving{others}"] if total or not (of_jobs or done or steps) else []
    parts += [f"{steps} {_STEP}{'s' if steps > 1 else ''} running"] if steps else []
    parts += [f"{done} done"] if done else []
    parts += [f"{count} {'job' if count == 1 else 'jobs'} {state}" for state, count in of_jobs.items()]
    return ", ".join(parts)


def _summarise_recent_failures(members: Iterable[MemberView], now: float) -> str:
    count = sum(has_failed_recently(member, now) for member in members)
    return f", {count} failed recently (marked {RECENT_FAILURE_SIGN})" if count else ""


def list_tree_warnings(tree: TreeView, now: float) -> list[str]:
    """Return the warning lines about one host's registry, coordination, agents and actors."""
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
    """Return a warning line if the registry is not in sync with etcd, or else an empty list."""
    if registry is None or registry.store == IN_MEMORY_STORE_NAME or registry.state not in _ETCD_OUTAGE_CONSEQUENCES:
        return []
    reason = f": {registry.reason}" if registry.reason else ""
    state = f"{format_state(registry.state)} for {format_duration(now - registry.since)}{reason}"
    remedy = f"; {found}" if (found := suggest_etcd_remedy(registry.reason)) else ""
    return [f"registry: {registry.store}: {state}{_ETCD_OUTAGE_CONSEQUENCES[registry.state]}{remedy}"]


def _summarise_registry(registry: RegistryView | None) -> str:
    if registry is None or registry.store == IN_MEMORY_STORE_NAME or registry.state in _ETCD_OUTAGE_CONSEQUENCES:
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


def _format_host_warning(host: HostView, now: float) -> str | None:
    """Return a warning line about a host that does not answer or reports a problem, or else None."""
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
    if (view := _select_best_coordination_view(status)) is not None:
        return view.coordinator or None
    registry = status.tree.registry
    # With a store, the coordinator is known as soon as the coordinating actor has started.
    has_store = registry is None or registry.store != IN_MEMORY_STORE_NAME
    return None if has_store else status.hosts[0].name


def _select_best_coordination_view(status: ClusterStatus) -> CoordinationView | None:
    """Return the most reliable report of which host coordinates and where floating members are placed.

    Each host reports what it has read from etcd. This host's report is preferred, unless it has an etcd error or no
    coordinator and another host's report is better. Return None if no host has a report.
    """
    answering = [host for host in status.hosts if host.is_current and host.tree is not None]
    answering.sort(key=lambda host: host.name != status.own_host)
    views = [host.tree.coordination for host in answering if host.tree is not None]
    known = [view for view in views if view is not None]
    return min(known, key=lambda view: (bool(view.trouble), not view.coordinator), default=None)


def list_floating_placement_warnings(view: CoordinationView | None) -> list[str]:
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


# Differences between the hosts of one cluster: configuration, version, agents scaled by hand.


def describe_host_differences(hosts: Sequence[HostView]) -> tuple[str, ...]:
    """Describe how the answering hosts differ in configuration, version or manual scaling.

    Usually they do not differ, and the result is empty.

    Args:
        hosts: of one cluster, in the order of the configuration.
    """
    trees = {host.name: host.tree for host in hosts if host.tree is not None and host.is_current}
    return (
        *_describe_config_differences(trees),
        *_describe_host_version_differences(trees),
        *_describe_manual_scaling(trees),
    )


def _is_on_trial(change: ConfigurationView | None) -> bool:
    return change is not None and change.result in CONFIG_OUTCOMES_DURING_TRIAL and change.former is not None


def _describe_config_differences(trees: dict[str, TreeView]) -> list[str]:
    # A host that tries another configuration differs on purpose, until that is over.
    decided = {name: each for name, each in trees.items() if not _is_on_trial(each.change)}
    usual, *others = _group_hosts_by_value(decided, lambda tree: tree.configuration) or [[]]
    if others and len(usual) == 1:
        return [f"{_join_names(list(decided))} have different configurations: {CONFIG_MISMATCH_ADVICE}"]
    return [
        f"{_join_names(names)} {'has' if len(names) == 1 else 'have'} another configuration than "
        f"{_join_names(usual)}: {CONFIG_MISMATCH_ADVICE}"
        for names in others
    ]


def _describe_host_version_differences(trees: dict[str, TreeView]) -> list[str]:
    groups = _group_hosts_by_value(trees, lambda tree: tree.version)
    if len(groups) < 2:  # noqa: PLR2004 - one or none is no difference
        return []
    parts = [
        f"{_join_names(names)} {'runs' if len(names) == 1 else 'run'} quaestor {trees[names[0]].version}"
        for names in groups
    ]
    return ["; ".join(parts)]


def _describe_manual_scaling(trees: dict[str, TreeView]) -> list[str]:
    return [
        f"{name}: the number of members of {_join_names(tree.scaled)} was set by `quaestor scale`"
        for name, tree in trees.items()
        if tree.scaled
    ]


def _group_hosts_by_value(trees: dict[str, TreeView], by: Callable[[TreeView], str]) -> list[list[str]]:
    """Group host names by a value from their status, with the largest group first.

    Hosts whose value is empty are left out.
    """
    found: dict[str, list[str]] = {}
    for name, tree in trees.items():
        if value := by(tree):
            found.setdefault(value, []).append(name)
    return sorted(found.values(), key=len, reverse=True)


def _join_names(names: Sequence[str]) -> str:
    *others, last = names
    return f"{', '.join(others)} and {last}" if others else last


# Everything as plain data, for JSON and YAML. Within a schema version fields are only added.


def build_cluster_document(status: ClusterStatus) -> SupervisionTreeDocument:
    """Return the whole cluster status as JSON data.

    With several hosts the shape is the same, and each part also names its host.
    """
    document = _build_multi_host_document(status) if status.hosts else _build_single_host_document(status)
    if status.queues:
        document["queues"] = build_queue_documents(status.queues)
    return document


def _build_single_host_document(status: ClusterStatus) -> SupervisionTreeDocument:
    tree, now = status.tree, status.now
    document: SupervisionTreeDocument = {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": tree.cluster,
        "launcher_pid": status.launcher_pid,
        "balancer_address": tree.balancer_address,
        "registry": None if tree.registry is None else _build_registry_document(tree.registry, now),
        "members": [build_member_document(member, now) for member in sort_members(tree)],
        "agents": [build_agent_document(agent) for agent in tree.agents],
        "actors": [
            {**build_actor_fields(actor), **_build_state_duration_fields(actor.since, now)} for actor in tree.actors
        ],
        "change": build_config_change_document(tree.change),
        "refused": list(status.config_errors),
    }
    if tree.coordination is not None:
        document["coordination"] = _build_coordination_document(tree.coordination)
    return document


def _build_multi_host_document(status: ClusterStatus) -> SupervisionTreeDocument:
    documents = {
        host.name: _build_single_host_document(
            ClusterStatus(tree=replace(host.tree, members=()), launcher_pid=None, now=status.now)
        )
        for host in status.hosts
        if host.tree is not None
    }
    hosts: list[HostInStatusDocument] = [
        {
            **build_host_document(host, status.now),
            "balancer_address": documents[host.name]["balancer_address"] if host.name in documents else None,
            "registry": documents[host.name]["registry"] if host.name in documents else None,
            "change": documents[host.name]["change"] if host.name in documents else None,
        }
        for host in status.hosts
    ]
    members: list[MultiHostMemberDocument] = [
        {
            **build_member_document(one.member, status.now),
            "cluster_host": one.host.name,
            "is_current": one.state != UNKNOWN_MEMBER_STATE,
        }
        for one in list_members_of_all_hosts(status.hosts)
    ]
    agents: list[MultiHostAgentDocument] = [
        {**each, "cluster_host": name} for name, tree in documents.items() for each in tree["agents"]
    ]
    actors: list[MultiHostActorDocument] = [
        {**each, "cluster_host": name} for name, tree in documents.items() for each in tree["actors"]
    ]
    own = _build_single_host_document(replace(status, tree=replace(status.tree, members=(), agents=(), actors=())))
    document: SupervisionTreeDocument = {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": own["cluster"],
        "host": status.own_host,
        "hosts": hosts,
        "coordinator": find_coordinator(status),
        "differences": list(describe_host_differences(status.hosts)),
        "launcher_pid": own["launcher_pid"],
        "balancer_address": own["balancer_address"],
        "registry": own["registry"],
        "members": members,
        "agents": agents,
        "actors": actors,
        "change": own["change"],
        "refused": own["refused"],
    }
    if (coordination := _select_best_coordination_view(status)) is not None:
        document["coordination"] = _build_coordination_document(coordination)
    return document


def build_host_document(host: HostView, now: float) -> HostStateDocument:
    """Return a host's state as JSON data, without its members and actors."""
    return {
        "name": host.name,
        "address": host.address,
        "state": host.state,
        **_build_state_duration_fields(host.since, now),
        "reason": host.reason,
        "is_current": host.is_current,
        "answered": None if host.tree_at is None else format_timestamp(host.tree_at),
        "configuration": None if host.tree is None else host.tree.configuration or None,
        "version": None if host.tree is None else host.tree.version or None,
        "scaled": [] if host.tree is None else list(host.tree.scaled),
        "drained": host.tree is not None and host.tree.drain is not None,
    }


def build_member_document(member: MemberView, now: float) -> MemberDocument:
    """Return a member's status as JSON data."""
    return {
        "member": member.member,
        "state": member.state,
        "reason": member.reason,
        "pid": member.pid,
        "host": member.host,
        "port": member.port,
        "restarts": member.restarts,
        "incarnation": member.incarnation,
        "failures": member.failures,
        "failed_starts": member.failed_starts,
        "failed_checks": member.failed_checks,
        "check": member.check,
        "deadline": format_optional_timestamp(member.deadline),
        "recycle_at": format_optional_timestamp(member.recycle_at),
        "due": member.due,
        "drained": member.drained,
        "awaits_idle": member.awaits_idle,
        "completed": member.completed,
        "failed_at": format_optional_timestamp(member.failed_at),
        "last_failure": member.last_failure,
        "failing_since": format_optional_timestamp(member.failing_since),
        "beside": member.beside,
        "is_changed": member.is_changed,
        "job": jobs.build_job_document(member.job),
        "error_rate": member.error_rate,
        "ejected_at": format_optional_timestamp(member.ejected_at),
        "ejection": member.ejection,
        **_build_state_duration_fields(member.since, now),
        "has_failed_lately": has_failed_recently(member, now),
    }


def build_agent_document(agent: AgentView) -> AgentDocument:
    """Return an agent's status as JSON data."""
    return {
        "agent": agent.agent,
        "phase": agent.phase,
        "reason": agent.reason,
        "waits_for": agent.waits_for,
        "startup_retries": agent.startup_retries,
        "restart_limit": agent.restart_limit,
        "restart_period_s": agent.restart_period_s,
        "recent_restarts": [format_timestamp(at) for at in agent.recent_restarts],
        "to_replace": agent.to_replace,
        "aborted": agent.aborted,
        "rolling_restarts": agent.rolling_restarts,
        "affected": agent.affected,
        "changed": agent.changed,
        "settles_at": format_optional_timestamp(agent.settles_at),
    }


def build_actor_fields(actor: ActorView) -> ActorFields:
    """Return an actor's status as JSON fields, without the timestamps."""
    return {
        "name": actor.name,
        "parent": actor.parent,
        "state": actor.state,
        "reason": actor.reason,
        "pid": actor.pid,
        "restarts": actor.restarts,
    }


def _build_registry_document(registry: RegistryView, now: float) -> RegistryStateDocument:
    return {
        "store": registry.store,
        "state": registry.state,
        "reason": registry.reason,
        "locations": registry.locations,
        "registered": registry.registered,
        "size_bytes": registry.size_bytes,
        "used_bytes": registry.used_bytes,
        "quota_bytes": registry.quota_bytes,
        "has_alarm": registry.has_alarm,
        "space_warning": registry.space_warning,
        **_build_state_duration_fields(registry.since, now),
    }


def _build_coordination_document(view: CoordinationView) -> HostCoordinationDocument:
    return {
        "host": view.host,
        "coordinator": view.coordinator,
        "hosts": view.hosts,
        "places": [{"member": each.member, "host": each.host, "claimed_by": each.claimed_by} for each in view.places],
        "since": format_timestamp(view.since),
        "trouble": view.trouble,
        "unlisted": view.unlisted,
        "withheld": view.withheld,
    }


def _build_state_duration_fields(since: float, now: float) -> StateDurationFields:
    return {"since": format_timestamp(since), "for_s": round(max(0.0, now - since), 3)}
