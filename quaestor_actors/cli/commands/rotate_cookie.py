"""`quaestor hosts rotate-cookie`: change the cookie of a running cluster."""

from __future__ import annotations

from pathlib import Path

import click

from quaestor_actors.adapters.records.cookie_file import read_cookie
from quaestor_actors.cli.options import cluster_option, declare_timeout_option
from quaestor_actors.operations.queries.hosts import find_running_cluster


@click.command("rotate-cookie")
@click.option(
    "--from-file",
    "file",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    metavar="FILE",
    help="Private file with the 32 bytes of the new cookie. Default: a random cookie.",
)
@declare_timeout_option(
    default=600, show_default=True, help="Exit with 124 after this many seconds. The same command resumes the change."
)
@cluster_option
def rotate_cookie(file: Path | None, timeout_s: float, name: str | None) -> None:
    """Change the cookie on all hosts, while the cluster runs.

    Each host's cookie file gets the new cookie, and the old one is refused afterwards. The members of the cluster's
    etcd restart, one at a time. After an interruption, run the same command again, on any host.

    Example: quaestor hosts rotate-cookie
    """
    from quaestor_actors.operations.actions import cookie_rotation

    remedy = "write one with (umask 077; head -c 32 /dev/urandom > FILE)"
    supplied = None if file is None else read_cookie(file, remedy=remedy)
    cookie_rotation.rotate_cookie(find_running_cluster(name), supplied, timeout_s=timeout_s, report=click.echo)
