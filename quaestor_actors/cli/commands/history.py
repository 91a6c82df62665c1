"""`quaestor history`: show the configurations that were in force, even if the cluster is not running."""

from __future__ import annotations

from pathlib import Path

import click

from quaestor_actors.cli.options import cluster_option
from quaestor_actors.cli.terminal.output_options import OutputOptions, add_output_options
from quaestor_actors.core.changes.history import ConfigurationHistory, HistoryEntry
from quaestor_actors.operations.queries.history import list_changed_files, load_history, require_entry
from quaestor_actors.operations.queries.records import explain_choice
from quaestor_actors.operations.views.history import HistoryRow, build_entry_listing, build_history_listing
from quaestor_actors.operations.views.listing import OutputListing


@click.command()
@click.argument("number", type=click.IntRange(min=1), required=False)
@click.argument("file", required=False)
@click.option("--files", "prints_file", is_flag=True, help="Print the file of configuration NUMBER exactly as it was.")
# The API runs this command for the difference of the files.
@click.option("--api-host", hidden=True)
@cluster_option
@add_output_options
def history(
    number: int | None,
    file: str | None,
    name: str | None,
    output: OutputOptions,
    *,
    prints_file: bool,
    api_host: str | None,
) -> None:
    """Show the configurations that were in force: when, who applied them, the result, and what they changed.

    With NUMBER, the command shows one configuration and how its files differ from the last good ones before it. It
    masks values that may be secrets.

    With --files it prints the file itself, so `> quaestor.cluster.config.yml` restores it. If the configuration has
    several files, FILE selects one.

    Example: quaestor history 7
    """
    if file is not None and not prints_file:
        raise click.UsageError("FILE needs --files: quaestor history NUMBER --files FILE")
    if prints_file:
        if number is None:
            raise click.UsageError("--files needs the number of a configuration: quaestor history 7 --files")
        _, past = load_history(name)
        click.echo(_select_file(require_entry(past, number), file), nl=False)
        return

    def build_listing() -> OutputListing[HistoryRow]:
        directory, past = load_history(name) if api_host is None else _fetch_history(name, api_host, number)
        if number is None:
            choice = "" if name is not None else explain_choice(directory)
            remarks = (*_describe_changed_files(past), *([choice] if choice else []))
            return build_history_listing(past, cluster=directory.name, remarks=remarks)
        entry = require_entry(past, number)
        width = output.measure_screen().width
        return build_entry_listing(past, entry, _diff_with_former(past, entry), cluster=directory.name, width=width)

    output.show(build_listing)


def _fetch_history(name: str | None, host: str, number: int | None) -> tuple[Path, ConfigurationHistory]:
    # Only this needs the transport.
    from quaestor_actors.operations.queries.history_of_hosts import fetch_history
    from quaestor_actors.operations.queries.hosts import find_running_cluster

    cluster = find_running_cluster(name)
    return cluster.directory, fetch_history(cluster, host, number)


def _select_file(entry: HistoryEntry, name: str | None) -> bytes:
    files = {within: entry.configuration.files[path] for within, path in entry.configuration.paths_by_name.items()}
    # Included files of several directories may have the same name.
    named = [each for each in files if name is not None and Path(each).name == Path(name).name]
    named = [each for each in named if f"/{name}".endswith(f"/{each}")] or named
    if name is None and len(files) == 1:
        return next(iter(files.values()))
    if name is None or not named:
        choices = " or ".join(f"`quaestor history {entry.number} --files {each}`" for each in files)
        what = "has several files" if name is None else f"has no file {Path(name).name}"
        raise click.UsageError(f"configuration {entry.number} {what}: say {choices}")
    return files[max(named, key=len)]


def _diff_with_former(past: ConfigurationHistory, entry: HistoryEntry) -> tuple[str, ...]:
    previous = None if entry.former is None else past.find_entry(entry.former)
    if previous is None:
        return ()
    # Only one entry needs this, and it loads the validation library.
    from quaestor_actors.config.difference import diff_configurations

    return diff_configurations(previous.configuration, entry.configuration)


def _describe_changed_files(past: ConfigurationHistory) -> tuple[str, ...]:
    if past.entry_in_force is None or not (changed := list_changed_files(past.entry_in_force.configuration)):
        return ()
    return (f"not as in {past.entry_in_force.number}, which is in force: {', '.join(changed)}",)
