"""Faults in the verbs of the command line: what they do, when they end, with which code, and what they print where."""

from __future__ import annotations

from repo.mutants.planting import Fault

_COMMANDING = ("tests/scenarios/test_commands.py",)
_APPLYING = ("tests/scenarios/test_apply.py",)
_RECORDS = ("tests/unit/adapters/records/test_cluster_events.py",)
_DETACHING = ("tests/unit/cli/commands/test_detaching.py",)
_PLANS = ("tests/unit/core/changes/test_plan.py", "tests/unit/core/changes/test_differences.py")

FAULTS_OF_COMMANDS = (
    Fault(
        name="commands: a selector that names nobody is passed over",
        file="operations/actions/members.py",
        old="if chosen.unknown_selectors:",
        new="if chosen.unknown_selectors and not chosen.members:",
        tests=_COMMANDING,
    ),
    Fault(
        name="commands: a member that was given up is no failure beside others that serve",
        file="operations/waiting/outcome.py",
        old="if _is_any_goal_in_state(states, GoalProgress.FAILED):",
        new="if not _is_any_goal_in_state(states, GoalProgress.REACHED):",
        tests=_COMMANDING,
    ),
    Fault(
        name="commands: a rolling restart is waited for as long as any other",
        file="cli/commands/control.py",
        old="limit_s = timeout_s if rolling else _apply_default_wait_timeout(timeout_s)",
        new="limit_s = _apply_default_wait_timeout(timeout_s)",
        tests=_COMMANDING,
    ),
    Fault(
        name="commands: the end of the time is a failure like any other",
        file="cli/terminal/following.py",
        old="raise click.exceptions.Exit(ExitCode.TIMED_OUT)",
        new="raise click.exceptions.Exit(ExitCode.FAILED)",
        tests=_COMMANDING,
    ),
    Fault(
        name="commands: Ctrl+C looks like success",
        file="cli/terminal/following.py",
        old="        raise click.exceptions.Exit(ExitCode.INTERRUPTED) from None\n",
        new="",
        tests=_COMMANDING,
    ),
    Fault(
        name="commands: a goal that has been reached is reported again and again",
        file="cli/terminal/following.py",
        old="                reported.add(each.goal.name)\n",
        new="",
        tests=_COMMANDING,
    ),
    Fault(
        name="scale: talk is mixed with data",
        file="cli/commands/scale.py",
        old='` does that",\n        err=True,\n',
        new='` does that",\n',
        tests=_COMMANDING,
    ),
    Fault(
        name="scale: waits although it is not to",
        file="cli/commands/scale.py",
        old=': requested")\n        return\n',
        new=': requested")\n',
        tests=_COMMANDING,
    ),
    Fault(
        name="wait: a root that is being replaced is the end of the cluster",
        file="cli/commands/wait.py",
        old="            if cluster is None and (outcome is WantedState.STOPPED or left_s <= 0):",
        new="            if outcome is WantedState.STOPPED or left_s <= 0:",
        tests=_COMMANDING,
    ),
    Fault(
        name="apply: goes on unasked where there is no terminal",
        file="cli/commands/host_by_host.py",
        old=("if not (options.skips_confirmation or options.digest) and any(plan.actions for plan in plans.values()):"),
        new=(
            "if (\n"
            "        not (options.skips_confirmation or options.digest)\n"
            "        and sys.stdin.isatty()\n"
            "        and any(plan.actions for plan in plans.values())\n"
            "    ):"
        ),
        tests=_APPLYING,
    ),
    Fault(
        name="apply: goes on after a no",
        file="cli/commands/host_by_host.py",
        old='        click.echo("nothing was done", err=True)\n        raise click.exceptions.Exit(ExitCode.FAILED)\n',
        new='        click.echo("nothing was done", err=True)\n',
        tests=_APPLYING,
    ),
    Fault(
        name="plan: a plan that cannot be carried out looks like one that changes nothing",
        file="cli/commands/plan.py",
        old="        if reply.plan.refusal is not None:\n",
        new="        if reply.plan.refusal is not None and reply.plan.actions:\n",
        tests=_APPLYING,
    ),
    Fault(
        name="plan: a secret in the arguments is shown",
        file="core/changes/differences.py",
        old='yield path, *mask_secrets_in_change(before or "", after or "")',
        new='yield path, before or "", after or ""',
        tests=_PLANS,
    ),
    Fault(
        name="plan: the second of two passwords in a command line is shown",
        file="core/secrets/configuration_masking.py",
        old="return _mask_url_password(word[: found.end()], hide) + hide(word[found.end() :])",
        new="return word[: found.end()] + hide(word[found.end() :])",
        tests=("tests/unit/core/secrets/test_secrets.py",),
    ),
    Fault(
        name="secrets: a secret inside a longer one is masked first, and the rest shows",
        file="core/secrets/masking.py",
        old="visible_from = max(visible_from, end)",
        new="visible_from = end",
        tests=("tests/unit/core/secrets/test_masking.py",),
    ),
    Fault(
        name="plan: new values of an agent without members here are no change, and never take effect",
        file="core/changes/plan.py",
        old="    if not replaced:\n",
        new="    if not replaced and actions:\n",
        tests=_PLANS,
    ),
    Fault(
        name="plan: members with different changes share a line",
        file="core/changes/plan.py",
        old="action.verb, action.detail, action.effect)",
        new='action.verb, "", "")',
        tests=_PLANS,
    ),
    Fault(
        name="events: no more than fifty, however long ago is asked for",
        file="cli/commands/events.py",
        old="if count is None and not period:",
        new="if count is None:",
        tests=_RECORDS,
    ),
    Fault(
        name="logs: all is no more than the last lines",
        file="cli/commands/logs.py",
        old="count = None",
        new="count = DEFAULT_LINE_COUNT",
        tests=_RECORDS,
    ),
    Fault(
        name="detach: why a cluster did not come up is lost from the exit code",
        file="cli/commands/detach.py",
        old="    return code if code > 0 else ExitCode.FAILED\n",
        new="    return ExitCode.FAILED\n",
        tests=_DETACHING,
    ),
    Fault(
        name="health: a server that knows nothing of the service is well",
        file="cli/commands/health.py",
        old="    HealthCheckStatus.UNKNOWN: ExitCode.NOT_HEALTHY,\n",
        new="    HealthCheckStatus.UNKNOWN: ExitCode.OK,\n",
        tests=("tests/unit/cli/commands/test_health_command.py",),
    ),
    Fault(
        name="discover: that nobody serves it looks like success",
        file="cli/commands/discover.py",
        old="return ExitCode.OK if output.print_or_watch_listing(build_listing).rows else ExitCode.CONFLICT",
        new="output.print_or_watch_listing(build_listing)\n    return ExitCode.OK",
        tests=("tests/unit/cli/commands/test_discover_command.py",),
    ),
)
