"""Checks an etcd: its servers, their clocks and versions, the number of voters, open ports, and space."""

from __future__ import annotations

import http.client
import json
import pickle
import subprocess
import time
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from email.utils import parsedate_to_datetime
from itertools import starmap
from typing import NamedTuple

from quaestor_actors.adapters.connections.tls import load_client_context
from quaestor_actors.core.diagnosis.problems import Finding, Severity, check_clock_skew
from quaestor_actors.core.diagnosis.versions import check_etcd_version
from quaestor_actors.core.etcd.agent import EtcdQuotaSettings
from quaestor_actors.core.etcd.exposure import OPEN_ETCD_REMEDY, OPEN_ETCD_WARNING
from quaestor_actors.core.etcd.space import DatabaseSpace, describe_space_warning
from quaestor_actors.core.location import ClientTls, join_address
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.errors import OperationError
from quaestor_actors.util import running_code

HTTP_TIMEOUT_S = 2.0
INSPECTION_TIMEOUT_S = 60.0
MAX_ANSWER_BYTES = 100_000
HTTP_DATE_PRECISION_S = 1.0
"""The precision, in seconds, of the `Date` header of an HTTP response."""


class _Voter(NamedTuple):
    member_id: int
    peer_urls: str
    has_started: bool


def check_etcd_endpoints(endpoints: Sequence[tuple[str, int]], tls: ClientTls | None) -> Iterator[Finding]:
    """Ask each server over HTTP. Without `tls`, the connection is in plain text."""
    versions: dict[str, list[str]] = {}
    voters: list[_Voter] = []
    for host, port in endpoints:
        where, began = join_address(host, port), time.time()
        try:
            connection = _connect(host, port, tls)
            try:
                at, version = _fetch_version(connection)
                took_s = time.time() - began
                voters = voters or _list_voters(connection)
            finally:
                connection.close()
        except (OSError, OperationError, http.client.HTTPException) as error:
            yield Finding(
                check="etcd",
                severity=Severity.ERROR,
                what=f"etcd cannot be reached: {error}",
                where=where,
                remedy="start etcd there, or correct the endpoint, its TLS or the firewall in between",
            )
            continue
        versions.setdefault(version, []).append(where)
        if at is None:
            continue
        middle = began + took_s / 2
        found = check_clock_skew(middle - at, uncertainty_s=took_s / 2 + HTTP_DATE_PRECISION_S, where=where)
        if found is not None:
            yield found
    for version, places in versions.items():
        if (found := check_etcd_version(version, where=", ".join(places))) is not None:
            yield found
    everywhere = ", ".join(starmap(join_address, endpoints))
    if unstarted := [each for each in voters if not each.has_started]:
        yield from (_report_unstarted(each, where=everywhere) for each in unstarted)
    elif voters and len(voters) % 2 == 0:
        yield _report_even_count(len(voters), where=everywhere)


def _connect(host: str, port: int, tls: ClientTls | None) -> http.client.HTTPConnection:
    if tls is None:
        return http.client.HTTPConnection(host, port, timeout=HTTP_TIMEOUT_S)
    return http.client.HTTPSConnection(host, port, timeout=HTTP_TIMEOUT_S, context=load_client_context(**asdict(tls)))


def _report_unstarted(member: _Voter, *, where: str) -> Finding:
    return Finding(
        check="etcd",
        severity=Severity.WARNING,
        what=f"etcd's member at {member.peer_urls} has never started, and counts as a lost one",
        where=where,
        remedy=f"start it, or remove it: etcdctl member remove {member.member_id:x}",
    )


def _report_even_count(voters: int, *, where: str) -> Finding:
    survived = voters // 2 - 1
    return Finding(
        check="etcd",
        severity=Severity.WARNING,
        what=(
            f"etcd has {voters} members: it survives the loss of {survived or 'none'}, as one with {voters - 1} does"
        ),
        where=where,
        remedy="add a member: `quaestor hosts admit` for the cluster's own etcd, or else `etcdctl member add`",
    )


def _fetch_version(connection: http.client.HTTPConnection) -> tuple[float | None, str]:
    """Return the server's current time, and its version, which is empty if the response has none."""
    connection.request("GET", "/version")
    answer = connection.getresponse()
    date, body = answer.getheader("Date"), answer.read(MAX_ANSWER_BYTES)
    try:
        at = None if date is None else parsedate_to_datetime(date).timestamp()
    except ValueError:
        at = None
    try:
        return at, str(json.loads(body)["etcdserver"])
    except ValueError, KeyError, TypeError:
        # The server may be a proxy, or no etcd.
        return at, ""


def _list_voters(connection: http.client.HTTPConnection) -> list[_Voter]:
    """Return etcd's voting members, or an empty list if its version does not list them over HTTP."""
    try:
        connection.request("POST", "/v3/cluster/member/list", body="{}")
        body = connection.getresponse().read(MAX_ANSWER_BYTES)
        voters = (each for each in json.loads(body)["members"] if not each.get("isLearner"))
        return [_Voter(int(each["ID"]), ", ".join(each["peerURLs"]), bool(each.get("name"))) for each in voters]
    except OSError, http.client.HTTPException, ValueError, KeyError, TypeError, AttributeError:
        return []


def check_etcd_risks(
    store: StoreSpec, rules: EtcdQuotaSettings | None, *, configured_addresses: Sequence[str] = ()
) -> Iterator[Finding]:
    """Check whether an etcd is exposed to a network, and with `rules`, whether it is running out of space.

    `configured_addresses` are open by the configuration. They count if no open address is observed.
    """
    where = ", ".join(starmap(join_address, store.endpoints))
    command = running_code.build_module_command("quaestor_actors.adapters.etcd.observation")
    question = pickle.dumps((store, rules))
    try:
        done = subprocess.run(command, input=question, capture_output=True, check=True, timeout=INSPECTION_TIMEOUT_S)
    except (OSError, subprocess.SubprocessError) as error:
        output = getattr(error, "stderr", None) or b""
        reason = output.decode(errors="replace").strip().rpartition("\n")[2] or error
        what = f"the space and the ports of etcd were not checked: {reason}"
        remedy = "correct that, and check again"
        yield Finding(check="etcd", severity=Severity.WARNING, what=what, where=where, remedy=remedy)
        yield from check_exposure(configured_addresses)
        return
    addresses, space = pickle.loads(done.stdout)  # noqa: S301 - from its own child
    yield from check_exposure(addresses or configured_addresses)
    if space is not None and rules is not None:
        yield from check_space(space, describe_space_warning(space, is_managed=rules.is_managed), where=where)


def check_exposure(addresses: Sequence[str]) -> Iterator[Finding]:
    if addresses:
        yield Finding(
            check="etcd",
            severity=Severity.WARNING,
            what=OPEN_ETCD_WARNING,
            where=", ".join(addresses),
            remedy=OPEN_ETCD_REMEDY,
        )


def check_space(space: DatabaseSpace | None, shortage: tuple[str, str] | None, *, where: str) -> Iterator[Finding]:
    if space is not None and shortage is not None:
        severity = Severity.ERROR if space.has_alarm else Severity.WARNING
        yield Finding(check="etcd", severity=severity, what=shortage[0], where=where, remedy=shortage[1])
