"""Saves the list of etcds that this host runs only for members on other hosts.

The next daemon has to keep them running. Members on this host need no such record, because they join the next daemon
themselves.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.core.peers.join_request import UnusableMessageError, parse_join_request
from quaestor_actors.peers.stores import ChosenEtcd, choose_etcd_for_group
from quaestor_actors.util.atomic_file import write_atomically

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import JoinFields, JoinRequestHostsFields
    from quaestor_actors.util.json_types import JsonObject

ETCDS_TO_RESUME_FILE_NAME = "kept.json"


class EtcdsToResumeFile:
    """The file that tells the next peers daemon which etcds to keep running for members on other hosts."""

    def __init__(self) -> None:
        """Read the list of etcds that the previous peers daemon has saved."""
        self._log = logging.getLogger("daemon")
        try:
            saved_joins: list[JsonObject] = json.loads(Path(ETCDS_TO_RESUME_FILE_NAME).read_text(encoding="utf-8"))
        except (FileNotFoundError, ValueError):
            saved_joins = []
        self._saved_join_requests: Sequence[Mapping[str, object]] = saved_joins
        self.etcds_of_previous_daemon = tuple(self._parse_etcds(saved_joins))
        """The etcds that the previous peers daemon ran for members on other hosts."""

    def save_etcds(self, stores: Iterable[ChosenEtcd]) -> None:
        """Write the current etcds to the file, if they have changed."""
        wanted = list(map(_build_join_fields, stores))
        if wanted == self._saved_join_requests:
            return
        self._saved_join_requests = wanted
        try:
            write_atomically(Path(ETCDS_TO_RESUME_FILE_NAME), json.dumps(wanted))
        except OSError as error:
            self._log.error("cannot write %s: %s", ETCDS_TO_RESUME_FILE_NAME, error.strerror)

    def _parse_etcds(self, saved_joins: Iterable[JsonObject]) -> Iterable[ChosenEtcd]:
        for each in saved_joins:
            try:
                yield choose_etcd_for_group(parse_join_request(each))
            except UnusableMessageError as error:
                self._log.error("%s cannot be used: %s", ETCDS_TO_RESUME_FILE_NAME, error)


def _build_join_fields(store: ChosenEtcd) -> JoinFields:
    """Describe an etcd in the format of a `join` request, which is how the file stores it."""
    hosts: JoinRequestHostsFields = {
        "addresses": sorted({store.address, *store.other_host_addresses}),
        "this": store.address,
    }
    return {
        "group": ETCDS_TO_RESUME_FILE_NAME,
        "hosts": hosts,
        "cookie_file": store.cookie_file,
        "lease_s": store.connection_spec.lease_ttl_s,
    }
