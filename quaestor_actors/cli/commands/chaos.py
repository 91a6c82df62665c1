"""`quaestor chaos`: inject faults into a test cluster, and check that it recovers."""

from __future__ import annotations

import os
import random
import shlex
from collections.abc import Sequence
from itertools import islice
from pathlib import Path

import click

from quaestor_actors.chaos.plan import ALL_FAULTS, FaultKind, plan_steps
from quaestor_actors.chaos.report import ChaosRunReport
from quaestor_actors.cli.options import config_directory_option
from quaestor_actors.errors import OperationError
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.hosts import RunningCluster

MAX_SEED = 2**31


def _parse_faults(_context: click.Context, _parameter: click.Parameter, text: str | None) -> tuple[FaultKind, ...]:
    if text is None:
        return ALL_FAULTS
    names = [name.strip() for name in text.split(",")]
    known = [fault.value for fault in FaultKind]
    if unknown := [name for name in names if name not in known]:
        raise click.BadParameter(f"{', '.join(map(repr, unknown))}: choose from {', '.join(known)}")
    return tuple(FaultKind(name) for name in dict.fromkeys(names))


@click.command
@config_directory_option
@click.option(
    "--minutes", type=click.FloatRange(min=0, min_open=True), default=10.0, show_default=True, help="How long to run."
)
@click.option("--seed", type=click.IntRange(min=0), help="The same seed gives the same plan. Default: random.")
@click.option(
    "--faults",
    callback=_parse_faults,
    metavar="A,B,...",
    help=f"Kinds of faults: {', '.join(FaultKind)}. Default: all.",
)
@click.option(
    "--from", "first", type=click.IntRange(min=1), default=1, metavar="STEP", help="First step of the plan to run."
)
@click.option("--steps", "count", type=click.IntRange(min=1), metavar="N", help="Number of steps to run.")
@click.option(
    "--report",
    type=click.Path(path_type=Path, dir_okay=False),
    metavar="FILE",
    help="Also write the result to FILE as JSON.",
)
def chaos(
    config_directory: Path | None,
    minutes: float,
    seed: int | None,
    faults: tuple[FaultKind, ...],
    first: int,
    count: int | None,
    report: Path | None,
) -> int:
    """Inject faults into a test cluster, and check that it recovers.

    The test cluster is a copy of the sample, or of the configuration in DIR. It runs on free ports in a temporary
    directory, and does not affect other clusters. The command exits with 0 if the cluster passes all checks, and with 1
    otherwise.

    Example: quaestor chaos --minutes 10 --seed 1
    """
    # These import gRPC and the actors' messages, which help does not need.
    from quaestor_actors.chaos.cluster import ChaosCluster
    from quaestor_actors.chaos.run import run_chaos_plan

    seed = random.randrange(MAX_SEED) if seed is None else seed  # noqa: S311 - no secret
    command = _format_command(config_directory, minutes, seed, faults, first, count)
    _print_progress(f"seed {seed}; repeat it with: {command}")
    _check_writable(report)
    environ = dict(os.environ)
    with ChaosCluster(
        config_directory, environ=environ, fetch_tree=lambda path: RunningCluster(path).fetch_tree()
    ) as cluster:
        _print_progress(f"a copy of {cluster.config_copy.original_directory} runs in {cluster.directory}")
        outcome = run_chaos_plan(
            cluster,
            islice(plan_steps(seed, faults, first=first), count),
            seconds=minutes * 60,
            print_line=_print_progress,
        )
        evidence = str(cluster.save_evidence()) if outcome.failed_checks else None
    verdict = ChaosRunReport(
        seed=seed,
        command=command,
        seconds=outcome.duration_s,
        steps=outcome.steps,
        broken=outcome.failed_checks,
        trends=outcome.usage_trends,
        asked=outcome.request_count,
        answered=outcome.answer_count,
        interrupted=outcome.was_interrupted,
        evidence=evidence,
    )
    click.echo(verdict.to_text())
    if report is not None:
        report.write_text(verdict.to_json() + "\n", encoding="utf-8")
    return ExitCode.OK if verdict.has_passed else ExitCode.FAILED


def _print_progress(text: str) -> None:
    click.echo(text, err=True)


def _check_writable(report: Path | None) -> None:
    """Fail before the run, not after it, if the report cannot be written."""
    if report is None:
        return
    try:
        report.open("a", encoding="utf-8").close()
    except OSError as error:
        raise OperationError(f"cannot write the report to {report}: {error.strerror}") from error


def _format_command(
    directory: Path | None, minutes: float, seed: int, faults: Sequence[FaultKind], first: int, count: int | None
) -> str:
    words = ["quaestor", "chaos", "--minutes", f"{minutes:g}", "--seed", str(seed)]
    if directory is not None:
        words += ["-c", str(directory)]
    if tuple(faults) != ALL_FAULTS:
        words += ["--faults", ",".join(faults)]
    if first != 1:
        words += ["--from", str(first)]
    if count is not None:
        words += ["--steps", str(count)]
    return shlex.join(words)
