"""`quaestor completion`: the script with which a shell completes commands, options, members and services."""

from __future__ import annotations

import click
from click.shell_completion import get_completion_class

from quaestor_actors.errors import OperationError

SHELLS = ("bash", "zsh", "fish")
COMPLETION_VARIABLE = "_QUAESTOR_COMPLETE"
"""The environment variable by which click recognizes a shell that asks for completions."""


@click.command
@click.argument("shell", type=click.Choice(SHELLS))
@click.pass_context
def completion(context: click.Context, shell: str) -> None:
    """Print the completion script for SHELL. It completes commands, options, and names in the running cluster.

    \b
    bash: eval "$(quaestor completion bash)"                          in ~/.bashrc
    zsh:  eval "$(quaestor completion zsh)"                           in ~/.zshrc
    fish: quaestor completion fish > ~/.config/fish/completions/quaestor.fish

    Example: quaestor completion bash
    """  # noqa: D301 - \b keeps click from wrapping the text
    kind = get_completion_class(shell)
    if kind is None:
        raise OperationError(f"this version of click cannot complete in {shell}")
    script = kind(context.find_root().command, {}, "quaestor", COMPLETION_VARIABLE)
    # Not `source()`: for bash that would start a bash to check its version.
    click.echo(script.source_template % script.source_vars())
