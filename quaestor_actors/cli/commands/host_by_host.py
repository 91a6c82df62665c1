"""Taking a new configuration from host to host, until all have it or one has failed."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Mapping

import click

from quaestor_actors.cli.acting.rounds import Round, change_host, plans_of, verdict
from quaestor_actors.cli.advice import quaestor
from quaestor_actors.cli.asking.hosts import ask_status
from quaestor_actors.cli.drawing.changes import how_far, settling
from quaestor_actors.cli.drawing.plan import located
from quaestor_actors.cli.drawing.progress import Progress
from quaestor_actors.cli.exit_codes import ExitCode
from quaestor_actors.cli.goals.following import POLL_S, progress_on_stderr
from quaestor_actors.core.hosts.turns import next_host
from quaestor_actors.core.operator.plan import summed_up
from quaestor_actors.errors import NotRunningError, OperationError


def carry_out(this: Round, confirm: Callable[[], None] | None) -> None:
    """Show what will change on the hosts, and change one after the other.

    Args:
        this: the round.
        confirm: asks the user whether to go on, and raises an exception if not; None: do not ask.

    Raises:
        ConflictError: a host cannot use the configuration; nothing has changed.
        OperationError: a host has failed, and the ones after it have not changed; or a host was left out.
        click.exceptions.Exit: the time is over, or Ctrl+C.
    """
    for reason in this.left_out:
        click.echo(f"quaestor: left out: {reason}", err=True)
    plans = plans_of(this)
    for name, plan in plans.items():
        for action in located(summed_up(plan.actions), name):
            click.echo(str(action))
    if confirm is not None and any(plan.actions for plan in plans.values()):
        confirm()
    faults: dict[str, str] = {}
    progress = progress_on_stderr()
    try:
        while (host := next_host(this.order, faults)) is not None:
            faults[host] = _change(this, host, progress)
    except (KeyboardInterrupt, TimeoutError) as error:
        progress.clear()
        where = next(name for name in this.order if name not in faults)
        why, code = "", ExitCode.INTERRUPTED
        if isinstance(error, TimeoutError):
            why, code = f"after {this.timeout_s:g} s ", ExitCode.TIMED_OUT
        click.echo(f"quaestor: {why}{where} continues the change; {_rest(this.order, faults, where)}", err=True)
        raise click.exceptions.Exit(code) from None
    finally:
        progress.clear()
    if failed := next((name for name, fault in faults.items() if fault), None):
        raise OperationError(f"{failed} has failed: {faults[failed]}\n{_rest(this.order, faults, failed)}")
    if this.left_out:
        raise OperationError("not all hosts have the configuration; name those that were left out when they are back")


def _rest(order: tuple[str, ...], faults: Mapping[str, str], present: str) -> str:
    """Return, for people, the configurations of the hosts before and after the present one."""
    changed = [name for name in order if name in faults and name != present]
    unchanged = [name for name in order if name not in faults and name != present]
    parts = [f"{', '.join(unchanged)}: not changed"] if unchanged else []
    if changed:
        back = quaestor("rollback", "--hosts", ",".join(changed))
        parts.append(f"{', '.join(changed)}: changed; `{back}` restores the previous configuration")
    return "; ".join(parts) or "there is no other host"


def _change(this: Round, host: str, progress: Progress) -> str:
    """Change one host, and wait for the verdict; return why it has failed, or nothing.

    Raises:
        TimeoutError: there is no verdict in time.
    """
    number, refusal = change_host(this, host)
    if refusal:
        return refusal
    deadline = time.monotonic() + this.timeout_s
    while (left_s := deadline - time.monotonic()) > 0:
        # The roots may be replaced meanwhile.
        with contextlib.suppress(NotRunningError):
            view = ask_status(this.directory)[host]
            if (fault := verdict(view, number)) is not None:
                progress.clear()
                if not fault:
                    click.echo(f"{host}: configuration {number} is in force")
                return fault
            agents = view.tree.agents if view.is_current and view.tree is not None else ()
            doing = how_far(agents) or view.reason or "on trial"
            progress.show(f"{host}: {doing}", left_s=left_s, next_step=settling(agents, time.time()))
        time.sleep(min(POLL_S, left_s))
    raise TimeoutError
