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
from quaestor_actors.peers.stores import ChosenEtcd, choose_store
from quaestor_actors.util.atomic_file import write_atomically

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import JoinFields, JoinHostsFields
    from quaestor_actors.util.json_types import JsonObject

KEPT_ETCDS_FILE_NAME = "kept.json"


class KeptEtcdsFile:
    """The file that tells the next peers daemon which etcds to keep running for members on other hosts."""

    def __init__(self) -> None:
        """Read the list of etcds that the previous peers daemon has saved."""
        self._log = logging.getLogger("daemon")
        try:
            saved_joins: list[JsonObject] = json.loads(Path(KEPT_ETCDS_FILE_NAME).read_text(encoding="utf-8"))
        except (FileNotFoundError, ValueError):
            saved_joins = []
        self._saved_join_requests: Sequence[Mapping[str, object]] = saved_joins
        self.previous_daemon_stores = tuple(self._parse_stores(saved_joins))
        """The etcds that the previous peers daemon ran for members on other hosts."""

    def save_stores(self, stores: Iterable[ChosenEtcd]) -> None:
        """Write the current etcds to the file, if they have changed."""
        wanted = list(map(_build_join_fields, stores))
        if wanted == self._saved_join_requests:
            return
        self._saved_join_requests = wanted
        try:
            write_atomically(Path(KEPT_ETCDS_FILE_NAME), json.dumps(wanted))
        except OSError as error:
            self._log.error("cannot write %s: %s", KEPT_ETCDS_FILE_NAME, error.strerror)

    def _parse_stores(self, saved_joins: Iterable[JsonObject]) -> Iterable[ChosenEtcd]:
        for each in saved_joins:
            try:
                yield choose_store(parse_join_request(each))
            except UnusableMessageError as error:
                self._log.error("%s cannot be used: %s", KEPT_ETCDS_FILE_NAME, error)


def _build_join_fields(store: ChosenEtcd) -> JoinFields:
    """Describe an etcd in the format of a `join` request, which is how the file stores it."""
    hosts: JoinHostsFields = {"addresses": sorted({store.address, *store.other_host_addresses}), "this": store.address}
    return {
        "group": KEPT_ETCDS_FILE_NAME,
        "hosts": hosts,
        "cookie_file": store.cookie_file,
        "lease_s": store.spec.lease_ttl_s,
    }
