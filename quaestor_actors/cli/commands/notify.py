"""`quaestor notify`: show the receivers of alerts and their open incidents, or send them a test message."""

from __future__ import annotations

import os
import platform
import select
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from quaestor_actors.adapters.records import alert_file, runtime_directory, silence_file
from quaestor_actors.cli.options import add_config_and_cluster_options, host_option
from quaestor_actors.cli.terminal.output_options import OutputOptions, add_static_output_options
from quaestor_actors.core.alerts.delivery import DeliveryOutcome
from quaestor_actors.core.alerts.silences import SilenceView, list_silences_in_force
from quaestor_actors.core.hosts.selector import format_member_list
from quaestor_actors.core.spec import ClusterSpec, ReceiverSpec
from quaestor_actors.errors import OperationError
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.configuration import read_for_command
from quaestor_actors.operations.views.command_documents import NotifyCommandDocument
from quaestor_actors.operations.views.fields import build_document
from quaestor_actors.operations.views.listing import Colour, Column, OutputListing, Tier
from quaestor_actors.operations.views.silences import format_silence_lines
from quaestor_actors.operations.views.text import MISSING
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.core.alerts.message import AlertMessage


@dataclass(frozen=True, slots=True, kw_only=True)
class NotifyRow:
    name: str
    channel: str
    """`program`, `webhook` or `mail`."""
    incidents: tuple[str, ...]
    """The open incidents that the receiver has been notified of."""
    unsent_count: int
    delivery_error: str
    """The error of the last failed attempt to send a waiting message, or an empty string if none failed."""
    test_outcome: DeliveryOutcome | None
    """None if no test message was sent."""

    @property
    def problem_text(self) -> str:
        return (
            self.delivery_error if self.test_outcome is None else self.test_outcome.problem or self.test_outcome.remark
        )


def _has_failed(one: NotifyRow) -> bool:
    return one.test_outcome is not None and bool(one.test_outcome.problem)


_COLUMNS: tuple[Column[NotifyRow], ...] = (
    Column(title="RECEIVER", text=lambda one: one.name),
    Column(title="BY", text=lambda one: one.channel, tier=Tier.CONDENSED),
    Column(
        title="TRIAL",
        text=lambda one: "failed" if _has_failed(one) else "arrived",
        colour=lambda one: Colour.RED if _has_failed(one) else Colour.GREEN,
        has_content=lambda one: one.test_outcome is not None,
    ),
    Column(title="UNSENT", text=lambda one: str(one.unsent_count)),
    Column(
        title="OPEN INCIDENTS",
        text=lambda one: format_member_list(one.incidents) if one.incidents else MISSING,
        tier=Tier.CONDENSED,
    ),
    Column(
        title="PROBLEM",
        text=lambda one: one.problem_text or MISSING,
        is_flexible=True,
        has_content=lambda one: bool(one.problem_text),
    ),
)


@click.command
@click.option("--test", "is_test", is_flag=True, help="Send a test message to each receiver.")
@add_config_and_cluster_options
@host_option
@add_static_output_options
def notify(config_directory: Path | None, host: str | None, output: OutputOptions, *, is_test: bool) -> int:
    """Show the receivers of incidents: which open incidents each knows of, and how many messages are waiting.

    With --test, the command sends each receiver a test message, and then one that ends the test's incident. The TRIAL
    column shows whether they arrived. The command exits with 1 if a message did not arrive.

    Example: quaestor notify --test
    """
    listing = output.show(lambda: _inspect_receivers(config_directory, host, is_test=is_test))
    return ExitCode.FAILED if any(map(_has_failed, listing.rows)) else ExitCode.OK


def _inspect_receivers(directory: Path | None, host: str | None, *, is_test: bool) -> OutputListing[NotifyRow]:
    spec = read_for_command(directory, host=host, allow_missing=True).spec
    logs = runtime_directory.find_log_directory(
        os.environ, runtime_directory.find_runtime_base_directory(os.environ) / spec.name
    )
    known = alert_file.load_alerts(logs)
    trials = _send_tests(spec) if is_test else {}
    rows = [_build_row(receiver, known, trials.get(receiver.name)) for receiver in spec.notify]
    listing = build_notify_listing(rows, _read_silences(logs), time.time())
    return replace(listing, remarks=(*listing.remarks, *_describe_differences(spec, known)))


def _describe_differences(spec: ClusterSpec, known: alert_file.SavedAlerts) -> Iterator[str]:
    """Yield how the files' receivers differ from the cluster's, as before `apply`, or after a rollback."""
    listed = {receiver.name for receiver in spec.notify}
    for name in sorted(listed - known.receivers.keys()):
        yield f"the cluster has no record of {name} yet; it gets alerts only when these files are in force"
    for name in sorted(known.receivers.keys() - listed):
        if subjects := _list_incidents(known, name):
            yield f"{name} is not in the files, and has open incidents: {format_member_list(subjects)}"


def _list_incidents(known: alert_file.SavedAlerts, receiver: str) -> tuple[str, ...]:
    return tuple(each for one in known.get_receiver(receiver).incidents for each in one.reported_stages)


def _read_silences(logs: Path) -> tuple[SilenceView, ...]:
    """Return the silences in force. They are stored, so the cluster need not run."""
    try:
        return list_silences_in_force(silence_file.load_silences(logs), at=time.time())
    except OSError as error:
        raise OperationError(f"cannot read {logs / silence_file.SILENCE_FILE_NAME}: {error.strerror}") from error
    except ValueError as error:
        raise OperationError(f"{error}; remove it, and set the silences again") from error


def _build_row(
    receiver: ReceiverSpec, known: alert_file.SavedAlerts, test_outcome: DeliveryOutcome | None
) -> NotifyRow:
    pending = known.get_receiver(receiver.name).notifications
    return NotifyRow(
        name=receiver.name,
        channel=_get_channel(receiver),
        incidents=_list_incidents(known, receiver.name),
        unsent_count=len(pending),
        delivery_error=next((each.last_error for each in reversed(pending) if each.last_error), ""),
        test_outcome=test_outcome,
    )


def _get_channel(receiver: ReceiverSpec) -> str:
    if receiver.webhook is not None:
        return "webhook"
    return "program" if receiver.mail is None else "mail"


def _send_tests(spec: ClusterSpec) -> dict[str, DeliveryOutcome]:
    """Open an incident at each receiver, end it again, and return the outcomes by receiver."""
    # Only a test needs these modules.
    from quaestor_actors.core.alerts.links import list_page_addresses
    from quaestor_actors.core.alerts.message import build_test_message, build_test_resolution

    link = list_page_addresses(spec, platform.node()).format_link()
    message = build_test_message(cluster=spec.name, host=spec.host or platform.node(), link=link, at=time.time())
    outcomes = dict(_send(spec.notify, message))
    reached = [receiver for receiver in spec.notify if not outcomes[receiver.name].problem]
    for name, end in _send(reached, build_test_resolution(message)):
        if end.problem:
            outcomes[name] = DeliveryOutcome(problem=f"the test arrived, but not its end: {end.problem}")
    return outcomes


def _send(receivers: Sequence[ReceiverSpec], message: AlertMessage) -> Iterator[tuple[str, DeliveryOutcome]]:
    """Send a message to all receivers at once, and yield each receiver's name and outcome."""
    from quaestor_actors.adapters.alerts.sender_process import DELIVERY_ATTEMPT_TIMEOUT_S, DeliveryAttempt

    begun = {receiver.name: DeliveryAttempt(receiver, message) for receiver in receivers}
    deadline = time.monotonic() + DELIVERY_ATTEMPT_TIMEOUT_S
    for name, sending in begun.items():
        select.select([sending.pidfd], [], [], max(0.0, deadline - time.monotonic()))
        yield name, sending.finish()


def build_notify_listing(
    rows: list[NotifyRow], silences: Sequence[SilenceView], now: float
) -> OutputListing[NotifyRow]:
    return OutputListing(
        columns=_COLUMNS,
        rows=rows,
        document=build_document(NotifyCommandDocument, receivers=rows, silences=silences),
        header_lines=tuple(format_silence_lines(silences, now)),
        remarks=()
        if rows
        else ("no alerts are sent; add receivers to `notify` in clusterConfig: docs/reference/alerts.md",),
    )
