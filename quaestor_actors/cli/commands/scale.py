"""`quaestor scale`: change the number of members of a running agent."""

from __future__ import annotations

from typing import Any

import click

from quaestor_actors.cli.commands.control import add_wait_options
from quaestor_actors.cli.options import cluster_option
from quaestor_actors.cli.shell_completion import complete_agent_names
from quaestor_actors.cli.terminal.following import DEFAULT_WAIT_TIMEOUT_S, wait_for_change
from quaestor_actors.core.hosts.selector import append_host_to_member_name
from quaestor_actors.core.states import DisplayState, PlanActionKind
from quaestor_actors.operations.actions.scaling import ScalingRefusedError, scale_agent
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.hosts import find_running_cluster
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.operations.views.text import format_state
from quaestor_actors.operations.waiting.goals import GoalCheckResult, WantedState


class _MemberCount(click.IntRange):
    """Refuses `+1`, which could be meant as one more, but would leave one member."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        if str(value).startswith("+"):
            self.fail(f"{value!r} is not valid; write the new total number of members", param, ctx)
        return int(super().convert(value, param, ctx))


@click.command()
@click.argument("agent", shell_complete=complete_agent_names)
@click.argument("count", type=_MemberCount(min=0), metavar="N")
@add_wait_options
@cluster_option
def scale(agent: str, count: int, name: str | None, *, no_wait: bool, timeout_s: float | None) -> None:
    """Change the number of members of a running agent. The configuration file does not change.

    The number holds until the cluster reads its configuration again or restarts. Members with the highest numbers stop
    first. The command waits until the new members are serving and the removed members are gone. The default timeout is
    60 seconds.

    The command scales the agent on this host unless you name another (Worker@a3).

    Example: quaestor scale Worker 6
    """
    cluster = find_running_cluster(name)
    try:
        scaled = scale_agent(cluster, agent, count)
    except ScalingRefusedError as error:
        emit_remark(str(error))
        raise click.exceptions.Exit(ExitCode.USAGE) from error
    if not scaled.actions:
        click.echo(f"{scaled.agent} has {_count_members(count)} already", err=True)
        return
    click.echo(
        f"{scaled.agent} has {_count_members(count)} until the configuration is read again; "
        f"`{format_advised_command('apply')}` does that",
        err=True,
    )
    if no_wait:
        for action in scaled.actions:
            click.echo(f"{action.verb} {append_host_to_member_name(action.subject, scaled.host)}: requested")
        return
    limit_s = DEFAULT_WAIT_TIMEOUT_S if timeout_s is None else timeout_s
    wait_for_change(scaled.change, cluster, limit_s, print_member_change)


def print_member_change(state: GoalCheckResult) -> None:
    actions = {WantedState.GONE: PlanActionKind.STOP, WantedState.RESTARTED: PlanActionKind.REPLACE}
    is_gone = state.state == DisplayState.NOT_THERE
    action = PlanActionKind.STOP if is_gone else actions.get(state.goal.outcome, PlanActionKind.START)
    click.echo(f"{action} {state.goal.name}: {DisplayState.GONE if is_gone else format_state(state.state)}")


def _count_members(count: int) -> str:
    return "1 member" if count == 1 else f"{count} members"
