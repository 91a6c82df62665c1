"""The options of every list: the verbs that have them, and their valid values."""

from __future__ import annotations

import click
import pytest
from testbed.command_line import quaestor

from quaestor_actors.cli.dispatch import quaestor as root
from quaestor_actors.cli.terminal.output_options import OutputFormatType
from quaestor_actors.operations.views.listing import OutputFormat

LISTS = ("status", "tree", "plan", "registry list", "discover", "health", "load")


def options_of(verb: str) -> set[str]:
    """Return the names of a verb's options."""
    command: click.Command | None = root
    for word in verb.split():
        assert isinstance(command, click.Group)
        command = command.get_command(click.Context(command), word)
    assert command is not None
    return {name for parameter in command.params for name in (*parameter.opts, *parameter.secondary_opts)}


@pytest.mark.parametrize("verb", LISTS)
def test__every_list__has_all_output_options(verb: str) -> None:
    assert {"-o", "--output", "-w", "--watch", "--interval", "--color"} <= options_of(verb)


def test__constant_lists__have_no_watch_option() -> None:
    assert {"-o", "--color"} <= options_of("version")
    assert "--watch" not in options_of("version")


def test__older_name_of_the_table__is_accepted_but_not_in_the_help() -> None:
    assert OutputFormatType(*OutputFormat).convert("text", None, None) is OutputFormat.TABLE
    assert quaestor("version", "-o", "text") == quaestor("version", "-o", "table") == quaestor("version")
    assert "text" not in quaestor("version", "--help").out


@pytest.mark.parametrize(
    "arguments", [("-o", "xml"), ("--interval", "0"), ("--interval", "nan"), ("--color", "sometimes")]
)
def test__invalid_values__are_wrong_usage(arguments: tuple[str, ...]) -> None:
    answer = quaestor("health", "localhost:1", *arguments)
    assert (answer.code, answer.out) == (2, "")


def test__colours__always__also_off_a_terminal() -> None:
    answer = quaestor("health", "localhost:1", "--timeout", "0.5", "--color", "always")
    assert "\x1b[31munreachable\x1b[0m" in answer.out
    assert "\x1b" not in quaestor("health", "localhost:1", "--timeout", "0.5").out
