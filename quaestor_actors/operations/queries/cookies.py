"""Asks the hosts of a running cluster about a change of the cookie."""

from __future__ import annotations

from quaestor_actors.actors.messages.maintenance import CookieReply, CookieRequest
from quaestor_actors.adapters.records.cookie_file import ACCEPTED_COOKIES_FILE_NAME
from quaestor_actors.core.access.keyring import CookiePhase
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.queries.hosts import RunningCluster


def describe_cookie_change(cluster: RunningCluster) -> str:
    """Return a sentence about an unfinished change of the cookie, or "" if no host that answers has one."""
    # `doctor` also looks at a cluster that waits for its upgrade. One without this file would not answer.
    if not (cluster.directory / ACCEPTED_COOKIES_FILE_NAME).exists():
        return ""
    _, answers = cluster.ask_hosts(CookieRequest(request_id=""))
    phases = [
        f"{host or 'this host'}: {each.status.phase.name.lower()}"
        for host, each in sorted(answers.items())
        if isinstance(each, CookieReply) and each.status.phase is not CookiePhase.FINISHED
    ]
    return f"a change of the cookie is unfinished ({', '.join(phases)})" if phases else ""


def refuse_cookie_change(cluster: RunningCluster) -> None:
    """Raise a `ConflictError` if a change of the cookie is unfinished."""
    if found := describe_cookie_change(cluster):
        raise ConflictError(f"{found}; finish it first: {format_advised_command('hosts', 'rotate-cookie')}")
