"""Checks an etcd over HTTP for unreachable servers, clock skew, old versions and an even member count."""

from __future__ import annotations

import http.client
import json
import time
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from email.utils import parsedate_to_datetime
from itertools import starmap
from typing import NamedTuple

from quaestor_actors.adapters.connections.tls import load_client_context
from quaestor_actors.core.diagnosis.problems import Finding, Severity, check_clock_skew
from quaestor_actors.core.diagnosis.versions import check_etcd_version
from quaestor_actors.core.location import ClientTls, join_address
from quaestor_actors.errors import OperationError

ETCD_HTTP_TIMEOUT_S = 2.0
MAX_ANSWER_BYTES = 100_000
HTTP_DATE_PRECISION_S = 1.0
"""The precision, in seconds, of the `Date` header of an HTTP response."""


class _EtcdVotingMember(NamedTuple):
    member_id: int
    peer_urls: str
    has_started: bool


def check_etcd_endpoints(endpoints: Sequence[tuple[str, int]], tls: ClientTls | None) -> Iterator[Finding]:
    """Query each server of an etcd over HTTP, and yield a finding for each problem.

    Args:
        endpoints: host and port of its servers.
        tls: the files for the connection, or None for plain text.
    """
    versions: dict[str, list[str]] = {}
    voters: list[_EtcdVotingMember] = []
    for host, port in endpoints:
        where, began = join_address(host, port), time.time()
        try:
            connection = _open_connection(host, port, tls)
            try:
                at, version = _fetch_time_and_version(connection)
                took_s = time.time() - began
                voters = voters or _list_voting_members(connection)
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
        yield from (_build_unstarted_member_finding(each, where=everywhere) for each in unstarted)
    elif voters and len(voters) % 2 == 0:
        yield _build_even_voter_count_finding(len(voters), where=everywhere)


def _open_connection(host: str, port: int, tls: ClientTls | None) -> http.client.HTTPConnection:
    if tls is None:
        return http.client.HTTPConnection(host, port, timeout=ETCD_HTTP_TIMEOUT_S)
    return http.client.HTTPSConnection(
        host, port, timeout=ETCD_HTTP_TIMEOUT_S, context=load_client_context(**asdict(tls))
    )


def _build_unstarted_member_finding(member: _EtcdVotingMember, *, where: str) -> Finding:
    return Finding(
        check="etcd",
        severity=Severity.WARNING,
        what=f"etcd's member at {member.peer_urls} has never started, and counts as a lost one",
        where=where,
        remedy=f"start it, or remove it: etcdctl member remove {member.member_id:x}",
    )


def _build_even_voter_count_finding(voters: int, *, where: str) -> Finding:
    survived = voters // 2 - 1
    return Finding(
        check="etcd",
        severity=Severity.WARNING,
        what=(
            f"etcd has {voters} members: it survives the loss of {survived or 'none'}, as one with {voters - 1} does"
        ),
        where=where,
        remedy="add a member, or remove one: etcdctl member add, etcdctl member remove",
    )


def _fetch_time_and_version(connection: http.client.HTTPConnection) -> tuple[float | None, str]:
    """Return an etcd server's current time and version, from its HTTP response to `/version`.

    The version is empty if the response has none.
    """
    connection.request("GET", "/version")
    answer = connection.getresponse()
    date, body = answer.getheader("Date"), answer.read(MAX_ANSWER_BYTES)
    try:
        at = None if date is None else parsedate_to_datetime(date).timestamp()
    except ValueError:
        at = None
    try:
        return at, str(json.loads(body)["etcdserver"])
    except (ValueError, KeyError, TypeError):
        # The server may be a proxy, or no etcd.
        return at, ""


def _list_voting_members(connection: http.client.HTTPConnection) -> list[_EtcdVotingMember]:
    """Return etcd's voting members, or an empty list if its version does not list them over HTTP."""
    try:
        connection.request("POST", "/v3/cluster/member/list", body="{}")
        body = connection.getresponse().read(MAX_ANSWER_BYTES)
        voters = (each for each in json.loads(body)["members"] if not each.get("isLearner"))
        return [
            _EtcdVotingMember(int(each["ID"]), ", ".join(each["peerURLs"]), bool(each.get("name"))) for each in voters
        ]
    except (OSError, http.client.HTTPException, ValueError, KeyError, TypeError, AttributeError):
        return []
