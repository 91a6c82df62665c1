"""Starts an etcd together with others: asks them for their cluster, then replaces itself by etcd.

It runs as `python -m quaestor_actors.adapters.etcd_with_others ETCD ARGUMENT...` in the member's own process, because
the answers may take seconds. It asks the others at their URLs for peers, as etcd itself does. They answer there even
without a quorum.
"""

from __future__ import annotations

import json
import os
import ssl
import sys
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import closing
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from itertools import count
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from quaestor_actors.adapters.etcd.wal import identity_in
from quaestor_actors.core.etcd.flags import flag_of, flags_of, joining
from quaestor_actors.core.etcd.joining import CannotJoinError, DataOwner, KnownCluster, ListedMember, start_of

ANSWER_S: Final = 2.0
"""The deadline of each step of a host's answer."""
ASKING_S: Final = 5.0
"""The deadline of all answers together, including the look-up of names."""

_MAX_BYTES: Final = 1_000_000


def main(program: str, arguments: list[str]) -> None:
    """Ask the others, and replace this process by etcd.

    Args:
        program: the path of etcd.
        arguments: the arguments from the configuration.
    """
    variables = {flag: value for name, value in os.environ.items() if (flag := flag_of(name)) is not None}
    flags = variables | flags_of(arguments)
    own_url = flags["initial-advertise-peer-urls"]
    urls = [pair.partition("=")[2] for pair in flags["initial-cluster"].split(",")]
    data = Path(flags["data-dir"], "member")
    log = Path(flags.get("wal-dir") or data / "wal")
    identity = identity_in(log)
    known = _ask([url for url in urls if url != own_url], _context(flags), identity)
    if identity is not None or not log.exists():
        start = start_of(known, own_url=own_url, own_name=flags["name"], data=identity)
        if start.has_void_data:
            _move_aside(data, log)
        if start.initial_cluster is not None:
            arguments = [*joining(arguments, initial_cluster=start.initial_cluster)]
    os.execv(program, [program, *arguments])  # noqa: S606 - this process is to be etcd


def _move_aside(data: Path, log: Path) -> None:
    """Rename the data of a former member, and its log if that is elsewhere."""
    for folder in (data, log):
        if folder.exists():
            aside = next(path for number in count(1) if not (path := Path(f"{folder}.unused-{number}")).exists())
            folder.rename(aside)
            _report(f"joins a cluster as a new member; the previous member's data is now in {aside}")


def _ask(urls: list[str], context: ssl.SSLContext, data: DataOwner | None) -> list[KnownCluster]:
    """Return the clusters that the others report, and log which ones do not answer.

    Stop at the first report in which the writer of the data is still a member.
    """
    # Without `with`, which would wait for all threads.
    pool = ThreadPoolExecutor(max_workers=len(urls) or 1)
    asked = {pool.submit(_members, url, context): url for url in urls}
    known: list[KnownCluster] = []
    try:
        for one in as_completed(asked, timeout=ASKING_S):
            try:
                known.append(one.result())
            except (OSError, HTTPException, ValueError, KeyError, TypeError) as error:
                _report(f"{asked[one]} does not report its etcd cluster: {error}")
                continue
            if data is not None and known[-1].has(data.member_id):
                return known
    except TimeoutError:
        _report(f"not all of {', '.join(urls)} have answered within {ASKING_S:g} s")
    return known


def _members(url: str, context: ssl.SSLContext) -> KnownCluster:
    parts = urlsplit(url)
    with closing(
        HTTPSConnection(parts.netloc, timeout=ANSWER_S, context=context)
        if parts.scheme == "https"
        else HTTPConnection(parts.netloc, timeout=ANSWER_S)
    ) as connection:
        connection.request("GET", "/members")
        answer = connection.getresponse()
        found = json.loads(answer.read(_MAX_BYTES))
        cluster_id = answer.headers["X-Etcd-Cluster-ID"] or ""
    return KnownCluster(cluster_id=cluster_id, members=tuple(map(_listed, found)), reported_by=url)


def _listed(member: Mapping[str, Any]) -> ListedMember:
    return ListedMember(
        member_id=f"{member['id']:x}",
        name=member.get("name", ""),
        peer_urls=tuple(member["peerURLs"]),
        client_urls=tuple(member.get("clientURLs", ())),
    )


def _context(flags: Mapping[str, str]) -> ssl.SSLContext:
    """Return the TLS settings for the connection to peers.

    They accept any certificate: without an answer, this member would found a cluster of its own. etcd itself checks the
    certificates when it joins.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    if "peer-cert-file" in flags:
        context.load_cert_chain(flags["peer-cert-file"], flags.get("peer-key-file"))
    return context


def _report(text: str) -> None:
    sys.stderr.write(f"quaestor: {text}\n")


if __name__ == "__main__":
    try:
        main(sys.argv[1], sys.argv[2:])
    except (CannotJoinError, OSError) as error:
        sys.exit(f"quaestor: {error}")
