"""Builds the links from alerts to the views of the web page. A link never has a token."""

from __future__ import annotations

import re
from collections.abc import Collection
from urllib.parse import urlencode, urlsplit

from quaestor_actors.core.hosts.selector import append_host_to_member_name
from quaestor_actors.core.spec import ClusterSpec, IncidentKind
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class PageAddresses:
    """The base URLs of the web page, without a slash at the end. They are empty if the cluster has no API."""

    usual: str = ""
    own: str = ""
    """The address of this host's own page."""
    serving_host: str = ""
    """The host of the cluster that `usual` names, or empty if it names none, as with a proxy."""

    def format_link(self, view: str = "", *, absent_hosts: Collection[str] = ()) -> str:
        """Return the link to a view, on the page of a host that lives; empty without an API."""
        base = self.own if self.serving_host in absent_hosts else self.usual
        return base and (f"{base}/#{view}" if view else f"{base}/")


def list_page_addresses(spec: ClusterSpec, machine_name: str) -> PageAddresses:
    """Return the addresses of the page, as other machines reach it."""
    if spec.api is None:
        return PageAddresses()
    own_address = next((host.address for host in spec.hosts if host.name == spec.host), machine_name)
    usual = replace_wildcard_address(spec.api.url, own_address)
    name = urlsplit(usual).hostname or ""
    named = (host.name for host in spec.hosts if name == host.address or f"{name}.".startswith(f"{host.name.lower()}."))
    return PageAddresses(
        usual=usual, own=replace_wildcard_address(spec.api.own_url, own_address), serving_host=next(named, "")
    )


def replace_wildcard_address(url: str, name: str) -> str:
    """Return a URL with `name` in place of an address that stands for all of a machine's. Browsers refuse those."""
    return re.sub(r"//(0\.0\.0\.0|\[::\]):", f"//{name}:", url)


def format_view_address(
    kind: IncidentKind, *, host: str = "", agent: str = "", member: str = "", number: int | None = None
) -> str:
    """Return the part of the page's address behind `#` that shows a failure, or empty for the overview.

    `number` is that of the job's run that has failed, or of the configuration if the history has it.
    """
    query: dict[str, str | int | None]
    match kind:
        case IncidentKind.JOB_FAILED:
            query = {"view": "job", "job": append_host_to_member_name(agent, host), "run": number}
        case IncidentKind.DEPLOY_FAILED:
            query = {"view": "deploys", "number": number, "host": host}
        case IncidentKind.HOST_LOST:
            query = {"view": "events", "host": host}
        case IncidentKind.ETCD_AWAY | IncidentKind.ETCD_SPACE:
            query = {"view": "events", "select": "registry"}
        case _ if agent and member:
            query = {"member": append_host_to_member_name(member, host)}
        case _:
            query = {"view": "tree", "agent": append_host_to_member_name(agent, host)} if agent else {}
    return urlencode({name: value for name, value in query.items() if value}, safe="/@")
