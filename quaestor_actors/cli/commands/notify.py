"""`quaestor notify`: who hears of incidents, what they know, and whether messages reach them."""

from __future__ import annotations

import os
import platform
import select
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import click

from quaestor_actors.adapters.alerts.outcome import Outcome
from quaestor_actors.adapters.records import alert_file, runtime_directory
from quaestor_actors.cli.options import config_option, host_option
from quaestor_actors.cli.terminal.output_options import Output, output_options_of_constants
from quaestor_actors.core.hosts.selector import named
from quaestor_actors.core.spec import ClusterSpec, ReceiverSpec
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.configuration import Reader, as_launched, read_leading
from quaestor_actors.operations.views.listing import SCHEMA_VERSION, Colour, Column, ShownList, Tier
from quaestor_actors.operations.views.text import NOTHING


@dataclass(frozen=True, slots=True, kw_only=True)
class NotifyRow:
    """A receiver."""

    name: str
    way: str
    """`program`, `webhook` or `mail`."""
    incidents: tuple[str, ...]
    """The open ones of which it knows."""
    unsent: int
    """How many messages wait for it."""
    problem: str
    """Why the last try to send one of them was in vain; empty: there was none."""
    trial: Outcome | None
    """The outcome of a trial message; None: there was none."""

    @property
    def trouble(self) -> str:
        """The problem of the trial message, or of the last one that has not arrived."""
        return self.problem if self.trial is None else self.trial.problem or self.trial.remark


def _has_failed(one: NotifyRow) -> bool:
    return one.trial is not None and bool(one.trial.problem)


_COLUMNS: tuple[Column[NotifyRow], ...] = (
    Column(title="RECEIVER", text=lambda one: one.name),
    Column(title="BY", text=lambda one: one.way, tier=Tier.CONDENSED),
    Column(
        title="TRIAL",
        text=lambda one: "failed" if _has_failed(one) else "arrived",
        colour=lambda one: Colour.RED if _has_failed(one) else Colour.GREEN,
        is_telling=lambda one: one.trial is not None,
    ),
    Column(title="UNSENT", text=lambda one: str(one.unsent)),
    Column(
        title="OPEN INCIDENTS", text=lambda one: named(one.incidents) if one.incidents else NOTHING, tier=Tier.CONDENSED
    ),
    Column(
        title="PROBLEM",
        text=lambda one: one.trouble or NOTHING,
        takes_rest=True,
        is_telling=lambda one: bool(one.trouble),
    ),
)


@click.command
@click.option("--test", "is_test", is_flag=True, help="Send a test message to each receiver.")
@config_option
@host_option
@output_options_of_constants
def notify(config_directory: Path | None, host: str | None, output: Output, *, is_test: bool) -> int:
    """Show the receivers of incidents: which open incidents each knows of, and how many messages are waiting.

    With --test, the command sends each receiver a test message. The TRIAL column shows whether it arrived. The command
    exits with 1 if a message did not arrive.

    Example: quaestor notify --test
    """
    shown = output.show(lambda: _look(config_directory, host, is_test=is_test))
    return ExitCode.FAILED if any(map(_has_failed, shown.rows)) else ExitCode.OK


def _look(directory: Path | None, host: str | None, *, is_test: bool) -> ShownList[NotifyRow]:
    spec = Reader(partial(as_launched, partial(read_leading, host=host)), directory).result(may_lack=True).spec
    logs = runtime_directory.logs_of(os.environ, runtime_directory.base_directory(os.environ) / spec.name)
    known = alert_file.load(logs)
    trials = dict(_try_out(spec)) if is_test else {}
    return notify_listing([_row(receiver, known, trials.get(receiver.name)) for receiver in spec.notify])


def _row(receiver: ReceiverSpec, known: alert_file.Remembered, trial: Outcome | None) -> NotifyRow:
    letters = known.letters.get(receiver.name, ())
    return NotifyRow(
        name=receiver.name,
        way=_way(receiver),
        incidents=tuple(each for one in known.incidents.get(receiver.name, ()) for each in one.subjects),
        unsent=len(letters),
        problem=next((each.problem for each in reversed(letters) if each.problem), ""),
        trial=trial,
    )


def _way(receiver: ReceiverSpec) -> str:
    if receiver.webhook is not None:
        return "webhook"
    return "program" if receiver.mail is None else "mail"


def _try_out(spec: ClusterSpec) -> Iterator[tuple[str, Outcome]]:
    """Send all receivers a trial message at the same time; yield what became of each."""
    # Nothing else needs them.
    from quaestor_actors.adapters.alerts.sending import DEADLINE_S, Sending
    from quaestor_actors.core.alerts.message import trial

    message = trial(cluster=spec.name, host=spec.host or platform.node(), at=time.time())
    begun = {receiver.name: Sending(receiver, message) for receiver in spec.notify}
    deadline = time.monotonic() + DEADLINE_S
    for name, sending in begun.items():
        select.select([sending.pidfd], [], [], max(0.0, deadline - time.monotonic()))
        yield name, sending.end()


def notify_listing(rows: list[NotifyRow]) -> ShownList[NotifyRow]:
    """Return the receivers, in the order of the configuration."""
    return ShownList(
        columns=_COLUMNS,
        rows=rows,
        document={
            "schemaVersion": SCHEMA_VERSION,
            "receivers": [
                {
                    "name": one.name,
                    "by": one.way,
                    "unsent": one.unsent,
                    "problem": one.problem,
                    "incidents": list(one.incidents),
                    "trial": None if one.trial is None else {"arrived": not one.trial.problem, "problem": one.trouble},
                }
                for one in rows
            ],
        },
        notes=() if rows else ("nobody hears of incidents; `notify` in clusterConfig names them: docs/alerts.md",),
    )
