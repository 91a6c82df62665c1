"""`quaestor health`: check the health of any gRPC server with the standard health protocol."""

from __future__ import annotations

from functools import partial

import click

from quaestor_actors.cli.server_options import add_server_options, normalize_address
from quaestor_actors.cli.terminal.output_options import OutputOptions, add_output_options
from quaestor_actors.core.states import HealthCheckStatus
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.server_access import GrpcConnectionOptions
from quaestor_actors.operations.views.command_documents import HealthCommandDocument
from quaestor_actors.operations.views.fields import build_document
from quaestor_actors.operations.views.listing import Column, OutputListing, Tier, choose_state_colour
from quaestor_actors.util.data_classes import dataclass

EXIT_CODES = {
    HealthCheckStatus.SERVING: ExitCode.OK,
    HealthCheckStatus.NOT_SERVING: ExitCode.NOT_HEALTHY,
    HealthCheckStatus.UNKNOWN: ExitCode.NOT_HEALTHY,
    HealthCheckStatus.UNREACHABLE: ExitCode.FAILED,
}


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthAnswer:
    address: str
    service: str
    """Empty for the server as a whole."""
    status: HealthCheckStatus
    reason: str
    remedy: str = ""
    """Why the server does not answer, and what to do."""


_COLUMNS: tuple[Column[HealthAnswer], ...] = (
    Column(title="ADDRESS", text=lambda one: one.address),
    Column(title="SERVICE", text=lambda one: one.service or "-", tsv=lambda one: one.service, tier=Tier.CONDENSED),
    Column(title="STATUS", text=lambda one: one.status.value, colour=lambda one: choose_state_colour(one.status)),
    Column(title="WHY", text=lambda one: one.reason, is_flexible=True, has_content=lambda one: bool(one.reason)),
)


def build_health_listing(answer: HealthAnswer) -> OutputListing[HealthAnswer]:
    return OutputListing(
        columns=_COLUMNS,
        rows=(answer,),
        document=build_document(HealthCommandDocument, checks=[answer]),
        remarks=(f"quaestor: {answer.remedy}",) if answer.remedy else (),
    )


@click.command
@click.argument("address", callback=normalize_address, metavar="ADDRESS")
@click.argument("service", default="")
@add_server_options
@add_output_options
def health(address: str, service: str, access: GrpcConnectionOptions, output: OutputOptions) -> int:
    """Ask the server at ADDRESS (HOST:PORT) whether it is serving, using grpc.health.v1.

    Without SERVICE, the command checks the server as a whole. It exits with 0 for SERVING, with 3 for NOT_SERVING or
    UNKNOWN, and with 1 if the server is unreachable.

    Example: quaestor health localhost:5161 Worker
    """
    listing = output.show(lambda: build_health_listing(check_health(address, service, access)))
    return EXIT_CODES[listing.rows[0].status]


def check_health(address: str, service: str, access: GrpcConnectionOptions) -> HealthAnswer:
    answer = partial(HealthAnswer, address=address, service=service)
    with access.open_channel(address) as channel:
        # This import comes after the channel is opened, which sets gRPC's environment variables.
        import grpc
        from grpc_health.v1 import health_pb2, health_pb2_grpc

        from quaestor_actors.operations.queries.grpc_failure import explain_rpc_error

        request = health_pb2.HealthCheckRequest(service=service)
        try:
            response = health_pb2_grpc.HealthStub(channel).Check(request, timeout=access.timeout_s)
        except grpc.RpcError as error:
            unknown = {
                grpc.StatusCode.NOT_FOUND: f'the server does not know the service "{service}"',
                grpc.StatusCode.UNIMPLEMENTED: "the server does not implement grpc.health.v1.Health",
            }
            if error.code() in unknown:
                return answer(status=HealthCheckStatus.UNKNOWN, reason=unknown[error.code()])
            sentence = explain_rpc_error(error, address=address, access=access, service="grpc.health.v1.Health")
            reason, _, remedy = sentence.partition("; ")
            return answer(status=HealthCheckStatus.UNREACHABLE, reason=reason, remedy=sentence if remedy else "")
    if response.status == health_pb2.HealthCheckResponse.SERVING:
        return answer(status=HealthCheckStatus.SERVING, reason="")
    if response.status == health_pb2.HealthCheckResponse.NOT_SERVING:
        return answer(status=HealthCheckStatus.NOT_SERVING, reason="the server says so")
    return answer(status=HealthCheckStatus.UNKNOWN, reason=f"the server answers with {response.status}")
