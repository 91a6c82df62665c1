"""Queries an etcd server over HTTP at its peer port, where it answers even without a majority.

The servers of etcd query each other in the same way. Source: etcd 3.5, `server/etcdserver/api/etcdhttp/peer.go` and
`server/etcdserver/corrupt.go`.
"""

from __future__ import annotations

import asyncio
import json
from contextlib import closing
from typing import TYPE_CHECKING, Final, NamedTuple, NotRequired, TypedDict, cast
from urllib.parse import urlsplit

from quaestor_actors.core.etcd.damage import DataDigest
from quaestor_actors.core.etcd.founding import EtcdHostReport, MissingReportReason
from quaestor_actors.core.etcd.known_bugs import Version, parse_version
from quaestor_actors.core.etcd.membership import ListedEtcdMember
from quaestor_actors.util import records

if TYPE_CHECKING:
    import ssl

    from quaestor_actors.util.json_types import Json

    class _MemberJson(TypedDict):
        """A member that has not started has no name and no client URLs."""

        id: int
        name: NotRequired[str]
        peerURLs: list[str]
        clientURLs: NotRequired[list[str]]
        isLearner: NotRequired[bool]


PEER_PORT_TIMEOUT_S: Final = 2.0
"""The timeout of each socket operation of a request."""
MEMBERS_URL_PATH: Final = "/members"
_MAX_RESPONSE_BYTES: Final = 1_000_000


class EtcdPeerTlsFiles(NamedTuple):
    """The files with which the servers of an etcd authenticate each other. None means that there is no such file."""

    ca_certificate: str | None
    certificate: str | None
    key: str | None

    def build_context(self, *, is_server: bool) -> ssl.SSLContext:
        """Host names are not checked, because etcd itself checks them when it joins the other servers.

        Raises:
            OSError: a file cannot be used.
        """
        # Imported only where it is needed, because it takes 4 MB.
        import ssl  # noqa: PLC0415

        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE if self.ca_certificate is None else ssl.CERT_REQUIRED
        if self.ca_certificate is not None:
            context.load_verify_locations(self.ca_certificate)
        if self.certificate is not None:
            context.load_cert_chain(self.certificate, self.key)
        return context


class EtcdClusterView(NamedTuple):
    """An etcd cluster as one of its servers knows it, which may be out of date."""

    cluster_id: str
    members: tuple[ListedEtcdMember, ...]

    def find_member(self, url: str) -> ListedEtcdMember | None:
        return next((each for each in self.members if each.has_peer_url(url)), None)


async def fetch_members(url: str, tls: EtcdPeerTlsFiles) -> EtcdClusterView | EtcdHostReport | MissingReportReason:
    """If the host's etcd has not started yet, its keeper answers at the port, with a report."""
    answer = await asyncio.to_thread(_get_json, url, MEMBERS_URL_PATH, tls)
    if isinstance(answer, MissingReportReason):
        return answer
    found, cluster_id = answer
    try:
        return (
            records.decode(EtcdHostReport, found)
            if isinstance(found, dict)
            else EtcdClusterView(cluster_id, tuple(map(_parse_member, cast("list[_MemberJson]", found))))
        )
    except records.DAMAGED:
        return MissingReportReason.LOST


async def list_known_members(url: str, tls: EtcdPeerTlsFiles) -> tuple[ListedEtcdMember, ...]:
    """Return the members that an etcd server knows, or none if it does not run."""
    known = await fetch_members(url, tls)
    return known.members if isinstance(known, EtcdClusterView) else ()


async def fetch_cluster_version(url: str, tls: EtcdPeerTlsFiles) -> Version:
    """Fetch the version of an etcd server's cluster, or an empty tuple if it is unknown.

    The version of a cluster is that of its oldest member. A new one says 3.0 until all members have told theirs.
    """
    match await asyncio.to_thread(_get_json, url, "/version", tls):
        case {"etcdcluster": str() as version}, _ if not version.startswith("3.0."):
            return parse_version(version)
    return ()


async def fetch_digest(url: str, tls: EtcdPeerTlsFiles, revision: int) -> DataDigest | None:
    """Return None if the server does not answer, or does not have the revision."""
    match await asyncio.to_thread(_get_json, url, "/members/hashkv", tls, json.dumps({"revision": revision})):
        case {"hash": int() as digest, "compact_revision": int() as compacted}, _:
            return digest, compacted
    return None


def _get_json(
    url: str, path: str, tls: EtcdPeerTlsFiles, body: str | None = None
) -> tuple[Json, str] | MissingReportReason:
    """Return the JSON body and the cluster id header."""
    import ssl  # noqa: PLC0415 - as above
    from http.client import HTTPConnection, HTTPException, HTTPSConnection  # noqa: PLC0415

    parts = urlsplit(url)
    try:
        with closing(
            HTTPSConnection(parts.netloc, timeout=PEER_PORT_TIMEOUT_S, context=tls.build_context(is_server=False))
            if parts.scheme == "https"
            else HTTPConnection(parts.netloc, timeout=PEER_PORT_TIMEOUT_S)
        ) as connection:
            connection.request("GET", path, body=body)
            answer = connection.getresponse()
            return json.loads(answer.read(_MAX_RESPONSE_BYTES)), answer.headers["X-Etcd-Cluster-ID"] or ""
    except ssl.SSLCertVerificationError:
        return MissingReportReason.FOREIGN
    except OSError, HTTPException, ValueError:
        return MissingReportReason.LOST


def _parse_member(member: _MemberJson) -> ListedEtcdMember:
    return ListedEtcdMember(
        member_id=f"{member['id']:x}",
        name=member.get("name", ""),
        peer_urls=tuple(member["peerURLs"]),
        client_urls=tuple(member.get("clientURLs", ())),
        is_learner=member.get("isLearner", False),
    )
