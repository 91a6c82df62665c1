"""`quaestor load`: ask a server how busy it is."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

import click

from quaestor_actors.cli.server_options import add_server_options, normalize_address
from quaestor_actors.cli.terminal.output_options import OutputOptions, add_output_options
from quaestor_actors.core.balancing.load import LoadReport, parse_load_report
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.operations.queries.server_access import GrpcConnectionOptions
from quaestor_actors.operations.views.command_documents import LoadCommandDocument
from quaestor_actors.operations.views.fields import build_document
from quaestor_actors.operations.views.listing import Column, OutputListing, Tier
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.rpc.load_reporting_pb2 import LoadReportResponse

LOAD_REPORTING_GRPC_SERVICE = "Quaestor.LoadReporting.LoadReportingGrpc"
TICKS_PER_MICROSECOND = 10
_DOTNET_EPOCH = datetime(1, 1, 1, tzinfo=UTC)
_MAX_TICKS = (datetime.max.replace(tzinfo=UTC) - _DOTNET_EPOCH) // timedelta(microseconds=1) * TICKS_PER_MICROSECOND


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceLoadRow:
    address: str
    service: str
    scope: str
    report: LoadReport

    @property
    def load(self) -> float | None:
        if self.report.known_load_rate is not None:
            return self.report.known_load_rate
        return self.report.current_requests / self.report.request_capacity if self.report.request_capacity else None

    @property
    def changed_at(self) -> str | None:
        """In ISO 8601; None if the report has never changed, or that is unknown."""
        ticks = self.report.timestamp_ticks
        if not 0 < ticks <= _MAX_TICKS:
            return None
        return (_DOTNET_EPOCH + timedelta(microseconds=ticks // TICKS_PER_MICROSECOND)).isoformat(
            timespec="milliseconds"
        )


def _format_decimal(value: float | None) -> str:
    return "-" if value is None else f"{value:.2f}"


def _format_percent(value: float | None) -> str:
    return "-" if value is None else f"{value:.0f}%"


_COLUMNS: tuple[Column[ServiceLoadRow], ...] = (
    Column(title="SERVICE", text=lambda one: one.service),
    Column(title="ADDRESS", text=lambda one: one.address, tier=Tier.CONDENSED),
    Column(title="SCOPE", text=lambda one: one.scope or "-", tsv=lambda one: one.scope, tier=Tier.WIDE),
    Column(title="LOAD", text=lambda one: _format_decimal(one.load)),
    Column(title="REQUESTS", text=lambda one: str(one.report.current_requests)),
    Column(title="CAPACITY", text=lambda one: str(one.report.request_capacity)),
    Column(title="RATE", text=lambda one: _format_decimal(one.report.known_load_rate), tier=Tier.FULL),
    Column(
        title="HOST-CPU", text=lambda one: _format_percent(100 * one.report.server_utilization), tier=Tier.CONDENSED
    ),
    Column(
        title="HOST-MEMORY",
        text=lambda one: _format_percent(one.report.server_memory_usage_percent),
        tier=Tier.CONDENSED,
    ),
    Column(title="CHANGED", text=lambda one: one.changed_at or "-", tier=Tier.WIDE),
)


def build_load_listing(load: ServiceLoadRow) -> OutputListing[ServiceLoadRow]:
    return OutputListing(columns=_COLUMNS, rows=(load,), document=build_document(LoadCommandDocument, loads=[load]))


@click.command
@click.argument("address", callback=normalize_address, metavar="ADDRESS")
@click.argument("service")
@click.option("--scope", default="", metavar="NAME", help="Scope of the service. Default: none.")
@add_server_options
@add_output_options
def load(address: str, service: str, scope: str, access: GrpcConnectionOptions, output: OutputOptions) -> None:
    """Ask the server at ADDRESS (HOST:PORT) how busy SERVICE is.

    The balancer ranks services by LOAD. LOAD is the rate that the service reports. If it reports none, LOAD is its
    requests divided by its capacity. HOST-CPU and HOST-MEMORY refer to the whole machine.

    Example: quaestor load localhost:5161 Worker
    """
    output.show(lambda: build_load_listing(fetch_load(address, service, scope, access)))


def fetch_load(address: str, service: str, scope: str, access: GrpcConnectionOptions) -> ServiceLoadRow:
    with access.open_channel(address) as channel:
        # This import comes after the channel is opened, which sets gRPC's environment variables.
        import grpc

        from quaestor_actors.operations.queries.grpc_failure import explain_rpc_error
        from quaestor_actors.rpc import load_reporting_pb2, load_reporting_pb2_grpc

        request = load_reporting_pb2.LoadReportRequest(scope=scope, service_name=service)
        try:
            response = load_reporting_pb2_grpc.LoadReportingGrpcStub(channel).ReportLoad(
                request, timeout=access.timeout_s
            )
        except grpc.RpcError as error:
            if error.code() is grpc.StatusCode.OUT_OF_RANGE:
                raise ConflictError(
                    f'the server at {address} does not report the load of the service "{service}"; is its name right?'
                ) from error
            raise OperationError(
                explain_rpc_error(error, address=address, access=access, service=LOAD_REPORTING_GRPC_SERVICE)
            ) from error
    return ServiceLoadRow(address=address, service=service, scope=scope, report=_parse_report(response))


def _parse_report(response: LoadReportResponse) -> LoadReport:
    stats = response.server_stats
    return parse_load_report(
        timestamp_ticks=response.timestamp_ticks,
        known_load_rate=response.known_load_rate,
        request_capacity=stats.request_capacity,
        current_requests=stats.current_requests,
        server_utilization=stats.server_utilization,
        server_memory_usage_percent=stats.server_memory_usage_percent,
        started_requests=response.started_requests if response.HasField("started_requests") else None,
    )
