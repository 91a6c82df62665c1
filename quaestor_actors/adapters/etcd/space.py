"""Reads how much space the database of an etcd takes, and its quota, from each of its servers."""

from __future__ import annotations

import asyncio
import logging
import re
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import asdict, replace
from typing import Any

import grpc

from quaestor_actors.adapters.etcd.connection import EtcdConnection, open_connection, should_fail_over
from quaestor_actors.adapters.etcd.pages import fetch_page
from quaestor_actors.adapters.etcd.stubs import etcdrpc, parse_status
from quaestor_actors.core.etcd.agent import EtcdQuotaSettings
from quaestor_actors.core.etcd.space import DatabaseSpace, describe_space_warning, quota_usage
from quaestor_actors.core.location import join_address
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.core.store import StoreDeniedError, StoreError
from quaestor_actors.errors import OperationError

READ_INTERVAL_S = 10.0
FIRST_READ_INTERVAL_S = 2.0
"""It holds until etcd answers for the first time, because etcd may start together with its reader."""
QUOTA_INTERVAL_S = 600.0
"""The quota changes only with a restart, and costs far more to read than the sizes."""
TIMEOUT_S = 2.0

_QUOTA_METRIC = b"etcd_server_quota_backend_bytes"
_SIZE_METRIC = b"etcd_mvcc_db_total_size_in_bytes"
_IN_USE_METRIC = b"etcd_mvcc_db_total_size_in_use_in_bytes"


class DatabaseSizeReader:
    """Reads the database size and quota from the first of several etcd clusters that answers.

    All methods belong on one event loop.
    """

    def __init__(self, stores: Sequence[StoreSpec], rules: EtcdQuotaSettings, *, environ: Mapping[str, str]) -> None:
        """`environ` has the user and the password of a store that names none."""
        self._rules = rules
        self._stores = [
            [_ServerReader(store, join_address(*endpoint), rules, environ) for endpoint in store.endpoints]
            for store in stores
        ]

    async def read(self) -> DatabaseSpace | None:
        """Return the database size and quota of the fullest etcd server, or None if no server reports them."""
        for servers in self._stores:
            if found := [each for each in await asyncio.gather(*(server.read() for server in servers)) if each]:
                is_managed = self._rules.is_managed
                return max(found, key=lambda each: (each.has_alarm, quota_usage(each, is_managed=is_managed)))
        return None

    async def report_changes(self, report: Callable[[DatabaseSpace], None]) -> None:
        """Pass etcd's database size and quota to `report`, again at each change, until the task is cancelled."""
        last = None
        async with aclosing(self):
            while True:
                if (space := await self.read()) is not None and space != last:
                    report(last := space)
                await asyncio.sleep(FIRST_READ_INTERVAL_S if last is None else READ_INTERVAL_S)

    async def aclose(self) -> None:
        for servers in self._stores:
            for server in servers:
                await server.close()


class _ServerReader:
    """Its connection stays open while the server answers."""

    def __init__(self, spec: StoreSpec, address: str, rules: EtcdQuotaSettings, environ: Mapping[str, str]) -> None:
        self._spec = spec
        self._address = address
        self._rules = rules
        self._environ = environ
        self._connection: EtcdConnection | None = None
        self._quota_bytes = rules.quota_bytes
        self._quota_due_at = 0.0
        self._quota_term = 0
        self._log = logging.getLogger("etcd")

    async def read(self) -> DatabaseSpace | None:
        try:
            status = await self._request_status()
        except (TimeoutError, grpc.aio.AioRpcError, StoreError) as error:
            # The users of the store report its outages.
            self._log.debug("%s does not tell its size: %r", self._address, error)
            await self.close()
            return None
        return await self._read_metrics() if status is None else await self._from_status(status)

    async def close(self) -> None:
        connection, self._connection = self._connection, None
        self._quota_due_at = 0.0
        if connection is not None:
            await connection.close("its size is not needed any more")

    async def _request_status(self) -> Any:
        """Return None if this user may not ask. In some versions only root may."""
        if self._connection is None:
            self._connection = open_connection(
                self._spec, self._address, self._environ, timeout_s=TIMEOUT_S, log=self._log
            )
        try:
            return await self._connection.call_unary(self._connection.maintenance.Status, etcdrpc.StatusRequest())
        except StoreDeniedError:
            return None
        except grpc.aio.AioRpcError as error:
            if should_fail_over(error) and "permission denied" not in (error.details() or ""):
                raise
            return None

    async def _from_status(self, status: Any) -> DatabaseSpace:
        found = parse_status(status)
        space = DatabaseSpace(
            size_bytes=found.size_bytes,
            used_bytes=found.used_bytes,
            quota_bytes=self._quota_bytes,
            has_alarm=found.is_full,
        )
        # A restart often brings a new term. After a warning, somebody is likely to raise the quota.
        is_short = describe_space_warning(space, is_managed=self._rules.is_managed) is not None
        if is_short or status.raftTerm != self._quota_term or time.monotonic() >= self._quota_due_at:
            self._quota_term = status.raftTerm
            self._quota_due_at = time.monotonic() + QUOTA_INTERVAL_S
            await self._read_metrics()
        return replace(space, quota_bytes=self._quota_bytes)

    async def _read_metrics(self) -> DatabaseSpace | None:
        """Remember the quota on etcd's page of metrics, and return the sizes there, or None without that page."""
        try:
            tls = self._load_tls()
            page = await fetch_page(self._address, "/metrics", tls=tls, timeout_s=TIMEOUT_S) or b""
        except (OSError, OperationError) as error:
            self._log.debug("%s does not tell its quota: %r", self._address, error)
            return None
        quota, size, used = (_find_metric(page, name) for name in (_QUOTA_METRIC, _SIZE_METRIC, _IN_USE_METRIC))
        if quota:
            self._quota_bytes = max(0, quota)
        if size is None or used is None:
            return None
        is_full = 0 < self._quota_bytes <= size
        return DatabaseSpace(size_bytes=size, used_bytes=used, quota_bytes=self._quota_bytes, has_alarm=is_full)

    def _load_tls(self) -> Any:
        if not self._spec.use_tls:
            return None
        # Imported only where it is needed, because it takes 10 MB.
        from quaestor_actors.adapters.connections.tls import load_client_context  # noqa: PLC0415

        return load_client_context(**asdict(self._spec.tls))


def _find_metric(page: bytes, name: bytes) -> int | None:
    found = re.search(b"\n" + name + rb" (-?[0-9]+(\.[0-9]+)?(e\+[0-9]{1,2})?)\n", page)
    return None if found is None else int(float(found[1]))
