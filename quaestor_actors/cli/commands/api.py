"""`quaestor api`: print the address of a running cluster's HTTP API and web page, or an access token."""

from __future__ import annotations

import socket

import click

from quaestor_actors.cli.options import cluster_option
from quaestor_actors.core.access.api_access import derive_token
from quaestor_actors.core.alerts.links import replace_wildcard_address
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.queries.hosts import find_running_cluster
from quaestor_actors.transport.running_clusters import load_cluster_cookie


@click.command()
@click.option("--token", "is_token", is_flag=True, help="Print a token with full access to the API.")
@click.option("--page", "is_page", is_flag=True, help="Print a link that signs in to the web page with that token.")
@cluster_option
def api(name: str | None, *, is_token: bool, is_page: bool) -> None:
    """Print the address of the HTTP API and the web page.

    A user who can run commands needs no separate token: --token prints one. This token is the same on all hosts of a
    cluster. It changes when the cluster's cookie changes.

    Example: quaestor api --page
    """
    if is_token and is_page:
        raise click.UsageError("the link from --page contains the token: use either --page or --token")
    cluster = find_running_cluster(name)
    tree = cluster.fetch_tree()
    if (url := tree.api_url) is None:
        raise ConflictError(f"the cluster {cluster.name!r} has no API: add `api: {{port: 5180}}` to clusterConfig")
    if is_token or is_page:
        token = derive_token(load_cluster_cookie(cluster.directory, cluster.record))
        click.echo(build_page_link(tree.page_url or url, token) if is_page else token)
    else:
        click.echo(url)


def build_page_link(url: str, token: str) -> str:
    """The token follows the `#`, and a browser sends that part to no server."""
    return f"{replace_wildcard_address(url, socket.gethostname()).rstrip('/')}/#token={token}"
