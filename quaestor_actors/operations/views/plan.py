"""The plan of a new configuration as a list: pure functions."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from textwrap import wrap
from typing import Any

from quaestor_actors.actors.messages.view import MemberView, TreeView
from quaestor_actors.core.changes.confirmation import digest_plan, join_digests
from quaestor_actors.core.changes.plan import Action, Plan, summed_up
from quaestor_actors.core.hosts.selector import on_host
from quaestor_actors.operations.views.listing import SCHEMA_VERSION, Column, ShownList, document_of
from quaestor_actors.operations.views.status import members_in_order
from quaestor_actors.operations.views.text import printable, words

_COLUMNS: tuple[Column[Action], ...] = (
    Column(title="ACTION", text=lambda one: one.verb),
    Column(title="SUBJECT", text=lambda one: one.subject),
    Column(title="WHY", text=lambda one: one.detail, takes_rest=True),
)

_INDENT = " " * 9
"""The subject begins there."""

_UNDER_WAY = {"pending": "start", "starting": "start", "draining": "stop", "stopping": "stop"}
"""The action under way with a member, by the member's state."""


def under_way(tree: TreeView) -> tuple[Action, ...]:
    """Return the actions that a cluster has not finished yet, or not begun, for the configuration in force."""
    to_replace = {name for agent in tree.agents for name in agent.to_replace}
    return tuple(
        Action(subject=one.member, verb="replace", detail=_how_far(one))
        if one.member in to_replace
        else Action(subject=one.member, verb=_UNDER_WAY[one.state], detail=_how_far(one))
        for one in members_in_order(tree)
        if one.member in to_replace or one.state in _UNDER_WAY
    )


def _how_far(one: MemberView) -> str:
    if one.state in _UNDER_WAY:
        return f"under way: {words(one.state)}: {one.reason}"
    return "not begun, as it is not its turn yet"


def plan_listing(
    plan: Plan,
    *,
    cluster: str,
    file: str,
    remarks: tuple[str, ...] = (),
    doing: tuple[Action, ...] = (),
    width: int | None = None,
    host: str = "",
) -> ShownList[Action]:
    """Return a plan that can be carried out.

    Args:
        plan: the changes.
        cluster: its name.
        file: the new configuration.
        remarks: on the new configuration.
        doing: actions for the configuration in force that are not finished.
        width: of the terminal, in which long lines go on below; None: they stay one line.
        host: the host that would make the changes, if there are several to show.
    """
    rows = located((*plan.actions, *doing), host)
    place = {"host": host} if host else {}
    notes = list_steps(plan, host) if plan.actions else [unchanged(file, doing)]
    if plan.actions and not host:
        notes.append(f"digest: {digest_plan(plan)}")
    return ShownList(
        columns=_COLUMNS,
        rows=rows,
        document={
            "schemaVersion": SCHEMA_VERSION,
            "cluster": cluster,
            "actions": [{**_document(action), **place, **_details(action)} for action in plan.actions],
            "steps": [{"step": number, "text": text, **place} for number, text in enumerate(plan.steps, 1)],
            "digest": digest_plan(plan),
            "under_way": [_document(action) for action in doing],
        },
        # Lines without a header: scripts and people rely on this form.
        drawing=tuple(
            ((line, None),)
            for action in located((*summed_up(plan.actions), *summed_up(doing)), host)
            for line in _lines(str(action), width)
        ),
        notes=(*remarks, *notes),
    )


def listing_of_hosts(plans: Mapping[str, Plan], *, cluster: str, width: int | None = None) -> ShownList[Action]:
    """Return the plans of several hosts as one list; the arguments are those of `plan_listing`."""
    each = [plan_listing(plan, cluster=cluster, file=host, width=width, host=host) for host, plan in plans.items()]
    documents = [document_of(one) for one in each]
    digest = join_digests(plans.values())
    has_actions = any(plan.actions for plan in plans.values())
    return replace(
        each[0],
        rows=tuple(row for one in each for row in one.rows),
        document={
            **documents[0],
            **{name: [entry for one in documents for entry in one[name]] for name in ("actions", "steps")},
            "digest": digest,
        },
        drawing=tuple(line for one in each for line in one.drawing or ()),
        notes=(*(note for one in each for note in one.notes), *((f"digest: {digest}",) if has_actions else ())),
    )


def list_steps(plan: Plan, host: str = "") -> list[str]:
    """Return a line for each step of a plan, in their order."""
    return [f"step {number}{f' on {host}' if host else ''}: {text}" for number, text in enumerate(plan.steps, 1)]


def located(actions: Iterable[Action], host: str) -> tuple[Action, ...]:
    """Return actions whose subjects have their host, as in `Worker/1@a2`; without a host they stay as they are."""
    return tuple(replace(action, subject=on_host(action.subject, host)) for action in actions)


def _lines(text: str, width: int | None) -> list[str]:
    if width is None:
        return [text]
    return wrap(printable(text), width, subsequent_indent=_INDENT, break_on_hyphens=False)


def unchanged(file: str, doing: tuple[Action, ...]) -> str:
    """Return the remark on a configuration that is in force: whether the cluster has finished all actions for it."""
    if doing:
        return f"{file}: the cluster has it, and is still carrying it out"
    return f"{file}: nothing would change"


def _document(action: Action) -> dict[str, Any]:
    return {"action": action.verb, "subject": action.subject, "reason": action.detail}


def _details(action: Action) -> dict[str, Any]:
    return {
        "changes": [{"key": key, "before": before, "after": after} for key, before, after in action.changes],
        "step": action.step,
        "effect": action.effect,
        "has_gap": action.has_gap,
    }
