"""`quaestor exec`: run a console or a one-off command with the settings of an agent."""

from __future__ import annotations

from pathlib import Path

import click

from quaestor_actors.cli.options import cluster_option, declare_config_directory_option
from quaestor_actors.cli.shell_completion import complete_local_names
from quaestor_actors.operations.actions.one_off_command import find_settings, run_as_member


class _CommandAfterDashes(click.Command):
    """A command whose program must follow `--`. Otherwise `exec Web sh -c ...` would give the `-c` to quaestor."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        has_dashes = "--" in args
        after = args[args.index("--") + 1 :] if has_dashes else []
        left = super().parse_args(ctx, args)
        if not ctx.resilient_parsing and list(ctx.params["words"]) != after:
            ctx.fail("write one agent, then `--`, then the command, such as `quaestor exec Web -- sh`")
        return left


@click.command(name="exec", cls=_CommandAfterDashes)
@click.argument("selector", metavar="AGENT", shell_complete=complete_local_names)
@click.argument("words", nargs=-1, required=True, metavar="-- COMMAND...")
@cluster_option
@declare_config_directory_option(
    "config_directory",
    type=click.Path(path_type=Path),
    help="Directory of the cluster's files, which are read if it does not run. Default: the current directory.",
)
def execute(selector: str, words: tuple[str, ...], name: str | None, config_directory: Path | None) -> None:
    """Run a command on this host with an agent's user, directory, limits, variables and secrets.

    The command gets your terminal, and its exit code is that of quaestor: 127 if it is not found, and 126 if it cannot
    be started. It is no member, so the cluster neither watches nor stops it.

    AGENT may be a job, or be stopped. Name a member (Web/2) for its {Port} and other placeholders, which work in the
    command too. The default is the first member.

    Example: quaestor exec Web -- python manage.py shell
    """
    run_as_member(find_settings(selector, cluster=name, config_directory=config_directory), words)
