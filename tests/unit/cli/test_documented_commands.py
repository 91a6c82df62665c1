"""The table of docs/reference/commands.md follows from the commands.

The page decides only where each command links to. QUAESTOR_REWRITE_GOLDEN=1 rewrites the rows.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

import click
from support.golden import expect_golden
from testbed.cluster import ROOT

from quaestor_actors.cli.dispatch import COMMANDS
from quaestor_actors.cli.dispatch import quaestor as root

REFERENCE = ROOT / "docs" / "reference" / "commands.md"
HEADER = "| command | effect |\n|---|---|\n"


def list_commands() -> Iterator[tuple[str, click.Command, str]]:
    """Yield the name, the command and the summary of each command and subcommand."""
    for name, declaration in COMMANDS.items():
        command = root.get_command(click.Context(root), name)
        assert command is not None
        if not isinstance(command, click.Group) or command.invoke_without_command:
            yield name, command, declaration.summary
        for word, below in getattr(command, "commands", {}).items():
            yield f"{name} {word}", below, below.get_short_help_str(limit=120)


def format_usage(name: str, command: click.Command) -> str:
    """Return a command's name and arguments as in its help, for the cell of a table."""
    # click keeps the help option of the first context that asks for it.
    context = click.Context(command, **root.context_settings)
    pieces = command.collect_usage_pieces(context)
    arguments = [piece for piece in pieces if piece not in {"[OPTIONS]", "[COMMAND]", ""}]
    return " ".join([name, *arguments]).replace("|", r"\|")


def test__reference__has_every_command() -> None:
    before, _, rest = REFERENCE.read_text(encoding="utf-8").partition(HEADER)
    table, _, after = rest.partition("\n\n")
    links = dict(re.findall(r"(?m)^\| \[`([a-z-]+(?: [a-z][a-z-]+)?)[^`]*`\]\((\S+)\) \|", table))
    rows = []
    for name, command, summary in list_commands():
        usage = f"`{format_usage(name, command)}`"
        rows.append(f"| {f'[{usage}]({links[name]})' if name in links else usage} | {summary} |\n")
    expect_golden(REFERENCE, f"{before}{HEADER}{''.join(rows)}\n{after}".removesuffix("\n"))
