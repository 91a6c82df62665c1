"""Pure functions that format the plan for a new configuration as a table."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from textwrap import wrap
from typing import Annotated, NotRequired, TypedDict

from quaestor_actors.actors.messages.view import MemberView, TreeView
from quaestor_actors.core.changes.confirmation import join_plan_digests_of_hosts
from quaestor_actors.core.changes.plan import ChangePlan, PlanAction, summarize_actions
from quaestor_actors.core.hosts.selector import append_host_to_member_name
from quaestor_actors.core.states import MemberState, PlanActionKind
from quaestor_actors.operations.views.fields import Field, Filled, build_document
from quaestor_actors.operations.views.listing import SCHEMA_VERSION, Column, OutputListing
from quaestor_actors.operations.views.status import sort_members
from quaestor_actors.operations.views.status_documents import SchemaVersionAndClusterFields
from quaestor_actors.operations.views.text import escape_unprintable, format_state

_COLUMNS: tuple[Column[PlanAction], ...] = (
    Column(title="ACTION", text=lambda one: one.verb),
    Column(title="SUBJECT", text=lambda one: one.subject),
    Column(title="WHY", text=lambda one: one.detail, is_flexible=True),
)

_CONTINUATION_INDENT = " " * 9
"""It aligns wrapped lines with the subject."""

_UNDER_WAY: dict[str, str] = {
    MemberState.PENDING: PlanActionKind.START.value,
    MemberState.STARTING: PlanActionKind.START.value,
    MemberState.DRAINING: PlanActionKind.STOP.value,
    MemberState.STOPPING: PlanActionKind.STOP.value,
}


_ConfigValue = str | float | bool | Sequence[str | int] | None


class ValueChangeDocument(TypedDict):
    """A key of the configuration that changes."""

    key: Annotated[str, Field(examples=["startupWaitSeconds", "environmentVariables.LOG_LEVEL"])]
    """The key in the configuration file. A dot comes before a name within a mapping."""
    before: _ConfigValue
    """The value in force; null: it is not set. `***` replaces a secret."""
    after: _ConfigValue
    """The new value; null: it is no longer set. `*** (new)` replaces a secret that was not there before."""


def _name_value_changes(changes: Iterable[tuple[str, object, object]]) -> list[object]:
    return [{"key": key, "before": before, "after": after} for key, before, after in changes]


class ActionFields(TypedDict):
    """What an action does, and why."""

    action: Annotated[str, Field("verb", examples=PlanActionKind)]
    subject: str
    """An agent, a member, the balancer, the registry or the cluster."""
    reason: Annotated[str, Field("detail")]
    """The reason, as readable text."""


class PlanActionDocument(ActionFields, total=False):
    """One action of a plan."""

    host: Filled
    """The host that would make the change, with --hosts."""
    changes: Annotated[Sequence[ValueChangeDocument], Field(convert=_name_value_changes)]
    """The values that change, complete. Empty where an agent, actor or balancer is added or removed."""
    step: int
    """The step in which the action begins, from 1; 0: it happens at once."""
    effect: str
    """What clients or data notice of it, as readable text; empty: nothing."""
    has_gap: bool
    """A process that serves stops before the next one serves."""


class StepDocument(TypedDict):
    """One step of a plan."""

    step: int
    """Its number on its host, from 1."""
    text: str
    """What happens in it, as readable text."""
    host: NotRequired[Filled]
    """The host that would take the step, with --hosts."""


class PlanDocument(SchemaVersionAndClusterFields):
    """`quaestor plan -o json`."""

    actions: Sequence[PlanActionDocument]
    steps: NotRequired[Sequence[StepDocument]]
    """The steps of the change, in their order."""
    digest: NotRequired[str]
    """Confirms this plan to `apply --digest`, POST /v1/apply or POST /v1/rollback.

    With several hosts, it has their digests in order, with dots between them.
    """
    under_way: NotRequired[Sequence[ActionFields]]
    """Changes for the current configuration that the cluster has not finished."""


def list_unfinished(tree: TreeView) -> tuple[PlanAction, ...]:
    """Return the starts, stops and replacements that the configuration in force still needs."""
    to_replace = {name for agent in tree.agents for name in agent.to_replace}
    waiting = {agent.agent for agent in tree.agents if agent.waits_for}
    return tuple(
        PlanAction(
            subject=one.member,
            verb=PlanActionKind.REPLACE.value if one.member in to_replace else _UNDER_WAY[one.state],
            detail=_describe_progress(one),
        )
        for one in sort_members(tree)
        if one.member in to_replace or (one.state in _UNDER_WAY and one.agent not in waiting)
    )


def _describe_progress(one: MemberView) -> str:
    if one.state in _UNDER_WAY:
        return f"under way: {format_state(one.state)}: {one.reason}"
    return "not begun, as it is not its turn yet"


def build_plan_listing(
    plans: Mapping[str, ChangePlan],
    *,
    cluster: str,
    file: str = "",
    remarks: tuple[str, ...] = (),
    unfinished_actions: tuple[PlanAction, ...] = (),
    width: int | None = None,
) -> OutputListing[PlanAction]:
    """List valid plans, by host. A plan for this host alone has an empty name, and `file` is its new configuration.

    `unfinished_actions` are those for this host's configuration in force.
    """
    rows: list[PlanAction] = []
    summary: list[PlanAction] = []
    notes, digest = list(remarks), join_plan_digests_of_hosts(plans.values())
    for host, plan in plans.items():
        rows += qualify_actions(plan.actions, host)
        summary += qualify_actions(summarize_actions(plan.actions), host)
        notes += (
            format_plan_steps(plan, host) if plan.actions else [describe_empty_plan(host or file, unfinished_actions)]
        )
    summary += summarize_actions(unfinished_actions)
    document: PlanDocument = {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": cluster,
        "actions": build_action_documents(plans),
        "steps": [
            build_document(StepDocument, step=number, text=text, host=host)
            for host, plan in plans.items()
            for number, text in enumerate(plan.steps, 1)
        ],
        "digest": digest,
        "under_way": [build_document(ActionFields, action) for action in unfinished_actions],
    }
    return OutputListing(
        columns=_COLUMNS,
        rows=(*rows, *unfinished_actions),
        document=document,
        # Lines without a header: scripts and people rely on this form.
        lines_instead_of_table=tuple(((line, None),) for each in summary for line in _wrap_action(str(each), width)),
        remarks=(*notes, f"digest: {digest}") if rows else tuple(notes),
    )


def format_plan_steps(plan: ChangePlan, host: str = "") -> list[str]:
    return [f"step {number}{f' on {host}' if host else ''}: {text}" for number, text in enumerate(plan.steps, 1)]


def qualify_actions(actions: Iterable[PlanAction], host: str) -> tuple[PlanAction, ...]:
    """Append the host, if it has a name, to each subject: `Worker/1@a2`."""
    return tuple(replace(action, subject=append_host_to_member_name(action.subject, host)) for action in actions)


def _wrap_action(text: str, width: int | None) -> list[str]:
    if width is None:
        return [text]
    return wrap(escape_unprintable(text), width, subsequent_indent=_CONTINUATION_INDENT, break_on_hyphens=False)


def describe_empty_plan(file: str, unfinished_actions: tuple[PlanAction, ...]) -> str:
    if unfinished_actions:
        return f"{file}: the cluster has it, and is still carrying it out"
    return f"{file}: nothing would change"


def build_action_documents(plans: Mapping[str, ChangePlan]) -> list[PlanActionDocument]:
    return [
        build_document(PlanActionDocument, action, host=host) for host, plan in plans.items() for action in plan.actions
    ]
