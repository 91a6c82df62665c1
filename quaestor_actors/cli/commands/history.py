"""`quaestor history`: show the configurations that were in force, also while no cluster runs."""

from __future__ import annotations

from pathlib import Path

import click

from quaestor_actors.cli.options import cluster_option
from quaestor_actors.cli.terminal.output_options import Output, output_options
from quaestor_actors.core.changes.history import Entry, Past
from quaestor_actors.operations.queries.history import changed_since, entry_of, history_of
from quaestor_actors.operations.queries.records import choice_among
from quaestor_actors.operations.views.history import HistoryRow, entry_listing, history_listing
from quaestor_actors.operations.views.listing import ShownList


@click.command()
@click.argument("number", type=click.IntRange(min=1), required=False)
@click.argument("file", required=False)
@click.option("--files", "prints_file", is_flag=True, help="Print the file of configuration NUMBER exactly as it was.")
@cluster_option
@output_options
def history(number: int | None, file: str | None, name: str | None, output: Output, *, prints_file: bool) -> None:
    """Show the configurations that were in force: when, who applied them, the result, and what they changed.

    With NUMBER, the command shows one configuration and how its files differ from the last good ones before it. It
    masks values that may be secrets.

    With --files it prints the file itself, so `> quaestor.cluster.config.yml` restores it. If the configuration has
    several files, FILE selects one.

    Example: quaestor history 7
    """
    if file is not None and not prints_file:
        raise click.UsageError("--files prints a file, and only then FILE means something")
    if prints_file:
        if number is None:
            raise click.UsageError("--files needs the number of a configuration: quaestor history 7 --files")
        _, past = history_of(name)
        click.echo(_content(entry_of(past, number), file), nl=False)
        return

    def look() -> ShownList[HistoryRow]:
        directory, past = history_of(name)
        if number is None:
            choice = "" if name is not None else choice_among(directory)
            notes = (*_differences(past), *([choice] if choice else []))
            return history_listing(past, cluster=directory.name, notes=notes)
        entry = entry_of(past, number)
        width = output.screen().width
        return entry_listing(past, entry, _difference(past, entry), cluster=directory.name, width=width)

    output.show(look)


def _content(entry: Entry, name: str | None) -> bytes:
    files = {within: entry.configuration.files[path] for within, path in entry.configuration.by_name.items()}
    # Included files of several folders may have the same name.
    named = [each for each in files if name is not None and Path(each).name == Path(name).name]
    named = [each for each in named if f"/{name}".endswith(f"/{each}")] or named
    if name is None and len(files) == 1:
        return next(iter(files.values()))
    if name is None or not named:
        choices = " or ".join(f"`quaestor history {entry.number} --files {each}`" for each in files)
        what = "has several files" if name is None else f"has no file {Path(name).name}"
        raise click.UsageError(f"configuration {entry.number} {what}: say {choices}")
    return files[max(named, key=len)]


def _difference(past: Past, entry: Entry) -> tuple[str, ...]:
    former = None if entry.former is None else past.entry(entry.former)
    if former is None:
        return ()
    # Only one entry needs this, and it loads the validation library.
    from quaestor_actors.config.difference import difference

    return difference(former.configuration, entry.configuration)


def _differences(past: Past) -> tuple[str, ...]:
    """Return the remark on files that are others than those in force."""
    if past.in_force is None or not (changed := changed_since(past.in_force.configuration)):
        return ()
    return (f"not as in {past.in_force.number}, which is in force: {', '.join(changed)}",)
